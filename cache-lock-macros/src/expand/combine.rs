//! The expansion of a function with `combine`. The body becomes a closure that owns all arguments
//! except the items.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{Expr, ext::IdentExt as _, spanned::Spanned as _};

use super::Expansion;
use crate::options;

impl Expansion<'_> {
    pub(super) fn combined(&self, items: &Ident) -> TokenStream {
        let site = Span::mixed_site();
        let (private, cache_lock) = (self.private(), self.crate_path.at(site));
        let (type_hint, arguments, returns) =
            (&self.function.type_hint, &self.function.arguments, &self.function.returns);
        // The parameter's own identifier is used, since the attribute's may have another hygiene.
        let items = self.function.parameter(&items.unraw().to_string()).unwrap_or(items);
        let options = self.args.options.as_ref().map(|options| self.expression(options));
        let options = options::options(self.args, options, self.crate_path);
        let (key, manager, most, failed) =
            (self.lock_key(), self.manager(), self.most_items(), self.failed());
        let ((pattern, future), finishes) =
            (self.body_of_task(), self.args.finish_on_drop.is_some() || self.args.fleet.is_some());
        let (function, fleet) = self.fleet();
        let kind =
            Ident::new(if self.args.bind.is_some() { "LockGuard" } else { "UnfencedGuard" }, site);
        quote_spanned! {site=>
            #type_hint
            #(#arguments)*
            let key = #key;
            let options = #options;
            let manager = #manager;
            let grouping = #private::combine::Grouping { most_items: #most, finishes: #finishes, fleet: #fleet };
            let call = #private::combine::#function::<#returns, #cache_lock::#kind, _, _, _>(
                manager, key, options, grouping, #items,
                move |#items, #pattern| #future,
            );
            match call.await {
                #private::Ok(value) => value,
                #private::Err(error) => #failed,
            }
        }
    }

    /// Returns the runtime function to call, and the name of the fleet.
    fn fleet(&self) -> (Ident, TokenStream) {
        let (site, private) = (Span::mixed_site(), self.private());
        let Some(name) = &self.args.fleet else {
            return (Ident::new("combine", site), quote_spanned!(site=> #private::None));
        };
        let span = name.span().resolved_at(site);
        let checked = self.crate_path.private(span);
        let checked = quote_spanned!(span=> #checked::combine::check_fleet(#name));
        (
            Ident::new("fleet", site),
            quote_spanned!(site=> { const __FLEET: #private::combine::FleetName = #checked; __FLEET }),
        )
    }

    fn most_items(&self) -> TokenStream {
        match &self.args.combine_at_most {
            Some(Expr::Path(path)) => {
                let span = path.span().resolved_at(Span::mixed_site());
                let private = self.crate_path.private(span);
                let checked = quote_spanned!(span=> #private::combine::check_at_most(#path));
                if options::may_be_generic(path) {
                    return quote_spanned!(span=> const { #checked });
                }
                // Unlike a `const` block, a `const` item is checked even if the function is never
                // compiled.
                quote_spanned!(span=> { const __MOST_ITEMS: #private::usize = #checked; __MOST_ITEMS })
            }
            Some(literal) => quote_spanned!(Span::mixed_site()=> #literal),
            None => {
                let private = self.private();
                quote_spanned!(Span::mixed_site()=> #private::combine::MOST_ITEMS)
            }
        }
    }
}
