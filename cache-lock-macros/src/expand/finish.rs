//! The expansion of a function with `on_drop = "finish"`. The caller acquires the lock, and a task
//! runs the body.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;

use super::Expansion;

impl Expansion<'_> {
    pub(super) fn finishing(&self) -> TokenStream {
        let (type_hint, arguments, returns) =
            (&self.function.type_hint, &self.function.arguments, &self.function.returns);
        let (private, guard, acquire, lost) =
            (self.private(), self.guard(), self.acquire(), self.lost());
        let (pattern, future) = self.body_of_task();
        quote_spanned! {Span::mixed_site()=>
            #type_hint
            let #guard;
            let call = {
                #(#arguments)*
                #acquire
                #private::finish::finish_on_drop::<#returns, _, _, _>(
                    #guard,
                    move |#pattern| #future,
                    |value| #private::finish::returned(value).cache_lock_error(),
                )
            };
            match call.await {
                #private::Ok(value) => value,
                #private::Err(error) => #lost,
            }
        }
    }

    /// Returns the closure's parameter for the guard, and the future that the closure returns.
    pub(super) fn body_of_task(&self) -> (TokenStream, TokenStream) {
        let (site, guard, body) = (Span::mixed_site(), self.guard(), self.body_statements());
        match self.args.bind {
            Some(_) => (
                quote_spanned!(site=> #guard),
                quote_spanned!(site=> async move { let lock = &*#guard; #body }),
            ),
            None => (quote_spanned!(site=> _), quote_spanned!(site=> async move { #body })),
        }
    }
}
