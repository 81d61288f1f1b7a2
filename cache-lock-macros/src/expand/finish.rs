//! The expansion of a function with `on_drop = "finish"`. The caller acquires the lock, and a task
//! runs the body.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;

use super::Expansion;
use crate::function::Function;

impl Expansion<'_> {
    pub(super) fn finishing(&self) -> TokenStream {
        let Function { type_hint, arguments, returns, .. } = self.function;
        let private = self.private();
        let guard = self.guard();
        let acquire = self.acquire();
        let (pattern, future) = self.body_of_task();
        let lost = self.lost();

        // The call waits inside the block, so that what stays with the caller is not dropped early.
        quote_spanned! {Span::mixed_site()=>
            #type_hint
            let #guard;
            let outcome = {
                #(#arguments)*
                #acquire
                #private::finish::finish_on_drop::<#returns, _, _, _>(
                    #guard,
                    move |#pattern| #future,
                    |value| #private::returned(value).cache_lock_error(),
                ).await
            };
            match outcome {
                #private::Ok(value) => value,
                #private::Err(error) => #lost,
            }
        }
    }
}
