//! Generates the expansion from checked input.
//!
//! The expansion must work whatever names the user has in scope, and without the prelude:
//!
//! - Its own names have the hygiene of `Span::mixed_site()`, so they cannot collide with the
//!   user's.
//! - All paths start at the runtime's `private` module, even those of the standard library, since
//!   `::core` may be a dependency of the user's crate.
//! - It calls methods by path, since a trait of the user may have a method of the same name.

mod acquire;
mod body;
mod combine;
mod finish;
mod inline;
mod lock_key;
mod report;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt as _;

use crate::{
    args::Args,
    crate_path::CratePath,
    function::Function,
    guess::Guess,
    scope::{self, Part},
    types,
};

/// Returns the function with its body under the lock. The warnings go inside the function, so that
/// an `#[allow(deprecated)]` on it silences them.
pub(crate) fn expand(
    args: &Args,
    function: Function,
    key: &[Part],
    crate_path: &CratePath,
    warnings: TokenStream,
) -> TokenStream {
    let expansion = Expansion { args, function: &function, key, crate_path };
    let statements = match &args.combine {
        Some(items) => expansion.combined(items),
        None if args.finish_on_drop.is_some() => expansion.finishing(),
        None => expansion.inline(),
    };

    let check = expansion.check_returned_type();
    function.with_body(quote!(#warnings #check #statements))
}

/// Returns a statement that declares the guard's name, for the function that is emitted along with
/// errors. Without it, rustc also reports each use of the guard in the body. `is_plain` is true if
/// the function is not async.
pub(crate) fn bind_only(
    args: &Args,
    is_plain: bool,
    crate_path: &CratePath,
) -> Option<TokenStream> {
    let bind = args.bind.as_ref()?;
    let site = Span::mixed_site();
    let private = crate_path.private(site);
    let cache_lock = crate_path.at(site);

    let guard = match &args.keys {
        Some(_) => "LockSet",
        None if args.is_shared() => "SharedGuard",
        None => "LockGuard",
    };
    let guard = Ident::new(guard, site);

    let ty = if is_plain && args.keys.is_none() {
        quote_spanned!(site=> &#cache_lock::BlockingGuard<#cache_lock::#guard>)
    } else {
        quote_spanned!(site=> &#cache_lock::#guard)
    };
    let ty = if args.when.is_some() { quote_spanned!(site=> #private::Option<#ty>) } else { ty };

    Some(quote_spanned!(site=> let #bind = (|| -> #ty { loop {} })();))
}

struct Expansion<'a> {
    args: &'a Args,
    function: &'a Function,
    key: &'a [Part],
    crate_path: &'a CratePath,
}

impl Expansion<'_> {
    fn private(&self) -> TokenStream {
        self.crate_path.private(Span::mixed_site())
    }

    /// Has rustc reject a returned stream or future, also behind a type alias.
    fn check_returned_type(&self) -> Option<TokenStream> {
        let returns = &self.function.returns;
        if self.args.allows(Guess::LazyReturn) || types::has_placeholder(returns) {
            return None;
        }

        let private = self.private();
        Some(quote_spanned! {Span::mixed_site()=>
            {
                use #private::RefuseLazy as _;
                #private::returns::<#returns>().cache_lock_check();
            }
        })
    }

    /// Calls a function of the runtime that may wait. A plain `fn` calls the blocking function of
    /// the same name.
    fn call_and_wait(&self, function: &str, arguments: TokenStream) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let function = Ident::new(function, site);

        if self.function.is_async {
            quote_spanned!(site=> #private::#function(#arguments).await)
        } else {
            quote_spanned!(site=> #private::blocking::#function(#arguments))
        }
    }

    /// Returns the name of the variable that holds the guard. If the body lets the reference
    /// escape, rustc's error quotes this name, so the name explains the mistake. Rustc quotes only
    /// variables with the user's hygiene, so it takes the span of the name in `bind`.
    fn guard(&self) -> Ident {
        match &self.args.bind {
            Some(bind) => {
                // Leading underscores are removed, since this variable is used even if the user's
                // name is not.
                let name = bind.unraw().to_string();
                let name = name.trim_start_matches(|c: char| c == '_' || c.is_numeric());
                let name = if name.is_empty() { "guard" } else { name };
                Ident::new(&format!("{name}_cannot_leave_the_body_but_its_token_can"), bind.span())
            }
            None => Ident::new("guard", Span::mixed_site()),
        }
    }

    fn expression(&self, expr: &impl quote::ToTokens) -> TokenStream {
        scope::rename_self(expr.to_token_stream(), self.function.receiver.as_ref())
    }
}
