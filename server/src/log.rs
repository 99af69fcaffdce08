//! The standard error of a store. Its reader may stall, so all lines go through a [`Spool`], and those for which it has no
//! room are dropped and counted.

use std::{
    io::{self, Write},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use telemetry::names;

use crate::spool::Spool;

/// `None` if the process cannot start a thread, and so no store either. Lines are then written at once.
static SPOOL: LazyLock<Option<Arc<Spool>>> = LazyLock::new(|| Spool::start("log", 1, write).ok());

/// The number of dropped lines that the log has not mentioned yet.
static UNREPORTED_COUNT: AtomicU64 = AtomicU64::new(0);

/// The output for log lines. It takes each write for one line, and never blocks or fails.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let shown = escaped(line);
        let is_taken = match &*SPOOL {
            Some(spool) => spool.push(shown),
            None => io::stderr().write_all(&shown).is_ok(),
        };
        if !is_taken {
            count_dropped();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Adds the last words of the process, which no filter and no limit drops.
pub(crate) fn last_words(text: &str) {
    match &*SPOOL {
        Some(spool) => spool.push_last((input::escaped_lines(text) + "\n").into_bytes()),
        None => ctl::print_error(text),
    }
}

/// Returns a line in which no user's text can steer a terminal or forge another line. A line of JSON keeps its value.
fn escaped(line: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(line));
    (input::escaped(&input::escaped_json(&text)) + "\n").into_bytes()
}

fn write(lines: &[Vec<u8>]) {
    for line in lines {
        if io::stderr().write_all(line).is_err() {
            return count_dropped();
        }
    }
    // A report in a spool that is still full would be dropped too.
    if UNREPORTED_COUNT.load(Ordering::Relaxed) > 0 && SPOOL.as_ref().is_some_and(|spool| spool.is_empty()) {
        let count = UNREPORTED_COUNT.swap(0, Ordering::Relaxed);
        tracing::warn!(count, "{count} log lines were dropped: standard error was blocked");
    }
}

fn count_dropped() {
    metrics::counter!(names::LOG_LINES_DROPPED).increment(1);
    UNREPORTED_COUNT.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_no_control_character_but_its_end() {
        let raw = "a\x1b[31m\nb\u{9b}\u{202e}";
        assert_eq!(escaped(format!("name={raw}\n").as_bytes()), b"name=a\\x1b[31m\\x0ab\\u009b\\u202e\n");
        let json = escaped(format!("{}\n", serde_json::json!(raw)).as_bytes());
        assert!(json.is_ascii());
        assert_eq!(serde_json::from_slice::<String>(&json).expect("it is JSON"), raw);
    }
}
