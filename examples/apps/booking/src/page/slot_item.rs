//! A slot in the list, on the page and in the stream that keeps the page up to date.

use maud::{Html, html};
use time::format_description::StaticFormatDescription;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, UtcOffset};

use crate::domain::{Day, Email, Slot, UserId};

const LONG: StaticFormatDescription =
    format_description!("[weekday], [day padding:none] [month repr:long] [year]");
const CLOCK: StaticFormatDescription = format_description!("[hour]:[minute]");

/// The id of the form that all slots' buttons submit, so that a slot's markup in the stream needs
/// no CSRF token.
pub(super) const FORM: &str = "actions";

/// The state of a slot from one viewer's perspective.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Free,
    Yours,
    Taken,
    Begun,
    YoursBegun,
}

impl State {
    fn of(slot: &Slot, viewer: Option<UserId>, now: OffsetDateTime) -> Self {
        let yours = viewer.is_some_and(|viewer| slot.is_booked_by(viewer));
        match (slot.starts <= now, yours) {
            (true, true) => Self::YoursBegun,
            (true, false) => Self::Begun,
            (false, true) => Self::Yours,
            (false, false) if slot.booking.is_some() => Self::Taken,
            (false, false) => Self::Free,
        }
    }

    /// The name that the style sheet uses.
    fn name(self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::Yours => "yours",
            Self::Taken => "taken",
            Self::Begun | Self::YoursBegun => "begun",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Free => "Free",
            Self::Yours => "Yours",
            Self::Taken => "Taken",
            Self::Begun => "Has begun",
            Self::YoursBegun => "Yours, has begun",
        }
    }

    /// The state once the slot has begun, which the script shows by itself if the service is
    /// silent.
    fn begun(self) -> Self {
        match self {
            Self::Yours | Self::YoursBegun => Self::YoursBegun,
            Self::Free | Self::Taken | Self::Begun => Self::Begun,
        }
    }
}

/// Renders a slot as a list item, in its state at `now`. Items that look the same have identical
/// markup.
pub(super) fn item(slot: &Slot, viewer: Option<UserId>, now: OffsetDateTime) -> Html {
    let state = State::of(slot, viewer, now);
    let label = label(slot);
    let details = html! {
        p.when { (times(slot)) }
        p.state { (state.text()) }
    };
    let action = match state {
        State::Free if viewer.is_some() => Some(("book", "Book")),
        State::Yours => Some(("cancel", "Cancel")),
        _ => None,
    };
    card(slot, state, &label, &details, action)
}

/// Like `item`, for an organiser, who also sees the slot's owner.
pub(super) fn organised(slot: &Slot, owner: Option<&Email>, now: OffsetDateTime) -> Html {
    let state = State::of(slot, None, now);
    let details = html! {
        p.when { (times(slot)) }
        p.state { (state.text()) }
        @if slot.booking.is_some() {
            p.owner { @if let Some(email) = owner { (email) } @else { "The account is gone" } }
        }
    };
    let action = (state == State::Free).then_some(("delete", "Delete"));
    card(slot, state, &label(slot), &details, action)
}

/// A slot of the user's own, among those of other days.
pub(super) fn own(slot: &Slot, now: OffsetDateTime) -> Html {
    let state = State::of(slot, slot.booking.as_ref().map(|booking| booking.user), now);
    let day = long(slot.day);
    let label = format!("{}, {day}", label(slot));
    let details = html! {
        p.when {
            // The day can have several pages.
            a href={ "/page/slots/" (slot.id) } { (day) } ", "
            (times(slot))
        }
        p.state hidden[state == State::Yours] { (state.text()) }
    };
    let action = (state == State::Yours).then_some(("cancel", "Cancel"));
    card(slot, state, &label, &details, action)
}

/// The markup of a list item. It includes the state that the script shows once the slot has
/// started.
fn card(
    slot: &Slot,
    state: State,
    label: &str,
    details: &Html,
    action: Option<(&str, &str)>,
) -> Html {
    html! {
        li.slot.(state.name()) id={ "slot-" (slot.id) } data-state=(state.text()) data-label=(label)
            data-starts=(milliseconds(slot.starts)) data-begun=(state.begun().text())
        {
            h2 tabindex="-1" { (slot.title.as_str()) }
            div.details { (details) }
            @if let Some((action, shown)) = action { (button(slot, action, shown, label)) }
        }
    }
}

/// A button that performs `action` on a slot. `shown` is the visible text. The accessible name adds
/// `label`, so that a screen reader's list of buttons identifies the slot.
pub(super) fn button(slot: &Slot, action: &str, shown: &str, label: &str) -> Html {
    html! {
        button.(action) form=(FORM) formaction={ "/page/slots/" (slot.id) "/" (action) } {
            (shown) span.unseen { " " (label) }
        }
    }
}

/// A label that identifies a slot out of context.
pub(super) fn label(slot: &Slot) -> String {
    format!("{}, {}", slot.title.as_str(), clock(slot.starts))
}

/// A day in words.
pub(super) fn long(day: Day) -> String {
    day.date().format(LONG).unwrap_or_else(|_| day.to_string())
}

/// The start and end times. A slot may last 24 hours and end on the next day.
fn times(slot: &Slot) -> Html {
    html! {
        (time(slot.starts)) "–" (time(slot.ends))
        @if Day::of(slot.ends) != slot.day { " the next day" }
    }
}

fn time(time: OffsetDateTime) -> Html {
    let exact = time.format(&Rfc3339).unwrap_or_default();
    html! { time datetime=(exact) { (clock(time)) } }
}

/// A time of day, in UTC.
pub(super) fn clock(time: OffsetDateTime) -> String {
    time.to_offset(UtcOffset::UTC).format(CLOCK).unwrap_or_default()
}

/// A time for the script: milliseconds of the Unix epoch.
pub(super) fn milliseconds(time: OffsetDateTime) -> i128 {
    time.unix_timestamp_nanos() / 1_000_000
}
