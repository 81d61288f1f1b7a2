//! Resolves the names in the attribute's arguments to the function's parameters.

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;
use syn::ext::IdentExt as _;

use crate::{
    args::{Args, Template},
    errors::Errors,
    function::Function,
    key::{self, FieldPath, Segment},
};

/// A resolved segment of the key.
pub(crate) enum Part {
    Text(String),
    /// The expression of a value, such as `user.id`, and the span of its name in the source.
    Value(TokenStream, Span),
}

/// Resolves the parts of the key after its prefix. A name that is not in scope is an error.
pub(crate) fn key(args: &Args, function: &Function, errors: &mut Errors) -> Vec<Part> {
    let mut parts = match &args.key {
        Some(template) => from_template(template, function, errors),
        None => from_parameters(function),
    };

    // A colon separates the prefix from the other parts, if any.
    match parts.first_mut() {
        Some(Part::Text(text)) => text.insert(0, ':'),
        Some(Part::Value(..)) => parts.insert(0, Part::Text(":".to_owned())),
        None => {}
    }
    parts
}

fn from_template(template: &Template, function: &Function, errors: &mut Errors) -> Vec<Part> {
    let mut parts = Vec::new();
    for segment in &template.segments {
        match segment {
            Segment::Text(text) => parts.push(Part::Text(text.clone())),
            Segment::Value(path) => match root(path, template.span, function) {
                Ok(name) => parts.push(placeholder(name, path, template.span)),
                Err(message) => errors.at(template.span, message),
            },
        }
    }
    parts
}

fn placeholder(mut root: Ident, path: &FieldPath, template: Span) -> Part {
    // This combines the template's location with the name's hygiene, since the two may come from
    // different macro expansions.
    let span = template.resolved_at(root.span());
    root.set_span(span);

    // The fields get the macro's hygiene. With the user's, rustc would suggest replacing the whole
    // template with a similar field.
    let mixed = template.resolved_at(Span::mixed_site());
    let fields = path.fields.iter().map(|field| field.to_tokens(mixed));

    Part::Value(quote_spanned!(span=> #root #(.#fields)*), span)
}

/// Returns the values of the parameters with `#[lock_key]`, separated by colons.
fn from_parameters(function: &Function) -> Vec<Part> {
    let mut parts = Vec::new();
    for param in &function.lock_keys {
        if !parts.is_empty() {
            parts.push(Part::Text(":".to_owned()));
        }

        let span = param.span;
        let mut name = param.name.clone();
        name.set_span(span);

        let fields = param.fields.iter().map(|field| field.to_tokens(span));
        parts.push(Part::Value(quote_spanned!(span=> #name #(.#fields)*), span));
    }
    parts
}

fn root(path: &FieldPath, template: Span, function: &Function) -> Result<Ident, String> {
    let root = &path.root;
    if root == "self" {
        return function
            .receiver
            .clone()
            .ok_or_else(|| format!("`{{{path}}}` uses `self`, and this function has no `self`; use the name of a parameter"));
    }

    if let Some(name) = function.parameter(root).or_else(|| function.const_parameter(root)) {
        return Ok(name.clone());
    }

    if function.has_type_parameter(root) {
        return Err(format!(
            "`{root}` is a type, and a key is made of values; add a parameter whose value identifies the type"
        ));
    }

    // A macro cannot see the constants in scope or the const parameters of the `impl`, so rustc has
    // to resolve this name.
    if key::is_constant_name(root) {
        return Ok(Ident::new(root, template.resolved_at(Span::mixed_site())));
    }

    // A similar name may be another value, as `seats` is beside `seat`, so none is suggested.
    let help = match function.receiver {
        Some(_) => format!("for a field of `self` write `{{self.{path}}}`"),
        None => "check its spelling, or pass that value as a parameter".to_owned(),
    };
    Err(format!("no parameter named `{root}` in this function; {help}"))
}

/// Reports a guard's name that shadows a parameter.
pub(crate) fn check_bind(args: &Args, function: &Function, errors: &mut Errors) {
    if let Some(bind) = &args.bind
        && function.parameter(&bind.unraw().to_string()).is_some()
    {
        errors.at(bind.span(), format!("`bind = {bind}` would shadow the parameter `{bind}`; choose another name for the guard"));
    }
}

/// Whether an expression of the attribute names `ident`.
pub(crate) fn mentions(tokens: TokenStream, ident: &Ident) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(found) => found == *ident,
        TokenTree::Group(group) => mentions(group.stream(), ident),
        // A format string may contain the name.
        TokenTree::Literal(literal) => literal.to_string().contains(&ident.to_string()),
        TokenTree::Punct(_) => false,
    })
}

/// Renames `self` in an expression of the attribute to `receiver`. async_trait renames `self` in
/// the body, but does not see the attribute's arguments.
pub(crate) fn rename_self(tokens: TokenStream, receiver: Option<&Ident>) -> TokenStream {
    let Some(receiver) = receiver.filter(|receiver| *receiver != "self") else { return tokens };
    let tokens = Vec::from_iter(tokens);

    let rename = |(index, token): (usize, &TokenTree)| match token {
        TokenTree::Ident(ident) if ident == "self" && !continues_path(&tokens[index + 1..]) => {
            let mut receiver = receiver.clone();
            receiver.set_span(ident.span().resolved_at(receiver.span()));
            TokenTree::Ident(receiver)
        }
        TokenTree::Group(group) => {
            let stream = rename_self(group.stream(), Some(receiver));
            let mut renamed = Group::new(group.delimiter(), stream);
            renamed.set_span(group.span());
            TokenTree::Group(renamed)
        }
        other => other.clone(),
    };

    tokens.iter().enumerate().map(rename).collect()
}

/// Whether the tokens begin with `::`, before which `self` is the module.
fn continues_path(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Punct(first), TokenTree::Punct(second), ..] = tokens else { return false };
    first.as_char() == ':' && second.as_char() == ':'
}
