//! `sheaf backup restore` and `abandon`.

use std::{cell::Cell, time::Duration};

use backup::{
    BackupId, Error, Facts, Manifest, Progress, Relocation, Repository, RestoreOptions, Restored, Stores,
    Tally, Timeline, Times,
};
use tokio::time::timeout;
use types::{Feature, KeyMode, KeyRange, Keyspace, RestoreStage, WallTime, memcomparable, txn::Timestamp};

use super::{
    failure::warn_of_disputes,
    keyspaces, moments, prompt,
    records::{keys_text, restore_text},
    roles::Roles,
    standby,
    storage::{IfMissing, Place, Storage},
    stores::Cluster,
    time::{self, At},
    watch,
};
use crate::{
    Changing, Code, Failure, Result,
    cluster::keys_of,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::{KeyspaceArgs, check_full_form, settings_with},
    print_dry_run, print_error, print_line, units,
    until::Until,
};

/// The longest wait for the repository after a failure, of which it may be the cause.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);

/// The flags of `backup restore`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("exit_after", |arg| arg.requires("follow")))]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// The backup, as `backup list` names it. Default: that of the open restore, or else the newest.
    #[arg(long)]
    id: Option<BackupId>,
    /// Restore the keys as they were at this time, such as "2026-12-31 14:05:09 UTC", "10m ago" or latest. Without a zone the
    /// time is local. It needs the changes that `backup follow` saves.
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    at: Option<At>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    /// Delete the keys that the cluster has in the range. Without this, the range must be empty.
    #[arg(long)]
    replace: bool,
    /// Write the keys of --prefix under this prefix, beside the live ones.
    #[arg(long, value_name = "KEY", requires = "prefix", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    into_prefix: Option<String>,
    /// Make the cluster a standby, and keep it at the newest restorable time. It refuses clients until `backup promote`.
    #[arg(long, conflicts_with_all = ["id", "at", "prefix", "from", "to", "keyspace"])]
    follow: bool,
    #[command(flatten)]
    until: Until,
    /// Refuse unless the backup belongs to the cluster with this id. Default: that of `--expect-cluster`.
    #[arg(long, value_name = "ID")]
    expect_origin: Option<u64>,
    #[command(flatten)]
    changing: Changing,
}

type Restore<'a> = backup::Restore<'a, Storage, Cluster>;

pub(super) async fn run(mut args: Args) -> Result<Code> {
    if !args.follow {
        return restore_once(&args).await;
    }
    args.at = Some(At::Latest);
    let cluster = Cluster::connect(&args.changing.endpoints).await?;
    settings_with(&cluster.status, Feature::Standbys)?;
    let (is_standby, is_up) =
        (cluster.restores().await?.open.is_some_and(|it| it.standby.is_some()), Cell::new(false));
    if is_standby && args.changing.dry_run {
        print_dry_run("The cluster is a standby. This goes on applying the repository's changes");
        return Ok(Code::Done);
    }
    let work = async {
        if !is_standby {
            is_up.set(Box::pin(restore_once(&args)).await.map(|_| true)?);
        }
        if args.changing.dry_run {
            Ok(())
        } else {
            Box::pin(standby::keep(&args.place, &args.changing.endpoints, &is_up)).await
        }
    };
    match args.until.race(work).await? {
        Some(Code::TimedOut) if !is_up.get() => {
            Err(Failure::new(Code::TimedOut, "the standby has not advanced").hint("look at `sheaf status`"))
        }
        Some(_) | None => Ok(Code::Done),
    }
}

/// Returns the exchange of prefixes that the flags ask for. `range` is the stored form of `--prefix`, which may begin with a keyspace.
fn relocation_of(args: &Args, range: &KeyRange, key_mode: KeyMode) -> Result<Option<Relocation>> {
    let Some((own, into)) = args.range.prefix().zip(args.into_prefix.as_deref()) else { return Ok(None) };
    let parse = |text| args.key_format.parse(text).map_err(|reason| Failure::new(Code::Usage, reason));
    let (is_encoded, mut from) = (key_mode != KeyMode::Raw, range.start_key.clone());
    if is_encoded {
        memcomparable::decode_in_place(&mut from);
    }
    let keyspace = &from[..from.len().saturating_sub(parse(own)?.len())];
    let to = client::Bytes::from([keyspace, &parse(into)?].concat());
    if key_mode == KeyMode::Keyspaces && (to.len() < 4 || from.get(..4) != to.get(..4)) {
        return refused("both prefixes must lie in one keyspace", "name it with --keyspace");
    }
    Ok(Some(Relocation { from, to, is_encoded }))
}

async fn restore_once(args: &Args) -> Result<Code> {
    let mut range = args.range.filled(args.key_format)?;
    let repository = args.place.open(IfMissing::Fail).await?;
    let cluster = Cluster::connect(&args.changing.endpoints).await?;
    let ((at, timeline), mut form) = (Box::pin(time_of(args, &repository, &cluster)).await?, Ok(()));
    if args.keyspace.is_named() {
        // The range depends on the backup's names, and an open restore determines the backup.
        let open = cluster.restores().await?.open.map(|open| open.range);
        let whole = Box::pin(prepare(
            args,
            &repository,
            &cluster,
            (open.unwrap_or_default(), None),
            at,
            timeline.clone(),
        ))
        .await?;
        range = Box::pin(keyspaces::stored_range(&args.keyspace, &range, &cluster, &whole)).await?;
    } else if cluster.settings.key_mode != KeyMode::Raw {
        form = check_full_form(&cluster.settings, &range);
        memcomparable::encode_range(&mut range);
    }
    let relocation = relocation_of(args, &range, cluster.settings.key_mode)?;
    let mut restore =
        Box::pin(prepare(args, &repository, &cluster, (range.clone(), relocation), at, timeline)).await?;
    // The backup may have a keyspace that the cluster does not know.
    if form.is_err() && !restore.is_resumed() && !restore.has_keys(&range).await? {
        form?;
    }
    if args.id.is_none() && matches!(args.at, None | Some(At::Latest)) {
        warn_of_later_changes(&repository, &restore).await?;
    }
    if restore.is_complete() {
        return Box::pin(finish(&args.changing, &cluster, &restore)).await;
    }
    let code = warn_of_disputes("the backup", &restore.manifest.disputed_regions(&range));
    let done = Box::pin(carry_out(args, &cluster, &mut restore)).await;
    if done.is_err() && args.changing.can_be_agreed() {
        drop(timeout(WITHDRAW_TIMEOUT, restore.withdraw()).await);
    }
    done.map(|()| code)
}

/// Ends a restore whose command was interrupted while it let clients in. Their writes since then must stay.
async fn finish(changing: &Changing, cluster: &Cluster, restore: &Restore<'_>) -> Result<Code> {
    let id = restore.manifest.id;
    if changing.is_agreed(&format!("The restore of backup {id} has written all keys. This only ends it"))? {
        restore.finish().await.map_err(|error| cluster.failure(error))?;
        print_line(&format!("The restore of backup {id} has ended. This run has written no key."));
    }
    Ok(Code::Done)
}

pub(super) async fn abandon(changing: Changing) -> Result<Code> {
    let cluster = Cluster::connect(&changing.endpoints).await?;
    let seen = cluster.restores().await?;
    let consequences = seen.open.as_ref().map_or_else(
        || "No restore is open, so there is nothing to abandon. Regions that a recovery has left closed serve clients again".to_owned(),
        |open| {
            format!(
                "{} Clients get {} as they are, and `sheaf status` stops reporting it",
                restore_text(open, cluster.settings.key_mode),
                if open.standby.is_some() { "its keys, which may have a PART of some transactions, and its roles, which may be outdated," } else { "them" },
            )
        },
    );
    if changing.is_agreed(&consequences)? {
        backup::abandon(&cluster, &seen).await.map_err(|error| cluster.failure(error))?;
        print_line("No restore is open.");
    }
    Ok(Code::Done)
}

/// Returns the chosen time, with the timeline that was listed for it.
async fn time_of(
    args: &Args,
    repository: &Repository<Storage>,
    cluster: &Cluster,
) -> Result<(Option<Timestamp>, Option<Timeline>)> {
    match args.at {
        None => Ok((None, None)),
        Some(At::Timestamp(at)) => Ok((Some(at), None)),
        Some(At::Time(time)) => {
            let entries = repository.catalog(args.id).await?;
            let timeline = repository.timeline(&entries, Times::At(Timestamp::at(time))).await?;
            // A repeated command may have only the claim of its backup.
            let is_resumed = cluster.restores().await?.open.is_some();
            Ok((Some(timeline.timestamp_of(time)?), (!is_resumed).then_some(timeline)))
        }
        // A repeated command keeps its time, although newer changes may have come.
        Some(At::Latest)
            if args.id.is_none()
                && cluster.restores().await?.open.is_some_and(|it| it.backup_id.contains('@')) =>
        {
            Ok((None, None))
        }
        Some(At::Latest) => {
            let entries = repository.catalog(args.id).await?;
            let timeline = repository.timeline(&entries, Times::Latest).await?;
            let latest = timeline.latest().ok_or(Error::NotCovered(Vec::new()))?;
            let newer = entries
                .iter()
                .rfind(|it| it.summary.as_ref().is_some_and(|it| it.taken_at_millis > latest.0));
            let Some(newer) = newer else { return Ok((Some(Timestamp::at(latest)), Some(timeline))) };
            let text = format!(
                "backup {} is newer than the last saved change, of {}",
                newer.id,
                time::exact(latest)
            );
            refused(&text, "leave out --at to restore that backup, or name the time")
        }
    }
}

/// Warns an operator who wants the newest state, and has left out `--at` or has changes behind a gap.
async fn warn_of_later_changes(repository: &Repository<Storage>, restore: &Restore<'_>) -> Result<()> {
    let reached = restore.options.at.map_or(WallTime(restore.manifest.taken_at_millis), Timestamp::time);
    let saved = repository.newest_segment(None).await?.map(|last| last.to.resolved_ts().time());
    if let Some(saved) = saved.filter(|saved| *saved > reached) {
        print_error(&format!(
            "WARNING: the repository has later changes, up to {}. `sheaf backup list` shows the times that --at can restore.",
            time::exact(saved)
        ));
    }
    Ok(())
}

/// Chooses the backup for a range of stored keys, and checks that the cluster can take it. It changes nothing.
async fn prepare<'a>(
    args: &Args,
    repository: &'a Repository<Storage>,
    cluster: &'a Cluster,
    (range, relocation): (KeyRange, Option<Relocation>),
    at: Option<Timestamp>,
    timeline: Option<Timeline>,
) -> Result<Restore<'a>> {
    let (cluster_id, key_mode) = (cluster.settings.cluster_id.0, cluster.settings.key_mode);
    let options = RestoreOptions {
        id: args.id,
        at,
        timeline,
        fold_bytes_max: None,
        cluster_id,
        range: relocation.as_ref().map_or(range, Relocation::target),
        relocation,
        is_standby: args.follow,
        region_bytes: 0,
        replaces: args.replace,
        is_resumed: false,
    };
    let mut restore = match repository.restore(cluster, options).await {
        Err(Error::NoBackup(id)) => return Err(args.place.no_backup(id)),
        Err(Error::RestoreOpen(other)) => {
            let hint = match other.backup_id.contains('@') {
                _ if other.standby.is_some() => "to end that state: sheaf backup promote REPOSITORY",
                _ if other.stage == RestoreStage::Abandoned => "repeat `sheaf backup abandon`",
                true => {
                    "to continue it, repeat its command without --at and --id. To end it: sheaf backup abandon"
                }
                false => "repeat the command of that restore, or end it: sheaf backup abandon",
            };
            return refused(&format!("another restore is open. {}", restore_text(&other, key_mode)), hint);
        }
        Err(corruption @ Error::Corrupt { .. }) if at.is_some() => return Err(not_restorable(&corruption)),
        prepared => prepared?,
    };
    check_cluster(args, cluster, &restore.manifest)?;
    // The region size will rise with the restored data. Stores split the regions that are filled before that.
    let data_bytes = restore.manifest.totals(&restore.source_range()).bytes;
    restore.options.region_bytes = crate::presplit::region_bytes(&cluster.status, data_bytes);
    Ok(restore)
}

async fn carry_out(args: &Args, cluster: &Cluster, restore: &mut Restore<'_>) -> Result<()> {
    let (id, progress, is_dry_run) = (restore.manifest.id, Progress::default(), args.changing.dry_run);
    let missing = keyspaces::missing(&restore.manifest.origin, &restore.options.range, &cluster.settings)?;
    // A copy beside the live keys changes nobody's rights.
    let roles = match args.into_prefix.is_some() {
        true => Roles::default(),
        false => Roles::plan(&restore.manifest.origin, &restore.earlier_roles, &cluster.settings)?,
    };
    roles.check_within(&restore.manifest.origin, &restore.options.range, &cluster.settings)?;
    if args.changing.can_be_agreed() && restore.claim().await?.is_err() {
        print_error(&format!(
            "WARNING: the repository is read-only, so nothing keeps `backup prune` from removing {id}. Stop its schedule."
        ));
    }
    let work = async {
        if restore.needs_roll() {
            // It has no name, so even a killed command leaves no keys behind.
            restore.roll(tempfile::tempfile().map_err(Error::Scratch)?, &progress).await?;
        }
        restore.facts(is_dry_run, &progress).await
    };
    let facts = match watch(&progress, Box::pin(work)).await? {
        Err(corruption @ Error::Corrupt { .. }) if restore.options.at.is_some() => {
            return Err(not_restorable(&corruption));
        }
        Err(corruption @ Error::Corrupt { .. }) => {
            return Err(Failure::new(
                Code::Failed,
                format!("nothing was done: backup {id} is corrupt: {corruption}"),
            )
            .hint("`sheaf backup verify` shows which backups are intact; name one with --id"));
        }
        facts => facts.map_err(|error| cluster.failure(error))?,
    };
    if facts.going.key_count > 0 && !facts.has_more {
        check_room(cluster, restore, &facts)?;
    }
    let (changing, danger) = (args.changing.clone(), danger(args, &facts));
    let consequences = consequences(cluster, restore, &facts, &missing, &roles);
    if !prompt(move || changing.is_agreed_despite(&consequences, danger.as_deref())).await? {
        return Ok(());
    }
    roles.install(cluster).await?;
    keyspaces::create(cluster, missing).await?;
    let Restored { key_count, data_bytes, written_count } =
        watch(&progress, restore.run(&facts, &progress)).await?.map_err(|error| cluster.failure(error))?;
    if args.follow {
        print_line(&format!(
            "Restored {}, {}. The cluster is a standby.",
            units::counted(key_count, "key"),
            units::size(data_bytes)
        ));
        return Ok(());
    }
    let written =
        restore.is_resumed().then(|| format!(" This run has written {}.", units::count(written_count)));
    print_line(&format!(
        "Restored {}, {}. The range matches backup {id} of {}{}.{}\nSettings are not restored. To see them: {} --id {id}",
        units::counted(key_count, "key"),
        units::size(data_bytes),
        origin_text(cluster, &restore.manifest),
        restore
            .options
            .at
            .map(|at| format!(", with the changes before {}", time::exact(at.time())))
            .unwrap_or_default(),
        written.unwrap_or_default(),
        args.place.command("show"),
    ));
    Ok(())
}

/// Refuses a cluster that cannot take the backup, and clusters that the operator does not expect.
fn check_cluster(args: &Args, cluster: &Cluster, manifest: &Manifest) -> Result<()> {
    let (endpoints, origin) = (&args.changing.endpoints, &manifest.origin.cluster_id);
    if let Some(expected) =
        args.expect_origin.or(endpoints.expect_cluster).filter(|expected| expected.to_string() != *origin)
    {
        let text = format!("backup {} belongs to cluster {origin}, not {expected}", manifest.id);
        return refused(&text, "name another repository, or that cluster with --expect-origin");
    }
    if args.follow && *origin == cluster.settings.cluster_id.0.to_string() {
        return refused(
            "the repository has the backups of this very cluster",
            "name the standby with --addr",
        );
    }
    let (wanted, keys) =
        (&manifest.origin.keys, cluster.status.settings.as_ref().map(keys_of).unwrap_or_default());
    if *wanted != keys {
        return refused(
            &format!("the backup has {wanted} keys, and the cluster {keys}"),
            &format!("initialise a cluster with: sheaf init --keys {wanted}"),
        );
    }
    Ok(())
}

/// Refuses a backup that cannot fit, even if stores compress it as well as the repository, and free the keys that go.
fn check_room(cluster: &Cluster, restore: &Restore<'_>, facts: &Facts) -> Result<()> {
    let live = cluster.status.stores.iter().filter(|view| view.is_alive);
    let Some(disks) =
        live.map(|view| view.stats.filter(|it| it.capacity_bytes > 0)).collect::<Option<Vec<_>>>()
    else {
        return Ok(());
    };
    let free_bytes: u64 = disks.iter().map(|disk| types::StoreLoad::from(*disk).room_bytes()).sum();
    let replica_count = u64::from(cluster.settings.voter_count).min(disks.len() as u64);
    let Some(room) = free_bytes.checked_div(replica_count).map(|free| free + facts.going.data_bytes) else {
        return Ok(());
    };
    let totals = restore.manifest.totals(&restore.options.range);
    let needed = totals
        .stored_bytes
        .min(totals.bytes)
        .saturating_sub(totals.bytes.saturating_sub(facts.coming.data_bytes));
    if needed > room {
        let text = format!(
            "each replica of the keys needs at least {}, and the stores have space for {}",
            units::size(needed),
            units::size(room)
        );
        return refused(&text, "add stores or space, or restore a part with --prefix");
    }
    Ok(())
}

fn consequences(
    cluster: &Cluster,
    restore: &Restore<'_>,
    facts: &Facts,
    missing: &[Keyspace],
    roles: &Roles,
) -> String {
    let (manifest, settings) = (&restore.manifest, &cluster.settings);
    let amount = |tally: Tally| {
        format!("{} ({})", units::counted(tally.key_count, "key"), units::size(tally.data_bytes))
    };
    let rolled = |at: WallTime| {
        format!("It is rolled forward to {}, which is {}.", time::exact(at), crate::Moment(at.0).rfc3339())
    };
    let is_empty = facts.coming.key_count == 0;
    let head = format!(
        "This {} {} from backup {} of {}, into cluster {}. {}",
        if restore.is_resumed() { "resumes restoring" } else { "restores" },
        keys_text(&restore.options.range, settings.key_mode),
        manifest.id,
        origin_text(cluster, manifest),
        settings.cluster_id,
        restore.options.at.map(Timestamp::time).map_or_else(|| moments(manifest), rolled),
    );
    let lines = [
        Some(head),
        restore.options.relocation.as_ref().map(|it| format!("In the backup they are {}.", keys_text(&it.source(), settings.key_mode))),
        restore.passed_over.map(|id| {
            format!(
                "The newer backup {id} has no manifest: it is running, was interrupted, or has lost that object."
            )
        }),
        restore.options.replaces.then(|| {
            format!("It DELETES {}{}.", if facts.has_more { "at least " } else { "" }, amount(facts.going))
        }),
        Some(format!(
            "It writes {}{}.",
            amount(facts.coming),
            if facts.is_verified { "" } else { ", less those that have expired" }
        )),
        is_empty.then(|| "The backup has NO key in this range.".to_owned()),
        (is_empty && settings.key_mode == KeyMode::Keyspaces)
            .then(|| r"Without --keyspace, a key begins with its kind and its keyspace, as in r\x00\x00\x01user/.".to_owned()),
        keyspaces::plan(&manifest.origin, missing),
        roles.line(),
        Some(match settings.cluster_version.has(Feature::ClosedRanges) {
            true if restore.options.is_standby => "The cluster refuses clients until `sheaf backup promote`".to_owned(),
            true => "The range refuses clients until the end".to_owned(),
            false => "Stop the clients of the range: stores refuse them only from cluster version 5 on".to_owned(),
        }),
    ];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

/// Returns the loss that an operator has hardly meant.
fn danger(args: &Args, facts: &Facts) -> Option<String> {
    let going = (facts.going.key_count > 0).then(|| units::counted(facts.going.key_count, "key"))?;
    if facts.coming.key_count == 0 {
        return Some(format!("this replaces {going} with nothing"));
    }
    args.range
        .has_empty_bound()
        .then(|| format!("an empty key, as from an unset variable, means no bound: this deletes {going}"))
}

fn origin_text(cluster: &Cluster, manifest: &Manifest) -> String {
    let origin = input::escaped(&manifest.origin.cluster_id);
    if origin == cluster.settings.cluster_id.0.to_string() {
        "this cluster".to_owned()
    } else {
        format!("ANOTHER cluster, {origin}")
    }
}

fn not_restorable(corruption: &Error) -> Failure {
    Failure::new(Code::Failed, format!("nothing was done: this time needs a corrupt object: {corruption}"))
        .hint("`sheaf backup verify` shows the times that can be restored; name one with --at")
}

fn refused<T>(text: &str, hint: &str) -> Result<T> {
    Err(Failure::new(Code::Refused, format!("nothing was done: {text}")).hint(hint))
}
