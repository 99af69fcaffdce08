//! `sheaf backup list`, `show` and `verify`. They need no cluster.

use backup::{
    BackupId, CheckedChanges, Corruption, Entry, Guarantee, Progress, State, Times, Totals, Verified,
};
use client::KeyRange;
use serde::Serialize;
use serde_json::json;

use super::{
    moments,
    storage::{IfMissing, Place},
    time::{exact, spans_json, window_lines},
    watch,
};
use crate::{
    Code, Failure, Moment, Output, Result,
    output::Answer,
    print_error,
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
};

/// The flags of `backup list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    output: Output,
}

/// The flags of `backup show` and `backup verify`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// The backup, as `backup list` names it.
    #[arg(long)]
    id: Option<BackupId>,
    #[command(flatten)]
    output: Output,
}

/// A backup, as answers show it. Only one with a sound manifest has a time, a guarantee and totals.
#[derive(Serialize)]
struct Line {
    id: BackupId,
    state: State,
    taken_at: Option<Moment>,
    guarantee: Option<Guarantee>,
    #[serde(flatten)]
    totals: Option<Totals>,
}

pub(super) async fn list(ListArgs { place, output }: ListArgs) -> Result<Code> {
    let repository = place.open(IfMissing::Fail).await?;
    let answer = async || {
        let entries = repository.catalog(None).await?;
        let lines: Vec<_> = entries.iter().map(Line::of).collect();
        let restores = entries.iter().filter_map(|entry| {
            Some(format!("A restore of {} into cluster {} has not ended.", entry.id, entry.restored_into?))
        });
        let head = units::counted(lines.len() as u64, "backup");
        let windows = repository.timeline(&entries, Times::All).await?.offered();
        let restorable = spans_json(windows.iter().map(|it| (it.from, it.to)));
        let answer =
            Answer::new("sheaf.backup.list/v1", json!({ "backups": lines, "restorable": restorable }), head);
        Ok(answer
            .table("backups", table(&lines))
            .foot(window_lines(&windows))
            .foot(restores)
            .foot([format!("To check their objects: {}", place.command("verify"))]))
    };
    output.show(answer).await
}

pub(super) async fn show(Args { place, id, output }: Args) -> Result<Code> {
    let answer = async || {
        let repository = place.open(IfMissing::Fail).await?;
        let found = repository.list().await?.complete.into_iter().rfind(|own| id.is_none_or(|id| id == *own));
        let manifest = repository.manifest(found.ok_or_else(|| place.no_backup(id))?).await?;
        let entry = repository.catalog(found).await?.pop().ok_or_else(|| place.no_backup(id))?;
        let (line, origin) = (Line::of(&entry), &manifest.origin);
        let head = format!(
            "Backup {} of cluster {}, with {} keys. {}",
            line.id,
            origin.cluster_id,
            origin.keys,
            moments(&manifest)
        );
        let settings = origin.settings.iter().map(|(name, value)| format!("setting {name}: {value}"));
        let roles = origin.roles.iter().map(|(name, role)| format!("role of {name}: {role}"));
        let keyspaces = origin.keyspaces.iter().map(|(name, id)| format!("keyspace {name}: {id}"));
        let mut data = json!(line);
        data["cluster"] = json!(origin);
        data["timestamp"] = json!(manifest.timestamp);
        data["writes_waited_seconds"] = json!(manifest.held_millis as f64 / 1_000.0);
        Ok(Answer::new("sheaf.backup/v1", data, head)
            .table("", table(&[line]))
            .foot(settings.chain(roles).chain(keyspaces).map(|text| input::escaped(&text))))
    };
    output.show(answer).await
}

pub(super) async fn verify(Args { place, id, output }: Args) -> Result<Code> {
    let repository = place.open(IfMissing::Fail).await?;
    let answer = async || {
        let (listing, progress) = (repository.list().await?, Progress::default());
        let is_asked = |own: &BackupId| id.is_none_or(|id| id == *own);
        let mut ids: Vec<_> = listing.complete.into_iter().filter(is_asked).collect();
        let unfinished: Vec<_> = listing.unfinished.into_iter().filter(is_asked).collect();
        let verified =
            watch(&progress, repository.verify_readable(&ids, &KeyRange::ALL, &progress)).await??;
        ids.retain(|id| !verified.pruned.contains(id));
        if ids.is_empty() {
            return Err(place.no_backup(id));
        }
        // The verdict stands in a read-only repository too.
        if let Err(error) = watch(&progress, repository.mark(&verified)).await? {
            print_error(
                &Failure::from(error)
                    .hint("`backup list` and `backup create` do not learn of this result")
                    .to_string(),
            );
        }
        let mut entries = repository.catalog(id).await?;
        let is_lacking = |entry: &&mut Entry| !is_sound(&verified, entry.id);
        entries.iter_mut().filter(is_lacking).for_each(|entry| entry.state = State::Corrupt);
        // One backup is restored without changes.
        let changes =
            watch(&progress, repository.verify_changes(if id.is_none() { &entries } else { &[] }, &progress))
                .await??;
        let disputed: Vec<_> =
            entries.iter().filter(|it| it.state == State::Disputed).map(|it| it.id).collect();
        Ok(verdict(&place, &ids, &unfinished, &disputed, &verified, &changes))
    };
    output.show(answer).await
}

fn verdict(
    place: &Place,
    ids: &[BackupId],
    unfinished: &[BackupId],
    disputed: &[BackupId],
    verified: &Verified,
    changes: &CheckedChanges,
) -> Answer {
    let Verified { chunk_count, stored_bytes, corruption, .. } = verified;
    let corruption = Vec::from_iter(corruption.iter().chain(&changes.corruption));
    let sound: Vec<_> = ids.iter().filter(|id| is_sound(verified, **id)).collect();
    let unread = unread_lines(verified, changes.unreadable_count);
    let (backups, chunks) =
        (units::counted(ids.len() as u64, "backup"), units::counted(*chunk_count, "chunk"));
    let head = match corruption.len() {
        0 if !unread.is_empty() => {
            format!("Intact: {} of {backups}. Some objects are UNREADABLE.", sound.len())
        }
        0 => format!("Intact: {backups} with {chunks}, {}.", units::size(*stored_bytes)),
        count if verified.corruption.is_empty() => format!(
            "CORRUPT: {} of changes. The backups themselves are intact.",
            units::counted(count as u64, "segment")
        ),
        count => format!(
            "CORRUPT: {}. {} of {backups} cannot be fully restored.",
            units::counted(count as u64, "object"),
            ids.len() - sound.len()
        ),
    };
    let row = |corruption: &Corruption| {
        let backups: Vec<_> = corruption.backups.iter().map(BackupId::to_string).collect();
        [corruption.object.clone().into(), backups.join(",").into(), corruption.cause.clone().into()]
    };
    let restorable = spans_json(changes.windows.iter().map(|it| (it.from, it.to)));
    let of_changes = json!({ "segments": changes.segment_count, "restorable": restorable, "gaps": spans_json(changes.gaps.iter().copied()) });
    let gaps = changes.gaps.iter().map(|(from, to)| {
        format!("The times between {} and {} CANNOT be restored.", exact(*from), exact(*to))
    });
    let data = json!({ "sound": sound, "unfinished": unfinished, "disputed": disputed, "chunks": chunk_count, "stored_bytes": stored_bytes, "damage": corruption, "changes": of_changes });
    let remark =
        |id| format!("Backup {id} has no manifest: it is running, was interrupted, or has lost that object.");
    Answer::new("sheaf.backup.verify/v1", data, head)
        .table(
            "damage",
            Table::new([Left("OBJECT"), Left("BACKUPS"), Left("CAUSE")], corruption.iter().copied().map(row)),
        )
        .foot(window_lines(&changes.windows).chain(gaps))
        .code_if(!unread.is_empty(), Code::Attention)
        .foot(unfinished.iter().map(remark).chain(unread))
        .foot(
            disputed.iter().map(|id| format!("Backup {id} may have wrong values: it has a disputed region.")),
        )
        .foot(
            (!corruption.is_empty()).then(|| {
                format!("To make a backup that needs none of them: {} --full", place.command("create"))
            }),
        )
        .foot(
            verified
                .corruption
                .first()
                .map(|_| format!("To repair the others from it: {}", place.command("repair"))),
        )
        .code_if(!unfinished.is_empty() || !disputed.is_empty() || !changes.gaps.is_empty(), Code::Attention)
        .code_if(!corruption.is_empty(), Code::Failed)
}

fn is_sound(verified: &Verified, id: BackupId) -> bool {
    !verified.unreadable.contains(&id) && verified.corruption.iter().all(|it| !it.backups.contains(&id))
}

/// Names what a check could not read.
pub(super) fn unread_lines(verified: &Verified, segment_count: u64) -> Vec<String> {
    let backups =
        verified.unreadable.iter().map(|id| format!("Backup {id} needs an object that cannot be read."));
    let cause = verified.refusal.iter().map(|error| format!("The first such error: {error}"));
    let segments = (segment_count > 0)
        .then(|| format!("{} of changes cannot be read.", units::counted(segment_count, "segment")));
    backups.chain(cause).chain(segments).collect()
}

fn table(lines: &[Line]) -> Table {
    let row = |line: &Line| {
        let total = |cell: fn(Totals) -> Cell| line.totals.map(cell).into();
        let shows =
            line.guarantee.map(|it| if it == Guarantee::OneInstant { "one-instant" } else { "per-region" });
        [
            line.id.to_string().into(),
            <&str>::from(line.state).into(),
            shows.map(Cell::from).into(),
            total(|totals| Cell::count(totals.keys)),
            total(|totals| Cell::size(totals.bytes)),
            total(|totals| Cell::size(totals.stored_bytes)),
            total(|totals| Cell::size(totals.new_bytes)),
            total(|totals| Cell::count(totals.chunks)),
            line.taken_at.map(Cell::moment).into(),
        ]
    };
    let columns = [
        Left("ID"),
        Left("STATE"),
        Left("SHOWS"),
        Right("KEYS"),
        Right("DATA"),
        Right("STORED"),
        Right("NEW"),
        Wide("CHUNKS"),
        Left("TAKEN"),
    ];
    Table::new(columns, lines.iter().map(row))
}

impl Line {
    fn of(Entry { id, state, summary, .. }: &Entry) -> Line {
        Line {
            id: *id,
            state: *state,
            taken_at: summary.as_ref().map(|it| Moment(it.taken_at_millis)),
            guarantee: summary.as_ref().map(|it| it.guarantee),
            totals: summary.as_ref().map(|it| it.totals),
        }
    }
}
