//! Reads the record of readers or permits, which `shares.lua` writes.

use std::time::Duration;

use super::{kind::LockKind, owner::Age};

/// The shares of a key that have not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shares<'a> {
    /// Whether readers or permits hold the key.
    pub kind: LockKind,
    /// The owner token and the remaining time of each share, in the order of their ends.
    pub holders: Vec<(&'a str, Duration)>,
    /// The greatest number of permits that a holder has requested. `None` for readers.
    pub limit: Option<u16>,
    /// The owner token of the writer that keeps new shares out.
    pub writer: Option<&'a str>,
}

impl<'a> Shares<'a> {
    /// Reads a record whose `PTTL` is `remaining`. Returns `None` if the record is of another form.
    #[must_use]
    pub fn read(record: &'a str, remaining: Duration) -> Option<Self> {
        let mut parts = record.strip_prefix("cl3:")?.split(' ');
        let header = parts.next()?;
        let kind = if header.starts_with('r') { LockKind::Read } else { LockKind::Permit };

        let time = |text: &str| text.parse().ok().map(Duration::from_millis);
        let entry = |entry: &'a str| {
            let (token, end) = entry.split_once('=')?;
            Some((token, time(end)?))
        };
        let entries: Vec<_> = parts.map(entry).collect::<Option<_>>()?;
        let bar = time(header.split(',').nth(1)?)?;

        // The record expires with its last share or its bar, which reveals the server's time.
        let expiry = entries.last().map_or(bar, |(_, end)| bar.max(*end));
        let now = expiry.saturating_sub(remaining);
        let live = entries.into_iter().filter(|(_, end)| now < *end);
        let holders: Vec<_> = live.map(|(token, end)| (token, end - now)).collect();

        let limits = holders.iter().filter_map(|(token, _)| token.rsplit_once('s')?.1.parse().ok());
        let limit = limits.max().filter(|_| kind == LockKind::Permit);
        let writer = header.splitn(3, ',').nth(2).filter(|_| now < bar);

        Some(Self { kind, holders, limit, writer })
    }

    /// The age of the oldest share.
    #[must_use]
    pub fn age(&self) -> Option<Age> {
        Age::of(self.holders.iter().map(|(token, _)| *token), None)
    }
}
