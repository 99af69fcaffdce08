//! The resources, counters and files of a store's process.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, StatusCode, client::conn::http1, header::HOST};
use hyper_util::rt::TokioIo;
use prometheus_parse::{Scrape, Value};
use tokio::time::timeout;

use crate::{Cluster, eventually};

/// The time in which a store shows its counters, even on a busy machine.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time in which a removed peer learns of its end, even if it has to ask placement.
const TRASH_TIMEOUT: Duration = Duration::from_secs(90);

/// The answer to an HTTP request.
#[derive(Debug)]
pub struct Page {
    pub status: StatusCode,
    pub body: String,
}

impl Cluster {
    /// Returns the user and system time of a store's process.
    pub fn cpu_time(&self, at: usize) -> Result<Duration> {
        cpu_time(&self.pid(at)?.to_string())
    }

    /// Returns the CPU time that each store has used.
    pub fn cpu_times(&self) -> Result<Vec<Duration>> {
        (0..self.addresses().len()).map(|at| self.cpu_time(at)).collect()
    }

    /// Returns the memory of a store's process that no file backs, in bytes.
    pub fn memory_bytes(&self, at: usize) -> Result<u64> {
        self.status_bytes(at, "RssAnon:")
    }

    /// Returns the most memory that any store's process has ever had, in bytes. The pages of the program count too. Fails if
    /// a store has ended.
    pub fn peak_memory_bytes(&self) -> Result<u64> {
        (0..self.addresses().len()).try_fold(0, |peak, at| {
            Ok(self.status_bytes(at, "VmHWM:").with_context(|| format!("store {at} has ended"))?.max(peak))
        })
    }

    /// Returns a figure of a process's status, in bytes.
    pub fn status_bytes(&self, at: usize, name: &'static str) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid(at)?))?;
        let line = status.lines().find_map(|line| line.strip_prefix(name)).context(name)?;
        let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse()?;
        Ok(kibibytes * 1_024)
    }

    /// Returns a line in which RocksDB says that it has slowed or stopped the writes to a store's data itself.
    pub fn find_stall(&self, at: usize) -> Result<Option<String>> {
        Ok(engine_rocks::find_stall(&self.data_dir(at).join("kv"))?)
    }

    /// Waits until the trash of a store has a file of a region, and returns its path.
    pub async fn trash_file(&self, at: usize, region_id: u64) -> Result<PathBuf> {
        let (folder, prefix) = (self.data_dir(at).join("kv/staged"), format!("trash-{region_id}-"));
        let find = || {
            let mut names =
                fs::read_dir(&folder)?.flatten().filter_map(|file| file.file_name().into_string().ok());
            let name = names.find(|name| name.starts_with(&prefix) && name.ends_with(".sst"));
            Ok(folder.join(name.context("there is none")?))
        };
        eventually("a file in the trash", TRASH_TIMEOUT, async || find().map(drop)).await?;
        find()
    }

    /// Returns the values of these metrics, summed over their labels. A metric without a value yet is zero.
    pub async fn metrics<const N: usize>(&self, at: usize, names: [&str; N]) -> Result<[f64; N]> {
        let text = timeout(SCRAPE_TIMEOUT, self.get(at, "/metrics")).await.context("it is silent")??;
        let samples = Scrape::parse(text.lines().map(|line| Ok(line.to_owned())))?.samples;
        let sum = |name: &str| {
            let values = samples.iter().filter(|sample| sample.metric == name).filter_map(|sample| {
                match sample.value {
                    Value::Counter(value) | Value::Gauge(value) | Value::Untyped(value) => Some(value),
                    Value::Histogram(_) | Value::Summary(_) => None,
                }
            });
            values.sum()
        };
        Ok(names.map(sum))
    }

    /// Sends an HTTP request to a store, and returns the body. Fails unless the status is 200.
    pub async fn get(&self, at: usize, path: &str) -> Result<String> {
        let page = self.get_as("operator", at, path).await?;
        ensure!(page.status == StatusCode::OK, "{path}: {page:?}");
        Ok(page.body)
    }

    /// Sends an HTTP request with the certificate of `name`, and returns any answer.
    pub async fn get_as(&self, name: &str, at: usize, path: &str) -> Result<Page> {
        let address = &self.addresses()[at];
        let request = Request::get(path).header(HOST, address).body(Empty::<Bytes>::new())?;
        let (stream, _) = self.credentials(name)?.connect(address).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let exchange = async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            Ok(Page {
                status: head.status,
                body: String::from_utf8(body.collect().await?.to_bytes().into())?,
            })
        };
        // The connection ends with `sender`, and its errors reach the exchange.
        tokio::join!(exchange, connection).0
    }
}

/// Returns the user and system time of the process with this id, or of `self`. The kernel reports hundredths of a second.
pub fn cpu_time(process: &str) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The process name in parentheses may hold any character.
    let (_, fields) = stat.rsplit_once(") ").context("a process has a name")?;
    let fields: Vec<_> = fields.split(' ').collect();
    let ticks: u64 = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(Duration::from_millis(10 * ticks))
}
