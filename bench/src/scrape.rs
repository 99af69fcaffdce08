//! The figures of a store at one moment, from `GET /metrics`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use client::Credentials;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, client::conn::http1, header::HOST};
use hyper_util::rt::TokioIo;
use prometheus_parse::{Scrape, Value};
use telemetry::names;
use tokio::time::timeout;

use crate::{
    limits::{SCRAPE_BYTES_MAX, SCRAPE_TIMEOUT},
    system::System,
};

/// The figures of a store, by their keys in a report.
pub(crate) type Sample = BTreeMap<&'static str, f64>;

pub(crate) const CPU_SECONDS: &str = "cpu_seconds";
pub(crate) const CPU_WAIT_SECONDS: &str = "cpu_wait_seconds";
pub(crate) const READ_BYTES: &str = "read_bytes";
pub(crate) const WRITTEN_BYTES: &str = "written_bytes";
pub(crate) const MEMORY_BYTES: &str = "memory_bytes";
pub(crate) const DISK_BYTES: &str = "disk_bytes";
pub(crate) const PENDING_COMPACTION_BYTES: &str = "pending_compaction_bytes";
/// The start of the process, by which a restart shows.
pub(crate) const STARTED: &str = "started";

/// The counters of Sheaf that a report contains, each with its key in the report.
pub(crate) const REPORTED: [(&str, &str); 18] = [
    (CPU_WAIT_SECONDS, names::PROCESS_CPU_WAIT_SECONDS),
    ("fsyncs", names::LOG_FSYNCS),
    ("log_batches", names::LOG_BATCHES),
    ("log_entries", names::LOG_ENTRIES),
    ("log_entry_bytes", names::LOG_ENTRY_BYTES),
    ("propose_requests", names::PROPOSE_REQUESTS),
    ("propose_entries", names::PROPOSE_ENTRIES),
    ("apply_batches", names::APPLY_BATCHES),
    ("apply_requests", names::APPLY_REQUESTS),
    ("lease_reads", names::READ_LEASE),
    ("confirmed_reads", names::READ_CONFIRMED),
    ("index_reads", names::READ_INDEX),
    ("session_reads", names::READ_APPLIED),
    ("frames_sent", names::TRANSPORT_FRAMES_SENT),
    ("messages_sent", names::TRANSPORT_MESSAGES_SENT),
    ("client_batches", names::SERVER_BATCHES_RECEIVED),
    ("client_commands", names::SERVER_COMMANDS_RECEIVED),
    ("elections", names::RAFT_ELECTIONS),
];

/// A key, and a metric that adds to it: its name, and the label that its samples must have.
type Source = (&'static str, &'static str, &'static str);

/// The bytes that Sheaf's engines write, by their source.
pub(crate) const WRITTEN: [Source; 6] = [
    ("log_entries_written", names::ENGINE_WRITTEN_BYTES, "source=\"log_entries\""),
    ("log_states_written", names::ENGINE_WRITTEN_BYTES, "source=\"log_states\""),
    ("log_flushes_written", names::ENGINE_WRITTEN_BYTES, "source=\"log_flushes\""),
    ("log_compactions_written", names::ENGINE_WRITTEN_BYTES, "source=\"log_compactions\""),
    ("data_flushes_written", names::ENGINE_WRITTEN_BYTES, "source=\"data_flushes\""),
    ("data_compactions_written", names::ENGINE_WRITTEN_BYTES, "source=\"data_compactions\""),
];

/// The time and the number of writes in each stage, and then those of fsyncs.
pub(crate) const TIMED: [[Source; 2]; 5] = [
    [("queue_seconds", STAGE_SUM, "\"queue\""), ("queue_count", STAGE_COUNT, "\"queue\"")],
    [("log_seconds", STAGE_SUM, "\"log\""), ("log_count", STAGE_COUNT, "\"log\"")],
    [
        ("replication_seconds", STAGE_SUM, "\"replication\""),
        ("replication_count", STAGE_COUNT, "\"replication\""),
    ],
    [("apply_seconds", STAGE_SUM, "\"apply\""), ("apply_count", STAGE_COUNT, "\"apply\"")],
    [
        ("fsync_seconds", "sheaf_log_fsync_seconds_sum", ""),
        ("fsync_count", "sheaf_log_fsync_seconds_count", ""),
    ],
];
const STAGE_SUM: &str = "sheaf_write_stage_seconds_sum";
const STAGE_COUNT: &str = "sheaf_write_stage_seconds_count";

/// The metrics that all systems have.
const PROCESS: [Source; 3] = [
    (CPU_SECONDS, names::PROCESS_CPU_SECONDS, ""),
    (MEMORY_BYTES, names::PROCESS_RESIDENT_BYTES, ""),
    (STARTED, names::PROCESS_START_SECONDS, ""),
];

const SHEAF: [Source; 6] = [
    (READ_BYTES, names::PROCESS_READ_BYTES, ""),
    (WRITTEN_BYTES, names::PROCESS_WRITTEN_BYTES, ""),
    (DISK_BYTES, names::KV_DISK_BYTES, ""),
    (DISK_BYTES, names::LOG_DISK_BYTES, ""),
    (PENDING_COMPACTION_BYTES, names::KV_PENDING_COMPACTION_BYTES, ""),
    (PENDING_COMPACTION_BYTES, names::LOG_PENDING_COMPACTION_BYTES, ""),
];

const TIKV: [Source; 4] = [
    (READ_BYTES, "tikv_threads_io_bytes_total", "io=\"read\""),
    (WRITTEN_BYTES, "tikv_threads_io_bytes_total", "io=\"write\""),
    (DISK_BYTES, "tikv_store_size_bytes", "type=\"used\""),
    (PENDING_COMPACTION_BYTES, "tikv_engine_pending_compaction_bytes", ""),
];

const ETCD: [Source; 1] = [(DISK_BYTES, "etcd_mvcc_db_total_size_in_bytes", "")];

/// Reads the figures of a store. They are empty if it has no metrics, and `None` if it refuses them to this certificate.
pub(crate) async fn scrape(
    system: System,
    credentials: &Credentials,
    address: &str,
) -> Result<Option<Sample>> {
    page(credentials, address).await?.map(|page| parse(system, &page)).transpose()
}

/// Returns the system that answers at an address, if its metrics tell.
pub(crate) async fn recognise(credentials: &Credentials, address: &str) -> Option<System> {
    let page = page(credentials, address).await.ok()??;
    // PD has an etcd inside.
    let marks = [("sheaf_", System::Sheaf), ("pd_", System::Tikv), ("etcd_", System::Etcd)];
    marks
        .into_iter()
        .find(|(mark, _)| page.lines().any(|line| line.starts_with(mark)))
        .map(|(_, system)| system)
}

async fn page(credentials: &Credentials, address: &str) -> Result<Option<String>> {
    let page =
        timeout(SCRAPE_TIMEOUT, fetch(credentials, address)).await.context("it does not respond")??;
    Ok(page.map(|page| String::from_utf8_lossy(&page).into_owned()))
}

async fn fetch(credentials: &Credentials, address: &str) -> Result<Option<Bytes>> {
    let request = Request::get("/metrics").header(HOST, address).body(Empty::<Bytes>::new())?;
    let (stream, _) = credentials.connect(address).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async move {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            let is_refusal = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status());
            return Ok((!is_refusal).then(Bytes::new));
        }
        let body = Limited::new(response.into_body(), SCRAPE_BYTES_MAX).collect().await;
        Ok(Some(body.map_err(|error| anyhow!(error))?.to_bytes()))
    };
    // The connection ends with `sender`, and its errors reach the exchange.
    tokio::join!(exchange, connection).0
}

/// Adds up the samples of each key.
fn parse(system: System, page: &str) -> Result<Sample> {
    let own = match system {
        System::Sheaf => REPORTED
            .iter()
            .map(|(key, name)| (*key, *name, ""))
            .chain(SHEAF)
            .chain(WRITTEN)
            .chain(TIMED.concat())
            .collect(),
        System::Tikv => TIKV.to_vec(),
        System::Etcd => ETCD.to_vec(),
    };
    // The generator's thread waits meanwhile, so the parser gets only the few lines that matter.
    let sources: Vec<Source> = PROCESS.into_iter().chain(own).collect();
    let mut lines: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in page.lines() {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        for (key, ..) in sources.iter().filter(|(_, own, label)| *own == name && line.contains(label)) {
            lines.entry(key).or_default().push(line);
        }
    }
    let sum = |(key, lines): (&'static str, Vec<&str>)| {
        let samples = Scrape::parse(lines.into_iter().map(|line| Ok(line.to_owned())))?.samples;
        let number = |value| if let Value::Untyped(number) = value { number } else { 0.0 };
        Ok((key, samples.into_iter().map(|sample| number(sample.value)).filter(|it| it.is_finite()).sum()))
    };
    lines.into_iter().map(sum).collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn samples_are_added_up_by_key_and_label() {
        let page = "# TYPE sheaf_log_fsyncs_total counter\nsheaf_log_fsyncs_total 10\nsheaf_log_fsyncs_total_x 1\n\
            sheaf_kv_disk_bytes 1.5e3\nsheaf_log_disk_bytes 2\nprocess_cpu_seconds_total 0.5\n\
            tikv_threads_io_bytes_total{io=\"write\",name=\"a\"} 5\ntikv_threads_io_bytes_total{io=\"write\",name=\"b\"} 2\n\
            tikv_threads_io_bytes_total{io=\"read\",name=\"a\"} 1\n";
        let parsed = |system| parse(system, page).unwrap().into_iter().collect::<Vec<_>>();
        assert_eq!(parsed(System::Sheaf), [(CPU_SECONDS, 0.5), (DISK_BYTES, 1_502.0), ("fsyncs", 10.0)]);
        assert_eq!(parsed(System::Tikv), [(CPU_SECONDS, 0.5), (READ_BYTES, 1.0), (WRITTEN_BYTES, 7.0)]);
    }

    #[tokio::test]
    async fn a_store_is_asked_over_http() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            // The chunks divide a sample.
            let chunks = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                19\r\nsheaf_log_entries_total 3\r\n2\r\n0\n\r\n0\r\n\r\n";
            for answer in [chunks, "HTTP/1.1 404 Not Found\r\n\r\n", "HTTP/1.1 403 Forbidden\r\n\r\n"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 256];
                let len = stream.read(&mut request).await.unwrap();
                assert!(request[..len].starts_with(b"GET /metrics HTTP/1.1\r\n"));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let call = async || scrape(System::Sheaf, &Credentials::Loopback, &address).await;
        assert_eq!(call().await.unwrap(), Some(Sample::from([("log_entries", 30.0)])));
        assert_eq!(call().await.unwrap(), Some(Sample::new()));
        assert_eq!(call().await.unwrap(), None);
        server.await.unwrap();
        call().await.unwrap_err();
    }
}
