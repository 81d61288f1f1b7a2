//! Expansions that trybuild cannot check, since rustc removes the function without `--test`.

use quote::quote;

use crate::cache_lock_at;

#[test]
fn attribute_below_a_test_attribute_is_refused() {
    // This is what `#[tokio::test]` expands to.
    let item = quote! {
        #[::core::prelude::v1::test]
        fn saves() {}
    };
    let expanded = cache_lock_at(quote!(prefix = "orders"), item, quote!(::cache_lock)).to_string();
    assert!(expanded.contains("must be written above `#[tokio::main]` or `#[tokio::test]`"));
    assert!(expanded.contains("fn saves () { }"), "{expanded}");
}

#[test]
fn guard_keeps_its_type_when_the_attribute_has_an_error() {
    let guard_of = |item| {
        let expanded = cache_lock_at(quote!(bind = lock), item, quote!(::cache_lock)).to_string();
        let guards = ["BlockingGuard", "LockGuard"];
        guards.into_iter().find(|name| expanded.contains(&format!(":: {name}"))).map(str::to_owned)
    };
    assert_eq!(
        guard_of(quote!(
            fn save() {}
        ))
        .as_deref(),
        Some("BlockingGuard")
    );
    assert_eq!(
        guard_of(quote!(
            async fn save() {}
        ))
        .as_deref(),
        Some("LockGuard")
    );
    let boxed = quote!(
        fn save() -> Pin<Box<dyn Future<Output = ()>>> {
            Box::pin(async move {})
        }
    );
    assert_eq!(guard_of(boxed).as_deref(), Some("LockGuard"));
}
