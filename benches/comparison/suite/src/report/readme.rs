//! The generated passages of the README's section on speed. Each lies between two HTML comments.

use super::{format::Table, sale, targets};
use crate::run::Results;

/// The cases of [`targets::table`] that the README shows, each with the start of its sentence.
const ROWS: [[&str; 2]; 5] = [
    [
        "4 processes with 250 callers each on one key",
        "1,000 callers in 4 processes pass through one lock in",
    ],
    [
        "8 callers on separate keys, 4,000 locks each, unfenced",
        "8 callers take 32,000 free, unfenced locks in",
    ],
    [
        "64 callers on separate keys, 750 locks each, unfenced",
        "64 callers take 48,000 such locks in",
    ],
    ["one caller, free lock, unfenced", "A lone caller takes one in"],
    [
        "8 callers, replies delayed by 0.5 ms, unfenced",
        "With replies delayed by 0.5 ms, 8 callers take 4,800 such locks in",
    ],
];

/// Replaces each passage for which the run has all figures.
pub(super) fn updated(readme: &str, locks: &[Results<'_>], sale: Option<&Results<'_>>) -> String {
    let passages =
        [("sale", sale.and_then(sale::headline)), ("locks", targets::table(locks).and_then(list))];
    passages.into_iter().fold(readme.to_owned(), |readme, (name, text)| {
        text.and_then(|text| replaced(&readme, name, &text)).unwrap_or(readme)
    })
}

fn list(targets: Table) -> Option<String> {
    let mut list = String::new();
    for [what, start] in ROWS {
        let [_, name, ours, other, ..] = &targets.iter().find(|line| line[0] == what)?[..] else {
            return None;
        };

        // The settings follow the name.
        let name = name.split(',').next()?;
        list += &format!("- {start} {ours}, against {other} with {name}.\n");
    }

    Some(list)
}

/// Returns `None` if the README has no passage of this name.
fn replaced(readme: &str, name: &str, text: &str) -> Option<String> {
    let (start, end) = (format!("<!-- lock-bench: {name} -->\n"), "<!-- lock-bench: end -->");
    let (before, rest) = readme.split_once(&start)?;
    let (_, after) = rest.split_once(end)?;
    Some(format!("{before}{start}\n{text}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str = include_str!("../../../../../README.md");

    #[test]
    fn each_passage_of_the_readme_is_replaced_in_place() {
        for name in ["sale", "locks"] {
            let once =
                replaced(README, name, "first figure\n").expect("the README has the passage");
            assert_eq!(once.matches("<!-- lock-bench: ").count(), 4);
            assert_eq!(replaced(&once, name, "second\n"), replaced(README, name, "second\n"));
        }
    }

    #[test]
    fn run_without_the_figures_leaves_the_readme_alone() {
        assert_eq!(updated(README, &[], None), README);
    }

    #[test]
    fn full_run_measures_every_row() {
        for [what, ..] in ROWS {
            assert!(targets::exists(what), "{what}");
        }
    }
}
