//! Linux namespaces, for tests that need a process ID or a file of their own.

use std::process::Command;

use crate::leave_out;

/// Returns the command line of unshare(1) that runs a program as root in these namespaces, such as
/// `--mount`.
///
/// If the system does not permit that, [reports](leave_out) that the test is skipped and returns
/// `None`.
#[must_use]
pub fn unshare<'a>(namespaces: &[&'a str]) -> Option<Vec<&'a str>> {
    // The second form is for root, which needs no user namespace. Some systems forbid those.
    let mut command_lines = [&["unshare", "--map-root-user"][..], &["unshare"]]
        .into_iter()
        .map(|start| [start, namespaces].concat());
    let permitted = command_lines.find(|words| {
        let probe = Command::new(words[0]).args(&words[1..]).arg("true").output();
        probe.is_ok_and(|probe| probe.status.success())
    });
    if permitted.is_none() {
        leave_out(&format!("it needs the right to run: unshare {}", namespaces.join(" ")));
    }
    permitted
}
