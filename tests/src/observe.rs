//! The resources, counters and files of a store's process.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{Cluster, eventually};

/// The time in which a store shows its counters, even on a busy machine.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time in which a removed peer learns of its end, even if it has to ask placement.
const TRASH_TIMEOUT: Duration = Duration::from_secs(90);

impl Cluster {
    /// Returns the user and system time of a store's process.
    pub fn cpu_time(&self, at: usize) -> Result<Duration> {
        cpu_time(&self.pid(at)?.to_string())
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

    fn status_bytes(&self, at: usize, name: &'static str) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid(at)?))?;
        let line = status.lines().find_map(|line| line.strip_prefix(name)).context(name)?;
        let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse()?;
        Ok(kibibytes * 1_024)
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
        let sum = |name: &str| {
            let samples = text.lines().filter_map(|line| {
                let (series, value) = line.rsplit_once(' ')?;
                (series.split('{').next() == Some(name)).then(|| value.parse::<f64>().ok())?
            });
            samples.sum()
        };
        Ok(names.map(sum))
    }

    /// Sends a plain HTTP request to a store.
    pub async fn get(&self, at: usize, path: &str) -> Result<String> {
        let response = self.get_as("operator", at, path).await?;
        ensure!(response.starts_with("HTTP/1.1 200"), "{:?}", response.lines().next());
        Ok(response)
    }

    /// Sends an HTTP request with the certificate of `name`, and returns any response.
    pub async fn get_as(&self, name: &str, at: usize, path: &str) -> Result<String> {
        let address = &self.addresses()[at];
        let (mut stream, _) = self.credentials(name)?.connect(address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(String::from_utf8(response)?)
    }
}

/// Returns the user and system time of this process.
pub fn own_cpu_time() -> Result<Duration> {
    cpu_time("self")
}

/// Parses the CPU time, which the kernel reports in hundredths of a second.
pub fn cpu_time(process: &str) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The process name in parentheses may hold any character.
    let (_, fields) = stat.rsplit_once(") ").context("a process has a name")?;
    let fields: Vec<_> = fields.split(' ').collect();
    let ticks: u64 = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(Duration::from_millis(10 * ticks))
}
