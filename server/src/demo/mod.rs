//! `sheaf demo` starts a whole cluster on this machine within a few seconds, can put load on it, and removes it at the end.

mod cluster;
mod fault;
mod folder;

use std::time::{Duration, Instant};

use bench::{PlainLoad, Second};
use ctl::{Context, Keys, print_line};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout_at},
};
use types::{KeyRange, PeerRole, Region};

use self::cluster::DemoCluster;
pub(crate) use self::fault::Fault;
use crate::failure::{Code, Failure, Result};

/// The options of `sheaf demo`.
pub(crate) struct Options {
    pub(crate) store_count: usize,
    pub(crate) is_for_tests: bool,
    pub(crate) keys: Keys,
    pub(crate) exit_after: Option<Duration>,
    pub(crate) load: Duration,
    pub(crate) faults: Vec<Fault>,
}

/// The longest time for each step of the start. It suffices on a busy machine, too.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which the demo checks whether a step is finished.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of the load's clients. Each has one write in progress.
const WRITER_COUNT: usize = 64;
const KEY_COUNT: u64 = 64_000;
const VALUE_BYTES: usize = 256;

/// Runs the demo until it is stopped.
pub(crate) fn demo(options: &Options) -> Result<()> {
    if options.keys == Keys::Keyspaces && !options.is_for_tests {
        return Err(
            Failure::new(Code::Usage, "the demo has no keyspaces").hint("pass --keys raw or --keys txn")
        );
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Failed, "start the runtime").because(&error))?;
    let result = runtime.block_on(run(options));
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

async fn run(options: &Options) -> Result<()> {
    let began = Instant::now();
    let failed = |error: &std::io::Error| Failure::new(Code::Failed, "listen for signals").because(error);
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| failed(&error))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| failed(&error))?;
    let cluster = DemoCluster::start(options.store_count)?;
    let deadline = options.exit_after.map(|after| tokio::time::Instant::from_std(began + after));
    let result = tokio::select! {
        result = show(&cluster, options, began), if !options.is_for_tests => result,
        result = serve_tests(&cluster, options.keys), if options.is_for_tests => result,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = at(deadline) => Ok(()),
    };
    cluster.stop();
    if !options.is_for_tests {
        print_line("stopped, and removed all data");
    }
    result
}

/// Initialises the store, prints its address, and then only watches it.
async fn serve_tests(cluster: &DemoCluster, keys: Keys) -> Result<()> {
    let context = Context::new(cluster.addresses(), &client::Credentials::Loopback)?;
    retry(cluster, async || ctl::init(&context, keys).await).await?;
    retry(cluster, async || context.leader_of(types::RegionId::FIRST.0).await).await?;
    print_line(&cluster.addresses()[0]);
    loop {
        cluster.check()?;
        sleep(10 * POLL_INTERVAL).await;
    }
}

/// Starts the cluster, prints its state and some commands to try, and then only watches the stores.
async fn show(cluster: &DemoCluster, options: &Options, began: Instant) -> Result<()> {
    print_line(&format!("starting {} stores …", options.store_count));

    let context = Context::new(&cluster.addresses()[..1], &client::Credentials::Loopback)?;
    let (cluster_id, _) = retry(cluster, async || ctl::init(&context, options.keys).await).await?;
    let failed = |error| Failure::new(Code::Failed, "connect to the demo's cluster").because(&error);
    let client =
        retry(cluster, async || client::Client::connect(cluster.addresses()).await.map_err(failed)).await?;
    write_first(cluster, &client).await?;
    print_line(&format!("cluster {cluster_id}: first write after {:.2} s", began.elapsed().as_secs_f64()));
    if options.store_count >= 3 {
        retry(cluster, async || check_voters(&client).await).await?;
        write_first(cluster, &client).await?;
        print_line(&format!("first write on three replicas after {:.2} s", began.elapsed().as_secs_f64()));
    }
    // The demo's own faults would make the process id stale.
    let victim = cluster.last_pid().filter(|_| options.store_count >= 3 && options.faults.is_empty());
    print_guide(cluster.addresses(), options.keys, victim);
    let load = async {
        if !options.load.is_zero() {
            run_load(&client, options.load).await;
        }
        if options.exit_after.is_none() {
            print_line("Ctrl-C stops the cluster and removes its data");
        }
        Ok(())
    };
    let faults = async {
        fault::cause(&options.faults, cluster).await?;
        fault::mend(cluster).await
    };
    tokio::try_join!(load, faults).map(drop)
}

fn print_guide(addresses: &[String], keys: Keys, victim: Option<u32>) {
    print_line(&format!("\nthe cluster answers at {}", addresses.join(", ")));
    let mode = if keys == Keys::Txn { "for transactions" } else { "in RAW mode" };
    print_line(&format!("any TiKV client takes these addresses as its PD endpoints, {mode}"));
    print_line(&format!("the console is at http://{}/\n\ntry, in another terminal:", addresses[0]));
    let folder = std::env::current_exe().unwrap_or_default().with_file_name("");
    print_line(&format!(
        "  export PATH=\"{}:$PATH\" SHEAF_CLUSTER={}",
        folder.display(),
        addresses.join(",")
    ));
    print_line("  sheaf key put fruit apple --yes");
    print_line(&victim.map_or_else(
        || "  sheaf events".to_owned(),
        |pid| format!("  kill -9 {pid}  # a store dies, and the demo brings it back"),
    ));
    print_line("  sheaf region split 2 --at fruit --yes");
    print_line("  sheaf status");
    print_line(
        "  sheaf start --data-dir $(mktemp -d) --addr 127.0.0.1:0 --join $SHEAF_CLUSTER  # replicas move here\n",
    );
}

/// Repeats a step of the start until it succeeds, a store ends, or its time is over.
async fn retry<T>(cluster: &DemoCluster, step: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        cluster.check()?;
        match step().await {
            Ok(answer) => return Ok(answer),
            Err(failure) if began.elapsed() > STEP_TIMEOUT => return Err(failure),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

async fn write_first(cluster: &DemoCluster, client: &client::Client) -> Result<()> {
    let failed = |error| Failure::new(Code::Failed, "write to the demo's cluster").because(&error);
    retry(cluster, async || client.put("demo/first", "written").await.map_err(failed)).await
}

/// Fails unless each region of the clients' keys has three voters.
async fn check_voters(client: &client::Client) -> Result<()> {
    let regions = client.regions(KeyRange::ALL).await.unwrap_or_default();
    if !regions.is_empty() && regions.iter().all(|(region, _)| has_three_voters(region)) {
        return Ok(());
    }
    Err(Failure::new(Code::Failed, "the region did not get three voters in time"))
}

fn has_three_voters(region: &Region) -> bool {
    region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count() >= 3
}

/// Waits until `deadline`, or for ever if there is none.
async fn at(deadline: Option<tokio::time::Instant>) {
    match deadline {
        Some(deadline) => drop(timeout_at(deadline, std::future::pending::<()>()).await),
        None => std::future::pending().await,
    }
}

/// Lets clients write for a while, and shows their speed in a line for each second.
async fn run_load(client: &client::Client, duration: Duration) {
    let (load, mut failed_count) = (PlainLoad::sequential("demo/", KEY_COUNT, VALUE_BYTES), 0);
    print_line(&format!("{WRITER_COUNT} clients write {VALUE_BYTES}-byte values:"));
    let print_second = |second: &Second| {
        failed_count += second.error_count();
        if second.is_whole() || second.error_count() > 0 {
            let (rate, p50, p99) = (second.per_second(), 1e3 * second.p50_seconds, 1e3 * second.p99_seconds);
            print_line(&format!(
                "  {rate:>7.0} writes/s   p50 {p50:>6.2} ms   p99 {p99:>6.2} ms   failed {failed_count}"
            ));
        }
    };
    let per_second = load.run(client, WRITER_COUNT, duration, print_second).await;
    print_line(&format!("{per_second:.0} writes/s on average"));
}
