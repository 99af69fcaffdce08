//! Log lines, as text or JSON.

use std::{io, str::FromStr};

use tracing_subscriber::{EnvFilter, Registry, filter::LevelFilter, fmt, prelude::*, registry, reload};

use crate::{Journal, throttle::Throttle};

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is invalid.
    #[error("log filter {filter:?}: {source}")]
    Filter { filter: String, source: tracing_subscriber::filter::ParseError },
    /// Another subscriber is already installed.
    #[error("start logging: {0}")]
    Init(#[from] tracing_subscriber::util::TryInitError),
}

/// The filter of the process's log lines.
pub struct LogFilter(reload::Handle<EnvFilter, Registry>);

impl LogFilter {
    pub fn set(&self, filter: &str) -> Result<(), LoggingError> {
        self.0.reload(parse(filter)?).expect("the subscriber lasts as long as the process");
        Ok(())
    }

    pub fn check(filter: &str) -> Result<(), LoggingError> {
        parse(filter).map(drop)
    }
}

fn parse(filter: &str) -> Result<EnvFilter, LoggingError> {
    EnvFilter::try_new(filter).map_err(|source| LoggingError::Filter { filter: filter.to_owned(), source })
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<LogFormat, String> {
        match text {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            other => Err(format!("{other:?} is not a log format; it is text or json")),
        }
    }
}

/// Writes the log lines that pass `filter` (`info`, `warn,store=debug`, …) to `output`, for the whole process. Each
/// line is one write, on the thread that logs it. Returns the journal, which keeps the lines from `info` up whatever the
/// filter is.
pub fn start_logging<W: io::Write + 'static>(
    format: LogFormat,
    filter: &str,
    output: fn() -> W,
) -> Result<(Journal, LogFilter), LoggingError> {
    let (filter, handle) = reload::Layer::new(parse(filter)?);
    let throttle = Throttle::default();
    let output = fmt::writer::MakeWriterExt::with_filter(output, move |metadata| throttle.passes(metadata));
    let lines = fmt::layer().with_writer(output);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(false).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let journal = Journal::default();
    registry()
        .with(lines.with_filter(filter))
        .with(journal.clone().with_filter(LevelFilter::INFO))
        .try_init()?;
    Ok((journal, LogFilter(handle)))
}
