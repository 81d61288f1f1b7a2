//! The statements that acquire the lock.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::{Expr, spanned::Spanned as _};

use super::Expansion;
use crate::options;

impl Expansion<'_> {
    /// Assigns the guard, or returns from the function.
    pub(super) fn acquire(&self) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let guard = self.guard();
        let request = self.request();

        let Some(when) = &self.args.when else {
            let acquired = self.guard_or_return(quote_spanned!(site=> guard));
            return quote_spanned!(site=> #request #guard = #acquired;);
        };

        let when = self.expression(when);
        let acquired = self.guard_or_return(quote_spanned!(site=> #private::Some(guard)));
        quote_spanned! {site=>
            let enabled: #private::bool = #when;
            #guard = if enabled {
                #request
                #acquired
            } else {
                #private::None
            };
        }
    }

    /// Declares the variables that describe the lock. Each has a statement of its own, which ends
    /// its temporaries, such as the guard of a mutex, before the call waits.
    pub(super) fn request(&self) -> TokenStream {
        let key = self.lock_key();
        let base = self.args.options.as_ref().map(|options| self.expression(options));
        let options = options::options(self.args, base, self.crate_path);
        let manager = self.manager();
        let permits = self.args.permits.iter().map(|permits| self.permits(permits));

        // Hygiene does not keep a variable apart from a user's static named `manager`.
        quote_spanned! {Span::mixed_site()=>
            let key = #key;
            let options = #options;
            let __manager = #manager;
            #(let __permits = #permits;)*
        }
    }

    /// Waits for the lock. `value` is the result in terms of `guard`.
    fn guard_or_return(&self, value: TokenStream) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();

        let arguments = match self.args.permits {
            Some(_) => quote_spanned!(site=> __manager, key, __permits, options),
            None => quote_spanned!(site=> __manager, key, options),
        };
        let acquired = self.call_and_wait(self.acquiring_function(), arguments);

        let failed = self.failed();
        let skip = self.args.skip_if_locked.map(|_| {
            let skipped = self.trait_method("SkipIfLocked", "skipped");
            quote_spanned! {site=>
                #private::Err(error) if #private::is_contended(&error) => return #skipped(),
            }
        });

        quote_spanned! {site=>
            match #acquired {
                #private::Ok(guard) => #value,
                #skip
                #private::Err(error) => return #failed,
            }
        }
    }

    fn acquiring_function(&self) -> &'static str {
        match &self.args.keys {
            Some(_) => "acquire_all",
            None if self.args.read.is_some() => "acquire_read",
            None if self.args.permits.is_some() => "acquire_permit",
            None if self.args.bind.is_some() => "acquire",
            // Without `bind`, the body cannot read a fencing token, so none is reserved.
            None => "acquire_unfenced",
        }
    }

    /// Converts the number of permits to `usize`. A name or a field may have any unsigned type.
    /// Other expressions, such as `limit.into()`, may need the expected type for inference.
    fn permits(&self, permits: &Expr) -> TokenStream {
        let span = permits.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let value = self.expression(permits);

        match permits {
            Expr::Path(_) | Expr::Field(_) => {
                quote_spanned!(span=> #private::Permits::count(#value))
            }
            _ => quote_spanned!(span=> { let permits: #private::usize = #value; permits }),
        }
    }

    fn manager(&self) -> TokenStream {
        let Some(with) = &self.args.with else {
            let private = self.private();
            return quote_spanned!(Span::mixed_site()=> #private::manager());
        };

        let span = with.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let with = self.expression(with);
        quote_spanned!(span=> #private::cloned(&#with))
    }
}
