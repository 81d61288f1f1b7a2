//! The event stream with which the script keeps a page's list of slots up to date.
//!
//! Each `slots` event has the whole list, so a browser that reconnects has missed nothing: there is
//! no history to keep, and no use for `Last-Event-ID`. A `beat` event is sent when nothing changes,
//! so that the script can distinguish a quiet day from a stalled service. Both carry the service's
//! time, since the browser's clock may be wrong.

use std::collections::HashMap;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, Stream};
use maud::html;
use rand::RngExt;
use time::OffsetDateTime;
use tokio::time::Instant;

use super::day_list::{self, NO_SUCH_PAGE, Place};
use super::destination::Destination;
use super::segment::Segment;
use super::slot_item::milliseconds;
use super::visitor::Visitor;
use crate::app::AppState;
use crate::client_address::ClientAddress;
use crate::clock::Clock;
use crate::domain::{Day, DayPage, UserId};
use crate::error::ApiError;
use crate::events::{DaySlots, DayWatch, slots_of};

/// The longest time without an event, which also keeps proxies from closing the connection. The
/// script considers the service silent after three times as long.
pub(super) const BEAT: Duration = Duration::from_secs(5);

/// The minimum interval between events, however busy a day is. Each event is a whole list of up to
/// 120 KB, and one user who books and cancels triggers events for all readers.
const PAUSE: Duration = Duration::from_secs(1);

/// Added to a wait for a wall-clock time, since a timer that fires slightly early would find no
/// change.
const ROUNDING: Duration = Duration::from_millis(2);

/// The path of a page's stream, for this viewer.
pub(super) fn path(page: DayPage, viewer: Option<UserId>) -> String {
    let number = (page.number() > 1).then(|| format!("page={}", page.number()));
    let viewer = viewer.map(|viewer| format!("user={viewer}"));
    let query: Vec<_> = number.into_iter().chain(viewer).collect();
    let mark = if query.is_empty() { "" } else { "?" };
    format!("/page/days/{}/events{mark}{}", page.day(), query.join("&"))
}

/// Streams the slots of a page, now and after each change. The query names the page of the day, and
/// the user for whom it was rendered.
pub(super) async fn stream(
    State(state): State<AppState>,
    ClientAddress(address): ClientAddress,
    Segment(day): Segment,
    Query(parameters): Query<HashMap<String, String>>,
    visitor: Visitor,
) -> Result<Response, ApiError> {
    let day = Day::parse(&day).map_err(|_| ApiError::NotFound("There is no such day."))?;
    let number = parameters.get("page").map_or("1", String::as_str);
    let shown = DayPage::parse(day, number).ok_or(NO_SUCH_PAGE)?;
    let viewer = visitor.identity.map(|identity| identity.user);
    if viewer.map(|viewer| viewer.to_string()).as_ref() != parameters.get("user") {
        // The page was rendered for another user, so it shows the wrong name and buttons. The event
        // needs data, or the browser would ignore it.
        let event = Event::default().event("viewer").data("another");
        let only = stream::iter([Ok::<_, !>(event)]);
        return Ok(Sse::new(only).into_response());
    }
    // Refuse an empty page, so that it does not count among the watched pages.
    if shown.number() > 1 && slots_of(&*state.repository, shown).await?.slots.is_empty() {
        return Err(NO_SUCH_PAGE);
    }
    let clock = state.settings.clock;
    let end = visitor.identity.map(|identity| Instant::now() + until(identity.expires, clock));
    let watch = state.days.watch(shown, address).await?;
    let stream = StreamState { watch, page: shown, viewer, clock, end, last: None };
    // This header makes nginx forward each event at once.
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((unbuffered, Sse::new(stream.events())).into_response())
}

/// The state of one browser's stream.
struct StreamState {
    watch: DayWatch,
    page: DayPage,
    viewer: Option<UserId>,
    clock: Clock,
    /// When the viewer's login expires.
    end: Option<Instant>,
    /// The slots of the last event `slots`, and the time that they were shown for.
    last: Option<(DaySlots, OffsetDateTime)>,
}

impl StreamState {
    /// The events, which end at shutdown or when the viewer's login expires.
    fn events(self) -> impl Stream<Item = Result<Event, !>> {
        stream::unfold(self, async |mut state| {
            let event = match state.last {
                // Randomize the reconnection delay, so that the readers of a replica that shuts
                // down do not all reconnect at once.
                None => {
                    let retry = Duration::from_millis(rand::rng().random_range(1000..3000));
                    state.next().await?.retry(retry)
                }
                Some(_) => {
                    tokio::time::sleep(PAUSE).await;
                    state.next().await?
                }
            };
            Some((Ok(event), state))
        })
    }

    async fn next(&mut self) -> Option<Event> {
        let deadline = Instant::now() + self.quiet();
        let deadline = self.end.map_or(deadline, |end| end.min(deadline));
        match tokio::time::timeout_at(deadline, self.watch.next()).await {
            Ok(slots) => Some(self.slots(slots?)),
            Err(_) if self.end.is_some_and(|end| end <= Instant::now()) => None,
            Err(_) => Some(self.refresh()),
        }
    }

    /// The time until the next event if no slot changes: a beat, or the start of a slot.
    fn quiet(&self) -> Duration {
        let Some((slots, shown)) = &self.last else { return BEAT };
        let ahead = slots.slots.iter().map(|slot| slot.starts).filter(|starts| starts > shown);
        ahead.min().map_or(BEAT, |starts| BEAT.min(until(starts, self.clock) + ROUNDING))
    }

    /// The event after a quiet period. A slot looks different once it has started, even without a
    /// request, and the clock may have been set.
    fn refresh(&mut self) -> Event {
        let now = self.clock.now();
        match &self.last {
            Some((slots, shown))
                if slots
                    .slots
                    .iter()
                    .any(|slot| (slot.starts <= *shown) != (slot.starts <= now)) =>
            {
                self.slots(slots.clone())
            }
            _ => Event::default().event("beat").data(milliseconds(now).to_string()),
        }
    }

    fn slots(&mut self, slots: DaySlots) -> Event {
        let now = self.clock.now();
        let list = html! {
            // It is never empty: a browser drops an event without data.
            ol data-now=(milliseconds(now)) {
                (day_list::items(&slots, self.viewer, now))
            }
            @for place in [Place::Above, Place::Below] {
                (day_list::pages(Destination::Day, self.page, &slots, place))
            }
        };
        self.last = Some((slots, now));
        Event::default().event("slots").data(list.into_string())
    }
}

/// How long it is to a time.
fn until(time: OffsetDateTime, clock: Clock) -> Duration {
    Duration::try_from(time - clock.now()).unwrap_or_default()
}
