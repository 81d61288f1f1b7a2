//! Prints the public items in rustdoc's JSON, one per line, for `scripts/public-api.sh`.

use std::{collections::BTreeSet, env, error::Error};

use public_api::{PublicItem, tokens::Token};

/// The listing leaves out negative impls, the compiler's internal traits, and methods that an
/// `impl` line already implies.
const LEFT_OUT: [&str; 15] = [
    "impl !",
    "> !",
    "Freeze for",
    "UnsafeUnpin for",
    "TrivialClone for",
    "StructuralPartialEq for",
    "::assert_fields_are_eq(",
    "::clone(",
    "::cmp(",
    "::default(",
    "::drop(",
    "::eq(",
    "::fmt(",
    "::hash<",
    "::partial_cmp(",
];

fn main() -> Result<(), Box<dyn Error>> {
    let json = env::args_os().nth(1).ok_or("usage: api-listing RUSTDOC-JSON")?;
    let api = public_api::Builder::from_rustdoc_json(json).omit_blanket_impls(true).build()?;

    let public_modules: Vec<_> = api.items().filter_map(module_name).collect();
    let lines: BTreeSet<_> = api.items().map(|item| line(item, &public_modules)).collect();

    for line in lines.iter().filter(|line| !LEFT_OUT.iter().any(|text| line.contains(text))) {
        println!("{line}");
    }
    Ok(())
}

/// Returns the name of an item that is a module below the crate's root.
fn module_name(item: &PublicItem) -> Option<String> {
    let text = item.to_string();
    let (_, name) = text.strip_prefix("pub mod ")?.rsplit_once("::")?;
    Some(name.to_owned())
}

/// Formats an item with only the public modules in its paths, so that moving a type between private
/// modules does not change the listing.
fn line(item: &PublicItem, public_modules: &[String]) -> String {
    let tokens: Vec<_> = item.tokens().map(Token::text).collect();
    let is_hidden_module = |at: usize| {
        let is_module =
            tokens.get(at + 1) == Some(&"::") && tokens[at].starts_with(char::is_lowercase);
        is_module && !public_modules.iter().any(|name| name == tokens[at])
    };
    let is_shown =
        |at: &usize| !is_hidden_module(*at) && !at.checked_sub(1).is_some_and(is_hidden_module);

    (0..tokens.len()).filter(is_shown).map(|at| tokens[at]).collect()
}
