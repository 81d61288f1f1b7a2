//! Keeps an `#[instrument]` below the attribute from logging a parameter that the expansion renames.
//!
//! `instrument` records each name in the signature. Under its new name, `Login { user, .. }` would
//! be recorded whole, with the password that the pattern skips.

use proc_macro2::{Delimiter, Group, Ident, TokenStream, TokenTree};
use quote::quote;
use syn::{Attribute, Meta, Pat, parse_quote};

use crate::{marks::is_named, pattern};

/// Makes each `instrument` skip the parameter `name`, which has replaced `pat`.
pub(super) fn skip(attrs: &mut [Attribute], name: &Ident, pat: &Pat) {
    for attr in attrs.iter_mut().filter(|attr| is_named(attr, "instrument")) {
        match &mut attr.meta {
            Meta::Path(path) => attr.meta = parse_quote!(#path(skip(#name))),
            Meta::List(list) => list.tokens = with_skip(&list.tokens, name, pat),
            Meta::NameValue(_) => {}
        }
    }
}

fn with_skip(arguments: &TokenStream, name: &Ident, pat: &Pat) -> TokenStream {
    let mut tokens = Vec::from_iter(arguments.clone());
    let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(it) if it.as_char() == ',');

    let skipped = tokens.split_mut(is_comma).find(|argument| {
        matches!(argument.first(), Some(TokenTree::Ident(it)) if it == "skip" || it == "skip_all")
    });

    match skipped {
        Some([_, TokenTree::Group(names)]) => *names = renamed(names, name, pat),
        Some(_) => {}
        None => return quote!(skip(#name), #arguments),
    }

    tokens.into_iter().collect()
}

/// `instrument` rejects a name that is listed twice, or is not in the signature.
fn renamed(skipped: &Group, name: &Ident, pat: &Pat) -> Group {
    let is_replaced =
        |old: &Ident| old == name || pattern::names(pat).iter().any(|pat| pat.ident == *old);

    let kept = skipped.stream().into_iter().filter(|token| match token {
        TokenTree::Ident(old) => !is_replaced(old),
        TokenTree::Punct(_) => false,
        _ => true,
    });

    Group::new(Delimiter::Parenthesis, quote!(#(#kept,)* #name))
}
