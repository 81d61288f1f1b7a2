//! Resolves the names in the attribute's arguments to the function's parameters.

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, quote_spanned};
use syn::ext::IdentExt as _;

use crate::{
    args::{Args, Template},
    errors::Errors,
    function::Function,
    key::{self, Field, FieldPath, Segment},
};

/// A resolved segment of the key.
pub(crate) enum Part {
    Text(String),
    Value(Value),
}

/// What fills a placeholder.
pub(crate) struct Value {
    /// Such as `user.id`.
    pub(crate) expression: TokenStream,
    /// The name that it starts with, as the user wrote it, and without `r#`.
    pub(crate) root: String,
    /// It is all of `root`, and not its field or the result of its method.
    pub(crate) is_whole: bool,
    /// The span of its name in the source.
    pub(crate) span: Span,
}

impl Value {
    /// `root` has the name under which the body sees the parameter.
    fn new(name: String, root: &Ident, fields: &[Field], span_of_fields: Span) -> Self {
        let span = root.span();

        // Behind a shared reference, a method can neither change nor consume its parameter. The `*`
        // makes the search for the method begin at the same type as in the body.
        let start = if fields.iter().any(Field::is_call) {
            quote_spanned!(span.resolved_at(Span::mixed_site())=> (*&#root))
        } else {
            root.to_token_stream()
        };

        let is_whole = fields.is_empty();
        let fields = fields.iter().map(|field| field.to_tokens(span_of_fields));
        Self { expression: quote_spanned!(span=> #start #(.#fields)*), root: name, is_whole, span }
    }
}

/// Returns what fills the placeholders of a key.
pub(crate) fn values(key: &[Part]) -> impl Iterator<Item = &Value> {
    key.iter().filter_map(|part| match part {
        Part::Value(value) => Some(value),
        Part::Text(_) => None,
    })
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
        Some(Part::Value(_)) => parts.insert(0, Part::Text(":".to_owned())),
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
    root.set_span(template.resolved_at(root.span()));

    // The fields get the macro's hygiene. With the user's, rustc would suggest replacing the whole
    // template with a similar field.
    let mixed = template.resolved_at(Span::mixed_site());
    Part::Value(Value::new(path.root.clone(), &root, &path.fields, mixed))
}

/// Returns the values of the parameters with `#[lock_key]`, separated by colons.
fn from_parameters(function: &Function) -> Vec<Part> {
    let mut parts = Vec::new();
    for param in &function.lock_keys {
        if !parts.is_empty() {
            parts.push(Part::Text(":".to_owned()));
        }

        let mut root = param.name.clone();
        root.set_span(param.span);

        let name = root.unraw().to_string();
        parts.push(Part::Value(Value::new(name, &root, &param.fields, param.span)));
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
