//! `sheaf backup restore` and `abandon`.

use backup::{BackupId, Manifest, Progress, Reader, Repository, RestoreOptions, Restored};
use client::{Bytes, KeyRange};
use proto::placement::ChangeSettings;
use types::{Feature, KeyMode, OpenRestore, memcomparable};

use super::{
    moments,
    records::{keys_text, restore_text},
    storage::{Place, Storage},
    stores::Cluster,
    watch,
};
use crate::{
    Changing, Code, Failure, Result,
    cluster::keys_of,
    key_format::{KeyFormat, RangeArgs},
    print_line, units,
};

/// The size of regions in a cluster whose stores split none by themselves.
const REGION_BYTES_DEFAULT: u64 = 96 << 20;

/// The flags of `backup restore`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// The backup, as `backup list` names it.
    #[arg(long)]
    id: Option<BackupId>,
    #[command(flatten)]
    range: RangeArgs,
    /// The form of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    /// Delete the keys that the cluster has in the range. Without this, the range must be empty.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    changing: Changing,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let range = args.range.filled(args.key_format)?;
    let (repository, manifest) = args.place.find(args.id).await?;
    let cluster = Cluster::connect(&args.changing.endpoints).await?;
    let (backup_id, origin) = (manifest.id.to_string(), manifest.origin.cluster_id.clone());
    let open = OpenRestore { backup_id, origin, range: stored(range, cluster.settings.key_mode), owner: 0 };
    let is_resumed = check_cluster(&cluster, &manifest, &open)?;
    let first_key = if is_resumed { None } else { first_key(&cluster, &open.range).await? };
    if let Some(key) = first_key.as_ref().filter(|_| !args.replace) {
        let text = format!(
            "nothing was done: the cluster has keys in the range, such as \"{}\"",
            KeyFormat::Text.show(key)
        );
        return Err(Failure::new(Code::Refused, text)
            .hint("say --replace to delete them, or name an empty range with --prefix"));
    }
    if !args.changing.is_agreed(&consequences(&manifest, &open.range, is_resumed, args.replace))? {
        return Ok(Code::Done);
    }
    let progress = Progress::default();
    if first_key.is_some() {
        check_objects(&repository, &manifest, &open.range, &progress).await?;
    }
    let begin = ChangeSettings { begun_restore: Some(open.clone().into()), ..ChangeSettings::default() };
    cluster.record("begin the restore", begin).await?;
    // Half of the size at which a store splits leaves room to grow.
    let split_bytes =
        cluster.status.stores.iter().filter_map(|view| view.stats).map(|stats| stats.region_split_bytes);
    let region_bytes = split_bytes.filter(|bytes| *bytes > 0).min().unwrap_or(REGION_BYTES_DEFAULT) / 2;
    let options =
        RestoreOptions { range: open.range.clone(), region_bytes, is_resumed, replaces: args.replace };
    let Restored { key_count, data_bytes, written_count } =
        watch(&progress, repository.restore(&cluster, &manifest, &options, &progress)).await?;
    end(&cluster, open).await?;
    let written = if is_resumed {
        format!(" This run has written {}.", units::count(written_count))
    } else {
        String::new()
    };
    print_line(&format!(
        "Restored {}, {}. The range matches backup {}.{written}\nSettings and roles are not restored. To see them: {} --id {2}",
        units::counted(key_count, "key"),
        units::size(data_bytes),
        manifest.id,
        args.place.command("show"),
    ));
    Ok(Code::Done)
}

pub(super) async fn abandon(changing: Changing) -> Result<Code> {
    let cluster = Cluster::connect(&changing.endpoints).await?;
    let open = cluster.settings.restore.as_deref().cloned();
    let consequences = open.as_ref().map_or_else(
        || "No restore is open, so there is nothing to abandon".to_owned(),
        |open| format!("{} They stay so, and `sheaf status` stops saying it", restore_text(open)),
    );
    if changing.is_agreed(&consequences)? {
        if let Some(open) = open {
            end(&cluster, open).await?;
        }
        print_line("No restore is open.");
    }
    Ok(Code::Done)
}

/// Refuses a cluster that cannot take the backup now. Returns whether this restore has begun there.
fn check_cluster(cluster: &Cluster, manifest: &Manifest, open: &OpenRestore) -> Result<bool> {
    let refused = |text: String, hint: String| {
        Err(Failure::new(Code::Refused, format!("nothing was done: {text}")).hint(hint))
    };
    let (wanted, keys) =
        (&manifest.origin.keys, cluster.status.settings.as_ref().map(keys_of).unwrap_or_default());
    if *wanted != keys {
        return refused(
            format!("the backup has {wanted} keys, and the cluster {keys}"),
            format!("found a cluster with: sheaf init --keys {wanted}"),
        );
    }
    if !cluster.settings.cluster_version.has(Feature::BackupRecords) {
        return refused(
            "a restore needs cluster version 2".to_owned(),
            "run `sheaf upgrade finalize`".to_owned(),
        );
    }
    match cluster.settings.restore.as_deref() {
        Some(other) if other != open => {
            let hint = "repeat the command of that restore, or end it: sheaf backup abandon";
            refused(format!("another restore is open. {}", restore_text(other)), hint.to_owned())
        }
        own => Ok(own.is_some()),
    }
}

/// Returns a range with the bounds that stores compare.
fn stored(mut range: KeyRange, key_mode: KeyMode) -> KeyRange {
    if key_mode != KeyMode::Raw {
        memcomparable::encode_range(&mut range);
    }
    range
}

async fn first_key(cluster: &Cluster, range: &KeyRange) -> Result<Option<Bytes>> {
    let reader = Reader::new(cluster, range.clone());
    let found = Box::pin(reader.first_key()).await;
    reader.close().await;
    Ok(found?)
}

fn consequences(manifest: &Manifest, range: &KeyRange, is_resumed: bool, replaces: bool) -> String {
    format!(
        "This {} {} from backup {}, up to {}. {}\n{}No client may write to the range until the end",
        if is_resumed { "goes on to restore" } else { "restores" },
        keys_text(range),
        manifest.id,
        units::size(manifest.totals(range).bytes),
        moments(manifest),
        if replaces { "The keys that the cluster has there are DELETED. " } else { "" },
    )
}

/// Reads the chunks once before any key is deleted for them.
async fn check_objects(
    repository: &Repository<Storage>,
    manifest: &Manifest,
    range: &KeyRange,
    progress: &Progress,
) -> Result<()> {
    let verified = watch(progress, repository.verify(&[manifest.id], range, progress)).await?;
    verified.damage.first().map_or(Ok(()), |damage| {
        let text = format!(
            "nothing was done: backup {} is damaged: {} {}",
            manifest.id, damage.object, damage.cause
        );
        Err(Failure::new(Code::Failed, text)
            .hint("`sheaf backup verify` shows which backups are sound; name one with --id"))
    })
}

async fn end(cluster: &Cluster, open: OpenRestore) -> Result<()> {
    cluster
        .record(
            "end the restore",
            ChangeSettings { ended_restore: Some(open.into()), ..ChangeSettings::default() },
        )
        .await
}
