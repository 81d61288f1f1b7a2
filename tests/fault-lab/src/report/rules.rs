//! The list from which `scripts/test.sh` learns which rules its runs have checked.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
};

use crate::{checks::Coverage, lab::Outcome, schedule::Schedule};

pub(crate) fn append(path: &Path, runs: &[(Schedule, Outcome)]) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;

    for (schedule, outcome) in runs {
        for Coverage { rule, status, .. } in &outcome.coverage {
            writeln!(file, "{status:?}\t{}\t{}", rule.name(), schedule.store)?;
        }
    }
    Ok(())
}
