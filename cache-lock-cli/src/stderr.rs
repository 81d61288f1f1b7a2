//! Writes to standard error, in order.
//!
//! Standard error may be a full pipe. A warning therefore goes through a thread of its own, so that
//! it does not block the reports to the watchdog.

use std::{
    io::{self, Write as _},
    sync::{Mutex, PoisonError, mpsc},
    thread::{self, JoinHandle},
};

static WRITER: Mutex<Option<Writer>> = Mutex::new(None);

struct Writer {
    queue: mpsc::Sender<String>,
    thread: JoinHandle<()>,
}

impl Writer {
    fn start() -> io::Result<Self> {
        let (queue, queued) = mpsc::channel::<String>();
        let thread = thread::Builder::new().name("stderr".into()).spawn(move || {
            for text in queued {
                write(&text);
            }
        })?;

        Ok(Self { queue, thread })
    }
}

/// Writes the text after all that is queued. It may block.
pub(crate) fn note(text: &str) {
    flush();
    write(text);
}

/// Queues the text. Call [`flush`] before the process exits.
pub(crate) fn note_in_background(text: String) {
    let mut writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    if writer.is_none() {
        *writer = Writer::start().ok();
    }

    match &*writer {
        // The thread lives as long as its queue.
        Some(writer) => drop(writer.queue.send(text)),
        None => write(&text),
    }
}

/// Waits until all queued texts are written.
pub(crate) fn flush() {
    let writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner).take();

    if let Some(Writer { queue, thread }) = writer {
        drop(queue);
        let _ = thread.join();
    }
}

fn write(text: &str) {
    // If standard error is closed, there is nowhere else to report.
    let _ = io::stderr().write_all(text.as_bytes());
}
