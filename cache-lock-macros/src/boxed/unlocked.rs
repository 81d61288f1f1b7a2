//! Warns about the work of a `fn` with a future that runs before or after its lock.

use proc_macro2::{Ident, Span};
use syn::{Block, Expr, Local, Stmt, UnOp, spanned::Spanned as _};

use super::is_box_pin;
use crate::{errors::Errors, pattern};

/// The functions and methods that make an owned value for an `async move` block.
const COPIES: [&str; 9] =
    ["clone", "cloned", "copied", "from", "into", "to_owned", "to_path_buf", "to_string", "to_vec"];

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

/// Warns if a plain `fn` ends in a future, although its return type does not show that.
pub(super) fn check_returned_future(function: &Block, errors: &mut Errors) {
    if let Some(span) = future_at_end(&function.stmts) {
        errors.warn(
            span,
            "this future runs after the lock is released; put the attribute on an `async fn`, and box a call of that function here",
        );
    }
}

fn future_at_end(statements: &[Stmt]) -> Option<Span> {
    match statements.split_last()? {
        (Stmt::Expr(value, None) | Stmt::Expr(value @ Expr::Return(_), _), before) => {
            future_in(value, before)
        }
        _ => None,
    }
}

/// Finds the future that a value is or wraps. A name is looked up in the statements `before`.
fn future_in(value: &Expr, before: &[Stmt]) -> Option<Span> {
    let search = |inner| future_in(inner, before);

    match value {
        Expr::Async(_) => Some(value.span()),
        Expr::Call(call) if matches!(&*call.func, Expr::Path(func) if is_box_pin(&func.path)) => {
            Some(value.span())
        }
        Expr::MethodCall(call) if call.method == "boxed" || call.method == "boxed_local" => {
            Some(call.method.span())
        }
        // A capital letter marks a constructor, such as `Ok`. A function may be `block_on`.
        Expr::Call(call) if last_name(&call.func)?.to_string().starts_with(char::is_uppercase) => {
            call.args.iter().find_map(search)
        }
        Expr::Block(block) => future_at_end(&block.block.stmts),
        Expr::Cast(cast) => search(&cast.expr),
        Expr::If(choice) => future_at_end(&choice.then_branch.stmts)
            .or_else(|| search(&choice.else_branch.as_ref()?.1)),
        Expr::Match(choice) => choice.arms.iter().find_map(|arm| search(&arm.body)),
        Expr::Path(path) => future_named(path.path.get_ident()?, before),
        Expr::Return(exit) => search(exit.expr.as_ref()?),
        _ => None,
    }
}

fn future_named(name: &Ident, statements: &[Stmt]) -> Option<Span> {
    match statements.split_last()? {
        (Stmt::Local(local), before)
            if pattern::names(&local.pat).iter().any(|pat| pat.ident == *name) =>
        {
            future_in(&local.init.as_ref()?.expr, before)
        }
        (_, before) => future_named(name, before),
    }
}

fn last_name(function: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = function else { return None };
    path.path.segments.last().map(|last| &last.ident)
}
