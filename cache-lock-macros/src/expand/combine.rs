//! The expansion of a function with `combine`. The body becomes a closure that owns all arguments
//! except the items.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{Expr, ext::IdentExt as _, spanned::Spanned as _};

use super::Expansion;
use crate::{function::Function, options};

impl Expansion<'_> {
    pub(super) fn combined(&self, items: &Ident) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let cache_lock = self.crate_path.at(site);
        let Function { type_hint, arguments, returns, .. } = self.function;

        let request = self.request();
        let grouping = self.grouping();

        let function =
            Ident::new(if self.args.fleet.is_some() { "fleet" } else { "combine" }, site);
        let kind =
            Ident::new(if self.args.bind.is_some() { "LockGuard" } else { "UnfencedGuard" }, site);

        // The parameter's own identifier is used, since the attribute's may have another hygiene.
        let items = self.function.parameter(&items.unraw().to_string()).unwrap_or(items);
        let (pattern, future) = self.body_of_task();
        let failed = self.failed();

        quote_spanned! {site=>
            #type_hint
            #(#arguments)*
            #request
            let grouping = #grouping;
            let call = #private::combine::#function::<#returns, #cache_lock::#kind, _, _, _>(
                __manager, key, options, grouping, #items,
                move |#items, #pattern| #future,
            );
            match call.await {
                #private::Ok(value) => value,
                #private::Err(error) => #failed,
            }
        }
    }

    fn grouping(&self) -> TokenStream {
        let private = self.private();
        let most_items = self.most_items();
        let finishes = self.args.finish_on_drop.is_some() || self.args.fleet.is_some();
        let fleet = self.fleet_name();

        quote_spanned! {Span::mixed_site()=>
            #private::combine::Grouping { most_items: #most_items, finishes: #finishes, fleet: #fleet }
        }
    }

    fn fleet_name(&self) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let Some(name) = &self.args.fleet else { return quote_spanned!(site=> #private::None) };

        let span = name.span().resolved_at(site);
        let private_at_name = self.crate_path.private(span);
        let checked = quote_spanned!(span=> #private_at_name::combine::check_fleet(#name));

        quote_spanned!(site=> { const __FLEET: #private::combine::FleetName = #checked; __FLEET })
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
