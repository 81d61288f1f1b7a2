//! The attribute `#[cache_lock]`: reads its input, runs the checks, and emits the expansion.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Expr, ItemFn, Stmt, parse_quote};

mod advice;
mod args;
mod boxed;
mod combine;
mod crate_path;
mod duration;
mod errors;
mod expand;
mod function;
mod grouping;
mod guess;
mod key;
mod marks;
mod mistakes;
mod options;
mod owned;
mod pattern;
mod scope;
mod signature;
mod suggest;
mod types;

use crate::{args::Args, crate_path::CratePath, errors::Errors, function::Function};

// An editor does not show an included file, so each attribute has its summary in `///` lines.

/// Runs a function under a lock that is exclusive across processes.
///
/// ```ignore
/// #[cache_lock(prefix = "stock", key = "{item}", timeout = "2s", expire = "10s")]
/// async fn buy(item: u64) -> Result<Receipt, Error> { .. } // `Error: From<LockError>`
/// ```
///
/// - `prefix` and `key` name the lock, here `stock:7` for item 7. `keys` takes several locks.
/// - `timeout` is how long a call waits for the lock.
/// - `expire` is how long a crashed holder blocks the key. A running body has its lease renewed.
/// - `bind = lock` gives the body the guard, which has the fencing token.
/// - `with` names the `LockManager`. The default is the installed one.
/// - `on_drop = "finish"` lets the body complete if the call is dropped.
///
#[cfg_attr(not(doctest), doc = include_str!("cache_lock.md"))]
#[proc_macro_attribute]
pub fn cache_lock(
    args: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    cache_lock_at(args.into(), item.into(), quote!(::cache_lock_runtime)).into()
}

/// Runs a function under a lock that is exclusive across processes.
///
/// ```ignore
/// #[cache_lock(prefix = "stock", key = "{item}", timeout = "2s", expire = "10s")]
/// async fn buy(item: u64) -> Result<Receipt, Error> { .. } // `Error: From<LockError>`
/// ```
///
/// - `prefix` and `key` name the lock, here `stock:7` for item 7. `keys` takes several locks.
/// - `timeout` is how long a call waits for the lock.
/// - `expire` is how long a crashed holder blocks the key. A running body has its lease renewed.
/// - `bind = lock` gives the body the guard, which has the fencing token.
/// - `with` names the `LockManager`. The default is the installed one.
/// - `on_drop = "finish"` lets the body complete if the call is dropped.
///
#[cfg_attr(not(doctest), doc = include_str!("cache_lock.md"))]
#[proc_macro_attribute]
pub fn cache_lock_facade(
    args: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    cache_lock_at(args.into(), item.into(), quote!(::cache_lock)).into()
}

/// Expands the attribute. Paths in the expansion start with the `crate` argument, or with
/// `default_path` if there is none.
fn cache_lock_at(args: TokenStream, item: TokenStream, default_path: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let args = Args::parse(grouping::keep_in_arguments(args), &mut errors);
    let item = grouping::keep(item);
    errors.allow(&args.allowed);
    let crate_path = CratePath::new(&args, default_path);

    let Some(written) = errors.ok(signature::parse(item.clone())) else {
        let errors = errors.into_compile_errors();
        // An attribute on an expression must expand to a single expression.
        let item =
            if syn::parse2::<Expr>(item.clone()).is_ok() { TokenStream::new() } else { item };
        return quote!(#errors #item);
    };

    if let Some(function) = Function::new(written.clone(), &args, &mut errors) {
        let key = scope::key(&args, &function, &mut errors);
        scope::check_bind(&args, &function, &mut errors);
        combine::check(&args, &function, &key, &mut errors);
        owned::check_on_drop(&args, &function, &mut errors);
        mistakes::check(&args, &function, &mut errors);

        if errors.is_empty() {
            return expand::expand(&args, function, &key, &crate_path, errors.into_warnings());
        }
    }

    let item = without_lock(written, &args, &crate_path);
    let errors = errors.into_compile_errors();
    quote!(#errors #item)
}

/// Returns the function without the lock, so that callers and editors resolve it despite the
/// errors.
fn without_lock(mut item: ItemFn, args: &Args, crate_path: &CratePath) -> ItemFn {
    marks::strip_lock_keys(&mut item);
    marks::strip_lock_shared(&mut item);
    item.attrs.retain(|attr| !signature::is_cache_lock(attr));

    // A parameter that only the attribute uses would now be reported as unused.
    item.attrs.push(parse_quote!(#[allow(unused_variables)]));

    if let Some(bind) = expand::bind_only(args, signature::is_plain(&item), crate_path) {
        item.block.stmts.insert(0, Stmt::Expr(Expr::Verbatim(bind), None));
    }
    item
}

#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod tests;
