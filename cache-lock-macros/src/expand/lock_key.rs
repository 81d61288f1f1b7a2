//! The expression that builds the key.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};
use syn::{Expr, spanned::Spanned as _};

use super::Expansion;
use crate::{
    args::Prefix,
    guess::Guess,
    options,
    scope::{Part, Value},
};

impl Expansion<'_> {
    /// A parameter or a field is cloned, so that the body still has it.
    fn exact_key(&self, key: &Expr) -> TokenStream {
        let span = key.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let value = self.expression(key);

        match key {
            Expr::Path(_) | Expr::Field(_) => {
                quote_spanned!(span=> #private::cloned_exact_key(&#value))
            }
            _ => quote_spanned!(span=> #private::exact_key(#value)),
        }
    }

    pub(super) fn lock_key(&self) -> TokenStream {
        if let Some(key) = &self.args.exact_key {
            return self.exact_key(key);
        }

        let prefix = match &self.args.prefix {
            Some(Prefix::Literal(literal)) => literal.to_token_stream(),
            Some(Prefix::Const(path)) => options::prefix(path, self.crate_path),
            None => TokenStream::new(),
        };

        let Some(keys) = &self.args.keys else { return self.filled_template(&prefix) };

        let span = keys.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let keys = self.expression(keys);
        let check = (!self.args.allows(Guess::MapEntries))
            .then(|| quote_spanned!(span=> #private::elements_of(&__values).cache_lock_no_map(&__values);));

        let collected = match self.args.prefix {
            Some(_) => {
                quote_spanned!(span=> #private::elements_of(&__values).cache_lock_keys(#prefix, __values))
            }
            None => quote_spanned!(span=> #private::whole_keys(__values)),
        };

        // Unlike a `let`, a `match` keeps the temporaries of the expression alive. It takes a struct
        // literal only in parentheses.
        quote_spanned! {span=>
            match (#keys) {
                __values => {
                    #check
                    #collected
                }
            }
        }
    }

    fn filled_template(&self, prefix: &TokenStream) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();

        let parts = self.key.iter().enumerate().map(|(index, part)| match part {
            Part::Text(text) => quote_spanned!(site=> #private::KeyBuilder::text(&mut key, #text);),
            Part::Value(Value { expression, span, .. }) => {
                let following = match self.key.get(index + 1) {
                    Some(Part::Text(text)) => text,
                    _ => "",
                };
                let value = quote_spanned!(*span=> &#expression);

                // A statement of its own ends the temporaries of a method call before the wait.
                quote_spanned!(site=> #private::KeyBuilder::value(&mut key, #value, #following);)
            }
        });

        let mutability = (!self.key.is_empty()).then(|| quote_spanned!(site=> mut));
        quote_spanned! {site=>
            {
                let #mutability key = #private::KeyBuilder::new(#prefix);
                #(#parts)*
                #private::KeyBuilder::finish(&key)
            }
        }
    }
}
