//! Every kind of file in a data directory is deleted, emptied, or replaced by an older copy. The store has every acknowledged
//! write afterwards, or ends and names the file. It is the only one, so no other replica hides a loss.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, key, value};

/// Files by their folder and a part of their name, which a message must have too.
#[derive(Clone, Copy, Debug)]
struct Kind(&'static str, &'static str);

/// The kinds on which a store relies. It needs no file of any other kind.
const KINDS: [Kind; 12] = [
    Kind("", "SHEAF"),
    Kind("", "log.synced"),
    Kind("", "kv.synced"),
    Kind("log", "CURRENT"),
    Kind("log", "MANIFEST"),
    Kind("log", ".sst"),
    Kind("log", ".log"),
    Kind("kv", "CURRENT"),
    Kind("kv", "MANIFEST"),
    Kind("kv", ".sst"),
    Kind("log", ""),
    Kind("kv", ""),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Delete,
    Empty,
    Older,
}

const HARMS: [Harm; 3] = [Harm::Delete, Harm::Empty, Harm::Older];

/// The number of keys that are written between two steps.
const BATCH: u64 = 20;

struct Lone {
    cluster: Cluster,
    key_count: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_lost_after_a_kill_loses_no_write() -> Result<()> {
    let mut lone = Lone::with_history().await?;
    lone.cluster.kill(0)?;
    lone.harm_each_kind().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_lost_after_a_clean_stop_loses_no_write() -> Result<()> {
    let mut lone = Lone::with_history().await?;
    lone.stop()?;
    lone.harm_each_kind().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_store_notices_a_lost_file() -> Result<()> {
    let mut lone = Lone::with_history().await?;
    lone.compact().await?;
    lone.cluster.kill(0)?;
    let (whole, key_count) = (lone.keep("whole")?, lone.key_count);
    for (kind, harm) in cases() {
        copy(&whole, lone.cluster.data_dir(0))?;
        lone.key_count = key_count;
        ensure!(lone.start().await?.is_none());
        lone.move_on().await?;
        let said_before = lone.cluster.log(0).len();
        if !lone.harm(kind, harm)? {
            lone.cluster.kill(0)?;
            continue;
        }
        // The next write overwrites a note, often before the store looks at it.
        if let Some(Kind(folder, name)) =
            kind.filter(|kind| harm == Harm::Delete || !kind.1.ends_with("synced"))
        {
            eventually(&format!("a word on {kind:?} after {harm:?}"), TIMEOUT, async || {
                let said = lone.cluster.log(0).split_off(said_before);
                let is_named = |line: &&str| line.contains(&format!("/{folder}")) && line.contains(name);
                said.lines().find(is_named).map(drop).context(said.clone())
            })
            .await?;
        }
        let has_ended = lone.cluster.log(0)[said_before..].contains("cannot continue");
        if has_ended {
            ensure!(lone.cluster.wait(0)?.code() == Some(1));
        } else {
            lone.write().await?;
            lone.cluster.kill(0)?;
        }
        match lone.start().await.with_context(|| format!("{kind:?}, {harm:?}"))? {
            Some(said) => ensure!(has_ended, "{kind:?}, {harm:?}: it went on, and does not start: {said}"),
            None => lone.cluster.kill(0)?,
        }
    }
    Ok(())
}

/// The directory is whole, so only the other stores know that it is old.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_from_before_the_last_start_is_refused() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let (older, data_dir) = (cluster.folder().join("older"), cluster.data_dir(0).to_owned());
    cluster.kill(0)?;
    copy(&data_dir, &older)?;
    cluster.resume(0).await?;
    cluster.whole(3).await?;
    cluster.stop(0).await?;
    copy(&older, &data_dir)?;
    cluster.spawn(0)?;
    eventually("the store to end", TIMEOUT, async || cluster.try_wait(0)?.map(drop).context("it runs"))
        .await?;
    ensure!(cluster.log(0).contains("is an older copy"), "{}", cluster.log(0));
    Ok(())
}

/// Returns each kind with each harm. `None` stands for all other files together.
fn cases() -> impl Iterator<Item = (Option<Kind>, Harm)> {
    KINDS.map(Some).into_iter().chain([None]).flat_map(|kind| HARMS.map(|harm| (kind, harm)))
}

impl Lone {
    /// Returns a store with tables in both engines, and with writes that only its write-ahead log has.
    async fn with_history() -> Result<Lone> {
        let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
        let mut lone = Lone { cluster, key_count: 0 };
        lone.write().await?;
        lone.stop()?;
        ensure!(lone.start().await?.is_none());
        lone.move_on().await?;
        Ok(lone)
    }

    /// Takes the older copy. Then it flushes and writes, so that the files change.
    async fn move_on(&mut self) -> Result<()> {
        self.write().await?;
        self.cluster.signal(0, Signal::STOP)?;
        self.keep("older")?;
        self.cluster.signal(0, Signal::CONT)?;
        self.write().await?;
        self.cluster.sheaf("region compact 2 --yes", 0).await?;
        self.write().await
    }

    /// Flushes until a compaction is due, and waits for its end. Otherwise a later flush may begin one, which replaces the harmed
    /// tables by a sound one, and leaves nothing to notice.
    async fn compact(&mut self) -> Result<()> {
        let kv = self.cluster.data_dir(0).join("kv");
        let tables = || {
            let files = fs::read_dir(&kv)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
            anyhow::Ok(Vec::from_iter(
                files.into_iter().filter(|it| it.extension().is_some_and(|it| it == "sst")),
            ))
        };
        let first = tables()?.into_iter().min().context("a table")?;
        eventually("a compaction", TIMEOUT, async || {
            self.write().await?;
            if first.exists() {
                self.cluster.sheaf("region compact 2 --yes", 0).await?;
                bail!("{:?} are not compacted", tables()?);
            }
            Ok(())
        })
        .await
    }

    async fn write(&mut self) -> Result<()> {
        let pairs = (self.key_count..self.key_count + BATCH).map(|number| (key(number), value(number, 64)));
        self.cluster.client().await?.batch_put(pairs).await?;
        self.key_count += BATCH;
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        self.cluster.signal(0, Signal::TERM)?;
        ensure!(self.cluster.wait(0)?.success());
        Ok(())
    }

    fn keep(&self, name: &str) -> Result<PathBuf> {
        let kept = self.cluster.folder().join(name);
        copy(self.cluster.data_dir(0), &kept).map(|()| kept)
    }

    async fn harm_each_kind(&mut self) -> Result<()> {
        let (whole, mut refusal_count) = (self.keep("whole")?, 0);
        for (kind, harm) in cases() {
            copy(&whole, self.cluster.data_dir(0))?;
            if !self.harm(kind, harm)? {
                continue;
            }
            let Some(said) = self.start().await.with_context(|| format!("{kind:?}, {harm:?}"))? else {
                self.cluster.kill(0)?;
                continue;
            };
            let Kind(folder, name) =
                kind.with_context(|| format!("{harm:?} of a file that it does not need: {said}"))?;
            let words = [&format!("/{folder}"), name, "hint: keep this data directory"];
            ensure!(words.iter().all(|words| said.contains(words)), "{kind:?}, {harm:?}: {said}");
            refusal_count += 1;
        }
        ensure!(refusal_count > KINDS.len(), "only {refusal_count} refusals");
        Ok(())
    }

    /// Harms the files of a kind. Returns whether any has changed.
    fn harm(&self, kind: Option<Kind>, harm: Harm) -> Result<bool> {
        let (data_dir, older) = (self.cluster.data_dir(0), self.cluster.folder().join("older"));
        let is_of = |path: &Path, Kind(folder, name): Kind| {
            path.parent() == Some(&data_dir.join(folder))
                && path.file_name().is_some_and(|it| it.to_string_lossy().contains(name))
        };
        let is_needed = |path: &Path| KINDS.iter().any(|kind| !kind.1.is_empty() && is_of(path, *kind));
        let mut has_changed = false;
        for path in files_in(data_dir)? {
            if !kind.map_or_else(|| !is_needed(&path), |kind| is_of(&path, kind)) {
                continue;
            }
            let content = match harm {
                Harm::Delete => None,
                Harm::Empty => Some(Vec::new()),
                Harm::Older => {
                    fs::read(older.join(path.strip_prefix(data_dir)?)).or_else(|_| fs::read(&path)).ok()
                }
            };
            if content != fs::read(&path).ok() {
                has_changed = true;
                content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content))?;
            }
        }
        Ok(has_changed)
    }

    /// Starts the store. Returns its messages if it ends, and fails if it serves without a key.
    async fn start(&mut self) -> Result<Option<String>> {
        let said_before = self.cluster.log(0).len();
        self.cluster.spawn(0)?;
        let mut has_ended = false;
        eventually("the store to serve or to end", TIMEOUT, async || {
            has_ended = self.cluster.try_wait(0)?.is_some();
            ensure!(has_ended || self.cluster.log(0)[said_before..].contains("is serving"));
            Ok(())
        })
        .await?;
        if has_ended {
            return Ok(Some(self.cluster.log(0).split_off(said_before)));
        }
        let (client, mut found) = (self.cluster.client().await?, Vec::new());
        eventually("an answer", TIMEOUT, async || {
            found = client.batch_get((0..self.key_count).map(key)).await?;
            Ok(())
        })
        .await?;
        ensure!(found.len() as u64 == self.key_count, "it serves {} of {} keys", found.len(), self.key_count);
        Ok(None)
    }
}

fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        files.extend(if path.is_dir() { files_in(&path)? } else { vec![path] });
    }
    Ok(files)
}

/// Replaces a folder by a copy of another one.
fn copy(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    ensure!(Command::new("cp").arg("-r").args([from, to]).status()?.success(), "copy {}", from.display());
    Ok(())
}
