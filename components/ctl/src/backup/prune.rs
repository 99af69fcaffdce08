//! `sheaf backup prune`. It needs no cluster.

use std::time::Duration;

use backup::{BackupId, Disposition, Entry, Progress, Pruned, Pruning, Retention, State, Times};

use super::{
    prompt,
    storage::{IfMissing, Place},
    time::exact,
    watch,
};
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
    /// Keep the backups that are at most this much older than the newest intact one, such as 30d.
    #[arg(long, value_name = "DURATION", group = "rule", value_parser = input::duration)]
    keep_within: Option<Duration>,
    /// Remove unfinished backups too. A `backup create` that still runs then fails.
    #[arg(long, group = "rule")]
    unfinished: bool,
    /// Remove this backup, such as a corrupt one.
    #[arg(long, group = "rule")]
    id: Option<BackupId>,
    /// Do not keep backups that an unfinished restore needs. Such a restore may then be impossible to resume.
    #[arg(long, group = "rule")]
    forget_restores: bool,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Required if standard input is not a terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let (repository, progress) = (args.place.open(IfMissing::Fail).await?, Progress::default());
    let retention = Retention {
        last_count: args.keep_last.map(|count| count as usize),
        within: args.keep_within,
        removed: args.id,
        drops_unfinished: args.unfinished,
        forgets_restores: args.forget_restores,
    };
    let pruning = watch(&progress, repository.plan_pruning(retention, &progress)).await??;
    let (mut consequences, has_agreed) = (consequences(&pruning), args.yes);
    let entries = Vec::from_iter(pruning.backups.iter().map(|(entry, _)| entry.clone()));
    let windows = repository.timeline(&entries, Times::Starts).await?.windows;
    if let Some(first) = windows.first().filter(|it| pruning.removed.contains(&it.id)) {
        let end = windows
            .iter()
            .find(|it| pruning.kept.contains(&it.id))
            .map_or_else(|| "now".to_owned(), |it| exact(it.from));
        consequences +=
            &format!("\nThe times from {} to {end} can then no longer be restored", exact(first.from));
    }
    if args.dry_run {
        print_dry_run(&consequences);
        return Ok(Code::Done);
    }
    prompt(move || ask_consent(&consequences, has_agreed)).await?;
    let pruned = watch(&Progress::default(), repository.prune(&pruning)).await??;
    let code = report(&args.place, &pruning, pruned);
    let partial_count = args.place.remove_abandoned_uploads()?;
    if partial_count > 0 {
        print_line(&format!("Removed {} of killed commands.", units::counted(partial_count, "partial file")));
    }
    Ok(code)
}

fn consequences(pruning: &Pruning) -> String {
    let line = |(entry, disposition): &(Entry, Disposition)| {
        let verb = if *disposition == Disposition::Removed { "remove" } else { "keep" };
        let keys = entry.summary.as_ref().map(|it| {
            format!(", {}, {}", units::counted(it.totals.keys, "key"), units::size(it.totals.bytes))
        });
        let reason = match disposition {
            Disposition::Verified => ": it was verified, and is intact".to_owned(),
            Disposition::Restoring(id) => format!(
                ": its restore into cluster {id} has not ended. If that is over, pass --forget-restores"
            ),
            Disposition::Foreign => ": it belongs to another cluster, and only --id removes it".to_owned(),
            Disposition::Kept | Disposition::Removed => String::new(),
        };
        format!(
            "\n  {verb:6}  {}  {}{}{reason}",
            entry.id,
            <&str>::from(entry.state),
            keys.unwrap_or_default()
        )
    };
    let removed_count = pruning.with_disposition(Disposition::Removed).count();
    format!(
        "This keeps {} and removes {}, and the chunks and changes that no kept backup needs{}",
        pruning.backups.len() - removed_count,
        units::counted(removed_count as u64, "backup"),
        pruning.backups.iter().map(line).collect::<String>(),
    )
}

fn report(place: &Place, pruning: &Pruning, pruned: Pruned) -> Code {
    let Pruned { spared, chunk_count, freed_bytes, segment_count, waits_for, unreadable } = pruned;
    let removed = units::counted(
        (pruning.with_disposition(Disposition::Removed).count() - spared.len()) as u64,
        "backup",
    );
    print_line(&format!(
        "Removed {removed} and {}, {}.",
        units::counted(chunk_count, "chunk"),
        units::size(freed_bytes)
    ));
    if segment_count > 0 {
        print_line(&format!(
            "Removed {} of changes from before the oldest backup.",
            units::counted(segment_count, "segment")
        ));
    }
    spared
        .iter()
        .for_each(|id| print_line(&format!("Backup {id} stays, because a restore of it has begun.")));
    let mut code = Code::Done;
    for Entry { id, .. } in
        pruning.with_disposition(Disposition::Kept).filter(|entry| entry.state == State::Corrupt)
    {
        let chunks =
            if unreadable == Some(*id) { ", and all chunks that it may reference are kept" } else { "" };
        print_line(&format!(
            "Backup {id} is CORRUPT{chunks}. To remove it: {} --id {id}",
            place.command("prune")
        ));
        code = Code::Attention;
    }
    for Entry { id, .. } in
        pruning.with_disposition(Disposition::Kept).filter(|it| it.state == State::Unreadable)
    {
        print_line(&format!(
            "Backup {id} is unreadable, so all changes stay, and all chunks that it may reference."
        ));
    }
    let Some(id) = waits_for else { return code };
    print_line(&format!(
        "All chunks stay, because the unfinished backup {id} may need them. Prune again after its end, or with --unfinished."
    ));
    Code::Partial
}
