//! Generates the expansion from checked input.
//!
//! The expansion must work whatever names the user has in scope, and without the prelude:
//!
//! - Its own names have the hygiene of `Span::mixed_site()`, so they cannot collide with the
//!   user's.
//! - All paths start at the runtime's `private` module, even those of the standard library, since
//!   `::core` may be a dependency of the user's crate.
//! - It calls methods by path, since a trait of the user may have a method of the same name.

mod combine;
mod finish;

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, quote_spanned};
use syn::{Expr, ExprPath, Stmt, ext::IdentExt as _, spanned::Spanned as _};

use crate::{
    args::{Args, OnLostArg, OrElse, Prefix},
    crate_path::CratePath,
    function::Function,
    key, options,
    pattern::Binding,
    scope::{self, Part},
};

/// Returns the function with its body under the lock. The warnings go inside the function, so that
/// an `#[allow(deprecated)]` on it silences them.
pub(crate) fn expand(
    args: &Args,
    function: Function,
    key: &[Part],
    crate_path: &CratePath,
    mut warnings: TokenStream,
) -> TokenStream {
    let expansion = Expansion { args, function: &function, key, crate_path };
    warnings.extend(match &args.combine {
        Some(items) => expansion.combined(items),
        None if args.finish_on_drop.is_some() => expansion.finishing(),
        None => expansion.statements(),
    });
    function.with_body(warnings)
}

/// Returns a statement that declares the guard's name, for the function that is emitted along with
/// errors. Without it, rustc also reports each use of the guard in the body. `is_plain` is true if
/// the function is not async.
pub(crate) fn bind_only(
    args: &Args,
    is_plain: bool,
    crate_path: &CratePath,
) -> Option<TokenStream> {
    let bind = args.bind.as_ref()?;
    let site = Span::mixed_site();
    let private = crate_path.private(site);
    let cache_lock = crate_path.at(site);
    let guard = match &args.keys {
        Some(_) => "LockSet",
        None if args.is_shared() => "SharedGuard",
        None => "LockGuard",
    };
    let guard = Ident::new(guard, site);
    let ty = if is_plain && args.keys.is_none() {
        quote_spanned!(site=> &#cache_lock::BlockingGuard<#cache_lock::#guard>)
    } else {
        quote_spanned!(site=> &#cache_lock::#guard)
    };
    let ty = if args.when.is_some() { quote_spanned!(site=> #private::Option<#ty>) } else { ty };
    Some(quote_spanned!(site=> let #bind = (|| -> #ty { loop {} })();))
}

struct Expansion<'a> {
    args: &'a Args,
    function: &'a Function,
    key: &'a [Part],
    crate_path: &'a CratePath,
}

impl Expansion<'_> {
    fn private(&self) -> TokenStream {
        self.crate_path.private(Span::mixed_site())
    }

    fn statements(&self) -> TokenStream {
        let private = self.private();
        let guard = self.guard();
        let type_hint = &self.function.type_hint;
        let arguments = &self.function.arguments;
        let acquire = self.acquire();
        let lock = self.lock_reference();
        let body = self.body();
        let hold = self.hold();
        let release = self.release();
        let finish = if self.runs_to_its_end() {
            quote_spanned!(Span::mixed_site()=> outcome)
        } else {
            let lost = self.lost();
            quote_spanned! {Span::mixed_site()=>
                match outcome {
                    #private::Ok(value) => value,
                    #private::Err(error) => #lost,
                }
            }
        };
        // The guard is declared before the block of the arguments, so Rust drops the arguments
        // first: at the end of the body, on unwinding, and when the future is dropped.
        quote_spanned! {Span::mixed_site()=>
            #type_hint
            let #guard;
            let outcome = {
                #(#arguments)*
                #acquire
                #lock
                #body
                #hold
            };
            #release
            #finish
        }
    }

    /// Calls a function of the runtime that may wait. A plain `fn` calls the blocking function of
    /// the same name.
    fn call_and_wait(&self, function: &str, arguments: TokenStream) -> TokenStream {
        let site = Span::mixed_site();
        let private = self.private();
        let function = Ident::new(function, site);
        if self.function.is_async {
            quote_spanned!(site=> #private::#function(#arguments).await)
        } else {
            quote_spanned!(site=> #private::blocking::#function(#arguments))
        }
    }

    /// Returns the name of the variable that holds the guard. If the body lets the reference
    /// escape, rustc's error quotes this name, so the name explains the mistake. Rustc quotes only
    /// variables with the user's hygiene, so it takes the span of the name in `bind`.
    fn guard(&self) -> Ident {
        match &self.args.bind {
            Some(bind) => {
                // Leading underscores are removed, since this variable is used even if the user's
                // name is not.
                let name = bind.unraw().to_string();
                let name = name.trim_start_matches(|c: char| c == '_' || c.is_numeric());
                let name = if name.is_empty() { "guard" } else { name };
                Ident::new(&format!("{name}_cannot_leave_the_body_but_its_token_can"), bind.span())
            }
            None => Ident::new("guard", Span::mixed_site()),
        }
    }

    fn acquire(&self) -> TokenStream {
        let guard = self.guard();
        let private = self.private();
        let manager = self.manager();
        let key = self.lock_key();
        let options = self.args.options.as_ref().map(|options| self.expression(options));
        let options = options::options(self.args, options, self.crate_path);
        let failed = self.failed();
        let skip = self.args.skip_if_locked.map(|_| {
            let skipped = self.trait_method("SkipIfLocked", "skipped");
            quote_spanned! {Span::mixed_site()=>
                #private::Err(error) if #private::is_contended(&error) => return #skipped(),
            }
        });
        // Without `bind`, the body cannot read a fencing token, so none is reserved.
        let name = match &self.args.keys {
            Some(_) => "acquire_all",
            None if self.args.read.is_some() => "acquire_read",
            None if self.args.permits.is_some() => "acquire_permit",
            None if self.args.bind.is_some() => "acquire",
            None => "acquire_unfenced",
        };
        let permits = self.args.permits.iter().map(|permits| self.permits(permits));
        let arguments = quote_spanned!(Span::mixed_site()=> #manager, key, #(#permits,)* options);
        let acquired = self.call_and_wait(name, arguments);
        let acquire = |some: TokenStream| {
            quote_spanned! {Span::mixed_site()=>
                match #acquired {
                    #private::Ok(guard) => #some,
                    #skip
                    #private::Err(error) => return #failed,
                }
            }
        };
        match &self.args.when {
            None => {
                let acquire = acquire(quote_spanned!(Span::mixed_site()=> guard));
                quote_spanned! {Span::mixed_site()=>
                    let key = #key;
                    let options = #options;
                    #guard = #acquire;
                }
            }
            Some(when) => {
                let when = self.expression(when);
                let acquire = acquire(quote_spanned!(Span::mixed_site()=> #private::Some(guard)));
                quote_spanned! {Span::mixed_site()=>
                    let enabled: #private::bool = #when;
                    #guard = if enabled {
                        let key = #key;
                        let options = #options;
                        #acquire
                    } else {
                        #private::None
                    };
                }
            }
        }
    }

    /// Converts the number of permits to `usize`. A name or a field may have any unsigned type.
    /// Other expressions, such as `limit.into()`, may need the expected type for inference.
    fn permits(&self, permits: &Expr) -> TokenStream {
        let span = permits.span().resolved_at(Span::mixed_site());
        let (private, value) = (self.crate_path.private(span), self.expression(permits));
        match permits {
            Expr::Path(_) | Expr::Field(_) => {
                quote_spanned!(span=> #private::Permits::count(#value))
            }
            _ => quote_spanned!(span=> { let permits: #private::usize = #value; permits }),
        }
    }

    fn manager(&self) -> TokenStream {
        let Some(with) = &self.args.with else {
            let private = self.private();
            return quote_spanned!(Span::mixed_site()=> #private::manager());
        };
        let span = with.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let with = self.expression(with);
        quote_spanned!(span=> #private::cloned(&#with))
    }

    /// A parameter or a field is cloned, so that the body still has it.
    fn exact_key(&self, key: &Expr) -> TokenStream {
        let span = key.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let value = self.expression(key);

        match key {
            Expr::Path(_) | Expr::Field(_) => {
                quote_spanned!(span=> #private::cloned_exact_key(&#value))
            }
            _ => quote_spanned!(span=> #private::exact_key(#value)),
        }
    }

    fn lock_key(&self) -> TokenStream {
        if let Some(key) = &self.args.exact_key {
            return self.exact_key(key);
        }

        let site = Span::mixed_site();
        let private = self.crate_path.private(site);
        let prefix = match &self.args.prefix {
            Some(Prefix::Literal(literal)) => literal.to_token_stream(),
            Some(Prefix::Const(path)) => options::prefix(path, self.crate_path),
            None => TokenStream::new(),
        };
        if let Some(keys) = &self.args.keys {
            let span = keys.span().resolved_at(site);
            let private = self.crate_path.private(span);
            let keys = self.expression(keys);
            return quote_spanned!(span=> #private::keys(#prefix, #keys));
        }
        let parts = self.key.iter().enumerate().map(|(index, part)| match part {
            Part::Text(text) => quote_spanned!(site=> #private::KeyBuilder::text(&mut key, #text);),
            Part::Value(value, span) => {
                let following = match self.key.get(index + 1) {
                    Some(Part::Text(text)) => text,
                    _ => "",
                };
                let value = quote_spanned!(*span=> &#value);
                quote_spanned!(site=> #private::KeyBuilder::value(&mut key, #value, #following);)
            }
        });
        let mutability = (!self.key.is_empty()).then(|| quote_spanned!(site=> mut));
        quote_spanned! {site=>
            {
                let #mutability key = #private::KeyBuilder::new(#prefix);
                #(#parts)*
                #private::KeyBuilder::finish(&key)
            }
        }
    }

    /// Declares the reference to the guard that the body receives.
    fn lock_reference(&self) -> Option<TokenStream> {
        self.args.bind.as_ref()?;
        let guard = self.guard();
        let site = guard.span().resolved_at(Span::mixed_site());
        // The borrow and the release share a span, since rustc would otherwise report two errors
        // for one mistake.
        let reference = quote_spanned!(guard.span()=> &#guard);
        Some(if self.args.when.is_some() {
            let private = self.crate_path.private(site);
            quote_spanned!(site=> let lock = #private::lend(#reference);)
        } else {
            quote_spanned!(site=> let lock = #reference;)
        })
    }

    fn body(&self) -> TokenStream {
        let (site, private, body) = (Span::mixed_site(), self.private(), self.body_statements());
        if self.function.is_async {
            quote_spanned! {site=>
                let body = async move { #body };
                let body = #private::pin!(body);
            }
        } else {
            quote_spanned!(site=> let body = #private::blocking::once(move || { #body });)
        }
    }

    /// Returns the user's body, preceded by statements that move the arguments into it.
    fn body_statements(&self) -> TokenStream {
        let site = Span::mixed_site();
        let type_hint = (!self.function.body.is_empty()).then(|| self.type_hint());
        let receiver = self.function.owned_receiver.map(|receiver| {
            // This captures the whole receiver, even if the body uses only a field or nothing.
            quote_spanned!(site=> let _ = &#receiver;)
        });
        let moves = self.function.bindings.iter().map(|binding| {
            let Binding { name, mutability, attrs } = binding;
            let used = self
                .is_used_outside(name)
                .then(|| quote_spanned!(site=> #(#attrs)* let _ = &#name;));
            // Clippy lints these statements as if the user had written them.
            let mut allow = quote_spanned!(site=> clippy::shadow_same);
            if name.to_string().starts_with('_') {
                allow.extend(quote_spanned! {site=>
                    , clippy::used_underscore_binding, clippy::no_effect_underscore_binding
                });
            }
            quote_spanned!(site=> #(#attrs)* #[allow(#allow)] let #mutability #name = #name; #used)
        });
        let bind = self.args.bind.as_ref().map(|bind| {
            let allow = bind
                .to_string()
                .starts_with('_')
                .then(|| quote_spanned!(site=> #[allow(clippy::no_effect_underscore_binding)]));
            quote_spanned!(site=> #allow let #bind = lock;)
        });
        // Items stay first, or clippy would report `items_after_statements`.
        let statements = &self.function.body;
        let items =
            statements.iter().take_while(|statement| matches!(statement, Stmt::Item(_))).count();
        let (items, statements) = statements.split_at(items);
        // The block gets the span of the user's braces, so that rustc drops temporaries by the
        // rules of the user's edition, and reports a missing value at these braces.
        let block = quote_spanned!(site=> #(#items)* #type_hint #(#statements)*);
        let block = braces(block, self.function.body_span());
        quote_spanned! {site=>
            #receiver
            #(#moves)*
            #bind
            #block
        }
    }

    /// Returns a statement that never runs, but determines the type of `return` and `?` in the
    /// body. As a second statement in the body's block, it also keeps `unused_braces` from firing
    /// on a one-line body.
    fn type_hint(&self) -> TokenStream {
        let returns = &self.function.returns;
        quote_spanned! {Span::mixed_site()=>
            #[allow(unreachable_code, clippy::diverging_sub_expression, clippy::empty_loop)]
            if false {
                let returned: #returns = loop {};
                return returned;
            }
        }
    }

    /// Whether the attribute uses the parameter, so that rustc must not report it as unused.
    fn is_used_outside(&self, name: &Ident) -> bool {
        let expressions = self.args.expressions().map(|tokens| self.expression(&tokens));
        let values = self.key.iter().filter_map(|part| match part {
            Part::Value(value, _) => Some(value.clone()),
            Part::Text(_) => None,
        });

        let is_in_format_string = |tokens: &TokenStream| {
            key::names_in_braces(&tokens.to_string()).any(|captured| name.unraw() == captured)
        };
        let mut all = expressions.chain(values);
        all.any(|tokens| is_in_format_string(&tokens) || scope::mentions(tokens, name))
    }

    fn hold(&self) -> TokenStream {
        let guard = self.guard();
        let site = Span::mixed_site();
        let private = self.crate_path.private(site);
        let (hold, unlocked) = if !self.function.is_async {
            ("hold_to_end", quote_spanned!(site=> body()))
        } else if self.runs_to_its_end() {
            ("hold_to_end", quote_spanned!(site=> body.await))
        } else {
            ("hold", quote_spanned!(site=> #private::Ok(body.await)))
        };
        if self.args.when.is_none() {
            return self.call_and_wait(hold, quote_spanned!(site=> &#guard, body));
        }
        let held = self.call_and_wait(hold, quote_spanned!(site=> guard, body));
        quote_spanned! {site=>
            match &#guard {
                #private::Some(guard) => #held,
                #private::None => #unlocked,
            }
        }
    }

    /// Whether the body runs to its end after the lock is lost.
    fn runs_to_its_end(&self) -> bool {
        self.args.on_lost == Some(OnLostArg::Finish)
    }

    fn release(&self) -> TokenStream {
        let guard = self.guard();
        let release = self.call_and_wait("release", guard.to_token_stream());
        let release = quote_spanned!(Span::mixed_site()=> #release;);
        if self.args.when.is_none() {
            return release;
        }
        let private = self.private();
        quote_spanned! {Span::mixed_site()=>
            let released = #guard;
            if let #private::Some(#guard) = released { #release }
        }
    }

    /// Turns `error` into the return value if the lock is not acquired.
    fn failed(&self) -> TokenStream {
        match &self.args.or_else {
            None => self.report("ReportLockError"),
            Some(OrElse::Path(path)) => call(path),
            Some(OrElse::Closure(closure)) => {
                let closure = self.expression(closure);
                let private = self.private();
                let returns = &self.function.returns;
                quote_spanned!(Span::mixed_site()=> #private::or_else::<#returns, _>(error, #closure))
            }
        }
    }

    /// Turns `error` into the return value if the lock was lost and the body cancelled.
    fn lost(&self) -> TokenStream {
        match &self.args.or_else {
            None => self.report("ReportLockError"),
            // This uses `return` as `failed` does, so that rustc reports a wrong type only once.
            Some(OrElse::Path(path)) => {
                let call = call(path);
                quote_spanned!(Span::mixed_site()=> return #call)
            }
            Some(OrElse::Closure(_)) => self.report("ReportLostLock"),
        }
    }

    fn report(&self, report: &str) -> TokenStream {
        let report = self.trait_method(report, "report");
        quote_spanned!(Span::mixed_site()=> #report(error))
    }

    /// Returns `<Ret as Trait>::method` with the span of the return type, so that a missing impl is
    /// reported there.
    fn trait_method(&self, name: &str, method: &str) -> TokenStream {
        let returns = &self.function.returns;
        let span = returns.span().resolved_at(Span::mixed_site());
        let private = self.crate_path.private(span);
        let (name, method) = (Ident::new(name, span), Ident::new(method, span));
        quote_spanned!(span=> <#returns as #private::#name>::#method)
    }

    fn expression(&self, expr: &impl quote::ToTokens) -> TokenStream {
        scope::rename_self(expr.to_token_stream(), self.function.receiver.as_ref())
    }
}

/// Returns `path(error)` with the span of the path, so that a type error points to the path.
fn call(path: &ExprPath) -> TokenStream {
    let span = path.span().resolved_at(Span::mixed_site());
    let error = Ident::new("error", span);
    quote_spanned!(span=> #path(#error))
}

fn braces(statements: TokenStream, span: Span) -> TokenStream {
    let mut group = Group::new(Delimiter::Brace, statements);
    group.set_span(span);
    TokenTree::Group(group).into()
}
