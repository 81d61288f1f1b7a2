//! The expressions that turn a lock's error into the function's return value.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{ExprPath, spanned::Spanned as _};

use super::Expansion;
use crate::args::OrElse;

impl Expansion<'_> {
    /// Turns `error` into the return value if the lock is not acquired.
    pub(super) fn failed(&self) -> TokenStream {
        match &self.args.or_else {
            None => self.report("ReportLockError"),
            Some(OrElse::Path(path)) => self.call_or_else(path),
            Some(OrElse::Closure(closure)) => {
                let closure = self.expression(closure);
                let private = self.private();
                let returns = &self.function.returns;
                quote_spanned!(Span::mixed_site()=> #private::or_else::<#returns, _>(error, #closure))
            }
        }
    }

    /// Turns `error` into the return value if the lock was lost and the body cancelled.
    pub(super) fn lost(&self) -> TokenStream {
        match &self.args.or_else {
            None => self.report("ReportLockError"),
            // This uses `return` as `failed` does, so that rustc reports a wrong type only once.
            Some(OrElse::Path(path)) => {
                let call = self.call_or_else(path);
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
    pub(super) fn trait_method(&self, name: &str, method: &str) -> TokenStream {
        let returns = &self.function.returns;
        let span = returns.span().resolved_at(Span::mixed_site());

        // An editor takes each name with that span for a definition of the return type.
        let private = self.private();
        let name = Ident::new(name, Span::mixed_site());
        let method = Ident::new(method, Span::mixed_site());

        quote_spanned!(span=> <#returns as #private::#name>::#method)
    }

    /// Returns `path(error)` with the span of the path, so that a type error points to the path. If that
    /// function never returns, the other branch keeps the code after it from counting as unreachable.
    fn call_or_else(&self, path: &ExprPath) -> TokenStream {
        let span = path.span().resolved_at(Span::mixed_site());
        let error = Ident::new("error", span);
        let private = self.private();
        quote_spanned!(span=> if false { #private::any_value() } else { #path(#error) })
    }
}
