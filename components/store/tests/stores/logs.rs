//! The log lines that an operator reads.

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use metrics::{Counter, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tracing::{Dispatch, subscriber::NoSubscriber};
use types::StoreId;

use crate::{FIRST, cluster::Cluster};

/// The log lines of a test.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no test panics here").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Lines {
    /// Runs a test, and returns its log lines.
    pub(crate) fn of(test: impl FnOnce()) -> Vec<String> {
        // With a single dispatcher, `tracing` disables a line for good if another test's thread reaches it first.
        let _second = Dispatch::new(NoSubscriber::default());
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, test);
        let bytes = std::mem::take(&mut *lines.0.lock().expect("no test panics here"));
        String::from_utf8(bytes).expect("log lines are text").lines().map(str::to_owned).collect()
    }
}

/// A recorder that logs each value to which a gauge is set.
struct LoggedGauges;

struct LoggedGauge(Key);

impl Recorder for LoggedGauges {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(Arc::new(LoggedGauge(key.clone())))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

impl GaugeFn for LoggedGauge {
    fn increment(&self, _: f64) {}

    fn decrement(&self, _: f64) {}

    fn set(&self, value: f64) {
        let labels: Vec<_> = self.0.labels().map(metrics::Label::value).collect();
        tracing::info!("{}({}) is {value:.0}", self.0.name(), labels.join(","));
    }
}

#[test]
fn a_change_of_peers_is_one_line_without_structures() {
    let lines = Lines::of(|| Cluster::with_stores(3).grow_to_three_voters());
    let changes: Vec<_> = lines.iter().filter(|line| line.contains(" is on stores ")).collect();
    assert_eq!(changes.len(), 1, "{lines:#?}");
    assert!(changes[0].contains("stores 1000, 1001, 1002"), "{}", changes[0]);
    assert!(!lines.iter().any(|line| line.contains(" { ")), "{lines:#?}");
}

#[test]
fn a_store_that_was_said_to_be_down_is_said_to_be_back() {
    let lines = Lines::of(|| {
        let mut cluster = Cluster::three_voters();
        for _ in 0..2 {
            cluster.cut(StoreId(1_002));
            cluster.advance(Duration::from_secs(2));
            cluster.heal(StoreId(1_002));
            cluster.advance(Duration::from_secs(5));
        }
    });
    let count = |text: &str| lines.iter().filter(|line| line.ends_with(text)).count();
    // Both other stores suspect the third one, and the third one suspects both.
    assert_eq!(count("is suspected to be down store=1002"), 4, "{lines:#?}");
    assert_eq!(count("is back store=1002"), 4);
    assert_eq!(count("is suspected to be down store=1000"), count("is back store=1000"));
}

#[test]
fn a_store_whose_clock_is_wrong_says_so() {
    let mut cluster = Cluster::three_voters();
    let mut lines_with = |ahead_ms| {
        cluster.parts(FIRST).1.set_wall_ahead(ahead_ms);
        Lines::of(|| metrics::with_local_recorder(&LoggedGauges, || cluster.pass(Duration::from_secs(5))))
    };
    let count = |lines: &[String], texts: &[&str]| {
        lines.iter().filter(|line| texts.iter().all(|text| line.contains(text))).count()
    };
    let wrong = lines_with(60_000);
    assert_eq!(
        count(&wrong, &["WARN", "check the time synchronisation", "clock_offset_ms="]),
        1,
        "{wrong:#?}"
    );
    assert_eq!(count(&wrong, &["sheaf_store_unfit(clock_off) is 1"]), 1);
    assert_ne!(count(&wrong, &["sheaf_store_clock_offset_seconds() is 60"]), 0);
    let right = lines_with(0);
    assert_eq!(count(&right, &["may lead regions again", "clock_off"]), 1, "{right:#?}");
    assert_eq!(count(&right, &["sheaf_store_unfit(clock_off) is 0"]), 1);
}
