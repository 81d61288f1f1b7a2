//! Collects the errors of an attribute, so that a single build reports every mistake.

use std::fmt::Display;

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};

use crate::guess::Guess;

#[derive(Default)]
pub(crate) struct Errors {
    errors: Vec<syn::Error>,
    /// Likely mistakes that do not break the lock, and hints for rustc's own errors.
    warnings: Vec<(Span, String)>,
    allowed: Vec<Guess>,
}

impl Errors {
    pub(crate) fn push(&mut self, error: syn::Error) {
        self.errors.push(error);
    }

    pub(crate) fn at(&mut self, span: Span, message: impl Display) {
        self.push(syn::Error::new(span, message));
    }

    /// Underlines all of `tokens`, not only the first token.
    pub(crate) fn on(&mut self, tokens: impl ToTokens, message: impl Display) {
        self.push(syn::Error::new_spanned(tokens, message));
    }

    pub(crate) fn allow(&mut self, guesses: &[Guess]) {
        self.allowed.extend(guesses);
    }

    /// Reports an error that names its way out, unless the attribute has taken that way.
    pub(crate) fn guess(&mut self, guess: Guess, span: Span, message: impl Display) {
        if !self.allowed.contains(&guess) {
            self.at(span, format!("{message}. {}", guess.way_out()));
        }
    }

    pub(crate) fn warn(&mut self, span: Span, message: impl Display) {
        self.warnings.push((span, message.to_string()));
    }

    /// Returns items that make rustc show the warnings. On stable Rust, a macro can only warn by
    /// using a deprecated item.
    pub(crate) fn into_warnings(self) -> TokenStream {
        let warning = |(span, message)| {
            quote_spanned! {span=>
                const _: () = {
                    #[deprecated(note = #message)]
                    const CACHE_LOCK_WARNING: () = ();
                    CACHE_LOCK_WARNING
                };
            }
        };
        self.warnings.into_iter().flat_map(warning).collect()
    }

    /// Returns the value of a result, or collects its error.
    pub(crate) fn ok<T>(&mut self, result: syn::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.push(error);
                None
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Returns calls of `compile_error!` without the `::core::` that syn puts before them. If the
    /// user has a dependency named `core`, rustc would only report that it has no such macro.
    pub(crate) fn into_compile_errors(self) -> TokenStream {
        let is_part_of_path = |token: &TokenTree| match token {
            TokenTree::Punct(punct) => punct.as_char() == ':',
            TokenTree::Ident(name) => name == "core",
            _ => false,
        };
        let errors = self.errors.into_iter().flat_map(syn::Error::into_compile_error);
        errors.filter(|token| !is_part_of_path(token)).collect()
    }

    #[cfg(test)]
    pub(crate) fn messages(self) -> Vec<String> {
        let errors = self.errors.into_iter().flatten().map(|error| error.to_string());
        errors.chain(self.warnings.into_iter().map(|(_, message)| message)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_name_the_core_crate() {
        let mut errors = Errors::default();
        errors.at(Span::call_site(), "the core: wrong");
        errors.at(Span::call_site(), "more");
        let text = errors.into_compile_errors().to_string().replace(' ', "");
        assert_eq!(text, r#"compile_error!{"thecore:wrong"}compile_error!{"more"}"#);
    }
}
