//! `sheaf key watch`.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use client::{Change, Client, Cursor, Edit, KeyMode, KeyRange, Ttl, WatchError, core::txn::Cluster};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::time::timeout;

use super::{Pair, file::EXPIRY_MAX, printer::Printer};
use crate::{
    Code, Endpoints, Failure, Moment, Result,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::KeyspaceArgs,
    print_error,
    request::patiently,
    until::Until,
};

/// The keys that `--scan` reads at a time.
const SCAN_KEYS_MAX: u32 = 256;

/// The least time between two writes of the cursor's file. Each costs an fsync.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The time that the reader gets for the last lines when the command ends.
const LAST_LINES_WAIT: Duration = Duration::from_secs(2);

/// The flags of `key watch`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// Resume at the cursor in this file, if it exists, and keep the cursor there.
    #[arg(long, value_name = "FILE")]
    cursor: Option<PathBuf>,
    /// Print the existing keys first, unless the watch resumes.
    #[arg(long)]
    scan: bool,
    /// Also print progress marks, each with its cursor.
    #[arg(long)]
    progress: bool,
    /// Stop after all changes from before the start of the command. Exit with 0 only then.
    #[arg(long)]
    until_now: bool,
    /// The feed. Default: the oldest one that has all the keys.
    #[arg(long, value_name = "NAME")]
    feed: Option<String>,
    /// The format of keys and values.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    until: Until,
    #[command(flatten)]
    endpoints: Endpoints,
}

/// A watch under way.
struct Watching<'a> {
    args: &'a Args,
    client: Client,
    printer: Printer,
    /// It never passes a change that is not printed.
    cursor: Option<Cursor>,
    /// The cursor behind the changes that are being printed.
    printing: Option<Cursor>,
    has_printed_answer: bool,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let range = args.range.filled(args.key_format)?;
    let cursor = args.cursor.as_deref().map(read_cursor).transpose()?.flatten();
    let (client, printer) = (args.keyspace.client(&args.endpoints.context()?).await?, Printer::start()?);
    let mut watching =
        Watching { args: &args, client, printer, cursor, printing: None, has_printed_answer: false };
    let ended = match args.until.race(Box::pin(watching.watch(range))).await {
        Ok(Some(code)) => watching.cut_off(code).await,
        ended => ended.map(drop),
    };
    let saved = args.save(watching.cursor);
    ended.and(saved).map(|()| Code::Done)
}

impl Watching<'_> {
    /// Prints changes until their reader goes away, or with `--until-now` until it has those of the past.
    async fn watch(&mut self, range: KeyRange) -> Result<()> {
        let args = self.args;
        let mut end = None;
        if args.until_now {
            end = Some(patiently("get a timestamp", async || self.client.timestamp().await).await?);
        }
        let mut watch =
            self.client.watch(range.clone(), self.cursor).in_feed(args.feed.as_deref().unwrap_or_default());
        let mut next_save = Instant::now();
        loop {
            let next = match watch.next().await {
                Err(WatchError::Unavailable(cause)) if self.cursor.is_some() && end.is_none() => {
                    print_error(&format!("WARNING: {cause}. The command keeps trying."));
                    continue;
                }
                next => next?,
            };
            if args.scan && self.cursor.is_none() && !self.scan(range.clone()).await? {
                return self.on_reader_gone();
            }
            let (ts, place) = (next.resolved_ts(), next.cursor.to_string());
            let mark = args.progress.then(|| json!({ "type": "progress", "ts": ts.to_string(), "time": Moment(ts.time().0), "cursor": place }));
            self.printing = Some(next.cursor);
            if !self
                .printer
                .print(next.changes.iter().map(|it| line(it, args.key_format)).chain(mark))
                .await?
            {
                return self.on_reader_gone();
            }
            self.on_printed();
            if end.is_some_and(|end| end <= ts) {
                return Ok(());
            }
            if next_save <= Instant::now() {
                args.save(self.cursor)?;
                next_save = Instant::now() + SAVE_INTERVAL;
            }
        }
    }

    /// Prints the existing keys. Returns false if their reader has gone away.
    async fn scan(&mut self, mut rest: KeyRange) -> Result<bool> {
        let (client, format) = (&self.client, self.args.key_format);
        let has_ttls = client.key_mode() != KeyMode::Txn && !self.args.keyspace.is_txn();
        while !rest.is_empty() {
            let pairs =
                patiently("scan the keys", async || client.scan(rest.clone(), SCAN_KEYS_MAX).await).await?;
            let Some((last, _)) = pairs.last() else { break };
            rest.start_key = [&last[..], &[0]].concat().into();
            let mut ttls = vec![Ttl::Never; pairs.len()];
            if has_ttls {
                let read = async || try_join_all(pairs.iter().map(|(key, _)| client.ttl(key.clone()))).await;
                ttls = patiently("read the TTLs", read).await?;
            }
            let now = Moment::now();
            let lines = pairs.iter().zip(ttls).filter_map(|((key, value), ttl)| match ttl {
                Ttl::Absent => None,
                Ttl::Never => Some(put_line(key, value, None, format)),
                Ttl::Left(left) => {
                    let end = now.0.saturating_add(left.as_secs().saturating_mul(1_000));
                    Some(put_line(key, value, Some(end), format))
                }
            });
            if !self.printer.print(lines).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends a watch whose time is up, or that has got a signal. It fails with `code` unless its work is done.
    async fn cut_off(&mut self, code: Code) -> Result<()> {
        match timeout(LAST_LINES_WAIT, self.printer.finish()).await {
            Ok(Ok(true)) => self.on_printed(),
            Ok(finished) => return finished.and_then(|_| self.on_reader_gone()),
            Err(_) => {
                return Err(Failure::new(
                    code,
                    "the watch has ended with lines that its reader does not take",
                )
                .hint("a run with the same --cursor prints them again"));
            }
        }
        if !self.has_printed_answer {
            let step =
                if self.args.scan && self.cursor.is_none() { "the end of --scan" } else { "any answer" };
            Err(Failure::new(code, format!("the watch has ended before {step}"))
                .hint("give it more time, and check with `sheaf feed list` that a feed has all its keys"))
        } else if self.args.until_now {
            Err(Failure::new(code, "the watch has ended before it has caught up")
                .hint("repeat it with the same --cursor"))
        } else {
            Ok(())
        }
    }

    /// A reader may leave (`| head`), but then the command has not caught up.
    fn on_reader_gone(&self) -> Result<()> {
        let text = "the reader has gone before the watch has caught up";
        (!self.args.until_now).then_some(()).ok_or_else(|| Failure::new(Code::Failed, text))
    }

    fn on_printed(&mut self) {
        if let Some(cursor) = self.printing.take() {
            (self.cursor, self.has_printed_answer) = (Some(cursor), true);
        }
    }
}

fn line(change: &Change, format: KeyFormat) -> Value {
    let mut line = match &change.edit {
        Edit::Put { key, value, expires } => put_line(key, value, expires.map(|end| end.0), format),
        Edit::Delete { key } => json!({ "type": "delete", "key": format.show(key) }),
        Edit::DeleteRange(range) => {
            json!({ "type": "delete_range", "from": format.show(&range.start_key), "to": format.show(&range.end_key) })
        }
    };
    line["encoding"] = json!(format.encoding());
    // A text, because JSON's numbers end at 2^53 in many programs.
    line["ts"] = json!(change.ts.to_string());
    line["time"] = json!(Moment(change.ts.time().0));
    line
}

fn put_line(key: &[u8], value: &[u8], expires_at_millis: Option<u64>, format: KeyFormat) -> Value {
    let mut line = json!(Pair::new(key, value, format));
    line["type"] = json!("put");
    if let Some(end) = expires_at_millis {
        line["expires_at"] = json!(Moment(end.min(EXPIRY_MAX)));
    }
    line
}

fn read_cursor(path: &Path) -> Result<Option<Cursor>> {
    let unreadable = || {
        Failure::new(Code::Usage, format!("{} has no cursor", path.display()))
            .hint("name a new file to begin at the present")
    };
    match fs::read(path).and_then(|bytes| input::text(&bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable().because(&error)),
        Ok(text) => text.trim().parse().map(Some).map_err(|error: WatchError| unreadable().because(&error)),
    }
}

impl Args {
    fn save(&self, cursor: Option<Cursor>) -> Result<()> {
        let Some((path, cursor)) = self.cursor.as_deref().zip(cursor) else { return Ok(()) };
        let write = || -> io::Result<()> {
            let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
            writeln!(file, "{cursor}")?;
            file.as_file().sync_all()?;
            Ok(file.persist(path).map(drop)?)
        };
        write().map_err(|error| {
            Failure::new(Code::Failed, format!("could not write {}", path.display())).because(&error)
        })
    }
}
