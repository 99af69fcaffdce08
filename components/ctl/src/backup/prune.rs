//! `sheaf backup prune`. It needs no cluster.

use std::time::Duration;

use backup::{BackupId, Pruned, Retention};

use super::storage::{IfMissing, Place};
use crate::{Code, Result, ask_consent, print_dry_run, print_line, units};

/// The flags of `backup prune`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("rule").required(true).multiple(true))]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// Keep this number of the newest backups.
    #[arg(long, value_name = "N", group = "rule", value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: Option<u32>,
    /// Keep the backups that are at most this much older than the newest one, such as 30d.
    #[arg(long, value_name = "DURATION", group = "rule", value_parser = input::duration)]
    keep_within: Option<Duration>,
    /// Remove unfinished backups too. A `backup create` that still runs then fails.
    #[arg(long, group = "rule")]
    unfinished: bool,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do it without a question. Needed where standard input is no terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let repository = args.place.open(IfMissing::Fail)?;
    let last_count = args.keep_last.map(|count| count as usize);
    let pruning = repository
        .plan_pruning(Retention { last_count, within: args.keep_within, drops_unfinished: args.unfinished })
        .await?;
    let gone: Vec<_> = pruning.removed.iter().chain(&pruning.dropped).map(BackupId::to_string).collect();
    let (removed, kept) = (units::counted(gone.len() as u64, "backup"), pruning.kept.len());
    let names: String = gone.iter().map(|id| format!("\n  {id}")).collect();
    let consequences =
        format!("This keeps {kept} and removes {removed}, and the chunks that no kept backup needs{names}");
    if args.dry_run {
        print_dry_run(&consequences);
        return Ok(Code::Done);
    }
    ask_consent(&consequences, args.yes)?;
    let Pruned { chunk_count, freed_bytes, waits_for } = repository.prune(&pruning).await?;
    print_line(&format!(
        "Removed {removed} and {}, {}.",
        units::counted(chunk_count, "chunk"),
        units::size(freed_bytes)
    ));
    let Some(id) = waits_for else { return Ok(Code::Done) };
    print_line(&format!(
        "All chunks stay, because the unfinished backup {id} may need them. Prune again after its end, or with --unfinished."
    ));
    Ok(Code::Partial)
}
