//! The arguments `combine`, `combine_at_most` and `fleet`, and those that they exclude.

use syn::{Expr, Ident, LitStr, Token, parse::ParseStream, spanned::Spanned as _};

use super::{Args, OrElse, Time, values};
use crate::advice::OR_ELSE_PATH;

/// Parses `combine = ..`.
pub(super) fn parameter(input: ParseStream<'_>) -> syn::Result<Ident> {
    let expected = "`combine` must be the name of a `Vec` parameter, such as `combine = buyers`";
    let span = input.span();
    let name = input.parse::<Ident>().ok().filter(|_| input.is_empty() || input.peek(Token![,]));
    name.ok_or_else(|| syn::Error::new(span, expected))
}

/// Parses `combine_at_most = ..`.
pub(super) fn at_most(input: ParseStream<'_>) -> syn::Result<Expr> {
    let expected = "`combine_at_most` must be a positive number or a constant, such as `combine_at_most = 100`";
    let most = values::expression("combine_at_most", input, expected)?;
    values::count(most, usize::MAX, expected)
}

/// Parses `fleet = ".."`. The characters are restricted because the name becomes part of a Redis
/// key.
pub(super) fn fleet(input: ParseStream<'_>) -> syn::Result<LitStr> {
    let expected = "`fleet` must be a name of 1 to 64 letters, digits, `-`, `_` or `.`, such as `fleet = \"sell-v1\"`";
    let is_valid = |name: &str| {
        (1..=64).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let span = input.span();
    let name = input.parse::<LitStr>().ok().filter(|name| is_valid(&name.value()));
    name.ok_or_else(|| syn::Error::new(span, expected))
}

impl Args {
    /// Returns the error for the first argument that needs `combine` or conflicts with it.
    pub(super) fn combine_conflict(&self) -> Option<syn::Error> {
        if let Some(cancel) =
            self.cancel_on_drop.or(self.delay_on_drop).filter(|_| self.fleet.is_some())
        {
            let message =
                "a call with `fleet` cannot be cancelled once it is posted; remove `on_drop`";
            return Some(syn::Error::new(cancel, message));
        }

        if !self.has_seen("combine") {
            if let Some(name) = &self.fleet {
                let message = "`fleet` lets the groups of `combine` span processes; add `combine = ..`, or remove it";
                return Some(syn::Error::new(name.span(), message));
            }

            let message = "`combine_at_most` limits the groups of `combine`; add `combine = ..`, or remove it";
            return Some(syn::Error::new(self.combine_at_most.as_ref()?.span(), message));
        }

        if let Some(OrElse::Closure(closure)) = &self.or_else {
            let message = format!(
                "with `combine`, the arguments move into the group, so `or_else` cannot be a closure; {OR_ELSE_PATH}"
            );
            return Some(syn::Error::new(closure.span(), message));
        }

        let conflicts = [
            ("keys", self.keys.as_ref().map(Expr::span), "a group holds a single lock"),
            ("read", self.read, "a group holds an exclusive lock"),
            ("permits", self.permits.as_ref().map(Expr::span), "a group holds an exclusive lock"),
            (
                "reentrant",
                self.reentrant,
                "a group runs in its own task, where no body encloses it",
            ),
            ("skip_if_locked", self.skip_if_locked, "only calls that wait can form a group"),
            (
                "hold_at_least",
                self.hold_at_least.as_ref().map(Time::span),
                "the next group follows at once",
            ),
            ("when", self.when.as_ref().map(Expr::span), "every group holds the lock"),
        ];

        let (name, span, why) =
            conflicts.into_iter().find_map(|(name, span, why)| Some((name, span?, why)))?;

        // Without `keys`, the function would acquire another lock.
        let choice = if name == "keys" { "`combine`" } else { "one of the two" };
        let message =
            format!("`{name}` does not work with `combine`, since {why}; remove {choice}");
        Some(syn::Error::new(span, message))
    }
}
