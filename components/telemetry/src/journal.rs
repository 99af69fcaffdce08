//! The last log lines of the process, in memory, for `sheaf events` and debug bundles.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: the wall clock")]

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

use crate::throttle::Throttle;

/// The most events that are kept, and the most other lines: about a megabyte of each.
const LINES_MAX: usize = 2_000;
/// The most bytes that are kept of a message or a field.
const TEXT_BYTES_MAX: usize = 400;

/// The last log lines. Clones share them.
#[derive(Clone, Default)]
pub struct Journal {
    /// Warnings, errors, and lines with the name [`crate::EVENT`]. A flood of other lines does not displace them.
    events: Arc<Mutex<Lines>>,
    details: Arc<Mutex<Lines>>,
    throttle: Arc<Throttle>,
}

/// The file and the line of a statement that logs.
type Statement = (Option<&'static str>, Option<u32>);

/// A bounded list. When it is full, the statement with the most lines loses its oldest, so frequent lines displace no rare ones.
#[derive(Default)]
struct Lines {
    lines: VecDeque<(Statement, Line)>,
    counts: BTreeMap<Statement, usize>,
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
        self.events.lock().to_vec()
    }

    /// Returns the other lines, oldest first.
    #[must_use]
    pub fn details(&self) -> Vec<Line> {
        self.details.lock().to_vec()
    }
}

impl<S: Subscriber> Layer<S> for Journal {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !self.throttle.passes(event.metadata()) {
            return;
        }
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
        lines.push((event.metadata().file(), event.metadata().line()), line);
    }
}

impl Lines {
    fn push(&mut self, statement: Statement, line: Line) {
        if self.lines.len() == LINES_MAX
            && let Some((frequent, count)) = self.counts.iter_mut().max_by_key(|(_, count)| **count)
        {
            let oldest = self.lines.iter().position(|(other, _)| other == frequent);
            self.lines.remove(oldest.expect("each counted line is in the list"));
            *count -= 1;
        }
        *self.counts.entry(statement).or_default() += 1;
        self.lines.push_back((statement, line));
    }

    fn to_vec(&self) -> Vec<Line> {
        self.lines.iter().map(|(_, line)| line.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::prelude::*;

    use super::*;

    #[test]
    fn a_frequent_warning_displaces_only_itself() {
        let journal = Journal::default();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(journal.clone()), || {
            tracing::warn!("rare");
            (0..LINES_MAX + 5).for_each(|number| tracing::warn!("{number}"));
        });
        let events = journal.events();
        assert_eq!((events.len(), &*events[0].message, &*events[1].message), (LINES_MAX, "rare", "6"));
    }
}
