//! `sheaf backup create`.

use backup::{
    BackupId, Corruption, CreateOptions, Created, Entry, Error, Guarantee, Progress, Repository, Retention,
    State, Verified,
};
use client::KeyRange;
use proto::placement::{ChangeSettings, LastBackup};
use types::WallTime;

use super::{
    failure::warn_of_disputes,
    moments,
    storage::{IfMissing, Place, Storage},
    stores::Cluster,
    watch,
};
use crate::{Code, Endpoints, Failure, Moment, Result, print_dry_run, print_error, print_line, units};

/// The least rate. Below it a page would take longer than its snapshot lives.
const RATE_MIN: u64 = 64 << 10;

/// The flags of `backup create`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// Do not pause writes. Each region is consistent, but regions are copied at different times.
    #[arg(long)]
    per_region: bool,
    /// Maximum bytes per second to read from the cluster, at least 64KiB; 0 for no limit.
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_rate)]
    rate: u64,
    /// Do not reuse chunks of earlier backups. Use this after `backup verify` has found corruption.
    #[arg(long)]
    full: bool,
    /// Verify the backup before recording it in the cluster. If it reuses a corrupt chunk, take a full backup instead, and repair older backups from it.
    #[arg(long)]
    verify: bool,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    endpoints: Endpoints,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let repository =
        args.place.open(if args.dry_run { IfMissing::Pretend } else { IfMissing::Create }).await?;
    let cluster = Cluster::connect(&args.endpoints).await?;
    let options = CreateOptions {
        origin: cluster.known_origin(),
        now: WallTime(Moment::now().0),
        guarantee: if args.per_region { Guarantee::PerRegion } else { Guarantee::OneInstant },
        bytes_per_second: args.rate,
        is_full: args.full,
    };
    if args.dry_run {
        backup::check_whole(&cluster, &types::KeyRange::ALL).await.map_err(|error| cluster.failure(error))?;
        let (id, is_resumed) = repository.plan_backup(&options).await?;
        let (verb, regions) = (
            if is_resumed { "resumes" } else { "makes" },
            units::counted(cluster.status.region_count, "region"),
        );
        print_dry_run(&format!(
            "This {verb} backup {id} of cluster {}, with {regions}",
            options.origin.cluster_id
        ));
        return Ok(Code::Done);
    }
    let created = Box::pin(make_intact(&repository, &cluster, options, args.verify)).await?;
    print_line(&summary(&created));
    let disputed = created.manifest.disputed_regions(&KeyRange::ALL);
    if !disputed.is_empty() {
        print_line("It can be restored, but neither `backup prune` nor `sheaf status` counts it.");
        return Ok(warn_of_disputes("the backup", &disputed));
    }
    let unread = format!("To verify it: {} --id {}", args.place.command("verify"), created.manifest.id);
    print_line(if args.verify { "It was verified, and is intact." } else { &unread });
    let corrupt_count = count_corrupt(&repository, &cluster, &args.place).await?;
    Ok(record(&cluster, created.manifest.id, created.manifest.taken_at_millis, corrupt_count).await)
}

/// Makes a backup, and a full one in its place if it has inherited a corrupt chunk.
async fn make_intact(
    repository: &Repository<Storage>,
    cluster: &Cluster,
    mut options: CreateOptions,
    verifies: bool,
) -> Result<Created> {
    let (mut created, mut verified) = make(repository, cluster, &options, verifies).await?;
    if let Some(cause) = first_corruption(&verified).filter(|_| !options.is_full) {
        let (id, inherited, progress) = (created.manifest.id, verified, Progress::default());
        print_error(&format!("Backup {id} is CORRUPT: {cause}. A full one follows, and replaces it."));
        options.is_full = true;
        (created, verified) = make(repository, cluster, &options, true).await?;
        repair(repository, &inherited).await?;
        // It would push an older backup out of the retention.
        let retention = Retention { removed: Some(id), ..Retention::default() };
        let removal = async { repository.prune(&repository.plan_pruning(retention, &progress).await?).await };
        if let Err(error) = watch(&progress, removal).await? {
            warn(error, "the replaced backup stays: remove it with `sheaf backup prune --id`");
        }
    }
    let Some(cause) = first_corruption(&verified) else { return Ok(created) };
    repair(repository, &verified).await?;
    Err(cause.into())
}

/// Makes a backup, and reads it back if it `verifies`.
async fn make(
    repository: &Repository<Storage>,
    cluster: &Cluster,
    options: &CreateOptions,
    verifies: bool,
) -> Result<(Created, Verified)> {
    let progress = Progress::default();
    let work = async {
        let created = repository.create(cluster, options, &progress).await?;
        if !verifies {
            return Ok((created, Verified::default()));
        }
        let verified = repository.verify(&[created.manifest.id], &KeyRange::ALL, &progress).await?;
        verified.pruned.first().copied().map_or(Ok((created, verified)), |id| Err(Error::Overtaken(id)))
    };
    watch(&progress, Box::pin(work)).await?.map_err(|error| cluster.failure(error))
}

fn first_corruption(verified: &Verified) -> Option<Error> {
    let Corruption { object, cause, .. } = verified.corruption.first()?;
    Some(Error::Corrupt { object: object.clone(), cause: cause.clone() })
}

/// Replaces or marks the corrupt chunks, which older backups may need too.
async fn repair(repository: &Repository<Storage>, verified: &Verified) -> Result<()> {
    match watch(&Progress::default(), repository.repair(verified)).await? {
        Ok(repaired) => print_error(&format!(
            "Repaired {} of {}.",
            repaired.chunk_count,
            units::counted(verified.corruption.len() as u64, "corrupt object")
        )),
        Err(error) => warn(error, "older backups may be corrupt: run `sheaf backup repair`"),
    }
    Ok(())
}

/// Returns the number of backups that are known to be corrupt, and warns of them.
async fn count_corrupt(repository: &Repository<Storage>, cluster: &Cluster, place: &Place) -> Result<u64> {
    let count = match watch(&Progress::default(), repository.catalog(None)).await? {
        Ok(entries) => corrupt_among(&entries),
        Err(error) => {
            warn(error, "the backup is complete, but the older ones were not checked");
            return Ok(cluster.settings.last_backup.as_ref().map_or(0, |last| last.corrupt_count));
        }
    };
    if count > 0 {
        print_error(&format!(
            "WARNING: the repository has {}: {}",
            units::counted(count, "corrupt backup"),
            place.command("repair")
        ));
    }
    Ok(count)
}

pub(super) fn corrupt_among(entries: &[Entry]) -> u64 {
    entries.iter().filter(|entry| entry.state == State::Corrupt).count() as u64
}

/// Prints an error that does not affect the new backup. Another exit code would make the daily unit repeat the backup.
fn warn(error: Error, hint: &str) {
    print_error(&Failure::from(error).hint(hint).to_string());
}

pub(super) fn summary(Created { manifest, is_resumed, uploaded_bytes }: &Created) -> String {
    let totals = manifest.totals(&KeyRange::ALL);
    let waited = match manifest.guarantee {
        Guarantee::OneInstant => format!(" Writes waited at most {} ms.", manifest.held_millis),
        Guarantee::PerRegion => String::new(),
    };
    format!(
        "Backup {} is {}complete: {}, {} in {}. Uploaded {} of its {}.\n{}{waited}",
        manifest.id,
        if *is_resumed { "resumed and " } else { "" },
        units::counted(totals.keys, "key"),
        units::size(totals.bytes),
        units::counted(totals.regions, "region"),
        units::size(*uploaded_bytes),
        units::size(totals.stored_bytes),
        moments(manifest),
    )
}

/// Tells placement of the backup, which is complete whatever happens here.
pub(super) async fn record(
    cluster: &Cluster,
    id: BackupId,
    taken_at_millis: u64,
    corrupt_count: u64,
) -> Code {
    if cluster.settings.backup_max_age.is_zero() {
        print_line("To be alerted when backups stop: sheaf setting set backup_max_age 26h");
    }
    let last_backup = Some(LastBackup { id: id.to_string(), taken_at_millis, corrupt_count });
    let change = ChangeSettings { last_backup, ..ChangeSettings::default() };
    cluster.change("record the backup in the cluster", change).await.map_or_else(
        |failure| {
            print_error(
                &failure.hint("the backup is complete, but `sheaf status` does not show it").to_string(),
            );
            Code::Partial
        },
        |()| Code::Done,
    )
}

pub(crate) fn parse_rate(text: &str) -> std::result::Result<u64, String> {
    let rate = input::size(text.trim().trim_end_matches("/s"))?;
    if (1..RATE_MIN).contains(&rate) {
        Err("it is below 64KiB: write a unit, as in 32MiB".to_owned())
    } else {
        Ok(rate)
    }
}
