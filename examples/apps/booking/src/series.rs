//! Creating the slots of a series, shared by the API and the page.

use crate::app::AppState;
use crate::domain::{IdempotencyKey, Series, Slot, SlotId, UserId};
use crate::error::{ApiError, Write};

/// Creates the slots of a series, and returns them in order. With a key, no slot is created twice.
///
/// # Errors
/// [`ApiError::Invalid`]; [`ApiError::OutcomeOpen`] if all, some or none of them may have been
/// created.
///
/// # Cancel safety
/// A dropped call may have created some of the slots.
pub async fn create(
    state: &AppState,
    creator: UserId,
    key: Option<&IdempotencyKey>,
    series: &Series,
) -> Result<Vec<Slot>, ApiError> {
    let new = series.slots(state.settings.window()).map_err(ApiError::Invalid)?;
    let slots = new.into_iter().map(|new| {
        let id = key.map_or_else(SlotId::random, |key| key.slot_of_series(creator, &new));
        new.with_id(id)
    });
    let slots: Vec<_> = slots.collect();
    state.repository.insert_slots(&slots).await.map_err(|error| {
        tracing::warn!(error = ?error.to_string(), "the outcome of creating slots is unknown");
        ApiError::OutcomeOpen(Write::Slot { keyed: key.is_some() })
    })?;
    slots.iter().for_each(|slot| state.days.changed(slot.day));
    Ok(slots)
}
