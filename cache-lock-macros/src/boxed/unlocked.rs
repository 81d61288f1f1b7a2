//! Warns about work before the box, which runs without the lock.

use proc_macro2::Ident;
use syn::{Block, Expr, Local, Stmt, UnOp, spanned::Spanned as _};

use crate::errors::Errors;

/// The functions and methods that make an owned value for an `async move` block.
const COPIES: &[&str] = &[
    "as_ref",
    "as_str",
    "clone",
    "cloned",
    "copied",
    "into",
    "to_owned",
    "to_path_buf",
    "to_string",
    "to_vec",
];

/// Warns about the first statement before the final `Box::pin` that does more than copy a value.
pub(super) fn check_work_before_box(function: &Block, errors: &mut Errors) {
    let Some((_, before)) = function.stmts.split_last() else { return };

    if let Some(work) = before.iter().find(|statement| !only_copies(statement)) {
        errors.warn(
            work.span(),
            "this statement runs before the lock is acquired; move it into the `async` block",
        );
    }
}

fn only_copies(statement: &Stmt) -> bool {
    match statement {
        Stmt::Item(_) => true,
        Stmt::Local(Local { init: Some(init), .. }) => {
            init.diverge.is_none() && is_copy(&init.expr)
        }
        _ => false,
    }
}

fn is_copy(value: &Expr) -> bool {
    let copies = |name: &Ident| COPIES.iter().any(|copy| name == copy);

    match value {
        Expr::Lit(_) | Expr::Path(_) => true,
        Expr::Cast(cast) => is_copy(&cast.expr),
        Expr::Index(element) => is_copy(&element.expr) && is_copy(&element.index),
        Expr::Field(field) => is_copy(&field.base),
        Expr::Group(group) => is_copy(&group.expr),
        Expr::Paren(paren) => is_copy(&paren.expr),
        Expr::Reference(reference) => is_copy(&reference.expr),
        Expr::Unary(unary) => matches!(unary.op, UnOp::Deref(_)) && is_copy(&unary.expr),
        Expr::Tuple(tuple) => tuple.elems.iter().all(is_copy),
        Expr::MethodCall(call) => {
            copies(&call.method) && call.args.is_empty() && is_copy(&call.receiver)
        }
        Expr::Call(call) => {
            last_name(&call.func).is_some_and(copies) && call.args.iter().all(is_copy)
        }
        _ => false,
    }
}

fn last_name(function: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = function else { return None };
    path.path.segments.last().map(|last| &last.ident)
}
