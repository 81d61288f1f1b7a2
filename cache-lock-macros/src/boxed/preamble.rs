//! The first statements of a boxed block, which define the names that the attribute may use.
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

/// Removes async_trait's moves of the arguments. If the attribute needs a name that the next
/// statements take out of a parameter, it removes those too, and warns if they do other work.
///
/// For the parameters `id`, `pair` and `other`, and an attribute that uses `id` and `seat`:
///
/// | leading statement | runs | warning |
/// |---|---|---|
/// | `let id = id;`, and async_trait's other moves | before the lock | none |
/// | `let (hall, seat) = pair;` | before the lock | none |
/// | `let (hall, id) = id;` | before the lock | the key has only a part of `id` |
/// | `let Some(seat) = other else { .. };` | before the lock | it does work |
/// | `let copy = other;` | before the lock only if one of the three rows above follows | none |
/// | `let id = other;` | in the body, like all that follows | the key has the parameter |
/// | any statement whose value is no parameter | in the body, like all that follows | none |
///
/// So the first `generated` statements are always removed. The user's own are removed up to
/// `last_needed`, which is searched for among the first `movable`.
pub(super) fn take_moves(
    body: &mut Vec<Stmt>,
    sig: &Signature,
    is_needed: impl Fn(&Ident) -> bool,
    errors: &mut Errors,
) -> Vec<MovedArgument> {
    let mut moves: Vec<_> = body.iter().map_while(|statement| parse(statement, sig)).collect();

    let generated = moves.iter().take_while(|moved| moved.is_generated()).count();

    // After `let id = other;`, the key `{id}` would have the wrong value.
    let movable = moves.iter().take_while(|moved| !moved.shadows_another_parameter(sig)).count();
    let last_needed = moves[..movable]
        .iter()
        .rposition(|moved| !moved.repeats_its_name() && moved.names().any(&is_needed));

    let in_body = moves.split_off(generated.max(last_needed.map_or(0, |last| last + 1)));
    body.drain(..moves.len());

    let shadowing = in_body.iter().filter(|moved| !moved.is_generated());
    for name in shadowing.flat_map(MovedArgument::names).filter(|name| is_needed(name)) {
        errors.warn(
            name.span(),
            format!("the attribute uses the parameter `{name}`, and not this value as it did up to version 0.1.5; compute the value in the caller, or choose another name"),
        );
    }

    for moved in &moves[generated..] {
        if !moved.only_moves() {
            errors.warn(
                moved.local.let_token.span,
                "this statement runs before the lock is acquired, since the attribute uses a name from the body; move the statement to the caller, and pass the value as a parameter",
            );
        } else if let Some(name) = moved.narrowed_name().filter(|name| is_needed(name)) {
            errors.warn(
                name.span(),
                format!("the attribute uses this part of `{name}`, and not the whole parameter; to keep that key, give the part another name, and use it in the attribute"),
            );
        }
    }

    moves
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

    fn only_moves(&self) -> bool {
        matches!(self.value_without_else(), Some(Expr::Path(_)))
    }

    fn value_without_else(&self) -> Option<&Expr> {
        let init = self.local.init.as_ref().filter(|init| init.diverge.is_none())?;
        Some(&init.expr)
    }

    fn names(&self) -> impl Iterator<Item = &Ident> {
        pattern::names(&self.local.pat).into_iter().map(|name| &name.ident)
    }

    /// Whether the pattern is the parameter's own name. The type of a plain move may coerce the
    /// value, so that is a new name.
    fn repeats_its_name(&self) -> bool {
        let pat = match &self.local.pat {
            Pat::Type(typed) if !self.only_moves() => &typed.pat,
            pat => pat,
        };
        plain_name(pat) == Some(&self.parameter)
    }

    /// The binding that gives the parameter's name to only a part of it.
    fn narrowed_name(&self) -> Option<&Ident> {
        let has_other_parts =
            self.names().count() > 1 || !pattern::binds_everything(&self.local.pat);
        let is_whole = matches!(self.local.pat, Pat::Ident(_));

        self.names().find(|name| **name == self.parameter).filter(|_| has_other_parts && !is_whole)
    }

    fn shadows_another_parameter(&self, sig: &Signature) -> bool {
        self.names().any(|name| *name != self.parameter && is_parameter(name, sig))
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
