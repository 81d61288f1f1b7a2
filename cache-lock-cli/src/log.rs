//! The warnings of the library and of the global options, which the command prints or `doctor`
//! reports.

use std::{
    fmt::{self, Write as _},
    sync::{Arc, Mutex, PoisonError},
};

use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt as _},
};

use crate::error::Warning;

/// The beginnings of warnings that the command reports in its own words, or that do not apply to
/// it.
const REPLACED: [&str; 5] = [
    "lock lost",
    "locks lost",
    "lock not released",
    "lock held for a long time",
    "only locks without a fencing token",
];
/// The beginning of the warning that waiters have to poll.
const POLLING: &str = "no push notifications";
/// The modules that warn of suspicious input. `doctor` has checks of its own for the other
/// warnings.
const INPUT: [&str; 3] = ["::url", "::namespace", "cache_lock::server"];
/// This warning is about input too, although it takes a connection to find out.
const WRONG_SEED: &str = "the URL's seeds";

/// Prints warnings to standard error from now on. Polling is of no interest to a command that never
/// waits.
pub(crate) fn print(json: bool, waits: bool) {
    listen(move |_, text| {
        let is_replaced = REPLACED.iter().any(|start| text.starts_with(start));
        if !is_replaced && (waits || !text.starts_with(POLLING)) {
            Warning::Logged(text).report(json);
        }
    });
}

/// Collects the warnings about suspicious input from now on. The returned function returns them,
/// each once.
pub(crate) fn collect() -> impl Fn() -> Vec<String> {
    let collected = Arc::new(Mutex::new(Vec::new()));
    let warnings = Arc::clone(&collected);
    listen(move |module, text| {
        let mut warnings = warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let is_of_input =
            INPUT.iter().any(|end| module.ends_with(end)) || text.starts_with(WRONG_SEED);
        if is_of_input && !warnings.contains(&text) {
            warnings.push(text);
        }
    });
    move || collected.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Passes the module and the text of each warning to `report`.
fn listen(report: impl Fn(&str, String) + Send + Sync + 'static) {
    let subscriber = Registry::default().with(LevelFilter::WARN).with(Listener(report));
    // Each run of the command calls this once.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

struct Listener<F>(F);

impl<S: Subscriber, F: Fn(&str, String) + 'static> Layer<S> for Listener<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = Text::default();
        event.record(&mut text);
        if !text.fields.is_empty() {
            let _ = write!(text.message, " ({})", text.fields.join(", "));
        }
        self.0(event.metadata().target(), text.message);
    }
}

#[derive(Default)]
struct Text {
    message: String,
    fields: Vec<String>,
}

impl Visit for Text {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => self.fields.push(format!("{name}: {value:?}")),
        }
    }
}
