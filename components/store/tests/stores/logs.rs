//! The log lines that an operator reads.

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use types::StoreId;

use crate::cluster::Cluster;

/// The log lines of a test.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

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
    fn of(test: impl FnOnce()) -> Vec<String> {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, test);
        let bytes = std::mem::take(&mut *lines.0.lock().expect("no test panics here"));
        String::from_utf8(bytes).expect("log lines are text").lines().map(str::to_owned).collect()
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
        let mut cluster = Cluster::with_stores(3);
        cluster.grow_to_three_voters();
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
