//! The rules, and how a violation is described.

use serde::Serialize;

use crate::{
    history::{History, Section},
    key::Key,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) at: u64,
    pub(crate) text: String,
    pub(crate) key: Option<Key>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
pub(crate) enum Rule {
    Overlap,
    EscapedBodyRan,
    KeptLockTaken,
    TokenTwice,
    TokenFell,
    FencedUpdateLost,
    UnfencedUpdateLost,
    CallerLate,
    RefusedFreeLock,
    LeaseLost,
    InvalidatedValue,
    ItemMishandled,
    ItemRanTwice,
    RefusedItemRan,
    WrongFleetResults,
    RecordOnStranger,
    FirstTryFailed,
    Left,
    TicketLeft,
    Stuck,
    NoRecovery,
    Starved,
}

impl Rule {
    pub(crate) const ALL: [Self; 22] = [
        Self::Overlap,
        Self::EscapedBodyRan,
        Self::KeptLockTaken,
        Self::TokenTwice,
        Self::TokenFell,
        Self::FencedUpdateLost,
        Self::UnfencedUpdateLost,
        Self::CallerLate,
        Self::RefusedFreeLock,
        Self::LeaseLost,
        Self::InvalidatedValue,
        Self::ItemMishandled,
        Self::ItemRanTwice,
        Self::RefusedItemRan,
        Self::WrongFleetResults,
        Self::RecordOnStranger,
        Self::FirstTryFailed,
        Self::Left,
        Self::TicketLeft,
        Self::Stuck,
        Self::NoRecovery,
        Self::Starved,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Overlap => "no overlap inside validity",
            Self::EscapedBodyRan => "no inner body runs after the release",
            Self::KeptLockTaken => "kept locks stay taken",
            Self::TokenTwice => "tokens are unique",
            Self::TokenFell => "tokens rise",
            Self::FencedUpdateLost => "no fenced update is lost",
            Self::UnfencedUpdateLost => "no update inside validity is lost",
            Self::CallerLate => "no caller past timeout + attempt",
            Self::RefusedFreeLock => "no caller is refused a free lock",
            Self::LeaseLost => "no renewed lease is lost",
            Self::InvalidatedValue => "no flight returns an invalidated value",
            Self::ItemMishandled => "combined calls get their own results",
            Self::ItemRanTwice => "no fleet item runs twice",
            Self::RefusedItemRan => "no refused fleet item runs",
            Self::WrongFleetResults => "fleet calls get their own results",
            Self::RecordOnStranger => "no record on a stranger",
            Self::FirstTryFailed => "first try after a change succeeds",
            Self::Left => "nothing is left",
            Self::TicketLeft => "abandoned tickets free their locks",
            Self::Stuck => "every process ends",
            Self::NoRecovery => "throughput comes back",
            Self::Starved => "both commits make progress",
        }
    }
}

pub(crate) fn describe(history: &History, section: &Section) -> String {
    let ms = |time: u64| time.saturating_sub(history.began) as f64 / 1e6;
    let token = section.token.map_or("no token".to_owned(), |token| format!("token {token}"));
    let end = section.end.map_or("no end".to_owned(), |end| format!("ended {:.3}", ms(end)));

    format!(
        "[{} {:?} process {}.{}, {token}: called {:.3}, began {:.3}, valid until {:.3}, {end}{}]",
        section.key,
        section.kind,
        section.process,
        section.incarnation,
        ms(section.called),
        ms(section.begin),
        ms(section.valid_until),
        if section.lost { ", lost" } else { "" },
    )
}
