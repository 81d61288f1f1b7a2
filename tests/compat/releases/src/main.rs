//! Prints the public items in rustdoc's JSON, one per line, for `scripts/check-api.sh`.

use std::{collections::BTreeSet, env, error::Error};

use public_api::{PublicItem, tokens::Token};

/// The listings leave out negative impls, the compiler's internal traits, and methods that an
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
    let json = env::args_os().nth(1).ok_or("usage: public-api RUSTDOC-JSON")?;
    let api = public_api::Builder::from_rustdoc_json(json).omit_blanket_impls(true).build()?;
    let lines: BTreeSet<_> = api.items().map(line).collect();
    for line in lines.iter().filter(|line| !LEFT_OUT.iter().any(|text| line.contains(text))) {
        println!("{line}");
    }
    Ok(())
}

/// Formats an item without the modules in its paths, since they may be private. The public paths
/// are checked by each release's program, which imports them.
fn line(item: &PublicItem) -> String {
    let tokens: Vec<_> = item.tokens().map(Token::text).collect();
    let is_module =
        |at: usize| tokens.get(at + 1) == Some(&"::") && tokens[at].starts_with(char::is_lowercase);
    let is_shown = |at: &usize| !is_module(*at) && !at.checked_sub(1).is_some_and(is_module);
    // `Released` is the deprecated name of `ReleaseOutcome`, and a signature may show either.
    let text = |at: usize| match tokens[at] {
        "Released" if at.checked_sub(2).is_some_and(is_module) => "ReleaseOutcome",
        text => text,
    };
    (0..tokens.len()).filter(is_shown).map(text).collect()
}
