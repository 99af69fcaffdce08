//! `sheaf init`.

use clap::ValueEnum;
use proto::{
    admin::{InitRequest, InitResponse},
    placement::KeysMode,
};

use crate::{
    Code, Context, Endpoints, Result, print_dry_run, print_line,
    status::{Verdict, stores_that_may_fail, verdict_of},
    units,
    wait::{Progress, WaitFlags, Waited},
};

/// The flags of `init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf init --addr 127.0.0.1:20160 --wait-for 3")]
pub struct Args {
    #[command(flatten)]
    endpoints: Endpoints,
    /// The form of clients' keys. It never changes.
    #[arg(long, value_enum, default_value_t = Keys::Raw)]
    keys: Keys,
    /// Wait until N stores are up, and every region has its copies.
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
    /// Any bytes (API V1).
    Raw,
    /// Behind a keyspace (API V2).
    Keyspaces,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    let context = args.endpoints.context()?;
    if args.dry_run {
        print_dry_run(&consequences(&ask(&context, args.keys, true).await?, args.keys));
        return Ok(Code::Done);
    }
    let (cluster_id, was_initialized) = init(&context, args.keys).await?;
    print_line(&if was_initialized {
        format!("cluster {cluster_id} was initialized before")
    } else {
        format!("cluster {cluster_id} is initialized")
    });
    let Some(wanted) = args.wait_for else { return Ok(Code::Done) };
    let look = async || {
        let status = context.status().await?;
        let up = status.stores.iter().filter(|store| store.is_alive).count();
        let copies = status.settings.as_ref().map_or(0, |settings| settings.voter_count as usize).min(wanted);
        let is_whole = up >= wanted
            && verdict_of(&status).0 == Verdict::Healthy
            && stores_that_may_fail(&status) >= copies.saturating_sub(1) / 2;
        Ok(if is_whole {
            Progress::Ended(up)
        } else {
            Progress::Running(format!("{up} of {wanted} stores are up"))
        })
    };
    match args.waiting.watch(look).await? {
        Waited::Ended(up, _) => {
            print_line(&format!("Every region has its copies, on {up} stores. Next: sheaf status"))
        }
        Waited::Left(code) => {
            print_line(&format!(
                "The wait has ended before {wanted} stores had their copies. Stores may still join: sheaf status"
            ));
            return Ok(code);
        }
    }
    Ok(Code::Done)
}

/// Makes the stores a cluster. Returns its id, and true if it was one before.
pub async fn init(context: &Context, keys: Keys) -> Result<(u64, bool)> {
    let answer = ask(context, keys, false).await?;
    Ok((answer.cluster_id, answer.was_initialized))
}

async fn ask(context: &Context, keys: Keys, is_dry_run: bool) -> Result<InitResponse> {
    let mode = match keys {
        Keys::Raw => KeysMode::Raw,
        Keys::Keyspaces => KeysMode::Keyspaces,
    };
    let request = InitRequest { keys: mode.into(), is_dry_run };
    context.ask("initialize the cluster", async |mut admin| admin.init(request).await).await
}

fn consequences(answer: &InitResponse, keys: Keys) -> String {
    if answer.was_initialized {
        return format!("cluster {} was initialized before, and stays as it is", answer.cluster_id);
    }
    format!(
        "A new cluster begins on {}: {}. It has --keys {}, which never changes",
        units::counted(answer.addresses.len() as u64, "store"),
        answer.addresses.join(", "),
        format!("{keys:?}").to_lowercase()
    )
}
