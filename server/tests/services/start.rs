//! Warnings that a starting store logs.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

/// A process that ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn mistakes_in_the_environment_and_in_join_are_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let nobody = super::free_addresses(1).remove(0);
    let child = Command::new(super::host::binary())
        .args(["start", "--log-format", "json", "--join", &nobody, "--data-dir"])
        .arg(folder.path())
        .env("SHEAF_LISTEN_ADDR", "127.0.0.1:0")
        // The variable of the operator's commands is no mistake.
        .env("SHEAF_CLUSTER", "203.0.113.1:20160")
        .env("SHEAF_FLUSH_SISE", "1MiB")
        .stderr(Stdio::piped())
        .spawn();
    let mut process = Process(child.expect("it starts"));
    let mut lines = BufReader::new(process.0.stderr.take().expect("it is piped")).lines();
    let mut find = |message: &str| {
        let lines = lines.by_ref().map(|line| line.expect("text"));
        let mut lines = lines.map(|line| serde_json::from_str::<serde_json::Value>(&line).expect("JSON"));
        lines.find(|line| line["message"] == message).unwrap_or_else(|| panic!("it ends without {message:?}"))
    };
    let line = find("ignoring an environment variable that is not a setting");
    assert_eq!(
        (line["variable"].as_str(), line["nearest"].as_str()),
        (Some("SHEAF_FLUSH_SISE"), Some("SHEAF_FLUSH_SIZE"))
    );
    let line = find("listening");
    assert!(line["address"].as_str().is_some_and(|address| address.starts_with("127.0.0.1:")), "{line}");
    let line = find("a store that --join names does not answer");
    assert_eq!(line["address"], nobody);
    assert!(line["error"].as_str().is_some_and(|error| error.contains("refused")), "{line}");
}
