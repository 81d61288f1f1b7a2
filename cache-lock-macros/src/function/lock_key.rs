//! The parameters that form the key through `#[lock_key]`.

use proc_macro2::{Ident, Span};
use syn::{Attribute, FnArg, Meta, spanned::Spanned as _};

use crate::{
    args::Args,
    boxed::Boxed,
    errors::Errors,
    key::{self, Field},
    pattern::{self, Binding},
};

/// `#[lock_key(fields)]` on the parameter `name`.
pub(crate) struct LockKeyParam {
    pub(crate) name: Ident,
    pub(crate) fields: Vec<Field>,
    pub(crate) span: Span,
}

pub(super) fn lock_keys(
    marked: &[(FnArg, Attribute)],
    boxed: Option<&Boxed>,
    args: &Args,
    errors: &mut Errors,
) -> Vec<LockKeyParam> {
    if (args.has_key() || args.has_exact_key())
        && let Some((_, attr)) = marked.first()
    {
        let key = if args.has_key() { "key" } else { "exact_key" };
        errors.on(attr, format!("`#[lock_key]` and `{key}` both define the key; remove `#[lock_key]` if both name the same lock, or else replace both with `keys = [..]`"));
        return Vec::new();
    }

    let mut keys = Vec::new();
    for (input, attr) in marked {
        keys.extend(errors.ok(lock_key(input, attr, boxed)));
    }
    keys
}

fn lock_key(input: &FnArg, attr: &Attribute, boxed: Option<&Boxed>) -> syn::Result<LockKeyParam> {
    let FnArg::Typed(typed) = input else {
        return Err(syn::Error::new_spanned(
            attr,
            "`#[lock_key]` cannot be on `self`; use a field, as in `key = \"{self.id}\"`",
        ));
    };

    let fields = match &attr.meta {
        Meta::Path(_) => Vec::new(),
        Meta::List(list) if list.tokens.is_empty() => {
            return Err(syn::Error::new_spanned(attr, key::EXPECTED_FIELD));
        }
        Meta::List(list) => key::parse_fields(list.tokens.clone())?,
        Meta::NameValue(_) => {
            return Err(syn::Error::new_spanned(
                attr,
                "`#[lock_key]` takes no value; write `#[lock_key]` or `#[lock_key(field)]`",
            ));
        }
    };

    let pat = boxed.and_then(|boxed| boxed.pattern_of(&typed.pat)).unwrap_or(&typed.pat);
    let names = pattern::bindings(pat, &[]);
    let [Binding { name, .. }] = &names[..] else {
        let count = if names.is_empty() { "none".to_owned() } else { names.len().to_string() };
        return Err(syn::Error::new_spanned(
            pat,
            format!(
                "`#[lock_key]` needs a pattern with exactly one name, and this pattern has {count}; use `key = \"{{..}}\"`"
            ),
        ));
    };

    // Errors point to the field if there is one, since it may not exist.
    let span = match &attr.meta {
        Meta::List(list) => list.tokens.span().resolved_at(name.span()),
        _ => name.span(),
    };
    Ok(LockKeyParam { name: name.clone(), fields, span })
}
