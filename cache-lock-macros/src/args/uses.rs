//! The variables that the attribute's arguments read.

use proc_macro2::{Ident, Spacing, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::ext::IdentExt as _;

use super::{Args, OrElse};
use crate::key::{self, Segment};

impl Args {
    /// Whether the key's template or an expression names this variable.
    pub(crate) fn uses(&self, name: &Ident) -> bool {
        let name = name.unraw().to_string();

        let mut segments = self.key.iter().flat_map(|template| &template.segments);
        segments.any(|segment| matches!(segment, Segment::Value(path) if path.root == name))
            || self.expressions().any(|tokens| names_variable(tokens, &name))
    }

    /// The arguments that are evaluated in each call.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = TokenStream> {
        let or_else = self.or_else.as_ref().map(|or_else| match or_else {
            OrElse::Path(path) => path.to_token_stream(),
            OrElse::Closure(closure) => closure.to_token_stream(),
        });

        let others =
            [&self.exact_key, &self.keys, &self.permits, &self.options, &self.when, &self.with];
        others.into_iter().flatten().map(|other| other.to_token_stream()).chain(or_else)
    }
}

pub(crate) fn names_variable(tokens: TokenStream, name: &str) -> bool {
    let tokens: Vec<_> = tokens.into_iter().collect();

    tokens.iter().enumerate().any(|(index, token)| match token {
        TokenTree::Ident(ident) => ident.unraw() == name && !ends_in_dot(&tokens[..index]),
        TokenTree::Group(group) => names_variable(group.stream(), name),
        TokenTree::Literal(text) => key::names_in_braces(&text.to_string()).any(|it| it == name),
        TokenTree::Punct(_) => false,
    })
}

/// Whether a field or a method follows. The second dot of a range does not count.
fn ends_in_dot(tokens: &[TokenTree]) -> bool {
    match tokens {
        [.., TokenTree::Punct(first), _]
            if first.as_char() == '.' && first.spacing() == Spacing::Joint =>
        {
            false
        }
        [.., TokenTree::Punct(last)] => last.as_char() == '.',
        _ => false,
    }
}
