//! The parts of the annotated function that the expansion needs: arguments, body, return type.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};
use syn::{
    FnArg, ItemFn, Meta, Pat, PatType, ReceiverKind, Stmt, Token, Type, ext::IdentExt as _,
    parse_quote, spanned::Spanned as _,
};

use crate::{
    args::Args,
    boxed::{self, Boxed},
    errors::Errors,
    marks,
    pattern::{self, Binding},
    signature, types,
};

mod instrument;
mod lock_key;

use self::lock_key::{LockKeyParam, lock_keys};

pub(crate) struct Function {
    /// The function to emit, with an empty body.
    item: ItemFn,
    /// The first statement of a body that async_trait has boxed.
    pub(crate) type_hint: Option<Stmt>,
    /// Statements that destructure the arguments whose patterns do not bind every part.
    pub(crate) arguments: Vec<TokenStream>,
    /// The names that move into the body.
    pub(crate) bindings: Vec<Binding>,
    /// Names that the body reads without a move: reference parameters of a boxed body.
    borrowed: Vec<Ident>,
    /// The name of `self` in the code that acquires the lock.
    pub(crate) receiver: Option<Ident>,
    /// A receiver that moves into the body, so that it is dropped before the lock is released.
    pub(crate) owned_receiver: Option<Token![self]>,
    pub(crate) body: Vec<Stmt>,
    /// False for a plain `fn`, which blocks its thread.
    pub(crate) is_async: bool,
    /// The return type, or `()` if the signature has none.
    pub(crate) written_returns: Type,
    /// The same type with `_` for `impl Trait`, so that the body can name it.
    pub(crate) returns: Type,
    /// The parameters with `#[lock_key]`, in order.
    pub(crate) lock_keys: Vec<LockKeyParam>,
    /// The parameters as the user has written them, and whether each has `#[lock_shared]`.
    pub(crate) inputs: Vec<(FnArg, bool)>,
}

impl Function {
    /// Checks the function and takes it apart. Returns `None` if locking its body would not protect
    /// the work, as in a plain `fn` that returns a future.
    pub(crate) fn new(mut item: ItemFn, args: &Args, errors: &mut Errors) -> Option<Self> {
        let boxed = boxed::take(&mut item, args, errors);
        let written_returns = signature::check(&item, boxed.as_ref(), args, errors)?;

        let marked = marks::strip_lock_keys(&mut item);
        let lock_keys = lock_keys(&marked, boxed.as_ref(), args, errors);
        let inputs = inputs(&mut item, boxed.as_ref(), errors);

        let mut function = Self {
            type_hint: None,
            arguments: Vec::new(),
            bindings: Vec::new(),
            borrowed: Vec::new(),
            receiver: item.sig.receiver().map(|receiver| receiver.self_token.into()),
            owned_receiver: None,
            body: Vec::new(),
            is_async: boxed.is_some() || item.sig.asyncness.is_some(),
            returns: signature::without_impl_trait(written_returns.clone()),
            written_returns,
            lock_keys,
            inputs,
            item,
        };

        match boxed {
            Some(boxed) => function.take_boxed(boxed, args, errors),
            None => function.take_written(args, errors),
        }
        Some(function)
    }

    /// Takes the body and the arguments of a function that is not boxed.
    fn take_written(&mut self, args: &Args, errors: &mut Errors) {
        self.body = std::mem::take(&mut self.item.block.stmts);

        let mut inputs = std::mem::take(&mut self.item.sig.inputs);
        for (index, input) in inputs.iter_mut().enumerate() {
            match input {
                FnArg::Typed(typed) => self.take_parameter(index, typed, args, errors),
                FnArg::Receiver(receiver) => {
                    if !matches!(receiver.kind, ReceiverKind::Reference(..)) {
                        self.owned_receiver = Some(receiver.self_token);
                    }
                }
            }
        }
        self.item.sig.inputs = inputs;
    }

    /// A pattern that does not bind the whole argument moves from the parameter into a statement.
    fn take_parameter(
        &mut self,
        index: usize,
        typed: &mut PatType,
        args: &Args,
        errors: &mut Errors,
    ) {
        self.bindings.extend(pattern::bindings(&typed.pat, &typed.attrs));

        // An `#[expect]` would be unfulfilled on the parameter. It applies to the statement that
        // moves the name into the body.
        typed.attrs.retain(|attr| !attr.path().is_ident("expect"));
        pattern::strip_mut(&mut typed.pat);
        if pattern::binds_everything(&typed.pat) {
            return;
        }

        let site = typed.pat.span().resolved_at(Span::mixed_site());
        let name = Ident::new(&format!("arg{index}"), site);
        let pat = std::mem::replace(&mut *typed.pat, parse_quote!(#name));
        instrument::skip(&mut self.item.attrs, &name, &pat);

        if matches!(pat, Pat::Wild(_)) {
            let attrs = typed.attrs.clone();
            self.bindings.push(Binding { name, mutability: None, attrs, is_generated: true });
            return;
        }

        if args.has_task() {
            check_left_behind(&pat, &typed.ty, errors);
        }

        // With two statements, the parts that `_` skips live as long as the rest.
        let attrs = &typed.attrs;
        let mutability = pattern::borrows_mutably(&pat).then_some(Token![mut](site));
        self.arguments.push(quote_spanned! {Span::mixed_site()=>
            #(#attrs)* let #mutability #name = #name;
            #(#attrs)* let #pat = #name;
        });
    }

    /// Takes the arguments from the statements that async_trait has inserted before the body.
    fn take_boxed(&mut self, boxed: Boxed, args: &Args, errors: &mut Errors) {
        for (input, _) in self.inputs.iter().filter(|_| args.has_task()) {
            if let FnArg::Typed(typed) = input {
                check_left_behind(&typed.pat, &typed.ty, errors);
            }
        }

        self.type_hint = boxed.type_hint;
        self.body = boxed.body;

        for boxed::MovedArgument { parameter, mut local } in boxed.arguments {
            let bindings = pattern::bindings(&local.pat, &local.attrs);
            if let [binding] = &bindings[..]
                && parameter == "self"
            {
                self.receiver = Some(binding.name.clone());
            }

            pattern::strip_mut(&mut local.pat);
            self.arguments.push(local.to_token_stream());
            self.bindings.extend(bindings);
        }

        for input in &self.item.sig.inputs {
            let FnArg::Typed(typed) = input else { continue };

            for Binding { name, .. } in pattern::bindings(&typed.pat, &[]) {
                let is_moved = self.bindings.iter().any(|binding| binding.name == name);
                if !is_moved && !name.to_string().starts_with("__") {
                    self.borrowed.push(name);
                }
            }
        }
    }

    /// Finds a parameter by its name without `r#`.
    pub(crate) fn parameter(&self, name: &str) -> Option<&Ident> {
        self.parameters().find(|ident| ident.unraw() == name)
    }

    /// The names that a key may use, except `self`.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = &Ident> {
        let written = self.bindings.iter().filter(|binding| !binding.is_generated);
        let moved = written.map(|binding| &binding.name);
        moved.filter(|name| self.receiver.as_ref() != Some(name)).chain(&self.borrowed)
    }

    /// Finds a const parameter of the function. The attribute cannot see those of the `impl`.
    pub(crate) fn const_parameter(&self, name: &str) -> Option<&Ident> {
        let mut params = self.item.sig.generics.const_params();
        params.find(|param| param.ident.unraw() == name).map(|param| &param.ident)
    }

    pub(crate) fn has_type_parameter(&self, name: &str) -> bool {
        self.item.sig.generics.type_params().any(|param| param.ident.unraw() == name)
    }

    /// Returns the type of a parameter whose pattern is just this name.
    pub(crate) fn type_of(&self, name: &str) -> Option<&Type> {
        self.item.sig.inputs.iter().find_map(|input| match input {
            FnArg::Typed(typed) => match &*typed.pat {
                Pat::Ident(pat) if pat.ident.unraw() == name => Some(&*typed.ty),
                _ => None,
            },
            FnArg::Receiver(_) => None,
        })
    }

    /// Like `type_of`, but also guesses the type of a name in a pattern.
    pub(crate) fn likely_type_of(&self, name: &Ident) -> Option<&Type> {
        let mut parts = self.inputs.iter().flat_map(|(input, _)| match input {
            FnArg::Typed(typed) => types::parts(&typed.pat, &typed.ty),
            FnArg::Receiver(_) => Vec::new(),
        });

        let part = parts.find(|part| matches!(part.pat, Pat::Ident(pat) if pat.ident == *name))?;
        Some(part.ty)
    }

    /// Whether the program calls the function only once: `main`, or a test.
    pub(crate) fn runs_once(&self) -> bool {
        self.item.sig.ident == "main"
            || signature::is_test(&self.item)
            || signature::has_attribute(&self.item, "main")
    }

    pub(crate) fn name(&self) -> &Ident {
        &self.item.sig.ident
    }

    /// Returns the function with `statements` as its body, or as its boxed block.
    pub(crate) fn with_body(mut self, statements: TokenStream) -> TokenStream {
        boxed::put(&mut self.item, vec![Stmt::Expr(syn::Expr::Verbatim(statements), None)]);
        self.item.into_token_stream()
    }

    /// The braces of the body. Rustc underlines them if the body lacks a value.
    pub(crate) fn body_span(&self) -> Span {
        self.item.block.brace_token.span.join()
    }
}

/// Warns about a part of an argument that does not move into the task, and may be a guard.
fn check_left_behind(pat: &Pat, ty: &Type, errors: &mut Errors) {
    if types::is_extractor(ty) {
        return;
    }

    let may_guard = |part: &types::Part<'_>| {
        !pattern::binds_everything(part.pat) && !types::is_plain_data(part.ty)
    };

    if let Some(part) = types::parts(pat, ty).into_iter().find(may_guard) {
        errors.warn(
            part.pat.span(),
            "what this pattern skips does not move into the body's task, so it may be dropped before the body ends; give the whole parameter a name, and use it in the body",
        );
    }
}

fn inputs(item: &mut ItemFn, boxed: Option<&Boxed>, errors: &mut Errors) -> Vec<(FnArg, bool)> {
    let marks = marks::strip_lock_shared(item);
    for mark in marks.iter().flatten().filter(|mark| !matches!(mark.meta, Meta::Path(_))) {
        errors.on(mark, "`#[lock_shared]` takes no arguments; it marks the whole parameter");
    }

    let mut inputs: Vec<_> =
        item.sig.inputs.iter().cloned().zip(marks.iter().map(|marks| !marks.is_empty())).collect();
    for (input, _) in &mut inputs {
        if let FnArg::Typed(typed) = input
            && let Some(written) = boxed.and_then(|boxed| boxed.pattern_of(&typed.pat))
        {
            *typed.pat = written.clone();
        }
    }
    inputs
}
