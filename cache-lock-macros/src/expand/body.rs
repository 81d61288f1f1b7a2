//! The user's body, which owns the arguments.

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, quote_spanned};
use syn::{Stmt, ext::IdentExt as _};

use super::Expansion;
use crate::{key, pattern::Binding, scope};

impl Expansion<'_> {
    /// Declares the reference to the guard that the body receives.
    pub(super) fn lock_reference(&self) -> Option<TokenStream> {
        self.args.bind.as_ref()?;
        let guard = self.guard();
        let site = guard.span().resolved_at(Span::mixed_site());

        // The borrow and the release share a span, since rustc would otherwise report two errors
        // for one mistake.
        let reference = quote_spanned!(guard.span()=> &#guard);
        Some(if self.args.when.is_some() {
            let private = self.crate_path.private(site);
            quote_spanned!(site=> let lock = #private::borrow_guard(#reference);)
        } else {
            quote_spanned!(site=> let lock = #reference;)
        })
    }

    pub(super) fn body(&self) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let body = self.body_block(None);

        if self.function.is_async {
            quote_spanned! {site=>
                let body = async move #body;
                let body = #private::pin!(body);
            }
        } else {
            quote_spanned!(site=> let body = #private::blocking::once(move || #body);)
        }
    }

    /// Returns the closure's parameter for the guard, and the future that the closure returns.
    pub(super) fn body_of_task(&self) -> (TokenStream, TokenStream) {
        let site = Span::mixed_site();
        let guard = self.guard();

        let has_guard = self.args.bind.is_some();
        let parameter = if has_guard { guard.to_token_stream() } else { quote_spanned!(site=> _) };
        let lock = has_guard.then(|| quote_spanned!(site=> let lock = &*#guard;));

        let body = self.body_block(lock);
        (parameter, quote_spanned!(site=> async move #body))
    }

    /// Returns a block that runs `first`, takes the arguments, and runs the user's body.
    fn body_block(&self, first: Option<TokenStream>) -> TokenStream {
        let site = Span::mixed_site();

        // This captures the whole receiver, even if the body uses only a field or nothing.
        let receiver =
            self.function.owned_receiver.map(|own| quote_spanned!(site=> let _ = &#own;));
        let moves = self.function.bindings.iter().map(|binding| self.move_into_body(binding));
        let bind = self.bind_guard();
        let type_hint = self.type_hint();
        let written = self.written_block();

        // This block has our edition, so the temporaries of the tail end before the arguments.
        let block = quote_spanned! {site=>
            {
                #first
                #receiver
                #(#moves)*
                #bind
                #type_hint
                #written
            }
        };

        // Rustc measures the coverage of a closure or an async block only with the user's braces.
        braces(block, self.function.body_span())
    }

    fn move_into_body(&self, binding: &Binding) -> TokenStream {
        let site = Span::mixed_site();
        let Binding { name, mutability, attrs, .. } = binding;

        // Clippy lints these statements as if the user had written them.
        let mut allow = quote_spanned!(site=> clippy::shadow_same);
        if name.to_string().starts_with('_') {
            allow.extend(quote_spanned! {site=>
                , clippy::used_underscore_binding, clippy::no_effect_underscore_binding
            });
        }

        let used =
            self.is_used_outside(name).then(|| quote_spanned!(site=> #(#attrs)* let _ = &#name;));
        quote_spanned!(site=> #(#attrs)* #[allow(#allow)] let #mutability #name = #name; #used)
    }

    fn bind_guard(&self) -> Option<TokenStream> {
        let site = Span::mixed_site();
        let bind = self.args.bind.as_ref()?;

        let has_underscore = bind.to_string().starts_with('_');
        let allow = has_underscore
            .then(|| quote_spanned!(site=> #[allow(clippy::no_effect_underscore_binding)]));
        Some(quote_spanned!(site=> #allow let #bind = lock;))
    }

    fn written_block(&self) -> TokenStream {
        let body = &self.function.body;

        // Items stay first, or clippy would report `items_after_statements`.
        let items = body.iter().take_while(|statement| matches!(statement, Stmt::Item(_))).count();
        let (items, statements) = body.split_at(items);

        // The block gets the span of the user's braces, so that rustc drops temporaries by the
        // rules of the user's edition, and reports a missing value at these braces. The `let`
        // keeps `unused_braces` from firing on a one-line body.
        let block = quote_spanned!(Span::mixed_site()=> #(#items)* let () = (); #(#statements)*);
        braces(block, self.function.body_span())
    }

    /// Returns a statement that never runs, but determines the type of `return` and `?` in the
    /// body. It stands outside of the user's block, whose items may shadow a name in the type.
    fn type_hint(&self) -> TokenStream {
        let returns = &self.function.returns;
        quote_spanned! {Span::mixed_site()=>
            #[allow(unreachable_code, clippy::diverging_sub_expression, clippy::empty_loop)]
            if false {
                let returned: #returns = loop {};
                return returned;
            }
        }
    }

    /// Whether the attribute uses the parameter, so that rustc must not report it as unused.
    fn is_used_outside(&self, name: &Ident) -> bool {
        let expressions = self.args.expressions().map(|tokens| self.expression(&tokens));
        let values = scope::values(self.key).map(|value| value.expression.clone());

        let is_in_format_string = |tokens: &TokenStream| {
            key::names_in_braces(&tokens.to_string()).any(|captured| name.unraw() == captured)
        };
        let mut all = expressions.chain(values);
        all.any(|tokens| is_in_format_string(&tokens) || scope::mentions(tokens, name))
    }
}

fn braces(statements: TokenStream, span: Span) -> TokenStream {
    let mut group = Group::new(Delimiter::Brace, statements);
    group.set_span(span);
    TokenTree::Group(group).into()
}
