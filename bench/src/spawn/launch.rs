//! The command lines of each system's processes. Those of a run listen on the loopback interface, and sync each write.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use ctl::{Code, Failure};

use super::{ReservedPorts, Spawn, free_addresses, voter_count};
use crate::{host::Host, system::System};

/// A command line, and the places of its process.
pub struct Launch {
    pub command: Command,
    pub(super) address: String,
    pub(super) data_dir: PathBuf,
}

impl Launch {
    /// Adds the arguments of a store to a command that runs `sheaf`. Every release takes them. If `join` is empty, the
    /// store is a single one.
    #[must_use]
    pub fn store(mut command: Command, address: &str, data_dir: &Path, join: &[String]) -> Launch {
        command.args(["start", "--addr", address]);
        match join {
            [] => command.arg("--single"),
            several => command.args(["--join", &several.join(",")]),
        };
        Launch::new(command, &[], address, data_dir)
    }

    fn new(mut command: Command, words: &[String], address: &str, data_dir: &Path) -> Launch {
        command.args(words).arg("--data-dir").arg(data_dir);
        Launch { command, address: address.to_owned(), data_dir: data_dir.to_owned() }
    }

    /// Lets a store take only its share of the machine.
    #[must_use]
    pub fn sharing_machine(mut self, store_count: usize) -> Launch {
        self.command.args(["--set", &format!("stores_per_machine={store_count}")]);
        self
    }
}

/// The processes of a cluster.
pub(super) struct Launches {
    pub(super) stores: Vec<Launch>,
    /// PD, which only TiKV has.
    pub(super) placement: Option<Launch>,
    pub(super) ports: ReservedPorts,
}

/// Returns the programs of a system, or a failure that names the one which is not installed.
pub(crate) fn programs(system: System) -> Result<Vec<String>> {
    let names: &[&str] = match system {
        System::Sheaf => {
            return Ok(vec![text(&std::env::current_exe().context("find the path of this executable")?)]);
        }
        System::Tikv => &["tikv-server", "pd-server"],
        System::Etcd => &["etcd"],
    };
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let find = |name: &&str| {
        let found =
            std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file());
        let missing = || {
            Failure::new(
                Code::Usage,
                format!("--spawn needs `{name}` for {system}, and it is not on the PATH"),
            )
        };
        Ok(text(&found.ok_or_else(missing)?))
    };
    names.iter().map(find).collect()
}

/// Returns the command lines, and writes the files that they name into `dir`.
pub(super) fn launches(system: System, spawn: &Spawn, dir: &Path) -> Result<Launches> {
    let (programs, count) = (programs(system)?, spawn.count);
    let (addresses, ports) = free_addresses(2 * count + 2)?;
    // Each store of the other systems listens at a second address, and so does PD.
    let (addresses, seconds, placement) =
        (&addresses[..count], &addresses[count..2 * count], &addresses[2 * count..]);
    let mut stores = Vec::new();
    for (at, address) in addresses.iter().enumerate() {
        let name = format!("store-{}", at + 1);
        let (command, data_dir) = (Command::new(&programs[0]), dir.join(&name));
        stores.push(match system {
            System::Sheaf => {
                sheaf(spawn, Launch::store(command, address, &data_dir, addresses), &certs(dir, &name))
            }
            System::Tikv => {
                let words = tikv(spawn, [address, &seconds[at], &placement[0]], dir)?;
                Launch::new(command, &words, address, &data_dir)
            }
            System::Etcd => Launch::new(command, &etcd(spawn, address, seconds, at), address, &data_dir),
        });
    }
    let placement = programs.get(1).map(|program| pd(program, count, placement, dir)).transpose()?;
    Ok(Launches { stores, placement, ports })
}

/// Returns the folder with the certificates of a store or an operator.
pub(super) fn certs(dir: &Path, name: &str) -> PathBuf {
    dir.join("certs").join(name)
}

fn sheaf(spawn: &Spawn, store: Launch, certs: &Path) -> Launch {
    let mut launch = store.sharing_machine(spawn.count);
    if spawn.has_tls {
        launch.command.arg("--certs").arg(certs);
    }
    launch.command.args(spawn.settings.iter().flat_map(|setting| ["--set", setting]));
    launch
}

fn tikv(spawn: &Spawn, [address, status, placement]: [&String; 3], dir: &Path) -> Result<Vec<String>> {
    // By default each store would take gigabytes of the disk, 45 % of all memory, and more open files than most shells allow.
    let cache = format!(
        "storage.block-cache.capacity={}MiB",
        (Host::look().memory_bytes >> 20) * 45 / 100 / spawn.count as u64
    );
    let ttl = format!("storage.enable-ttl={}", spawn.has_ttl);
    let usual = [
        "storage.reserve-space=0KiB",
        "storage.reserve-raft-space=0KiB",
        &cache,
        "rocksdb.max-open-files=4096",
        "raftdb.max-open-files=1024",
        &ttl,
    ];
    let settings = usual.into_iter().chain(spawn.settings.iter().map(String::as_str));
    let keys: std::collections::BTreeMap<_, _> =
        settings.filter_map(|setting| setting.split_once('=')).collect();
    let line =
        |(key, value): (&str, &str)| match value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok() {
            true => format!("{key} = {value}\n"),
            false => format!("{key} = {value:?}\n"),
        };
    let config = write(dir, "tikv.toml", &keys.into_iter().map(line).collect::<String>())?;
    Ok([words_of(&format!("--addr {address} --status-addr {status} --pd-endpoints {placement}")), config]
        .concat())
}

fn pd(program: &str, store_count: usize, addresses: &[String], dir: &Path) -> Result<Launch> {
    let address = &addresses[0];
    // By default PD leaves stores alone whose numbers of leaders differ by ten. PD 8 reads no dotted keys.
    let keys = format!(
        "[replication]\nmax-replicas = {}\n[schedule]\ntolerant-size-ratio = 1.0\n",
        voter_count(store_count)
    );
    let config = write(dir, "pd.toml", &keys)?;
    let listen = words_of(&format!("--client-urls http://{address} --peer-urls http://{}", addresses[1]));
    Ok(Launch::new(Command::new(program), &[listen, config].concat(), address, &dir.join("pd")))
}

fn etcd(spawn: &Spawn, address: &str, peers: &[String], at: usize) -> Vec<String> {
    let members: Vec<_> =
        peers.iter().enumerate().map(|(name, peer)| format!("{name}=http://{peer}")).collect();
    // Without the last two flags, old revisions would fill the database within minutes.
    let mut words = words_of(&format!(
        "--name {at} --initial-cluster {} --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
         --listen-client-urls http://{address} --advertise-client-urls http://{address} \
         --auto-compaction-retention 1m --quota-backend-bytes {}",
        members.join(","),
        8_u64 << 30,
        peer = peers[at],
    ));
    words.extend(spawn.settings.iter().map(|setting| format!("--{setting}")));
    words
}

/// Writes a configuration file, and returns the words that name it.
fn write(dir: &Path, name: &str, content: &str) -> Result<Vec<String>> {
    fs::write(dir.join(name), content).with_context(|| format!("write {name}"))?;
    Ok(vec!["--config".to_owned(), text(&dir.join(name))])
}

fn words_of(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
