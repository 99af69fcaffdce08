//! `sheaf backup repair`. It needs no cluster.

use backup::{Progress, Repaired};
use client::KeyRange;

use super::{
    inspect::unread_lines,
    prompt,
    storage::{IfMissing, Place},
    watch,
};
use crate::{Code, Result, ask_consent, print_dry_run, print_line, units};

/// The flags of `backup repair`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Required if standard input is not a terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

pub(super) async fn run(Args { place, dry_run, yes }: Args) -> Result<Code> {
    let (repository, progress) = (place.open(IfMissing::Fail).await?, Progress::default());
    place.warn_of_other_owner();
    let ids = Vec::from_iter(repository.list().await?.complete);
    if ids.is_empty() {
        return Err(place.no_backup(None));
    }
    let verified = watch(&progress, repository.verify_readable(&ids, &KeyRange::ALL, &progress)).await??;
    unread_lines(&verified, 0).iter().for_each(|line| print_line(line));
    let objects = units::counted(verified.corruption.len() as u64, "corrupt object");
    let consequences = format!(
        "The repository has {objects}. Each corrupt chunk will be replaced from a duplicate, or else marked as corrupt"
    );
    if dry_run {
        print_dry_run(&consequences);
        return Ok(Code::Done);
    }
    prompt(move || ask_consent(&consequences, yes)).await?;
    let Repaired { chunk_count, corrupt } =
        watch(&Progress::default(), repository.repair(&verified)).await??;
    print_line(&format!("Repaired {chunk_count} of {objects}."));
    if corrupt.is_empty() {
        return Ok(if verified.unreadable.is_empty() { Code::Done } else { Code::Attention });
    }
    for id in corrupt {
        print_line(&format!("Backup {id} is CORRUPT. To remove it: {} --id {id}", place.command("prune")));
    }
    print_line("If the cluster still has that data unchanged, take a backup and repeat this command first.");
    Ok(Code::Attention)
}
