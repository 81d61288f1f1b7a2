//! The generated passages of the README's section on speed. Each lies between two HTML comments.

use super::{
    format::{Table, markdown},
    machine, sale, targets,
};
use crate::run::Results;

/// The cases of [`targets::table`] that the README shows, each with its label and its section.
#[rustfmt::skip]
const ROWS: [[&str; 3]; 6] = [
    ["1,000 callers on two keys", "1,000 callers of one process on two keys", "empty"],
    ["4 processes with 250 callers each on one key", "4 processes with 250 callers each on one key", "empty"],
    ["4 processes with 250 callers each on a quorum", "the same on a quorum of three servers", "empty"],
    ["one caller, free lock, unfenced", "one caller, free lock, no fencing token", "empty"],
    ["256 callers on separate keys, 200 locks each", "256 callers on separate keys, 200 locks each", "empty"],
    ["1,000 overlapping readers", "1,000 overlapping readers, 20 reads each", "1 ms"],
];

/// Replaces each passage for which the run has all figures.
pub(super) fn updated(readme: &str, locks: &[Results<'_>], sale: Option<&Results<'_>>) -> String {
    let passages =
        [("sale", sale.and_then(sale::headline)), ("locks", targets::table(locks).and_then(table))];
    passages.into_iter().fold(readme.to_owned(), |readme, (name, text)| {
        text.and_then(|text| replaced(&readme, name, &text)).unwrap_or(readme)
    })
}

fn table(targets: Table) -> Option<String> {
    let heads = ["case", "section", "cache-lock", "compared with, in the same run"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for [what, label, section] in ROWS {
        let [_, name, ours, other, ..] = &targets.iter().find(|line| line[0] == what)?[..] else {
            return None;
        };
        // A crate's settings follow its name.
        let name = name.split(',').next()?;
        table.push(vec![label.into(), section.into(), ours.clone(), format!("{name}: {other}")]);
    }
    Some(format!("{}\nThe machine: {}.\n", markdown(&table), machine::description()))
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
