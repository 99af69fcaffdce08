//! `sheaf init`.

use clap::ValueEnum;
use proto::{
    admin::{ClusterStatusResponse, InitRequest, InitResponse},
    placement::KeysMode,
};

use crate::{
    Code, Context, Endpoints, Failure, Result, print_dry_run, print_line, units,
    verdict::{Judgement, Verdict, stores_that_may_fail},
    wait::{Progress, WaitFlags, Waited},
};

/// The words by which stores of every release mark a refusal that ends when all stores of `--join` have started.
const RETRY_ADVICE: &str = "run `sheaf init` again";

/// The flags of `init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf init --addr 127.0.0.1:20160 --wait-for 3")]
pub struct Args {
    #[command(flatten)]
    endpoints: Endpoints,
    /// The kind of keys that clients use. It cannot be changed later.
    #[arg(long, value_enum, default_value_t = Keys::Raw)]
    keys: Keys,
    /// Wait until N stores are up, and every region has its replicas.
    #[arg(long, value_name = "N")]
    wait_for: Option<usize>,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: WaitFlags,
}

/// The form of clients' keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keys {
    /// Raw keys (API V1).
    Raw,
    /// Transactional keys (API V1).
    Txn,
    /// Raw and transactional keys in keyspaces (API V2).
    Keyspaces,
}

impl Keys {
    pub(crate) fn word(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    if args.dry_run {
        print_dry_run(&consequences(&begin(&args).await?.1, args.keys));
        return Ok(Code::Done);
    }
    let mut waiting = args.waiting.clone();
    let may_pass = |failure: &Failure| {
        args.wait_for.is_some() && (failure.may_pass() || failure.to_string().contains(RETRY_ADVICE))
    };
    let (context, InitResponse { cluster_id, was_initialized, .. }) =
        waiting.retry(may_pass, async || begin(&args).await).await?;
    print_line(&if was_initialized {
        format!("cluster {cluster_id} is already initialized")
    } else {
        format!("cluster {cluster_id} is initialized")
    });
    let Some(wanted) = args.wait_for else { return Ok(Code::Done) };
    let look = async || {
        let status = context.status().await?;
        let up = status.stores.iter().filter(|store| store.is_alive).count();
        Ok(if up >= wanted && has_replicas(&status, up) {
            Progress::Ended((up as u64, possible_replicas(&status, up), status.copies_wanted as usize))
        } else {
            Progress::Running(format!("{up} of {wanted} stores are up"))
        })
    };
    match waiting.watch(look).await? {
        Waited::Ended((up, replicas, wanted), _) => {
            let has = if replicas < wanted {
                format!("only {replicas} of its {wanted} replicas")
            } else {
                "its replicas".to_owned()
            };
            print_line(&format!(
                "Every region has {has}, on {}. Next: sheaf status",
                units::counted(up, "store")
            ))
        }
        Waited::Left(code) => {
            print_line(&format!(
                "Stopped waiting before {} had their replicas. Stores may still join: sheaf status",
                units::counted(wanted as u64, "store")
            ));
            return Ok(code);
        }
    }
    Ok(Code::Done)
}

/// Makes one attempt. It has a context of its own, which compares the clusters of the stores that have started so far.
async fn begin(args: &Args) -> Result<(Context, InitResponse)> {
    let context = args.endpoints.context()?;
    if let Some(id) = args.endpoints.expect_cluster
        && !request_init(&context, args.keys, true).await?.was_initialized
    {
        let failure = Failure::new(Code::Refused, format!("these stores belong to no cluster, not to {id}"));
        return Err(failure.hint("correct --addr, or leave out --expect-cluster to initialise a new one"));
    }
    let answer = request_init(&context, args.keys, args.dry_run).await?;
    Ok((context, answer))
}

/// Returns whether every region serves, with as many of its replicas as `up` stores can hold.
fn has_replicas(status: &ClusterStatusResponse, up: usize) -> bool {
    let replicas = possible_replicas(status, up);
    let are_there = match Judgement::of(status).verdict {
        Verdict::Healthy => true,
        Verdict::Degraded => status.copy_count_min as usize >= replicas,
        Verdict::Unavailable => false,
    };
    are_there && stores_that_may_fail(status) >= replicas.saturating_sub(1) / 2
}

/// Returns the number of replicas that placement makes on `up` stores. It is odd.
fn possible_replicas(status: &ClusterStatusResponse, up: usize) -> usize {
    up.min(status.copies_wanted as usize).saturating_sub(1) | 1
}

/// Makes the stores a cluster. Returns its id, and true if it was one before.
pub async fn init(context: &Context, keys: Keys) -> Result<(u64, bool)> {
    let answer = request_init(context, keys, false).await?;
    Ok((answer.cluster_id, answer.was_initialized))
}

async fn request_init(context: &Context, keys: Keys, is_dry_run: bool) -> Result<InitResponse> {
    let mode = match keys {
        Keys::Raw => KeysMode::Raw,
        Keys::Txn => KeysMode::Txn,
        Keys::Keyspaces => KeysMode::Keyspaces,
    };
    let request = InitRequest { keys: mode.into(), is_dry_run };
    context.request("initialize the cluster", async |mut admin| admin.init(request).await).await
}

fn consequences(answer: &InitResponse, keys: Keys) -> String {
    if answer.was_initialized {
        return format!("cluster {} is already initialized, and stays as it is", answer.cluster_id);
    }
    format!(
        "This creates a cluster on {}: {}. It has --keys {}, which never changes",
        units::counted(answer.addresses.len() as u64, "store"),
        answer.addresses.join(", "),
        keys.word()
    )
}
