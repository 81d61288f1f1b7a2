//! The argument `allow(..)`.

use syn::{Ident, Token, parenthesized, parse::ParseStream, token::Paren};

use crate::{guess::Guess, suggest};

pub(super) fn parse(allow: &Ident, input: ParseStream<'_>) -> syn::Result<Vec<Guess>> {
    let expected =
        "`allow` takes the names of checks in parentheses, as in `allow(borrowed_transaction)`";
    let misspelled = || syn::Error::new(allow.span(), expected);
    if !input.peek(Paren) {
        return Err(misspelled());
    }

    let list;
    parenthesized!(list in input);

    // Unparsed tokens would cause a second error.
    let names = list.parse_terminated(|name| name.parse::<Ident>(), Token![,]);
    list.parse::<proc_macro2::TokenStream>()?;

    match names {
        Ok(names) if !names.is_empty() => names.iter().map(guess).collect(),
        _ => Err(misspelled()),
    }
}

fn guess(name: &Ident) -> syn::Result<Guess> {
    Guess::ALL.into_iter().find(|guess| name == guess.name()).ok_or_else(|| {
        let known = suggest::list(Guess::ALL.map(Guess::name));
        syn::Error::new(name.span(), format!("unknown check `{name}`; expected one of {known}"))
    })
}
