//! Finds a manager that is created or installed in the wrong place.

use proc_macro2::Ident;
use syn::{
    Expr, ExprCall, ExprMethodCall, Local, Pat, Path,
    spanned::Spanned as _,
    visit::{self, Visit},
};

use crate::{errors::Errors, function::Function, guess::Guess};

pub(super) fn check_with(with: &Expr, function: &Function, errors: &mut Errors) {
    if creates_a_manager(with) && !function.runs_once() {
        errors.guess(
            Guess::NewManager,
            with.span(),
            "each call would create a `LockManager` with its own connections or memory; create the manager when the program starts, and pass it here, as in `with = self.locks`",
        );
    }
}

/// Reports a locked `main` that installs the manager which its own lock needs.
pub(super) fn check_late_install(function: &Function, errors: &mut Errors) {
    if function.name() != "main" || function.receiver.is_some() {
        return;
    }

    let mut search = InstallSearch::default();
    for statement in &function.body {
        search.visit_stmt(statement);
    }

    if search.is_found {
        errors.guess(
            Guess::NewManager,
            function.name().span(),
            "the lock is acquired before the body of `main` can install a manager; move the attribute and the work to a function that `main` calls after `install`",
        );
    }
}

/// Other crates have functions named `install` too, so the receiver must visibly be a manager. In a
/// case that this misses, the call still fails with `NoManager`.
#[derive(Default)]
struct InstallSearch {
    /// The variables that hold a manager.
    managers: Vec<Ident>,
    is_found: bool,
}

impl InstallSearch {
    fn is_manager(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Await(expr) => self.is_manager(&expr.base),
            Expr::Reference(expr) => self.is_manager(&expr.expr),
            Expr::Try(expr) => self.is_manager(&expr.expr),
            Expr::Path(variable) => self.managers.iter().any(|name| variable.path.is_ident(name)),
            Expr::MethodCall(call) => match call.method.to_string().as_str() {
                "clone" | "expect" | "unwrap" => self.is_manager(&call.receiver),
                "connect" | "connect_lazy" | "connect_quorum" | "connect_to" | "in_memory" => {
                    self.is_manager(receiver(expr))
                }
                _ => false,
            },
            other => creates_a_manager(other),
        }
    }
}

impl Visit<'_> for InstallSearch {
    fn visit_local(&mut self, local: &Local) {
        visit::visit_local(self, local);

        let pattern = if let Pat::Type(typed) = &local.pat { &*typed.pat } else { &local.pat };
        let Pat::Ident(variable) = pattern else { return };
        let is_manager = local.init.as_ref().is_some_and(|init| self.is_manager(&init.expr));

        self.managers.retain(|name| *name != variable.ident);
        if is_manager {
            self.managers.push(variable.ident.clone());
        }
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        self.is_found |= call.method == "install" && self.is_manager(&call.receiver);
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_call(&mut self, call: &ExprCall) {
        self.is_found |= calls_any(call, &["install"]);
        visit::visit_expr_call(self, call);
    }
}

/// Recognises `LockManager::in_memory()`, `LockManager::connect(url).await?` and the like.
fn creates_a_manager(expr: &Expr) -> bool {
    matches!(receiver(expr), Expr::Call(call) if calls_any(call, &["builder", "connect", "in_memory"]))
}

/// The start of a chain of method calls.
fn receiver(expr: &Expr) -> &Expr {
    match expr {
        Expr::Await(expr) => receiver(&expr.base),
        Expr::MethodCall(expr) => receiver(&expr.receiver),
        Expr::Reference(expr) => receiver(&expr.expr),
        Expr::Try(expr) => receiver(&expr.expr),
        other => other,
    }
}

/// Whether it calls one of these functions of `LockManager` by its path.
fn calls_any(call: &ExprCall, functions: &[&str]) -> bool {
    matches!(&*call.func, Expr::Path(function) if names_any(&function.path, functions))
}

fn names_any(path: &Path, functions: &[&str]) -> bool {
    let mut names = path.segments.iter().rev().map(|segment| &segment.ident);

    names.next().is_some_and(|name| functions.iter().any(|function| name == function))
        && names.next().is_some_and(|name| name == "LockManager")
}
