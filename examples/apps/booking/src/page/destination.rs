//! Where to go after a login.

use std::fmt;

use crate::domain::{Day, DayPage};

const DAYS: &str = "/page/days/";
const ORGANISE: &str = "/page/organise/";
const BOOKINGS: &str = "/page/bookings";

/// One of our pages. A URL is parsed into this closed set, so a crafted link cannot redirect a user
/// to another site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Destination {
    /// Today's slots.
    #[default]
    Today,
    /// A page of the slots of a day.
    Day(DayPage),
    /// The same slots, for organisers.
    Organise(DayPage),
    /// One's own bookings.
    Bookings,
}

impl Destination {
    /// The first slots of a day.
    pub(super) fn day(day: Day) -> Self {
        Self::Day(DayPage::first(day))
    }

    /// The first slots of a day, for organisers.
    pub(super) fn organise(day: Day) -> Self {
        Self::Organise(DayPage::first(day))
    }

    /// The page that `path` names; today's if it names none.
    pub(super) fn parse(path: &str) -> Self {
        if path == BOOKINGS {
            return Self::Bookings;
        }
        let organised = path.strip_prefix(ORGANISE).and_then(page).map(Self::Organise);
        let day = || path.strip_prefix(DAYS).and_then(page).map(Self::Day);
        organised.or_else(day).unwrap_or_default()
    }

    /// The URL of the login form that returns to this page.
    pub(super) fn login(self) -> String {
        format!("/page/login?next={self}")
    }

    /// The URL of the registration form that returns to this page.
    pub(super) fn register(self) -> String {
        format!("/page/register?next={self}")
    }
}

/// Reads `2027-01-31` or `2027-01-31?page=2`.
fn page(text: &str) -> Option<DayPage> {
    let (day, number) = text.split_once("?page=").unwrap_or((text, "1"));
    DayPage::parse(Day::parse(day).ok()?, number)
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, page) = match self {
            Self::Today => return f.write_str("/"),
            Self::Bookings => return f.write_str(BOOKINGS),
            Self::Day(page) => (DAYS, page),
            Self::Organise(page) => (ORGANISE, page),
        };
        write!(f, "{path}{}", page.day())?;
        if page.number() > 1 { write!(f, "?page={}", page.number()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::Destination;

    #[test]
    fn only_local_pages_are_redirect_targets() {
        for ours in [
            "/page/days/2027-01-31",
            "/page/days/2027-01-31?page=2",
            "/page/organise/2027-01-31",
            "/page/organise/2027-01-31?page=2",
            "/page/bookings",
        ] {
            assert_eq!(Destination::parse(ours).to_string(), ours);
        }
        for elsewhere in [
            "",
            "https://evil.example/",
            "//evil.example",
            "/\\evil.example",
            "/page/days/../../evil",
            "/page/days/2027-01-31/../x",
            "/page/days/2027-01-31\r\nSet-Cookie: a=b",
            "/page/days/2027-01-31?page=0",
            "/page/days/2027-01-31?page=2&user=x",
            "/page/days/2027-01-31?page=//evil.example",
            "/page/days/2027-01-31?page=2\r\nSet-Cookie: a=b",
            "/page/days/2027-01-31?next=//evil.example",
            "javascript:alert(1)",
            "/page/logout",
        ] {
            assert_eq!(Destination::parse(elsewhere).to_string(), "/", "{elsewhere:?}");
        }
    }
}
