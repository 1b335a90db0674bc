//! Captures the log of the whole process, so a test that uses it needs a binary of its own.

use parking_lot::Mutex;
use std::io;
use tracing_subscriber::filter::LevelFilter;

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        LOG.lock().extend_from_slice(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Captures all lines up to `level` from now on.
pub fn capture_log(level: LevelFilter) {
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(level)
        .with_writer(|| Writer)
        .init();
}

/// The lines captured so far.
pub fn log() -> String {
    String::from_utf8(LOG.lock().clone()).unwrap()
}
