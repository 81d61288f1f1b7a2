//! Finds a body that moves or releases the borrowed guard, or reads the fencing token of a shared
//! lock.
//!
//! Rustc accepts `drop(lock)`, so that is an error. It rejects the other mistakes without explaining
//! them, so they get a warning that suggests a fix. If the body rebinds the guard's name, the name
//! may mean another value, so nothing is reported.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{
    Expr, ExprAsync, ExprCall, ExprClosure, ExprMethodCall, ExprPath, Item, Macro, PatIdent, Path,
    Stmt,
    visit::{self, Visit},
};

use crate::{args::Args, errors::Errors, guess::Guess, key::unspaced, pattern};

/// The methods that only the guard of an exclusive lock has.
const FENCED_METHODS: [&str; 2] = ["token", "fenced"];

/// Reports misuse of the guard named `bind`, which is an `Option` if the attribute has `when`.
pub(super) fn check(bind: &Ident, args: &Args, body: &[Stmt], errors: &mut Errors) {
    let mut search = Search {
        bind,
        is_option: args.when.is_some(),
        is_shared: args.is_shared(),
        spawner: None,
        is_spawned: false,
        is_rebound: false,
        found: Vec::new(),
        drops: Vec::new(),
    };

    for statement in body {
        search.visit_stmt(statement);
    }

    if search.is_rebound {
        return;
    }

    for span in search.drops {
        errors.guess(Guess::DroppedGuard, span, only_borrows(bind));
    }
    for (span, message) in search.found {
        errors.warn(span, message);
    }
}

struct Search<'a> {
    bind: &'a Ident,
    is_option: bool,
    /// Whether the lock is a read lock or a permit.
    is_shared: bool,
    /// The function that spawns a task or a thread, while the search visits its arguments.
    spawner: Option<String>,
    /// Whether the visited code runs in that task or thread.
    is_spawned: bool,
    is_rebound: bool,
    found: Vec<(Span, String)>,
    /// The calls of `drop` on the guard.
    drops: Vec<Span>,
}

impl Search<'_> {
    fn visit_deferred(&mut self, visit: impl FnOnce(&mut Self)) {
        let before = self.is_spawned;
        self.is_spawned |= self.spawner.is_some();
        visit(self);
        self.is_spawned = before;
    }

    fn report_if_spawned(&mut self, span: Span) {
        let Some(spawner) = self.spawner.as_ref().filter(|_| self.is_spawned) else { return };
        let bind = self.bind;

        let token = if self.is_option {
            format!("{bind}.map(|lock| lock.token())")
        } else {
            format!("{bind}.token()")
        };

        let fix = match self.is_shared {
            true => "copy what you need from it before the call".to_owned(),
            false => format!("write `let token = {token};` before the call, and use `token` here"),
        };
        self.found.push((
            span,
            format!(
                "the guard `{bind}` cannot leave the body, and `{spawner}` starts code that may outlive the body; {fix}"
            ),
        ));
    }

    /// Whether the expression is the guard itself, outside spawned code, so that the body could try
    /// to release it.
    fn may_release(&self, expr: &Expr) -> bool {
        self.is_guard(expr) && !self.is_option
    }

    fn is_guard(&self, expr: &Expr) -> bool {
        matches!(expr, Expr::Path(path) if path.path.is_ident(self.bind)) && !self.is_spawned
    }

    /// Whether a parameter of the closure has the guard's name.
    fn shadows(&self, closure: &ExprClosure) -> bool {
        closure.inputs.iter().flat_map(pattern::names).any(|name| name.ident == *self.bind)
    }

    /// Searches the tokens of a macro call. A name before a dot is a value; any other use of the
    /// name may bind it.
    fn search_tokens(&mut self, tokens: TokenStream) {
        let mut tokens = tokens.into_iter().peekable();
        let mut is_part_of_path = false;

        while let Some(token) = tokens.next() {
            let is_dot = |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.as_char() == '.');
            match &token {
                TokenTree::Group(group) => self.search_tokens(group.stream()),
                TokenTree::Ident(ident) if *ident == *self.bind && !is_part_of_path => {
                    if tokens.peek().is_some_and(is_dot) {
                        self.report_if_spawned(ident.span());
                    } else {
                        self.is_rebound = true;
                    }
                }
                _ => {}
            }

            is_part_of_path =
                matches!(&token, TokenTree::Punct(punct) if ['.', ':'].contains(&punct.as_char()));
        }
    }
}

impl<'ast> Visit<'ast> for Search<'_> {
    fn visit_expr_call(&mut self, call: &'ast ExprCall) {
        let Expr::Path(path) = &*call.func else { return visit::visit_expr_call(self, call) };

        let is_drop = path.path.segments.last().is_some_and(|name| name.ident == "drop");
        if is_drop && call.args.len() == 1 && self.is_guard(&call.args[0]) {
            self.drops.push(path.path.segments[0].ident.span());
        }

        if !is_spawn(&path.path) {
            return visit::visit_expr_call(self, call);
        }

        let spawner = unspaced(path.path.to_token_stream());
        let before = self.spawner.replace(spawner);
        for arg in &call.args {
            self.visit_expr(arg);
        }
        self.spawner = before;
    }

    fn visit_expr_async(&mut self, block: &'ast ExprAsync) {
        self.visit_deferred(|search| visit::visit_expr_async(search, block));
    }

    fn visit_expr_closure(&mut self, closure: &'ast ExprClosure) {
        if !self.shadows(closure) {
            self.visit_deferred(|search| visit::visit_expr_closure(search, closure));
        }
    }

    fn visit_expr_path(&mut self, path: &'ast ExprPath) {
        if path.path.is_ident(self.bind) {
            self.report_if_spawned(path.path.segments[0].ident.span());
        }
    }

    fn visit_expr_method_call(&mut self, call: &'ast ExprMethodCall) {
        if self.may_release(&call.receiver) && call.method == "release" {
            self.found.push((call.method.span(), only_borrows(self.bind)));
        }

        if self.is_shared
            && self.may_release(&call.receiver)
            && FENCED_METHODS.iter().any(|name| call.method == name)
        {
            let message = "readers and permits have no fencing token, since several of them hold the lock at once; to fence a write, use an exclusive lock, without `read` or `permits`";
            self.found.push((call.method.span(), message.to_owned()));
        }

        self.visit_expr(&call.receiver);

        // A closure that is passed to a method, such as `map`, usually runs before the task starts.
        let spawner = self.spawner.take_if(|_| !self.is_spawned);
        for arg in &call.args {
            self.visit_expr(arg);
        }
        self.spawner = spawner.or(self.spawner.take());
    }

    fn visit_macro(&mut self, mac: &'ast Macro) {
        self.search_tokens(mac.tokens.clone());
    }

    fn visit_pat_ident(&mut self, pat: &'ast PatIdent) {
        self.is_rebound |= pat.ident == *self.bind;
        visit::visit_pat_ident(self, pat);
    }

    /// Skips nested items, since they cannot see local variables.
    fn visit_item(&mut self, _: &'ast Item) {}
}

/// Recognises `tokio::spawn`, `thread::spawn`, `task::spawn_blocking` and the like.
fn is_spawn(path: &Path) -> bool {
    const SPAWNERS: [&str; 3] = ["spawn", "spawn_blocking", "spawn_local"];
    const MODULES: [&str; 6] = ["tokio", "task", "thread", "smol", "async_std", "rayon"];
    let mut names = path.segments.iter().rev().map(|segment| segment.ident.to_string());
    names.next().is_some_and(|name| SPAWNERS.contains(&&*name))
        && names.next().is_some_and(|name| MODULES.contains(&&*name))
}

fn only_borrows(bind: &Ident) -> String {
    format!(
        "the body only borrows the guard `{bind}`, and the lock is released when the body ends; remove the call, or return earlier"
    )
}
