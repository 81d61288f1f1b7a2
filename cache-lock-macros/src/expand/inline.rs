//! The usual expansion, in which the caller's own task or thread runs the body.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};

use super::Expansion;
use crate::args::OnLostArg;

impl Expansion<'_> {
    pub(super) fn inline(&self) -> TokenStream {
        let guard = self.guard();
        let type_hint = &self.function.type_hint;
        let arguments = &self.function.arguments;
        let acquire = self.acquire();
        let lock = self.lock_reference();
        let body = self.body();
        let hold = self.hold();
        let release = self.release();
        let finish = self.return_value();

        // The guard is declared before the block of the arguments, so Rust drops the arguments
        // first: at the end of the body, on unwinding, and when the future is dropped.
        quote_spanned! {Span::mixed_site()=>
            #type_hint
            let #guard;
            let outcome = {
                #(#arguments)*
                #acquire
                #lock
                #body
                #hold
            };
            #release
            #finish
        }
    }

    fn hold(&self) -> TokenStream {
        let guard = self.guard();
        let site = Span::mixed_site();
        let private = self.crate_path.private(site);

        let is_cancellable = self.function.is_async && !self.keeps_its_value();
        let hold = if is_cancellable { "hold" } else { "hold_to_end" };
        if self.args.when.is_none() {
            return self.call_and_wait(hold, quote_spanned!(site=> &#guard, body));
        }

        let unlocked = if is_cancellable {
            quote_spanned!(site=> #private::Ok(body.await))
        } else if self.function.is_async {
            quote_spanned!(site=> body.await)
        } else {
            quote_spanned!(site=> body())
        };

        let held = self.call_and_wait(hold, quote_spanned!(site=> guard, body));
        quote_spanned! {site=>
            match &#guard {
                #private::Some(guard) => #held,
                #private::None => #unlocked,
            }
        }
    }

    fn return_value(&self) -> TokenStream {
        if self.keeps_its_value() {
            return quote_spanned!(Span::mixed_site()=> outcome);
        }

        let private = self.private();
        let lost = self.lost();
        let outcome = match self.function.is_async {
            true => quote_spanned!(Span::mixed_site()=> outcome),
            false => quote_spanned!(Span::mixed_site()=> #private::Ok(outcome)),
        };
        quote_spanned! {Span::mixed_site()=>
            match #private::settle(#outcome, loss, |value| #private::returned(value).cache_lock_is_error()) {
                #private::Ok(value) => value,
                #private::Err(error) => #lost,
            }
        }
    }

    /// Whether the body runs to its end after the lock is lost, and its value is returned.
    fn keeps_its_value(&self) -> bool {
        self.args.on_lost == Some(OnLostArg::Finish)
    }

    /// Releases the lock. If a loss can replace the body's value, it binds that to `loss`.
    fn release(&self) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let guard = self.guard();
        let release = self.call_and_wait("release", guard.to_token_stream());

        match (self.args.when.is_some(), self.keeps_its_value()) {
            (false, false) => quote_spanned!(site=> let loss = #release;),
            (false, true) => quote_spanned!(site=> #release;),
            (true, false) => quote_spanned! {site=>
                let released = #guard;
                let loss = match released {
                    #private::Some(#guard) => #release,
                    #private::None => #private::None,
                };
            },
            (true, true) => quote_spanned! {site=>
                let released = #guard;
                if let #private::Some(#guard) = released { #release; }
            },
        }
    }
}
