//! The marks `#[lock_key]` and `#[lock_shared]` on parameters. Rustc does not know them, so the
//! expansion must not contain them.

use proc_macro2::Ident;
use syn::{Attribute, FnArg, ItemFn, PatType, Receiver, Signature};

use crate::pattern;

pub(crate) fn has_lock_key(item: &ItemFn) -> bool {
    item.sig.inputs.iter().any(is_marked_as_key)
}

/// Whether `name` belongs to a parameter with `#[lock_key]`.
pub(crate) fn is_lock_key(sig: &Signature, name: &Ident) -> bool {
    sig.inputs.iter().filter(|input| is_marked_as_key(input)).any(|input| match input {
        FnArg::Typed(typed) => pattern::names(&typed.pat).iter().any(|pat| pat.ident == *name),
        FnArg::Receiver(_) => false,
    })
}

fn is_marked_as_key(input: &FnArg) -> bool {
    let (FnArg::Receiver(Receiver { attrs, .. }) | FnArg::Typed(PatType { attrs, .. })) = input;
    attrs.iter().any(|attr| is_named(attr, "lock_key"))
}

/// Removes each `#[lock_key]`, and returns it with its parameter.
pub(crate) fn strip_lock_keys(item: &mut ItemFn) -> Vec<(FnArg, Attribute)> {
    let mut taken = Vec::new();
    for input in &mut item.sig.inputs {
        for attr in strip(input, "lock_key") {
            taken.push((input.clone(), attr));
        }
    }
    taken
}

/// Removes each `#[lock_shared]`, and returns the removed attributes of each parameter.
pub(crate) fn strip_lock_shared(item: &mut ItemFn) -> Vec<Vec<Attribute>> {
    let mut taken = Vec::new();
    for input in &mut item.sig.inputs {
        taken.push(strip(input, "lock_shared"));
    }
    taken
}

fn strip(input: &mut FnArg, name: &str) -> Vec<Attribute> {
    let (FnArg::Receiver(Receiver { attrs, .. }) | FnArg::Typed(PatType { attrs, .. })) = input;
    attrs.extract_if(.., |attr| is_named(attr, name)).collect()
}

/// Whether `attr` has this name, with or without a path.
pub(crate) fn is_named(attr: &Attribute, name: &str) -> bool {
    attr.path().segments.last().is_some_and(|segment| segment.ident == name)
}
