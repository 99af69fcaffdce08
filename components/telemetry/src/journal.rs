//! The last log lines of the process, in memory, for `sheaf events` and debug bundles.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: the wall clock")]

use std::{collections::VecDeque, fmt, sync::Arc, time::SystemTime};

use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

/// The most events that are kept, and the most other lines: about a megabyte of each.
const LINES_MAX: usize = 2_000;
/// The most bytes that are kept of a message or a field.
const TEXT_BYTES_MAX: usize = 400;

/// The last log lines. Clones share them.
#[derive(Clone, Default)]
pub struct Journal {
    /// Warnings, errors, and lines with the name [`crate::EVENT`]. A flood of other lines does not displace them.
    events: Arc<Mutex<VecDeque<Line>>>,
    details: Arc<Mutex<VecDeque<Line>>>,
}

#[derive(Clone, Debug)]
pub struct Line {
    pub at: SystemTime,
    pub is_warning: bool,
    pub message: String,
    pub fields: Vec<(&'static str, String)>,
}

impl Journal {
    /// Returns the lines that concern an operator, oldest first.
    #[must_use]
    pub fn events(&self) -> Vec<Line> {
        self.events.lock().clone().into()
    }

    /// Returns the other lines, oldest first.
    #[must_use]
    pub fn details(&self) -> Vec<Line> {
        self.details.lock().clone().into()
    }
}

impl<S: Subscriber> Layer<S> for Journal {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_warning = *event.metadata().level() <= Level::WARN;
        let mut line = Line { at: SystemTime::now(), is_warning, message: String::new(), fields: Vec::new() };
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
            match field.name() {
                "message" => line.message = text,
                name => line.fields.push((name, text)),
            }
        });
        let is_event = is_warning || event.metadata().name() == crate::EVENT;
        let mut lines = if is_event { &self.events } else { &self.details }.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }
}
