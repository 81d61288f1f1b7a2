//! The statements that async_trait puts first in a boxed block. They define the names that the
//! attribute may use.
//!
//! They run before the acquisition. A statement counts as async_trait's only if its whole shape
//! matches, so one that a user has written in the same way does no work either.

use proc_macro2::Ident;
use quote::ToTokens as _;
use syn::{Expr, FnArg, Local, Pat, PatIdent, Signature, Stmt};

use crate::{errors::Errors, key::unspaced, pattern};

/// A statement `let pattern = ..;` whose value is a parameter.
pub(crate) struct MovedArgument {
    pub(crate) parameter: Ident,
    pub(crate) local: Local,
}

/// Removes async_trait's `if let Some(__ret) = None::<Ret> { return __ret; }`.
pub(super) fn take_type_hint(body: &mut Vec<Stmt>) -> Option<Stmt> {
    if is_type_hint(body.first()?) { Some(body.remove(0)) } else { None }
}

/// Whether the statement is an `if` without `else` that can never be entered.
fn is_type_hint(statement: &Stmt) -> bool {
    let Stmt::Expr(Expr::If(hint), _) = statement else { return false };
    let Expr::Let(condition) = &*hint.cond else { return false };
    let Expr::Path(value) = &*condition.expr else { return false };

    hint.else_branch.is_none()
        && unspaced(condition.pat.to_token_stream()) == "::core::option::Option::Some(__ret)"
        && unspaced(value.to_token_stream()).starts_with("::core::option::Option::None::<")
}

/// Removes async_trait's moves of the arguments.
pub(super) fn take_moves(body: &mut Vec<Stmt>, sig: &Signature) -> Vec<MovedArgument> {
    let moves: Vec<_> = leading_moves(body, sig).take_while(MovedArgument::is_generated).collect();
    body.drain(..moves.len());
    moves
}

/// Rejects a leading `let (_, id) = id;` if the attribute uses `id`. It reads like the pattern of a
/// parameter, but runs under the lock, so the key would have the whole parameter.
pub(super) fn check_reused_names(
    body: &[Stmt],
    sig: &Signature,
    is_used: impl Fn(&Ident) -> bool,
    errors: &mut Errors,
) {
    for moved in leading_moves(body, sig) {
        if let Some(name) = moved.reused_name().filter(|name| is_used(name)) {
            errors.at(
                name.span(),
                format!("the attribute uses the parameter `{name}`, and not this value; to lock by this value, compute it in the caller and pass it as a parameter, and otherwise give it another name"),
            );
        }
    }
}

fn leading_moves(body: &[Stmt], sig: &Signature) -> impl Iterator<Item = MovedArgument> {
    body.iter().map_while(|statement| parse(statement, sig))
}

fn parse(statement: &Stmt, sig: &Signature) -> Option<MovedArgument> {
    let Stmt::Local(local) = statement else { return None };

    let value = match &*local.init.as_ref()?.expr {
        Expr::Block(block) => match block.block.stmts.last()? {
            Stmt::Expr(tail, None) => tail,
            _ => return None,
        },
        value => value,
    };
    let parameter = name_of(value).filter(|name| is_parameter(name, sig))?;

    Some(MovedArgument { parameter: parameter.clone(), local: local.clone() })
}

impl MovedArgument {
    /// Recognises `let x = x;`, `let __self = self;` and
    /// `let (a, b) = { let __arg0 = __arg0; __arg0 };`.
    fn is_generated(&self) -> bool {
        let Some(value) = self.value_without_else() else { return false };
        let parameter = self.parameter.to_string();

        if let Expr::Block(block) = value {
            let expected = format!("{{let{parameter}={parameter};{parameter}}}");
            return parameter.starts_with("__arg") && unspaced(block.to_token_stream()) == expected;
        }

        let expected = if parameter == "self" { "__self" } else { &parameter };
        plain_name(&self.local.pat).is_some_and(|name| name == expected)
    }

    fn value_without_else(&self) -> Option<&Expr> {
        let init = self.local.init.as_ref().filter(|init| init.diverge.is_none())?;
        Some(&init.expr)
    }

    /// The binding that takes the parameter's name, unless it is the whole pattern. A pattern with
    /// a type counts too, since the type may coerce the value.
    fn reused_name(&self) -> Option<&Ident> {
        if plain_name(&self.local.pat).is_some() {
            return None;
        }

        let mut names = pattern::names(&self.local.pat).into_iter().map(|name| &name.ident);
        names.find(|name| **name == self.parameter)
    }
}

fn plain_name(pat: &Pat) -> Option<&Ident> {
    match pat {
        Pat::Ident(PatIdent { ident, by_ref: None, subpat: None, .. }) => Some(ident),
        _ => None,
    }
}

fn name_of(value: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = value else { return None };
    path.path.get_ident()
}

fn is_parameter(name: &Ident, sig: &Signature) -> bool {
    sig.inputs.iter().any(|input| match input {
        FnArg::Receiver(_) => name == "self",
        FnArg::Typed(typed) => pattern::names(&typed.pat).iter().any(|pat| pat.ident == *name),
    })
}
