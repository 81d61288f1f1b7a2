//! The signature of the annotated function: parsing, checks, attributes, return type.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};
use syn::{
    Attribute, FnArg, GenericParam, ImplItemFn, Item, ItemFn, PathSegment, ReturnType, Safety,
    TraitItemFn, Type,
    spanned::Spanned as _,
    visit::{self, Visit},
    visit_mut::{self, VisitMut},
};

use crate::{
    advice::CHOOSE_KEY,
    args::{Args, OnLostArg},
    boxed::Boxed,
    errors::Errors,
    guess::Guess,
    marks::{has_lock_key, is_named},
    types,
};

/// Parses the annotated function. For any other item, the error says where the attribute belongs.
pub(crate) fn parse(item: TokenStream) -> syn::Result<ItemFn> {
    if let Ok(function) = syn::parse2::<ItemFn>(item.clone()) {
        return Ok(function);
    }

    let misplaced = |span: Span| {
        syn::Error::new(span, "`#[cache_lock]` can only be applied to a function with a body")
    };
    if let Ok(function) = syn::parse2::<TraitItemFn>(item.clone()) {
        return Err(syn::Error::new(
            function.sig.ident.span(),
            "this function has no body to run under the lock; put `#[cache_lock]` on the method of the `impl`, or give this function a body",
        ));
    }

    match syn::parse2::<Item>(item.clone()) {
        Ok(Item::Verbatim(_)) | Err(_) => {}
        Ok(Item::Impl(item)) => {
            return Err(syn::Error::new(
                item.impl_token.span,
                "`#[cache_lock]` cannot be applied to an `impl` block; put it on a method",
            ));
        }
        Ok(item) => return Err(misplaced(item_span(&item))),
    }

    // A function with a syntax error keeps syn's error.
    let looks_like_a_function = item.clone().into_iter().any(|token| token.to_string() == "fn");
    match syn::parse2::<ImplItemFn>(item.clone()) {
        Err(error) if looks_like_a_function => Err(error),
        _ => Err(misplaced(item.span())),
    }
}

/// Returns the span of the item's name if possible, so that an error does not underline the whole
/// item.
fn item_span(item: &Item) -> Span {
    match item {
        Item::Struct(item) => item.ident.span(),
        Item::Enum(item) => item.ident.span(),
        Item::Trait(item) => item.ident.span(),
        Item::Mod(item) => item.ident.span(),
        other => other.span(),
    }
}

/// Checks the function except for its parameters. Returns its return type.
pub(crate) fn check(
    item: &ItemFn,
    boxed: Option<&Boxed>,
    args: &Args,
    errors: &mut Errors,
) -> Option<Type> {
    let written = if let Some(boxed) = boxed {
        boxed.output.clone()
    } else {
        if item.sig.asyncness.is_none() && !check_plain(item, args, errors) {
            return None;
        }
        written_return_type(item)
    };

    check_duplicate(item, errors);
    check_qualifiers(item, errors);

    let has_key =
        args.has_key() || args.has_exact_key() || args.keys.is_some() || has_lock_key(item);
    if !has_key && args.permits.is_none() {
        check_generics(item, errors);
    }

    check_return_type(&written, args, errors);
    Some(written)
}

/// Checks a plain `fn`. Returns false if locking its body would not protect the work.
fn check_plain(item: &ItemFn, args: &Args, errors: &mut Errors) -> bool {
    // `#[tokio::main]` or `#[tokio::test]` has already removed the `async`.
    if is_test(item) || item.sig.ident == "main" {
        errors.on(
            &item.sig.ident,
            "`#[cache_lock]` must be written above `#[tokio::main]` or `#[tokio::test]`, not below; without them, put it on a function that this one calls",
        );
        return false;
    }

    if returns_future(item) && !args.allows(Guess::LazyReturn) {
        errors.guess(
            Guess::LazyReturn,
            item.sig.fn_token.span,
            "this function returns a future, which would run after the lock is released; write its type as `Pin<Box<dyn Future<Output = T> + Send + 'a>>`, with the lifetime that it has now, and its body as `Box::pin(async move { .. })`, or make it an `async fn` that returns the `T`",
        );
        return false;
    }

    if args.combine.is_some() {
        errors.at(
            item.sig.fn_token.span,
            "`combine` runs the body in a tokio task; make this an `async fn`",
        );
    } else if let Some(span) = args.finish_on_drop {
        errors.at(span, "a call of a plain `fn` cannot be dropped; remove `on_drop`, or make this an `async fn`");
    } else if args.on_lost == Some(OnLostArg::Cancel) {
        errors.at(
            item.sig.fn_token.span,
            "a plain `fn` cannot be cancelled when its lock is lost; make it an `async fn`, or remove `on_lost`, so that it runs to its end and then reports the loss",
        );
    }

    true
}

/// Whether the function blocks its thread.
pub(crate) fn is_plain(item: &ItemFn) -> bool {
    item.sig.asyncness.is_none() && !returns_future(item)
}

/// Whether the return type looks like a future: `impl Future`, `BoxFuture`, `Pin<Box<dyn Future>>`.
fn returns_future(item: &ItemFn) -> bool {
    struct FindFuture(bool);

    impl<'a> Visit<'a> for FindFuture {
        fn visit_path_segment(&mut self, segment: &'a PathSegment) {
            self.0 |= segment.ident.to_string().ends_with("Future");
            visit::visit_path_segment(self, segment);
        }
    }

    let mut find = FindFuture(false);
    find.visit_return_type(&item.sig.output);
    find.0
}

/// Whether the function has an attribute such as `#[tokio::test]`.
pub(crate) fn is_test(item: &ItemFn) -> bool {
    has_attribute(item, "test")
}

/// Whether the function has an attribute with a path that ends in `name`.
pub(crate) fn has_attribute(item: &ItemFn, name: &str) -> bool {
    item.attrs.iter().any(|attr| is_named(attr, name))
}

fn check_duplicate(item: &ItemFn, errors: &mut Errors) {
    for attr in item.attrs.iter().filter(|attr| is_cache_lock(attr)) {
        errors.on(
            attr.path(),
            "duplicate `#[cache_lock]`; to hold both locks, list them in one attribute, as in `keys = [a, b]`, and pass `LockKey`s without `prefix` if the prefixes differ; to reject a repeated call, move `skip_if_locked` and `hold_at_least` to an empty function, and call that before this one",
        );
    }
}

/// Whether `attr` is `#[cache_lock]`. A renamed import is not recognised and acquires a second
/// lock.
pub(crate) fn is_cache_lock(attr: &Attribute) -> bool {
    attr.path().segments.last().is_some_and(|segment| {
        segment.ident == "cache_lock" || segment.ident == "cache_lock_facade"
    })
}

fn check_qualifiers(item: &ItemFn, errors: &mut Errors) {
    let mut refuse = |span: Span, what: &str| {
        errors.at(span, format!("`#[cache_lock]` cannot be used on {what}"));
    };

    let sig = &item.sig;
    if let Some(token) = &sig.constness {
        refuse(token.span, "a `const fn`");
    }
    match &sig.safety {
        Safety::Unsafe(token) => refuse(token.span, "an `unsafe fn`"),
        Safety::Safe(token) => refuse(token.span, "a `safe fn`"),
        Safety::Default => {}
    }

    if let Some(abi) = &sig.abi {
        refuse(abi.extern_token.span, "an `extern` fn");
    }
    if let Some(variadic) = &sig.variadic {
        refuse(variadic.dots.spans[0], "a variadic function");
    }
    if let Err(error) = item.modifiers.require_empty() {
        refuse(error.span(), "a function with this modifier");
    }
}

/// Reports a generic function without a key, since all its instantiations would share a lock.
fn check_generics(item: &ItemFn, errors: &mut Errors) {
    let generic = item.sig.generics.params.iter().find_map(|param| match param {
        GenericParam::Type(param) => Some(param.ident.to_token_stream()),
        GenericParam::Const(param) => Some(param.ident.to_token_stream()),
        GenericParam::Lifetime(_) => None,
    });
    let generic = generic.or_else(|| {
        item.sig.inputs.iter().find_map(|input| match input {
            FnArg::Typed(typed) => impl_trait(&typed.ty).map(|ty| ty.to_token_stream()),
            FnArg::Receiver(_) => None,
        })
    });

    if let Some(generic) = generic {
        errors.on(
            generic,
            format!(
                "all instantiations of this generic function would share one lock; write `key = \"\"` if that is intended, or add a key; {CHOOSE_KEY}"
            ),
        );
    }
}

fn check_return_type(ty: &Type, args: &Args, errors: &mut Errors) {
    let shown = show(ty);
    let skips = args.skip_if_locked.is_some();

    match ty {
        Type::ImplTrait(_) if args.or_else.is_none() => errors.on(
            ty,
            format!("an `impl Trait` return type cannot carry a lock failure; return `Result<{shown}, E>` or add `or_else = path`, which must yield the body's type and check `may_have_taken_effect()` before any retry"),
        ),
        Type::Never(_) => {
            errors.on(ty, "this function never returns, so its lock would not be released; put `#[cache_lock]` on a function that returns");
        }
        _ if skips && is_unit(ty) => errors.on(
            ty,
            "`skip_if_locked` needs a return value for a skipped call, and `()` has none; return `Result<Option<()>, E>`",
        ),
        _ if skips && is_option(ty) && args.or_else.is_none() => errors.on(
            ty,
            format!(
                "with `skip_if_locked` alone, a server failure could not be reported through `{shown}`; return `Result<{shown}, E>` or add `or_else = path`, which must check `may_have_taken_effect()` before any retry"
            ),
        ),
        _ if is_unit(ty) && args.or_else.is_none() => errors.on(
            ty,
            "this function returns `()`, so a failed lock could not be reported; return `Result<(), E>` or add `or_else = path`, which must check `may_have_taken_effect()` before any retry",
        ),
        _ => {}
    }
}

fn is_unit(ty: &Type) -> bool {
    show(ty) == "()"
}

fn is_option(ty: &Type) -> bool {
    types::is_one_of(ty, &["Option"])
}

/// Formats a type without the spaces between its tokens.
fn show(ty: &Type) -> String {
    let text = ty.to_token_stream().to_string();
    [(" <", "<"), ("< ", "<"), (" >", ">"), (" ,", ","), (" ::", "::"), (":: ", "::"), ("& ", "&")]
        .into_iter()
        .fold(text, |text, (spaced, tight)| text.replace(spaced, tight))
}

fn impl_trait(ty: &Type) -> Option<&Type> {
    types::nested(ty).into_iter().find(|ty| matches!(ty, Type::ImplTrait(_)))
}

/// Returns the return type of the signature, or `()` if it has none.
fn written_return_type(item: &ItemFn) -> Type {
    match &item.sig.output {
        ReturnType::Type(_, ty) => (**ty).clone(),
        // Errors point to the function's name, since there is no type to point to.
        ReturnType::Default => {
            let span = item.sig.ident.span();
            Type::Verbatim(quote_spanned!(span=> ()))
        }
    }
}

/// Replaces `impl Trait` with `_`, since the expansion repeats the return type inside the body,
/// where `impl Trait` is not allowed.
pub(crate) fn without_impl_trait(mut ty: Type) -> Type {
    struct Infer;

    impl VisitMut for Infer {
        fn visit_type_mut(&mut self, ty: &mut Type) {
            if let Type::ImplTrait(opaque) = ty {
                *ty = Type::Infer(syn::TypeInfer {
                    attrs: Vec::new(),
                    underscore_token: syn::Token![_](opaque.span()),
                });
            }
            visit_mut::visit_type_mut(self, ty);
        }
    }

    Infer.visit_type_mut(&mut ty);
    ty
}
