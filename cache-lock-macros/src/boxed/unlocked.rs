//! Reports work before the box, which runs without the lock.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::quote;
use syn::{
    Block, Expr, Local, Macro, Stmt, Token, UnOp, punctuated::Punctuated, spanned::Spanned as _,
};

use crate::{errors::Errors, guess::Guess, pattern};

/// The functions and methods that make an owned value for an `async move` block.
const COPIES: &[&str] = &[
    "Some",
    "as_deref",
    "as_ref",
    "as_str",
    "clone",
    "cloned",
    "copied",
    "downgrade",
    "from",
    "into",
    "to_owned",
    "to_path_buf",
    "to_string",
    "to_vec",
];

/// Reports the first statement before the final `Box::pin` that does more than copy a value.
///
/// The key is computed before the block. So if a statement that normalises it moved there, calls for
/// the same resource would get different locks.
pub(super) fn check_work_before_box(
    function: &Block,
    is_used: impl Fn(&Ident) -> bool,
    errors: &mut Errors,
) {
    let Some((_, before)) = function.stmts.split_last() else { return };
    let Some(first) = before.iter().position(|statement| !only_copies(statement)) else { return };
    let work = &before[first];

    let defined = defined_names(work).into_iter().find(|name| is_used(name));
    let involved = identifiers(quote!(#(#before)*)).into_iter().find(|name| is_used(name));

    let advice = match (defined, involved) {
        (Some(name), _) => format!(
            "the attribute uses `{name}`, so compute it in the caller, and pass it as a parameter"
        ),
        (None, Some(name)) => format!(
            "if it affects `{name}`, which the attribute uses, move it to the caller, and otherwise into the `async` block"
        ),
        (None, None) => "move it into the `async` block".to_owned(),
    };

    let message = format!("this statement runs before the lock is acquired; {advice}");
    errors.guess(Guess::WorkBeforeBox, work.span(), message);
}

fn defined_names(statement: &Stmt) -> Vec<&Ident> {
    let Stmt::Local(local) = statement else { return Vec::new() };
    pattern::names(&local.pat).into_iter().map(|name| &name.ident).collect()
}

/// All identifiers count, also within macros, since a reference to the key may change it later.
fn identifiers(tokens: TokenStream) -> Vec<Ident> {
    let within = |token| match token {
        TokenTree::Ident(name) => vec![name],
        TokenTree::Group(group) => identifiers(group.stream()),
        TokenTree::Literal(_) | TokenTree::Punct(_) => Vec::new(),
    };

    tokens.into_iter().flat_map(within).collect()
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
        Expr::Array(array) => array.elems.iter().all(is_copy),
        Expr::Macro(call) => is_copying_macro(&call.mac),
        Expr::MethodCall(call) => {
            copies(&call.method) && call.args.is_empty() && is_copy(&call.receiver)
        }
        Expr::Call(call) => {
            last_name(&call.func).is_some_and(copies) && call.args.iter().all(is_copy)
        }
        _ => false,
    }
}

/// Recognises `format!` and `vec!` with arguments that do no work.
fn is_copying_macro(call: &Macro) -> bool {
    let is_known =
        call.path.segments.last().is_some_and(|last| last.ident == "format" || last.ident == "vec");
    let Ok(arguments) = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated)
    else {
        return false;
    };

    is_known
        && arguments.iter().all(|argument| match argument {
            Expr::Assign(named) => is_copy(&named.right),
            positional => is_copy(positional),
        })
}

fn last_name(function: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = function else { return None };
    path.path.segments.last().map(|last| &last.ident)
}
