//! The metrics and log lines of a process: the names of all metrics, the format of log lines, and the text that
//! Prometheus scrapes.
//!
//! Any crate may count under a name from [`names`] with the `metrics` facade. Without a recorder, as in tests and
//! simulations, counting does nothing. Only the binary enables the feature `exporter`, which installs the recorder and
//! the subscriber for log lines.
//!
//! This crate must not know what is counted or why. It starts no thread and opens no socket: the server asks for the
//! text.
//!
//! Start with [`names`]. `docs/reference/metrics.md` has the same table, and a test keeps the two equal.

#[cfg(feature = "exporter")]
mod exporter;
#[cfg(feature = "exporter")]
mod journal;
mod latency;
#[cfg(feature = "exporter")]
mod logging;
pub mod names;
#[cfg(feature = "exporter")]
mod throttle;

#[cfg(feature = "exporter")]
pub use exporter::{Exporter, InstallError, Series};
#[cfg(feature = "exporter")]
pub use journal::{Journal, Line};
pub use latency::{Latency, Samples};
#[cfg(feature = "exporter")]
pub use logging::{LogFilter, LogFormat, LoggingError, start_logging};

/// The name of the log lines that `sheaf events` shows beside warnings. Their message is a whole sentence.
pub const EVENT: &str = "event";

/// The name of the log lines that a caller can cause at will. Each such statement logs at most once a minute.
pub const THROTTLED: &str = "throttled";
