//! `sheaf key copy` and `key compare`. Both read the source and this cluster side by side, and a copy writes what differs. So it needs
//! no record of its progress, and every run that ends leaves one snapshot of the source.

mod follow;
mod own;
mod source;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

use backup::Reader;
use client::{Bytes, Client, KeyRange, core::Work};
use futures::TryStreamExt;
use serde_json::json;
use types::{StoredPair, WallTime, size::KEY_BYTES_MAX};

use self::{
    own::Own,
    source::{Page, Snapshot, Source, SourceArgs, System},
};
use crate::{
    Changing, Code, Context, Failure, Result,
    backup::{parse_rate, stores::Cluster},
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::KeyspaceArgs,
    output::{Answer, Reading},
    print_error, print_line,
    request::patiently,
    table::{Column::Left, Table},
    units,
    until::Until,
};

/// The pages under way.
const PAGES_MAX: usize = 4;
/// Both systems round TTLs, and a page takes time.
const EXPIRY_SLACK_MS: u64 = 10_000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The keys of both commands.
#[derive(Debug, clap::Args)]
struct Subject {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    /// Maximum bytes of keys and values to read from the source in a second, such as 32MiB; 0 for no limit.
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = parse_rate)]
    rate: u64,
}

/// The flags of `key copy`.
#[derive(Debug, clap::Args)]
pub struct CopyArgs {
    #[command(flatten)]
    subject: Subject,
    /// Allow keys in the range here: overwrite those that differ, and delete those that the source lacks. A repeated copy needs it.
    #[arg(long)]
    replace: bool,
    /// Go on with the changes of etcd or Sheaf after the copy, and show the lag. Sheaf needs a feed of the keys.
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    until: Until,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `key compare`.
#[derive(Debug, clap::Args)]
pub struct CompareArgs {
    #[command(flatten)]
    subject: Subject,
    /// Maximum number of keys to name. All are counted.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    reading: Reading,
}

/// A range in both clusters.
struct Sides {
    source: Source,
    own: Own,
    /// The first key that this cluster had in the range.
    first_key: Option<Bytes>,
    range: KeyRange,
    bytes_per_second: u64,
    format: KeyFormat,
    tally: Cell<Tally>,
    /// True once a key is copied without its TTL, because this cluster has none.
    has_lost_ttl: Cell<bool>,
    /// The exit code for the replicas that were read.
    soundness: Cell<Code>,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    read_count: u64,
    read_bytes: u64,
    written_count: u64,
    deleted_count: u64,
}

/// A key that differs: how, and the source's pair.
type Differences = BTreeMap<Bytes, (&'static str, Option<StoredPair>)>;

pub(super) async fn copy(args: CopyArgs) -> Result<Code> {
    let system = args.subject.source.system;
    if args.follow && system == System::Tikv {
        return Err(Failure::new(Code::Usage, "--follow cannot read the changes of TiKV")
            .hint("repeat the copy with --replace"));
    }
    let sides = Box::pin(args.subject.connect(&args.changing.endpoints.context()?)).await?;
    let first = sides.first_key.clone();
    if let Some(key) = first.as_ref().filter(|_| !args.replace) {
        let text = format!(
            "nothing was done: the cluster has keys in the range, such as \"{}\"",
            sides.format.show(key)
        );
        return Err(Failure::new(Code::Refused, text)
            .hint("to make them equal to those of the source, pass --replace"));
    }
    let mut consequences = "The keys of the range are copied from the source, which is only read".to_owned();
    consequences
        .extend(first.as_ref().map(|_| ". It overwrites keys here, and DELETES those that the source lacks"));
    consequences.extend(
        (system == System::Etcd).then_some(
            "\nRevisions, versions, leases and users of etcd are not copied. A lease becomes a TTL",
        ),
    );
    consequences.extend((system == System::Etcd && args.follow).then_some(", but only without --follow"));
    let is_void =
        sides.source.pages(sides.range.clone(), sides.source.snapshot(&sides.range, false).await?, 0);
    let is_void = Box::pin(is_void).try_next().await?.is_none_or(|page| page.pairs.is_empty());
    let danger = first.filter(|_| is_void).map(|_| "the source has no key in this range");
    if !args.changing.is_agreed_despite(&consequences, danger)? {
        return Ok(Code::Done);
    }
    let is_whole = Cell::new(false);
    let work = async {
        if args.follow {
            return Box::pin(follow::run(&sides, &is_whole)).await;
        }
        Box::pin(sides.copy(sides.source.snapshot(&sides.range, true).await?))
            .await
            .map(|()| is_whole.set(true))
    };
    let hint = "repeat the command with --replace: it writes only what is missing";
    let stopped = args
        .until
        .race(work)
        .await
        .map_err(|failure| if failure.may_pass() { failure.hint(hint) } else { failure })?;
    if let Some(code) = stopped.filter(|_| !is_whole.get()) {
        return Err(Failure::new(code, "the copy is not complete").hint(hint));
    }
    Ok(if sides.has_lost_ttl.get() { Code::Attention } else { sides.soundness.get() })
}

pub(super) async fn compare(CompareArgs { subject, limit, reading }: CompareArgs) -> Result<Code> {
    let answer = async |context: &Context| {
        let sides = Box::pin(subject.connect(context)).await?;
        let (named, count) = (RefCell::new(BTreeMap::new()), Cell::new(0));
        let note = async |differences: Differences, _, _| {
            count.update(|count| count + differences.len() as u64);
            let mut named = named.borrow_mut();
            named.extend(differences.into_iter().map(|(key, (how, _))| (key, how)));
            while named.len() > limit {
                named.pop_last();
            }
            Ok(())
        };
        Box::pin(sides.walk(sides.source.snapshot(&sides.range, true).await?, note)).await?;
        let rows = Vec::from_iter(named.take().into_iter().map(|(key, how)| (sides.format.show(&key), how)));
        let (read_count, count) = (sides.tally.get().read_count, count.get());
        let head = match count {
            0 => format!("Both have the same {}.", units::counted(read_count, "key")),
            count => format!(
                "The clusters differ in {}. The source has {}.",
                units::counted(count, "key"),
                units::count(read_count)
            ),
        };
        let keys =
            Vec::from_iter(rows.iter().map(
                |(key, how)| json!({ "key": key, "encoding": sides.format.encoding(), "difference": how }),
            ));
        let omitted_count = count - rows.len() as u64;
        Ok(Answer::new(
            "sheaf.key.compare/v1",
            json!({ "source_keys": read_count, "differing": count, "keys": keys }),
            head,
        )
        .table(
            "keys",
            Table::new(
                [Left("KEY"), Left("DIFFERENCE")],
                rows.into_iter().map(|(key, how)| [key.into(), how.into()]),
            ),
        )
        .lacking(
            (omitted_count > 0)
                .then(|| format!("{} more are left out: raise --limit.", units::count(omitted_count))),
        )
        .code_if(sides.soundness.get() != Code::Done, sides.soundness.get())
        .code_if(count > 0, Code::Attention))
    };
    reading.show(answer).await
}

impl Subject {
    async fn connect(&self, context: &Context) -> Result<Sides> {
        let range = self.range.filled(self.key_format)?;
        let own = Box::pin(Own::connect(context, &self.keyspace)).await?;
        let first_key =
            patiently("read the keys", async || own.client.scan_keys(range.clone(), 1).await).await?.pop();
        let source = Box::pin(self.source.connect(&self.keyspace)).await?;
        if matches!(&source, Source::Regions(keys) if keys.client.cluster_id() == own.client.cluster_id()) {
            return Err(Failure::new(Code::Refused, "nothing was done: the source is this cluster")
                .hint("name the target with --addr"));
        }
        Ok(Sides {
            source,
            own,
            first_key,
            range,
            bytes_per_second: self.rate,
            format: self.key_format,
            tally: Cell::default(),
            has_lost_ttl: Cell::default(),
            soundness: Cell::new(Code::Done),
        })
    }
}

impl Sides {
    async fn copy(&self, snapshot: Snapshot) -> Result<()> {
        self.tally.take();
        let loading = self.own.client.for_loading();
        let write = async |differences: Differences, was_empty: bool, read_at| {
            let changes = differences.into_iter().map(|(key, (_, pair))| (key, pair));
            self.write(if was_empty { &loading } else { &self.own.client }, changes, read_at).await
        };
        self.walk(snapshot, write).await?;
        let Tally { read_count, read_bytes, written_count, deleted_count, .. } = self.tally.get();
        let (keys, [written, deleted]) =
            (units::counted(read_count, "key"), [written_count, deleted_count].map(units::count));
        print_line(&format!(
            "Copied {keys}, {}. This run has written {written}, and deleted {deleted}.",
            units::size(read_bytes)
        ));
        Ok(())
    }

    /// Hands the differences of all keys to `take`, in parts. It also learns whether this cluster had no key in the part, and when that was read.
    async fn walk(
        &self,
        snapshot: Snapshot,
        take: impl AsyncFn(Differences, bool, WallTime) -> Result<()>,
    ) -> Result<()> {
        let (mut shown_at, take) = (Instant::now(), &take);
        let pages =
            self.source.pages(self.range.clone(), snapshot, self.bytes_per_second).inspect_ok(|page| {
                self.tally.update(|it| Tally {
                    read_count: it.read_count + page.pairs.len() as u64,
                    read_bytes: it.read_bytes + page.size_bytes(),
                    ..it
                });
                if shown_at.elapsed() >= PROGRESS_INTERVAL {
                    let Tally { read_count, read_bytes, .. } = self.tally.get();
                    let (keys, key) =
                        (units::counted(read_count, "key"), self.format.show(&page.range.start_key));
                    print_error(&format!("{keys}  {}  at \"{key}\"", units::size(read_bytes)));
                    shown_at = Instant::now();
                }
            });
        let reader = self.own.pinned.reader(&self.range);
        let walked = pages
            .try_for_each_concurrent(PAGES_MAX, |page| Box::pin(self.compare_page(page, &reader, take)))
            .await;
        reader.close().await;
        walked?;
        let (here, there) =
            (self.own.pinned.judge("this cluster", &reader).await?, Box::pin(self.source.judge()).await?);
        self.soundness.set(if there == Code::Done { here } else { there });
        Ok(())
    }

    async fn compare_page(
        &self,
        page: Page,
        reader: &Reader<'_, Cluster>,
        take: &impl AsyncFn(Differences, bool, WallTime) -> Result<()>,
    ) -> Result<()> {
        let (mut wanted, mut rest) =
            (page.pairs.into_iter().peekable(), Some(self.own.pinned.stored(&page.range)));
        while let Some(range) = rest.filter(|range| !range.is_empty()) {
            let (here, behind) = self.own.page(reader, range).await?;
            rest = behind.filter(|range| !range.is_empty());
            let is_due =
                |pair: &StoredPair| rest.is_none() || here.last().is_some_and(|last| pair.key <= last.key);
            let theirs = std::iter::from_fn(|| wanted.next_if(is_due));
            take(differences(theirs, &here, page.read_at), here.is_empty(), page.read_at).await?;
        }
        Ok(())
    }

    /// Gives each key its pair, or deletes it.
    async fn write(
        &self,
        client: &Client,
        changes: impl IntoIterator<Item = (Bytes, Option<StoredPair>)>,
        now: WallTime,
    ) -> Result<()> {
        let (mut pairs, mut keys, mut tally) = (Vec::new(), Vec::new(), Tally::default());
        let mut ttl_count = 0;
        for (key, pair) in changes {
            let Some(mut pair) = pair.and_then(|pair| pair.into_pair(now)) else {
                keys.push(key);
                continue;
            };
            if key.len() > KEY_BYTES_MAX {
                let text = format!(
                    "a key of the source has over {KEY_BYTES_MAX} bytes. It begins with \"{}\"",
                    self.format.show(&key[..64])
                );
                return Err(Failure::new(Code::Refused, text)
                    .hint("copy the ranges before and behind it, with --from and --to"));
            }
            ttl_count += u64::from(pair.ttl_seconds > 0);
            pair.ttl_seconds *= u64::from(self.own.has_ttls());
            pairs.push(pair);
        }
        (tally.written_count, tally.deleted_count) = (pairs.len() as u64, keys.len() as u64);
        for (count, work) in [
            (tally.written_count, Work::BatchPut { pairs }),
            (tally.deleted_count, Work::BatchDelete { keys }),
        ] {
            if count > 0 {
                patiently("write the keys", async || client.run(work.clone()).await).await?;
            }
        }
        if ttl_count > 0 && !self.own.has_ttls() && !self.has_lost_ttl.replace(true) {
            print_error(
                "WARNING: keys with a TTL will not expire here, because transactions have none. `sheaf key compare` names them.",
            );
        }
        self.tally.update(|it| Tally {
            written_count: it.written_count + tally.written_count,
            deleted_count: it.deleted_count + tally.deleted_count,
            ..it
        });
        Ok(())
    }
}

/// A copy expires a little after its original, so a key that is about to expire here is not extra.
fn differences(theirs: impl Iterator<Item = StoredPair>, own: &[StoredPair], now: WallTime) -> Differences {
    let mut own: BTreeMap<_, _> = own.iter().map(|pair| (&pair.key, pair)).collect();
    let end_of = |pair: &StoredPair| pair.expires.map_or(u64::MAX, |end| end.0);
    let mut found = Differences::new();
    for pair in theirs.filter(|pair| pair.is_live(now)) {
        let how = match own.remove(&pair.key) {
            None => "missing",
            Some(here) if here.value != pair.value => "value",
            Some(here) if end_of(here).abs_diff(end_of(&pair)) > EXPIRY_SLACK_MS => "ttl",
            Some(_) => continue,
        };
        found.insert(pair.key.clone(), (how, Some(pair)));
    }
    own.retain(|_, pair| pair.is_live(WallTime(now.0 + EXPIRY_SLACK_MS)));
    found.extend(own.into_keys().map(|key| (key.clone(), ("extra", None))));
    found
}
