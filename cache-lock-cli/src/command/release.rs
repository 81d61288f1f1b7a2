//! `cache-lock release`.

use std::io::{self, IsTerminal as _};

use cache_lock::{LockKey, LockKind, private::records::Namespace};
use serde::Serialize;

use super::{
    client::connect,
    mistyped,
    records::{Lease, Process, read},
    text::{Escaped, json},
};
use crate::{
    error::{Error, Warning},
    login::WithoutLogin,
    output::{Output, SUCCESS},
    server::Server,
    stderr::note,
};

const AFTER_HELP: &str = "\
The holder is not stopped. It may keep running and writing until its next renewal (within a third \
of the lease). To reject its writes, raise the fence of the protected resource to the printed \
fencing token.

Exit codes:
  0   the lock was taken away
  1   the lock was free or has a new holder, or the key is no lock; nothing was changed
  64  an argument is wrong or missing
  69  the server cannot be reached, or refuses the request
  74  the lock was taken away, but the output cannot be written";

/// The exit code if no lock was released.
const UNCHANGED: u8 = 1;

/// Takes a lock away from its holder.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// The key, such as `room:42`.
    #[arg(value_parser = WithoutLogin)]
    key: String,
    /// Releases the lock even though another process holds it. Required.
    #[arg(long)]
    force: bool,
    /// Does not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

/// The result, as `--json` prints it.
#[derive(Debug, Serialize)]
struct Outcome<'a> {
    key: &'a str,
    released: bool,
    holder: Option<&'a Process>,
    /// Greater than the holder's fencing token.
    fence: Option<i64>,
}

pub(crate) async fn run(server: &Server, options: &Options) -> Result<Output, Error> {
    let name = Escaped(&options.key);
    let key = LockKey::new(&*options.key);
    if !options.force {
        return Err(Error::NoForce);
    }

    let locks = connect(server).await?;
    let Some(lease) = read(&locks, &key).await?.lease else {
        return Ok(not_held(server, options, locks.namespace()));
    };

    if lease.is_too_long() {
        let warning = "the key's value is too long to be a lock; check the key and --namespace";
        Warning::Logged(warning.to_owned()).report(server.json);
        return Ok(unchanged(server, options, "was not released"));
    }

    // The library would refuse it too, but only after the prompt.
    if lease.holder.is_none() && lease.remaining_ms.is_none() {
        Warning::Logged(locks.namespace().why_not_released(&key)).report(server.json);
        return Ok(unchanged(server, options, "was not released"));
    }

    if options.yes
        && let Some(warning) = lease.foreign_value_warning()
    {
        Warning::Logged(warning.trim_end().to_owned()).report(server.json);
    }
    if !options.yes && !confirmed(&options.key, &lease)? {
        return Ok(unchanged(server, options, "was not released"));
    }

    // Another lease may have begun while the prompt was waiting.
    let Some(fencing_token) = locks.force_release_of(&key, &lease.token).await? else {
        return Ok(unchanged(server, options, "has a new holder, and was not released"));
    };
    let fencing_token = fencing_token.as_i64();

    let text = if server.json {
        let holder = lease.holder.as_ref();
        json(&Outcome { key: &options.key, released: true, holder, fence: Some(fencing_token) })
    } else {
        let consequence = consequence(&lease, fencing_token);
        format!("{name} was taken away from {}.\n{consequence}", lease.held_by())
    };
    Ok(Output::new(text, SUCCESS))
}

/// What the operator should know after a forced release.
fn consequence(lease: &Lease, fencing_token: i64) -> String {
    match lease {
        Lease { holder: None, .. } => "That program is not notified.\n".to_owned(),
        Lease { kept: true, .. } => "Its critical section had already ended.\n".to_owned(),
        Lease { kind: LockKind::Exclusive, .. } => format!(
            "The holder may keep running until its next renewal. To reject its writes, raise the \
             fence of the protected resource to {fencing_token}.\n"
        ),
        _ => "Each holder may keep running until its next renewal.\n".to_owned(),
    }
}

fn confirmed(key: &str, lease: &Lease) -> Result<bool, Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::NoTerminal);
    }

    let warning = lease.foreign_value_warning().unwrap_or_default();
    note(&format!(
        "{warning}{} is held by {}. Take it away? [y/N] ",
        Escaped(key),
        lease.held_by()
    ));

    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    Ok(read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes"))
}

fn not_held(server: &Server, options: &Options, namespace: &Namespace) -> Output {
    let Some(explanation) = mistyped::explanation(&options.key, namespace) else {
        return unchanged(server, options, &format!("is free{}", server.place()));
    };

    Warning::Logged(explanation).report(server.json);
    unchanged(server, options, "was not released")
}

fn unchanged(server: &Server, options: &Options, why: &str) -> Output {
    if server.json {
        let outcome = Outcome { key: &options.key, released: false, holder: None, fence: None };
        return Output::new(json(&outcome), UNCHANGED);
    }

    note(&format!("{} {why}\n", Escaped(&options.key)));
    Output::new(String::new(), UNCHANGED)
}
