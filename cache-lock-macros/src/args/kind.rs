//! The arguments that choose the kind of lock, and those that they exclude.

use syn::{Expr, ExprLit, ExprUnary, Lit, UnOp, parse::ParseStream, spanned::Spanned as _};

use super::{Args, Time, values};

/// Parses `permits = ..`. A value that is not a literal is checked at run time.
pub(super) fn permits(input: ParseStream<'_>) -> syn::Result<Expr> {
    let expected = "`permits` must be a number from 1 to 1000, such as `permits = 8`";
    let permits = values::expression("permits", input, expected)?;

    let is_valid = match &permits {
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => {
            number.base10_parse().is_ok_and(|number: usize| (1..=1000).contains(&number))
        }
        Expr::Lit(_) | Expr::Unary(ExprUnary { op: UnOp::Neg(_), .. }) => false,
        _ => true,
    };
    if is_valid { Ok(permits) } else { Err(syn::Error::new_spanned(permits, expected)) }
}

impl Args {
    /// Returns the error for the first argument that conflicts with the kind of lock.
    pub(super) fn kind_conflict(&self) -> Option<syn::Error> {
        let shared = match (self.read, &self.permits) {
            (Some(read), Some(_)) => {
                let message = "`read` admits any number of callers, but `permits` limits them; remove one of the two";
                return Some(syn::Error::new(read, message));
            }
            (Some(_), None) => "read",
            (None, Some(_)) => "permits",
            (None, None) => {
                let message = "a lock set cannot be `reentrant`; remove `reentrant`";
                let reentrant = self.reentrant.filter(|_| self.keys.is_some())?;
                return Some(syn::Error::new(reentrant, message));
            }
        };

        let exclusive = [
            ("keys", self.keys.as_ref().map(Expr::span)),
            ("fair", self.fair),
            ("retain", self.retain.as_ref().map(Time::span)),
            ("hold_at_least", self.hold_at_least.as_ref().map(Time::span)),
        ];

        let (name, span) = exclusive.into_iter().find_map(|(name, span)| Some((name, span?)))?;

        // Without `keys`, the function would acquire another lock.
        let choice = if name == "keys" { String::new() } else { format!("`{name}` or ") };
        let message =
            format!("`{name}` applies only to exclusive locks; remove {choice}`{shared}`");
        Some(syn::Error::new(span, message))
    }
}
