//! Boxed bodies: `async_trait` and `async_recursion` turn an `async fn` into a `fn` with the body
//! `Box::pin(async move { .. })`, which a user may also write. The expansion acquires the lock
//! inside that block.

use proc_macro2::Ident;
use syn::{
    AssocType, Block, Expr, ExprAsync, ItemFn, Pat, PatIdent, Path, ReturnType, Stmt, Type,
    visit::{self, Visit},
};

use crate::{args::Args, errors::Errors, marks};

mod preamble;
mod unlocked;

pub(crate) use self::preamble::MovedArgument;

/// The statements of the boxed block.
pub(crate) struct Boxed {
    /// The type of the block's value.
    pub(crate) output: Type,
    /// The statement that async_trait inserts first. It determines the type of `return` and `?`.
    pub(crate) type_hint: Option<Stmt>,
    /// The moves that async_trait inserts next. They run before the acquisition.
    pub(crate) arguments: Vec<MovedArgument>,
    pub(crate) body: Vec<Stmt>,
}

impl Boxed {
    /// Returns the user's pattern for a parameter that async_trait has renamed.
    pub(crate) fn pattern_of(&self, parameter: &Pat) -> Option<&Pat> {
        let Pat::Ident(PatIdent { ident, .. }) = parameter else { return None };
        let argument = self.arguments.iter().find(|argument| argument.parameter == *ident)?;
        Some(&argument.local.pat)
    }
}

/// Takes the statements out of the boxed block, and reports work that the lock cannot cover.
/// Returns `None` if the function has no such block.
pub(crate) fn take(function: &mut ItemFn, args: &Args, errors: &mut Errors) -> Option<Boxed> {
    if function.sig.asyncness.is_some() {
        return None;
    }

    let block = async_block(&mut function.block)?;
    let output = output(&function.sig.output)?;

    let mut body = std::mem::take(&mut block.block.stmts);
    let type_hint = preamble::take_type_hint(&mut body);
    let arguments = preamble::take_moves(&mut body, &function.sig);

    let is_used = |name: &Ident| args.uses(name) || marks::is_lock_key(&function.sig, name);
    unlocked::check_work_before_box(&function.block, is_used, errors);
    preamble::check_reused_names(&body, &function.sig, is_used, errors);

    Some(Boxed { output, type_hint, arguments, body })
}

/// Returns the `Output` type of the boxed future.
fn output(returns: &ReturnType) -> Option<Type> {
    struct FindOutput<'a>(Option<&'a Type>);

    impl<'a> Visit<'a> for FindOutput<'a> {
        fn visit_assoc_type(&mut self, assoc: &'a AssocType) {
            if self.0.is_none() && assoc.ident == "Output" {
                self.0 = Some(&assoc.ty);
            }
            visit::visit_assoc_type(self, assoc);
        }
    }

    let mut output = FindOutput(None);
    output.visit_return_type(returns);
    output.0.cloned()
}

/// Puts statements into the boxed block, or into the function's body if there is no such block.
pub(crate) fn put(function: &mut ItemFn, statements: Vec<Stmt>) {
    match async_block(&mut function.block) {
        Some(boxed) => boxed.block.stmts = statements,
        None => function.block.stmts = statements,
    }
}

fn async_block(block: &mut Block) -> Option<&mut ExprAsync> {
    let Some(Stmt::Expr(Expr::Call(call), None)) = block.stmts.last_mut() else { return None };

    match (&*call.func, call.args.first_mut()) {
        (Expr::Path(func), Some(Expr::Async(block))) if is_box_pin(&func.path) => Some(block),
        _ => None,
    }
}

fn is_box_pin(path: &Path) -> bool {
    let mut names = path.segments.iter().rev().map(|segment| &segment.ident);
    names.next().is_some_and(|name| name == "pin") && names.next().is_some_and(|name| name == "Box")
}
