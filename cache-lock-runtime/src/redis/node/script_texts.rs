//! Decides which requests on a connection carry the text of their script.
//!
//! A text is many times as large as a request. The server executes requests in order, so one text
//! in flight serves all requests behind it. Nothing is remembered beyond that, since a refused
//! `EVAL` caches nothing and a server may evict a script. Behind a sharding proxy, each round of
//! `NOSCRIPT` replies brings the text to one more shard.

use std::collections::BTreeSet;

use super::connection::Connection;
use crate::redis::wire::call::Call;

/// A request whose hash was refused this often no longer relies on the text of another. With a
/// higher limit, it may need more round trips behind a proxy with many shards. With a lower one,
/// more requests of a burst carry the text.
const MOST_REFUSALS: u8 = 8;

/// Whether a request should carry its script's text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Text {
    Never,
    UnlessInFlight,
    Always,
}

impl Text {
    pub(super) fn after_refusals(refusals: u8) -> Self {
        if refusals < MOST_REFUSALS { Self::UnlessInFlight } else { Self::Always }
    }
}

/// The hashes of the scripts whose text is in flight.
#[derive(Default)]
pub(super) struct ScriptTexts(BTreeSet<&'static str>);

impl ScriptTexts {
    /// Buffers a call. Returns true if it carries its text.
    pub(super) fn send(&mut self, connection: &mut Connection, call: &Call, text: Text) -> bool {
        let has_text = match (text, call.script_hash()) {
            (Text::Never, _) | (_, None) => false,
            (Text::UnlessInFlight, Some(hash)) => self.0.insert(hash),
            (Text::Always, Some(_)) => true,
        };

        if has_text {
            connection.send(&call.in_full());
        } else {
            connection.send(&call.command);
        }
        has_text
    }

    /// The server has replied to a call that carried its text.
    pub(super) fn note_reply(&mut self, call: &Call) {
        if let Some(hash) = call.script_hash() {
            self.0.remove(hash);
        }
    }
}
