//! The warnings and errors of all tests in this process.

use std::{
    io,
    sync::{Mutex, Once},
};

static TEXT: Mutex<String> = Mutex::new(String::new());

pub(crate) struct Log;

impl Log {
    pub(crate) fn record() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            tracing_subscriber::fmt()
                .with_max_level(tracing::Level::WARN)
                .with_writer(|| Self)
                .init();
        });
        Self
    }

    /// Counts the lines that contain all of these parts.
    pub(crate) fn count(&self, parts: &[&str]) -> usize {
        let text = TEXT.lock().expect("no panic");
        text.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        TEXT.lock().expect("no panic").push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
