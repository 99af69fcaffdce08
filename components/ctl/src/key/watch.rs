//! `sheaf key watch`.

use std::{
    fs,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use client::{Change, Client, Cursor, Edit, KeyRange, WatchError};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Pair, file::EXPIRY_MAX};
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

pub(super) async fn run(args: Args) -> Result<Code> {
    let range = args.range.filled(args.key_format)?;
    let mut cursor = args.cursor.as_deref().map(read_cursor).transpose()?.flatten();
    let client = args.keyspace.client(&args.endpoints.context()?).await?;
    let ended = args.until.run(Box::pin(watch(&args, &client, range, &mut cursor))).await;
    let saved = args.save(cursor);
    ended.and(saved).map(|()| Code::Done)
}

/// Prints changes until their reader goes away. `cursor` never passes a change that is not printed.
async fn watch(args: &Args, client: &Client, range: KeyRange, cursor: &mut Option<Cursor>) -> Result<()> {
    let mut watch = client.watch(range.clone(), *cursor).in_feed(args.feed.as_deref().unwrap_or_default());
    let mut next_save = Instant::now();
    loop {
        let next = match watch.next().await {
            Err(WatchError::Unavailable(cause)) if cursor.is_some() => {
                print_error(&format!("WARNING: {cause}. The command keeps trying."));
                continue;
            }
            next => next?,
        };
        if args.scan && cursor.is_none() && !scan(client, range.clone(), args.key_format).await? {
            return Ok(());
        }
        let (ts, place) = (next.resolved_ts(), next.cursor.to_string());
        let mark = args.progress.then(|| json!({ "type": "progress", "ts": ts.to_string(), "time": Moment(ts.time().0), "cursor": place }));
        if !print(next.changes.iter().map(|change| line(change, args.key_format)).chain(mark))? {
            return Ok(());
        }
        *cursor = Some(next.cursor);
        if next_save <= Instant::now() {
            args.save(*cursor)?;
            next_save = Instant::now() + SAVE_INTERVAL;
        }
    }
}

/// Prints the existing keys. Returns false if their reader has gone away.
async fn scan(client: &Client, mut rest: KeyRange, format: KeyFormat) -> Result<bool> {
    while !rest.is_empty() {
        let pairs =
            patiently("scan the keys", async || client.scan(rest.clone(), SCAN_KEYS_MAX).await).await?;
        let Some((last, _)) = pairs.last() else { break };
        rest.start_key = [&last[..], &[0]].concat().into();
        if !print(pairs.iter().map(|(key, value)| put_line(key, value, format)))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn line(change: &Change, format: KeyFormat) -> Value {
    let mut line = match &change.edit {
        Edit::Put { key, value, .. } => put_line(key, value, format),
        Edit::Delete { key } => json!({ "type": "delete", "key": format.show(key) }),
        Edit::DeleteRange(range) => {
            json!({ "type": "delete_range", "from": format.show(&range.start_key), "to": format.show(&range.end_key) })
        }
    };
    if let Edit::Put { expires: Some(end), .. } = change.edit {
        line["expires_at"] = json!(Moment(end.0.min(EXPIRY_MAX)));
    }
    line["encoding"] = json!(format.encoding());
    // A text, because JSON's numbers end at 2^53 in many programs.
    line["ts"] = json!(change.ts.to_string());
    line["time"] = json!(Moment(change.ts.time().0));
    line
}

fn put_line(key: &[u8], value: &[u8], format: KeyFormat) -> Value {
    let mut line = json!(Pair::new(key, value, format));
    line["type"] = json!("put");
    line
}

/// Returns false if the reader has gone away (`| head`), which is no failure.
fn print(mut lines: impl Iterator<Item = Value>) -> Result<bool> {
    let mut out = BufWriter::new(io::stdout().lock());
    match lines.try_for_each(|line| writeln!(out, "{line}")).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Code::Failed, "could not print the changes").because(&error))
        }
        written => Ok(written.is_ok()),
    }
}

fn read_cursor(path: &Path) -> Result<Option<Cursor>> {
    let unreadable = || {
        Failure::new(Code::Usage, format!("{} has no cursor", path.display()))
            .hint("name a new file to begin at the present")
    };
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable().because(&error)),
        Ok(text) => text
            .trim_start_matches('\u{feff}')
            .trim()
            .parse()
            .map(Some)
            .map_err(|error: WatchError| unreadable().because(&error)),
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
