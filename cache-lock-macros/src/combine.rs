//! The checks of a function with `combine`.
//!
//! A group runs the body with one caller's arguments, in a task of its own. So each argument must
//! be owned, and must either be the same for all callers or not matter.

use quote::ToTokens;
use syn::{FnArg, ext::IdentExt as _};

use crate::{
    args::Args,
    errors::Errors,
    function::Function,
    owned, pattern,
    scope::{self, Part},
    suggest,
};

pub(crate) fn check(args: &Args, function: &Function, key: &[Part], errors: &mut Errors) {
    // After another error, the key may be incomplete.
    let Some(items) = args.combine.as_ref().filter(|_| errors.is_empty()) else { return };
    let name = items.unraw().to_string();

    if function.parameter(&name).is_none() {
        let names: Vec<_> = function.parameters().map(|name| name.unraw().to_string()).collect();
        let help = match suggest::nearest(&name, names.iter().map(String::as_str)) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => "name the `Vec` parameter that holds the items".to_owned(),
        };
        return errors.on(items, format!("this function has no parameter `{name}`; {help}"));
    }

    if function.type_of(&name).is_none() {
        return errors.on(
            items,
            format!("`combine` needs a whole parameter, but `{name}` is a part of a pattern"),
        );
    }

    if let Some(value) = scope::values(key).find(|value| value.root == name) {
        return errors.at(value.span, format!("`{name}` holds the items of many callers, so it cannot be in the key; remove it from the key"));
    }

    for (input, is_shared) in &function.inputs {
        if owned::check(input, "combine", "#[lock_shared] self: Arc<Self>", errors) {
            check_input(input, *is_shared, &name, key, errors);
        }
    }
}

/// Reports a parameter other than `items` that may differ between the callers of a group.
fn check_input(input: &FnArg, is_shared: bool, items: &str, key: &[Part], errors: &mut Errors) {
    let names = names_of(input);
    let pattern = match input {
        FnArg::Receiver(receiver) => receiver.self_token.to_token_stream(),
        FnArg::Typed(typed) => typed.pat.to_token_stream(),
    };

    let holds_items = names == [items];
    if holds_items && is_shared {
        let message =
            format!("`{items}` holds each caller's own items; remove its `#[lock_shared]`");
        errors.on(&pattern, message);
    }
    if holds_items || is_shared {
        return;
    }

    let is_in_key =
        |name: &str| scope::values(key).any(|value| value.is_whole && value.root == name);
    let Some(other) = names.iter().find(|name| !is_in_key(name)) else { return };

    let choices = match input {
        FnArg::Receiver(_) => format!(
            "move any field that differs between callers into the elements of `{items}`, and mark `self` with `#[lock_shared]`"
        ),
        FnArg::Typed(_) => format!(
            "move `{other}` into the elements of `{items}`, or mark it `#[lock_shared]` if any caller's value will do"
        ),
    };
    let message = format!("a group runs with the `{other}` of only one of its callers; {choices}");
    errors.on(pattern, message);
}

fn names_of(input: &FnArg) -> Vec<String> {
    let FnArg::Typed(typed) = input else { return vec!["self".to_owned()] };

    let bindings = pattern::bindings(&typed.pat, &[]);
    bindings.iter().map(|binding| binding.name.unraw().to_string()).collect()
}
