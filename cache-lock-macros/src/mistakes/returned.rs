//! Finds a returned `impl Stream` or `impl Future`, whose work would run after the release. The
//! runtime's `private/returns.rs` finds the types that have a name.

use syn::{Type, TypeParamBound, spanned::Spanned as _};

use crate::{errors::Errors, function::Function, guess::Guess, types};

const LAZY_TRAITS: [&str; 7] =
    ["FusedFuture", "FusedStream", "Future", "IntoFuture", "Stream", "TryFuture", "TryStream"];

pub(super) fn check(function: &Function, errors: &mut Errors) {
    for ty in types::nested(&function.written_returns) {
        if let Type::ImplTrait(opaque) = ty
            && opaque.bounds.iter().any(is_lazy)
        {
            errors.guess(
                Guess::LazyReturn,
                opaque.impl_token.span(),
                "a returned stream or future does its work after the lock is released; collect or await it in the body",
            );
        }
    }
}

fn is_lazy(bound: &TypeParamBound) -> bool {
    let TypeParamBound::Trait(bound) = bound else { return false };
    bound.path.segments.last().is_some_and(|last| LAZY_TRAITS.iter().any(|name| last.ident == name))
}
