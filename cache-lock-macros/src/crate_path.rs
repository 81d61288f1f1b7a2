//! The path by which an expansion names the runtime.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};

use crate::args::Args;

pub(crate) struct CratePath {
    path: TokenStream,
    is_written: bool,
}

impl CratePath {
    /// Uses the path of the `crate` argument, or `path` if there is none.
    pub(crate) fn new(args: &Args, path: TokenStream) -> Self {
        match &args.krate {
            Some(written) => Self { path: written.to_token_stream(), is_written: true },
            None => Self { path, is_written: false },
        }
    }

    /// Returns the crate's path with the location of `span`, so that errors point there. A path
    /// from the `crate` argument keeps its own span.
    pub(crate) fn at(&self, span: Span) -> TokenStream {
        if self.is_written {
            return self.path.clone();
        }

        let mut tokens = Vec::from_iter(self.path.clone());
        for token in &mut tokens {
            token.set_span(span.resolved_at(token.span()));
        }
        tokens.into_iter().collect()
    }

    /// Returns the path of the runtime's `private` module.
    pub(crate) fn private(&self, span: Span) -> TokenStream {
        let path = self.at(span);
        quote_spanned!(span=> #path::private)
    }
}
