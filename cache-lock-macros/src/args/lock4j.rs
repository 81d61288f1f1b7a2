//! Recognises the `keys` of lock4j, whose expressions together form a single key.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::{
    LitStr, Token,
    parse::{ParseStream, Parser as _},
    punctuated::Punctuated,
};

use crate::key;

/// Rejects `"#id"` and `{"#id", "#day"}`, which are no collections.
pub(super) fn reject_keys(input: ParseStream<'_>) -> syn::Result<()> {
    let Some((value, _)) = input.cursor().token_tree() else { return Ok(()) };
    let texts = match &value {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => group.stream(),
        other => other.clone().into(),
    };

    template(texts).map_or(Ok(()), |template| Err(syn::Error::new(value.span(), advice(&template))))
}

pub(crate) fn advice(template: &str) -> String {
    format!(
        "`keys` acquires one lock for each value, and takes no expressions of Spring; for one lock, as in lock4j, replace it with `key = {template:?}`"
    )
}

/// The template for a list such as `"#id", "#day"`.
pub(crate) fn template(list: TokenStream) -> Option<String> {
    let texts = Punctuated::<LitStr, Token![,]>::parse_terminated.parse2(list).ok()?;

    let placeholders: Vec<_> =
        texts.iter().map(|text| placeholder(&text.value())).collect::<Option<_>>()?;
    Some(placeholders.join(":")).filter(|template| !template.is_empty())
}

/// The placeholder for an expression such as `#form.customer`.
pub(crate) fn placeholder(expression: &str) -> Option<String> {
    let path = key::parse_field_path(expression.strip_prefix('#')?)?;
    Some(format!("{{{path}}}"))
}
