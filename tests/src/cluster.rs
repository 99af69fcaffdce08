//! The stores of a test: child processes on the loopback interface, in a temporary directory.

use std::{
    collections::BTreeSet,
    env, fs,
    hash::{BuildHasher, RandomState},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use bench::{Child, Launch, log_tail};
use client::{Client, Credentials, KeyMode, core::RetryPolicy};
use proto::pdpb::{GetRegionByIdRequest, GetRegionResponse, RequestHeader, pd_client::PdClient};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::{Fsync, PowerSupply, Tail, Verb, wires::Wires};

const FIRST_REGION: u64 = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of lines of each store's log that are shown if a test fails.
const LINES_SHOWN: usize = 40;

/// The options for a test's stores.
#[derive(Clone, Debug)]
pub struct Options {
    pub stores: usize,
    /// True if the only store starts with `--single`, and not with `--join`.
    pub is_single: bool,
    /// True if the disks of the stores can lose power, and the test controls their fsync.
    pub has_power_supply: bool,
    /// True if each store can be cut off from the other stores and from clients.
    pub has_wires: bool,
    /// True if the stores speak TLS. Their names are `store-1` and so on, and the test acts as `operator`.
    pub has_tls: bool,
    /// The form of clients' keys.
    pub keys: KeyMode,
    /// Lines for each store's configuration file.
    pub configuration: String,
    /// A command that starts each store, such as a shell that sets limits first. The variable `DATA_DIR` contains the
    /// store's data directory.
    pub launcher: Vec<String>,
    /// The labels of each store.
    pub labels: Vec<&'static str>,
    /// The binary of each store, if it is not the one under test.
    pub binaries: Vec<PathBuf>,
    /// The address of each store, if it is not a free one.
    pub addresses: Vec<String>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            stores: 3,
            is_single: false,
            has_power_supply: false,
            has_wires: false,
            has_tls: false,
            keys: KeyMode::Raw,
            configuration: String::new(),
            launcher: Vec::new(),
            labels: Vec::new(),
            binaries: Vec::new(),
            addresses: Vec::new(),
        }
    }
}

impl Options {
    /// Returns the options of stores that should stay within 512 MiB. `memory_limit` bounds the part that clients can use.
    #[must_use]
    pub fn with_little_memory() -> Options {
        let configuration = "memory_limit = \"256MiB\"
block_cache_size = \"64MiB\"
log_memtable_size = \"16MiB\"
kv_memtable_size = \"16MiB\"
";
        Options { configuration: configuration.to_owned(), ..Options::default() }
    }
}

/// A running cluster. Dropping it ends its processes and removes its directory.
pub struct Cluster {
    stores: Vec<Store>,
    pub(crate) options: Options,
    power: Option<PowerSupply>,
    wires: Option<Wires>,
    directory: TempDir,
}

struct Store {
    /// The address for other processes.
    address: String,
    /// The address in every store's `--join`.
    first_address: String,
    /// The address on which the store listens, if it is a different one.
    own_address: Option<String>,
    /// True if the store runs but receives nothing, because it is paused or cut off.
    is_deaf: AtomicBool,
    binary: PathBuf,
    data_dir: PathBuf,
    log: PathBuf,
    child: Option<Child>,
}

impl Cluster {
    /// Starts stores, makes a cluster of them, and waits until the first region has a voter on each of them, up to
    /// three.
    pub async fn start(options: Options) -> Result<Cluster> {
        let mut cluster = Cluster::prepare(options)?;
        for at in 0..cluster.stores.len() {
            cluster.spawn(at)?;
        }
        cluster.init().await?;
        let voters = cluster.stores.len().min(3);
        cluster.wait_for_voters(voters).await?;
        Ok(cluster)
    }

    /// Makes the directories of stores, and starts none.
    pub fn prepare(options: Options) -> Result<Cluster> {
        let directory = TempDir::new()?;
        let power = options.has_power_supply.then(PowerSupply::build).transpose()?;
        let wires = options.has_wires.then(Wires::new);
        let mut cluster = Cluster { stores: Vec::new(), options, power, wires, directory };
        if cluster.options.has_tls {
            cluster.cert("ca")?;
            cluster.cert("operator operator")?;
        }
        for _ in 0..cluster.options.stores {
            cluster.prepare_store()?;
        }
        Ok(cluster)
    }

    /// Starts another store, which joins the cluster.
    pub fn add_store(&mut self) -> Result<usize> {
        let at = self.prepare_store()?;
        self.spawn(at)?;
        Ok(at)
    }

    /// Makes the directory of another store, and does not start it.
    pub fn prepare_store(&mut self) -> Result<usize> {
        let at = self.stores.len();
        let name = format!("store-{}", at + 1);
        let data_dir = self.directory.path().join(&name);
        fs::create_dir(&data_dir)?;
        if self.options.has_tls {
            self.cert(&format!("store {name} --hosts 127.0.0.1"))?;
        }
        let log = self.directory.path().join(format!("{name}.log"));
        let address = self.options.addresses.get(at).cloned().map_or_else(free_address, Ok)?;
        let binary = self.options.binaries.get(at).cloned().map_or_else(binary, Ok)?;
        let own_address = self.wires.is_some().then(free_address).transpose()?;
        let is_deaf = AtomicBool::new(false);
        let first_address = address.clone();
        self.stores.push(Store {
            address,
            first_address,
            own_address,
            is_deaf,
            binary,
            data_dir,
            log,
            child: None,
        });
        Ok(at)
    }

    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.stores.iter().map(|store| store.address.clone()).collect()
    }

    /// Returns the addresses behind the wires, which no cut closes.
    #[must_use]
    pub fn own_addresses(&self) -> Vec<String> {
        self.stores.iter().map(|store| store.own_address.as_ref().unwrap_or(&store.address).clone()).collect()
    }

    #[must_use]
    pub fn key_mode(&self) -> KeyMode {
        self.options.keys
    }

    pub async fn channel(&self, at: usize) -> Result<Channel> {
        let address = &self.stores[at].address;
        if self.options.has_tls {
            return self.credentials("operator")?.channel(address).map_err(anyhow::Error::msg);
        }
        Ok(Endpoint::new(format!("http://{address}"))?
            .connect_timeout(Duration::from_secs(1))
            .connect()
            .await?)
    }

    /// Runs a verb of `sheaf cert` with the cluster's CA.
    pub fn cert(&self, line: &str) -> Result<()> {
        let line = format!("cert {line} --dir {}", self.certs("").display());
        Cluster::run_well(&line.split(' ').collect::<Vec<_>>())
    }

    /// Returns the directory with the certificate of a name.
    #[must_use]
    pub fn certs(&self, name: &str) -> PathBuf {
        self.directory.path().join("certs").join(name)
    }

    /// Returns the credentials of a name; plaintext if it has no certificate.
    pub fn credentials(&self, name: &str) -> Result<Credentials> {
        let is_insecure = self.options.configuration.contains("insecure = true");
        Ok(Credentials::load(Some(self.certs(name)).filter(|certs| certs.exists()).as_deref(), is_insecure)?)
    }

    /// Returns the process id of a store.
    pub fn pid(&self, at: usize) -> Result<u32> {
        Ok(self.stores[at].child.as_ref().context("the store does not run")?.id())
    }

    #[must_use]
    pub fn data_dir(&self, at: usize) -> &Path {
        &self.stores[at].data_dir
    }

    /// Returns the folder that has the directories of all stores.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.directory.path()
    }

    /// Gives a store another binary, from its next start on.
    pub fn install(&mut self, at: usize, binary: &Path) {
        binary.clone_into(&mut self.stores[at].binary);
    }

    /// Returns the log of a store.
    pub fn log(&self, at: usize) -> String {
        fs::read_to_string(&self.stores[at].log).unwrap_or_default()
    }

    /// Returns a new client of the cluster.
    pub async fn client(&self) -> Result<Client> {
        self.client_with(RetryPolicy::default()).await
    }

    /// Returns a new client with these retries, once a store answers it.
    pub async fn client_with(&self, retry: RetryPolicy) -> Result<Client> {
        let credentials = self.credentials("operator")?;
        let (options, mut client) =
            (client::Options { retry, credentials, ..client::Options::default() }, None);
        eventually("a store to answer a new client", TIMEOUT, async || {
            client = Some(Client::connect_with(&self.addresses(), options.clone()).await?);
            Ok(())
        })
        .await?;
        client.context("no client")
    }

    pub async fn client_as(&self, name: &str) -> Result<Client> {
        let options = client::Options { credentials: self.credentials(name)?, ..client::Options::default() };
        Ok(Client::connect_with(&self.addresses(), options).await?)
    }

    /// Starts a store that does not run.
    pub fn spawn(&mut self, at: usize) -> Result<()> {
        let mut command = self.command(at)?;
        let store = &mut self.stores[at];
        ensure!(store.child.is_none(), "store {at} runs already");
        let process = store.child.insert(Child::start(&mut command, &store.log)?).id();
        if let (Some(wires), Some(own_address)) = (&self.wires, &store.own_address) {
            wires.lay(at, process, &store.address, own_address)?;
        }
        Ok(())
    }

    fn command(&self, at: usize) -> Result<Command> {
        let store = &self.stores[at];
        let joined = self.stores.iter().filter(|_| !self.options.is_single);
        let join: Vec<_> = joined.map(|store| store.first_address.clone()).collect();
        let address = store.own_address.as_ref().unwrap_or(&store.address);
        let program = launched(&self.options.launcher, &store.binary);
        let mut command = Launch::store(program, address, &store.data_dir, &join).command;
        command.env("DATA_DIR", &store.data_dir).args(["--advertise-addr", &store.address]);
        if self.options.has_tls {
            command.arg("--certs").arg(self.certs(&format!("store-{}", at + 1)));
        }
        if let Some(labels) = self.options.labels.get(at) {
            command.args(["--labels", labels]);
        }
        if !self.options.configuration.is_empty() {
            // Each store has a file of its own: one that starts would find a shared file empty while it is written again.
            let file = self.directory.path().join(format!("store-{}.toml", at + 1));
            fs::write(&file, &self.options.configuration)?;
            command.arg("--config").arg(file);
        }
        if let Some(power) = &self.power {
            power.plug_in(&mut command, &store.data_dir)?;
        }
        Ok(command)
    }

    /// Runs `sheaf` with these arguments.
    pub fn run(arguments: &[&str]) -> Result<std::process::Output> {
        Ok(Verb::command()?.into_std().args(arguments).output()?)
    }

    /// Runs `sheaf` with these arguments. Fails with its output if it fails.
    pub fn run_well(arguments: &[&str]) -> Result<()> {
        let output = Cluster::run(arguments)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    async fn init(&self) -> Result<()> {
        let line = &format!("init --keys {}", self.options.keys.name());
        eventually("init the cluster", TIMEOUT, async || self.sheaf(line, 0).await.map(drop)).await
    }

    /// Waits until the first region has this many voters.
    pub async fn wait_for_voters(&self, count: usize) -> Result<()> {
        eventually("the first region to get its voters", TIMEOUT, async || {
            let region = self.first_region().await?.region.context("no region")?;
            let voters = region.peers.iter().filter(|peer| peer.role == 0).count();
            ensure!(
                voters == count && region.peers.len() == count,
                "{} peers, {voters} voters",
                region.peers.len()
            );
            Ok(())
        })
        .await
    }

    /// Returns the first region and its leader as placement sees them, from any store that answers.
    pub async fn first_region(&self) -> Result<GetRegionResponse> {
        let mut last = anyhow::anyhow!("no store runs");
        for at in self.answering() {
            match async { first_region_at(self.channel(at).await?).await }.await {
                Ok(region) => return Ok(region),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Returns the store that leads the first region, once there is a running one.
    pub async fn leader(&self) -> Result<usize> {
        let mut found = None;
        eventually("a leader", TIMEOUT, async || {
            // If there is no leader, clients get the last one. Operators do not.
            let (_, leader) = self.region(FIRST_REGION).await?;
            ensure!(leader != 0, "no leader");
            for at in self.answering() {
                if self.has_store_id(at, leader).await.unwrap_or(false) {
                    found = Some(at);
                    return Ok(());
                }
            }
            bail!("the leader is on store {leader}, which does not answer")
        })
        .await?;
        found.context("no leader")
    }

    /// Returns whether the store at this place has this id.
    async fn has_store_id(&self, at: usize, id: u64) -> Result<bool> {
        let mut placement = PdClient::new(self.channel(at).await?);
        let request = proto::pdpb::GetStoreRequest { header: Some(RequestHeader::default()), store_id: id };
        let response = placement.get_store(timed(request)).await?.into_inner();
        Ok(response.store.is_some_and(|store| store.address == self.stores[at].address))
    }

    /// Kills a store.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        // This comes first: without the store, its proxy would still accept connections, while the port of a dead store
        // refuses them.
        self.lift_wire(at);
        self.signal(at, Signal::KILL)?;
        self.wait(at).map(|_| ())
    }

    /// Gives a store that does not run a new address. The cluster must have been started without wires.
    pub fn readdress(&mut self, at: usize) -> Result<()> {
        self.stores[at].address = free_address()?;
        Ok(())
    }

    /// Gives two stores that do not run each other's address. The cluster must have been started without wires.
    pub fn swap_addresses(&mut self, one: usize, other: usize) {
        let address = self.stores[one].address.clone();
        self.stores[one].address = std::mem::replace(&mut self.stores[other].address, address);
    }

    /// Kills a store, and empties its data directory.
    pub fn wipe(&mut self, at: usize) -> Result<()> {
        self.kill(at)?;
        let data_dir = &self.stores[at].data_dir;
        fs::remove_dir_all(data_dir)?;
        Ok(fs::create_dir(data_dir)?)
    }

    /// Kills a store, and removes its disk: the data directory is then empty, like the one below a missing mount.
    pub fn unmount(&mut self, at: usize) -> Result<()> {
        self.kill(at)?;
        let data_dir = &self.stores[at].data_dir;
        fs::rename(data_dir, data_dir.with_extension("disk"))?;
        Ok(fs::create_dir(data_dir)?)
    }

    /// Kills a store, and restores its disk. This hides all data that the store has written in the meantime.
    pub fn mount(&mut self, at: usize) -> Result<()> {
        self.kill(at)?;
        let data_dir = &self.stores[at].data_dir;
        fs::rename(data_dir, data_dir.with_extension("hidden"))?;
        Ok(fs::rename(data_dir.with_extension("disk"), data_dir)?)
    }

    /// Cuts a store off from all other processes, or connects it again. The cluster must have been started with wires.
    pub fn set_cut_off(&self, at: usize, is_cut_off: bool) -> Result<()> {
        self.wires.as_ref().context("started without wires")?.set_cut(at, is_cut_off);
        self.stores[at].is_deaf.store(is_cut_off, Ordering::Relaxed);
        Ok(())
    }

    /// Begins or ends the loss of answers to clients. The cluster must have been started with wires.
    pub fn lose_answers(&self, is_on: bool) -> Result<()> {
        self.wires.as_ref().context("started without wires")?.lose_answers(is_on);
        Ok(())
    }

    /// Puts a store, or with `None` all clients, at least a round trip away. The cluster must have been started with wires.
    pub fn set_distance(&self, far: Option<usize>, round_trip: Duration) -> Result<()> {
        self.wires.as_ref().context("started without wires")?.set_distance(far, round_trip);
        Ok(())
    }

    /// Flips a bit of these bytes when they next go to a store. The cluster must have been started with wires.
    pub fn flip_on_wire(&self, at: usize, bytes: &'static [u8]) -> Result<()> {
        self.wires.as_ref().context("started without wires")?.flip(at, bytes);
        Ok(())
    }

    /// Returns the stores that run and are neither paused nor cut off.
    pub fn answering(&self) -> impl Iterator<Item = usize> {
        let is_answering = |at: &usize| {
            self.stores[*at].child.is_some() && !self.stores[*at].is_deaf.load(Ordering::Relaxed)
        };
        (0..self.stores.len()).filter(is_answering)
    }

    /// Sends a signal to a store.
    pub fn signal(&self, at: usize, signal: Signal) -> Result<()> {
        if [Signal::STOP, Signal::CONT].contains(&signal) {
            self.stores[at].is_deaf.store(signal == Signal::STOP, Ordering::Relaxed);
        }
        let child = self.stores[at].child.as_ref().context("the store does not run")?;
        child.signal(signal)?;
        if signal == Signal::STOP {
            let pid = Pid::from_raw(child.id().cast_signed()).context("a process id")?;
            // The other threads answer requests until the one that gets the signal has had a core.
            waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
        }
        Ok(())
    }

    /// Returns the exit status of a store, if it has ended.
    pub fn try_wait(&mut self, at: usize) -> Result<Option<ExitStatus>> {
        let store = &mut self.stores[at];
        let status = store.child.as_mut().context("the store does not run")?.try_wait()?;
        if status.is_some() {
            store.child = None;
            self.lift_wire(at);
        }
        Ok(status)
    }

    /// Waits for a store to end.
    pub fn wait(&mut self, at: usize) -> Result<ExitStatus> {
        let mut child = self.stores[at].child.take().context("the store does not run")?;
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = child.try_wait()? {
                self.lift_wire(at);
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        bail!("store {at} did not end in {TIMEOUT:?}")
    }

    fn lift_wire(&self, at: usize) {
        if let Some(wires) = &self.wires {
            wires.lift(at);
        }
    }

    /// Sets the behaviour of a store's fsync from now on.
    pub async fn set_fsync(&self, at: usize, fsync: Fsync) -> Result<()> {
        let power = self.power.as_ref().context("started without a power supply")?;
        power.set_fsync(&self.stores[at].data_dir, fsync).await
    }

    /// Cuts the power of all stores at once, which ends them.
    pub fn lose_power(&mut self, tail: Tail) -> Result<()> {
        let power = self.power.as_ref().context("started without a power supply")?;
        for store in self.stores.iter().filter(|store| store.child.is_some()) {
            power.cut(&store.data_dir, tail)?;
        }
        for at in 0..self.stores.len() {
            let status = self.wait(at)?;
            ensure!(status.code() == Some(99), "store {at} ended with {status} instead of losing power");
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for store in &mut self.stores {
            store.child = None;
        }
        // The test runner runs each test in a thread with its name, and shows its output only if it fails.
        let thread = std::thread::current();
        if let Some(test) = thread.name().filter(|name| *name != "main")
            && let Err(error) = self.keep_logs(&test.replace("::", "."))
        {
            eprintln!("the stores' logs are lost: {error:?}");
        }
    }
}

impl Cluster {
    /// Prints the end of each store's log, and keeps the whole log until the test's next run.
    fn keep_logs(&self, test: &str) -> Result<()> {
        let folder = build_folder()?.join("test-logs").join(test);
        fs::create_dir_all(&folder)?;
        eprintln!("--- the stores' whole logs are kept in {}", folder.display());
        for store in &self.stores {
            fs::copy(&store.log, folder.join(store.log.file_name().context("a log has a name")?))?;
            eprintln!("--- the end of the log of the store at {}", store.address);
            eprintln!("{}", log_tail(&store.log, LINES_SHOWN));
        }
        Ok(())
    }
}

async fn first_region_at(channel: Channel) -> Result<GetRegionResponse> {
    let mut placement = PdClient::new(channel);
    let request = GetRegionByIdRequest {
        header: Some(RequestHeader::default()),
        region_id: FIRST_REGION,
        ..GetRegionByIdRequest::default()
    };
    Ok(placement.get_region_by_id(timed(request)).await?.into_inner())
}

fn timed<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(Duration::from_secs(2));
    request
}

/// Returns the command for `program`, started by `launcher` if it is not empty.
fn launched(launcher: &[String], program: &Path) -> Command {
    match launcher {
        [] => Command::new(program),
        [first, rest @ ..] => {
            let mut command = Command::new(first);
            command.args(rest).arg(program);
            command
        }
    }
}

/// Returns the path of the binary under test: SHEAF_BIN, or the one in the folder of the test's own binary.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = env::var_os("SHEAF_BIN") {
        return Ok(path.into());
    }
    let path = build_folder()?.join("sheaf");
    ensure!(path.exists(), "no {}: build it with `make compile`", path.display());
    Ok(path)
}

/// Returns the folder for binaries, such as `target/debug`.
fn build_folder() -> Result<PathBuf> {
    let test = env::current_exe()?;
    let folder = test.parent().and_then(Path::parent).context("a test lies in target/debug/deps")?;
    Ok(folder.to_path_buf())
}

/// Returns an address that a store can use again after a restart. The system never chooses a port below 32,768 by
/// itself, so no connection of another process takes it in the meantime. The demo and the load generator use higher ports.
pub fn free_address() -> Result<String> {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    for _ in 0..1_000 {
        let port = 10_000 + u16::try_from(RandomState::new().hash_one(()) % 10_000)?;
        let is_new = GIVEN.lock().map_err(|_| anyhow::anyhow!("another test panicked"))?.insert(port);
        if is_new && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(format!("127.0.0.1:{port}"));
        }
    }
    bail!("no port is free")
}

/// Repeats an attempt until it succeeds or the time has passed. Then it fails with the last error.
pub async fn eventually(
    what: &str,
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() >= deadline => {
                // The test's own error comes behind the logs of all stores, where a cut output loses it.
                println!("waited for {what}: {error:#}");
                return Err(error.context(format!("waited for {what}")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}
