//! Checks that the parameters of a function can move into a task. References that are hidden inside
//! a type are left to rustc.

use syn::{FnArg, GenericArgument, Lifetime, ReceiverKind, Type};

use crate::{args::Args, errors::Errors, function::Function, types};

pub(crate) fn check_on_drop(args: &Args, function: &Function, errors: &mut Errors) {
    if args.finish_on_drop.is_some() && errors.is_empty() {
        for (input, _) in &function.inputs {
            check(input, "on_drop = \"finish\"", "self: Arc<Self>", errors);
        }
    }
}

/// Returns whether the parameter is owned. The error names the `argument` that needs the task, and
/// suggests `owned_receiver`.
pub(crate) fn check(
    input: &FnArg,
    argument: &str,
    owned_receiver: &str,
    errors: &mut Errors,
) -> bool {
    let reason = format!("with `{argument}`, the body runs in its own task, so it cannot borrow");

    match input {
        FnArg::Receiver(receiver) if matches!(&receiver.kind, ReceiverKind::Reference(_, lifetime, _) if is_non_static(lifetime.as_ref())) =>
        {
            let delegate = "if a trait requires `&self`, move the attribute to a method that takes `self`, and call that on `self.clone()`";
            errors.on(
                receiver.self_token,
                format!("{reason} `self`; write `{owned_receiver}`, or {delegate}"),
            );
        }
        FnArg::Typed(typed) if has_reference(&typed.ty) => {
            let help = "take an owned value, such as a `String`, a `Vec` or an `Arc`";
            errors.on(&typed.ty, format!("{reason} an argument; {help}"));
        }
        _ => return true,
    }

    false
}

/// Whether the type has a non-static reference, even in a type argument or tuple, as in
/// `Vec<(&str, u32)>`.
fn has_reference(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => is_non_static(reference.lifetime.as_ref()),
        Type::Tuple(tuple) => tuple.elems.iter().any(has_reference),
        _ => types::arguments(ty)
            .iter()
            .any(|argument| matches!(argument, GenericArgument::Type(ty) if has_reference(ty))),
    }
}

fn is_non_static(lifetime: Option<&Lifetime>) -> bool {
    lifetime.is_none_or(|lifetime| lifetime.ident != "static")
}
