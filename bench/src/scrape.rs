//! The counters of the stores before and after a run, from `GET /metrics`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use client::Credentials;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, client::conn::http1, header::HOST};
use hyper_util::rt::TokioIo;
use prometheus_parse::{Scrape, Value};
use telemetry::names;
use tokio::time::timeout;

use crate::limits::{SCRAPE_BYTES_MAX, SCRAPE_TIMEOUT};

/// The counters of one store at one moment, by name. Samples that differ only in their labels are added up.
pub(crate) type Counters = BTreeMap<String, f64>;

/// The metrics that a report contains, each with its key in the report.
const REPORTED: [(&str, &str); 17] = [
    ("fsyncs", names::LOG_FSYNCS),
    ("log_batches", names::LOG_BATCHES),
    ("log_entries", names::LOG_ENTRIES),
    ("log_entry_bytes", names::LOG_ENTRY_BYTES),
    ("propose_requests", names::PROPOSE_REQUESTS),
    ("propose_entries", names::PROPOSE_ENTRIES),
    ("apply_batches", names::APPLY_BATCHES),
    ("apply_requests", names::APPLY_REQUESTS),
    ("lease_reads", names::READ_LEASE),
    ("index_reads", names::READ_INDEX),
    ("session_reads", names::READ_APPLIED),
    ("frames_sent", names::TRANSPORT_FRAMES_SENT),
    ("messages_sent", names::TRANSPORT_MESSAGES_SENT),
    ("client_batches", names::SERVER_BATCHES_RECEIVED),
    ("client_commands", names::SERVER_COMMANDS_RECEIVED),
    ("elections", names::RAFT_ELECTIONS),
    ("cpu_seconds", names::PROCESS_CPU_SECONDS),
];

/// Quotients that a report adds. They show how well batches form at each stage.
const QUOTIENTS: [(&str, &str, &str); 8] = [
    ("requests_per_log_batch", "apply_requests", "log_batches"),
    ("requests_per_frame", "apply_requests", "frames_sent"),
    ("entries_per_log_batch", "log_entries", "log_batches"),
    ("requests_per_entry", "propose_requests", "propose_entries"),
    ("requests_per_apply_batch", "apply_requests", "apply_batches"),
    ("messages_per_frame", "messages_sent", "frames_sent"),
    ("commands_per_client_batch", "client_commands", "client_batches"),
    ("requests_per_fsync", "propose_requests", "fsyncs"),
];

/// Reads the counters of the store at an address.
async fn scrape(credentials: &Credentials, address: &str) -> Result<Counters> {
    let page =
        timeout(SCRAPE_TIMEOUT, fetch(credentials, address)).await.context("the store does not answer")??;
    parse(&String::from_utf8_lossy(&page))
}

/// Reads the counters of all stores. Stores that do not answer are left out.
pub(crate) async fn scrape_all(
    credentials: &Credentials,
    addresses: &[String],
) -> BTreeMap<String, Counters> {
    let mut counters = BTreeMap::new();
    for address in addresses {
        if let Ok(found) = scrape(credentials, address).await {
            counters.insert(address.clone(), found);
        }
    }
    counters
}

async fn fetch(credentials: &Credentials, address: &str) -> Result<Bytes> {
    let request = Request::get("/metrics").header(HOST, address).body(Empty::<Bytes>::new())?;
    let (stream, _) = credentials.connect(address).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async move {
        let response = sender.send_request(request).await?;
        ensure!(response.status() == StatusCode::OK, "the store answers {}", response.status());
        let body = Limited::new(response.into_body(), SCRAPE_BYTES_MAX).collect().await;
        Ok(body.map_err(|error| anyhow!(error))?.to_bytes())
    };
    // The connection ends with `sender`, and its errors reach the exchange.
    tokio::join!(exchange, connection).0
}

/// Adds up the samples of each name, except for buckets and quantiles.
fn parse(text: &str) -> Result<Counters> {
    let mut counters = Counters::new();
    for sample in Scrape::parse(text.lines().map(|line| Ok(line.to_owned())))?.samples {
        if let Value::Counter(value) | Value::Gauge(value) | Value::Untyped(value) = sample.value {
            *counters.entry(sample.metric).or_default() += value;
        }
    }
    Ok(counters)
}

/// Returns the increase of the counters between two moments, under the keys of a report, and the quotients. For a store
/// that was restarted in between, it returns the counts since the restart.
pub(crate) fn difference(before: &Counters, after: &Counters) -> BTreeMap<&'static str, f64> {
    let nothing = Counters::new();
    let started =
        |counters: &Counters| counters.get(names::PROCESS_START_SECONDS).map(|seconds| seconds.to_bits());
    let before = if started(before) == started(after) { before } else { &nothing };
    let value = |counters: &Counters, name: &str| counters.get(name).copied();
    let grown = |name| Some(value(after, name)? - value(before, name).unwrap_or(0.0));
    let counted = REPORTED.iter().filter_map(|(key, name)| Some((*key, grown(name)?)));
    let mut counted: BTreeMap<_, _> = counted.collect();
    add_quotients(&mut counted);
    counted
}

/// Returns the sums over all stores, with quotients of these sums.
pub(crate) fn total(stores: &[&BTreeMap<&'static str, f64>]) -> BTreeMap<&'static str, f64> {
    let mut sums = BTreeMap::new();
    for (key, _) in REPORTED {
        let values: Vec<f64> = stores.iter().filter_map(|store| store.get(key).copied()).collect();
        if !values.is_empty() {
            sums.insert(key, values.iter().sum());
        }
    }
    add_quotients(&mut sums);
    sums
}

fn add_quotients(counted: &mut BTreeMap<&'static str, f64>) {
    for (key, dividend, divisor) in QUOTIENTS {
        if let (Some(dividend), Some(divisor)) = (counted.get(dividend), counted.get(divisor))
            && *divisor > 0.0
        {
            counted.insert(key, dividend / divisor);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const BEFORE: &str = "# HELP x y 5\n# TYPE sheaf_log_fsyncs_total counter\n\
        sheaf_log_fsyncs_total 10\nsheaf_log_batches_total 10\nsheaf_log_entries_total 30\n\
        sheaf_transport_frames_sent_total{lane=\"append\"} 5\nsheaf_transport_frames_sent_total{lane=\"beat\"} 2\n";
    const AFTER: &str = "sheaf_log_fsyncs_total 30\nsheaf_log_batches_total 20\nsheaf_log_entries_total 130\n\
        sheaf_transport_frames_sent_total{lane=\"append\"} 15\nsheaf_transport_frames_sent_total{lane=\"beat\"} 3\n\
        sheaf_raft_elections_total 2\n";

    #[test]
    fn counters_are_added_up_and_subtracted() {
        let counted = difference(&parse(BEFORE).unwrap(), &parse(AFTER).unwrap());
        let wanted = [
            ("elections", 2.0),
            ("entries_per_log_batch", 10.0),
            ("frames_sent", 11.0),
            ("fsyncs", 20.0),
            ("log_batches", 10.0),
            ("log_entries", 100.0),
        ];
        assert_eq!(counted.into_iter().collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn a_store_that_was_started_anew_counts_from_zero() {
        let run = |started: u64, fsyncs: u64| {
            parse(&format!("process_start_time_seconds {started}\nsheaf_log_fsyncs_total {fsyncs}\n"))
                .unwrap()
        };
        assert_eq!(difference(&run(100, 2_000), &run(200, 8))["fsyncs"].to_bits(), 8.0_f64.to_bits());
        assert_eq!(difference(&run(100, 2_000), &run(200, 2_100))["fsyncs"].to_bits(), 2_100.0_f64.to_bits());
        assert_eq!(difference(&run(100, 2_000), &run(100, 2_100))["fsyncs"].to_bits(), 100.0_f64.to_bits());
    }

    #[test]
    fn quotients_of_a_total_are_not_sums() {
        let one = difference(&parse(BEFORE).unwrap(), &parse(AFTER).unwrap());
        let sum = total(&[&one, &one]);
        assert_eq!((sum["log_entries"], sum["entries_per_log_batch"]), (200.0, 10.0));
    }

    #[tokio::test]
    async fn a_store_is_asked_over_http() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            // The chunks divide a sample.
            let chunks = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                19\r\nsheaf_log_entries_total 3\r\n2\r\n0\n\r\n0\r\n\r\n";
            for answer in [chunks, "HTTP/1.1 404 Not Found\r\n\r\n"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 256];
                let len = stream.read(&mut request).await.unwrap();
                assert!(request[..len].starts_with(b"GET /metrics HTTP/1.1\r\n"));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        assert_eq!(
            scrape(&Credentials::Loopback, &address).await.unwrap()["sheaf_log_entries_total"].to_bits(),
            30.0_f64.to_bits()
        );
        assert!(scrape(&Credentials::Loopback, &address).await.unwrap_err().to_string().contains("404"));
        server.await.unwrap();
        assert!(scrape_all(&Credentials::Loopback, &[address]).await.is_empty());
    }
}
