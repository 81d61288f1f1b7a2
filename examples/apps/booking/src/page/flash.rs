//! One-time messages about the form that led to a page.

use std::borrow::Cow;
use std::fmt;

use crate::domain::SlotId;

/// A message. Its cookie holds a keyword rather than text, so a forged cookie cannot make the page
/// show arbitrary text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flash {
    /// The slot was booked.
    Booked(SlotId),
    /// The booking was cancelled.
    Cancelled(SlotId),
    /// This many slots were created.
    Created(usize),
    /// The slot was deleted.
    Deleted,
    /// There is no free slot on a later day.
    NoneFree,
    /// The account is open, and its owner logged in.
    Welcome,
    /// The user has logged out.
    LoggedOut,
    /// The action requires a login.
    LogInFirst,
    /// The login under which the form was opened has expired.
    LoginEnded,
}

impl Flash {
    /// Reads what a cookie says.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.split_once('.').unwrap_or((text, "")) {
            ("booked", slot) => SlotId::parse(slot).map(Self::Booked),
            ("cancelled", slot) => SlotId::parse(slot).map(Self::Cancelled),
            ("created", count) => count.parse().ok().map(Self::Created),
            ("deleted", "") => Some(Self::Deleted),
            ("none-free", "") => Some(Self::NoneFree),
            ("welcome", "") => Some(Self::Welcome),
            ("logged-out", "") => Some(Self::LoggedOut),
            ("log-in-first", "") => Some(Self::LogInFirst),
            ("login-ended", "") => Some(Self::LoginEnded),
            _ => None,
        }
    }

    /// The message's text.
    pub(super) fn text(self) -> Cow<'static, str> {
        let text = match self {
            Self::Created(count) if count > 1 => {
                return format!("{count} slots are created.").into();
            }
            Self::Created(_) => "The slot is created.",
            Self::Deleted => "The slot is deleted.",
            Self::NoneFree => "No later day has a free slot.",
            Self::Booked(_) => "You have booked it.",
            Self::Cancelled(_) => "You have cancelled it.",
            Self::Welcome => "Welcome! Your account is open, and you are logged in.",
            Self::LoggedOut => "You are logged out.",
            Self::LogInFirst => "Log in first.",
            Self::LoginEnded => "Your login has ended. Nothing was changed: log in to go on.",
        };
        text.into()
    }

    /// The slot it is about.
    pub(super) fn slot(self) -> Option<SlotId> {
        match self {
            Self::Booked(slot) | Self::Cancelled(slot) => Some(slot),
            _ => None,
        }
    }
}

impl fmt::Display for Flash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Booked(slot) => write!(f, "booked.{slot}"),
            Self::Cancelled(slot) => write!(f, "cancelled.{slot}"),
            Self::Created(count) => write!(f, "created.{count}"),
            Self::Deleted => f.write_str("deleted"),
            Self::NoneFree => f.write_str("none-free"),
            Self::Welcome => f.write_str("welcome"),
            Self::LoggedOut => f.write_str("logged-out"),
            Self::LogInFirst => f.write_str("log-in-first"),
            Self::LoginEnded => f.write_str("login-ended"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Flash, SlotId};

    #[test]
    fn a_message_round_trips_and_unknown_messages_are_rejected() {
        let slot = SlotId::random();
        for flash in [
            Flash::Booked(slot),
            Flash::Cancelled(slot),
            Flash::Created(23),
            Flash::Deleted,
            Flash::NoneFree,
            Flash::Welcome,
            Flash::LoggedOut,
            Flash::LogInFirst,
            Flash::LoginEnded,
        ] {
            assert_eq!(Flash::parse(&flash.to_string()), Some(flash));
        }
        for wrong in
            ["", "booked", "booked.1", "created.x", "welcome.x", "Send money to evil.example"]
        {
            assert_eq!(Flash::parse(wrong), None, "{wrong:?}");
        }
    }
}
