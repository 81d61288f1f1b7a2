//! Expansions that trybuild cannot check, since rustc removes the function without `--test`, or
//! since they have too many shapes.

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

#[test]
fn main_is_refused_only_for_the_install_of_a_manager() {
    let is_refused = |body: &str| {
        let item = format!("async fn main() -> Done {{ {body} Ok(()) }}").parse().expect("tokens");
        let expanded = cache_lock_at(quote!(prefix = "job"), item, quote!(::cache_lock));
        expanded.to_string().contains("can install a manager")
    };

    for body in [
        "LockManager::in_memory().install()?;",
        "cache_lock::LockManager::builder().connect_lazy(url)?.install().unwrap();",
        "let locks = LockManager::connect(url).await?; if is_on { locks.install()?; }",
        "let builder = LockManager::builder(); let locks: _ = builder.connect(url).await?; locks.install()?;",
        "LockManager::install(&locks)?;",
    ] {
        assert!(is_refused(body), "{body}");
    }

    for body in [
        "color_eyre::install()?;",
        "install(package).await?;",
        "PrometheusBuilder::new().install()?;",
        "let locks = LockManager::in_memory(); let package = Package::new(&locks); package.install()?;",
        "let cache = LockManager::in_memory(); let package = cache.single_flight(key, load).await.unwrap(); package.install();",
        "let next = LockManager::in_memory(); let next = Package::new(); next.install()?;",
        r#"let install = true; println!("run `npm install`");"#,
    ] {
        assert!(!is_refused(body), "{body}");
    }
}
