//! The recipes of the manual keep their promises, whichever of their requests fails.

mod hold_at_least;
mod kinds;
mod leader;
mod nightly;
mod payment;
mod readme;
mod shared_work;
mod sweep;
mod tickets;

/// Asserts that the manual shows a source file from the end of its header up to `end`.
fn assert_is_in_manual(source: &str, end: &str) {
    let (_, code) = source.split_once("\n\n").expect("it has a header");
    let (recipe, _) = code.split_once(end).expect("the recipe has an end");

    assert!(include_str!("../../docs/recipes.md").contains(recipe), "the manual lacks:\n{recipe}");
}
