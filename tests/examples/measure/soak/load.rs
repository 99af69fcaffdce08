//! Puts, deletions, gets and scans over millions of keys, each answer checked.
//!
//! The writes of a key are numbered, and follow one another. Key and number determine the value. A read must show a write between
//! the last one that was acknowledged before it and the last one that had begun at its end. A watch must show every write once, in
//! order. That takes twelve bytes a key, while `sheaf bench --verify` and [`tests::Load`] keep every request, and check only at the end.

use std::{
    cell::{Cell, RefCell},
    ops::Range,
    rc::Rc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use bench::{Latencies, Schedule};
use client::{Bytes, Client, Edit, KeyRange, Watch, WatchError};
use futures::{StreamExt, TryStreamExt, stream};
use tests::eventually;
use types::Random;

use crate::testbed::first_key;

const VALUE_BYTES: usize = 1_024;
pub(super) const PAIR_BYTES: usize = 16 + VALUE_BYTES;
/// The size of the text from which values are cut. No compression sees that far.
const NOISE_BYTES: usize = 4 << 20;
const IN_FLIGHT_MAX: u16 = 128;
const SCAN_KEYS: usize = 10;
/// The keys of one request that writes or reads all.
const PAGE_KEYS: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Load {
    client: Client,
    keys: Vec<Writes>,
    noise: Bytes,
    latencies: RefCell<Latencies>,
    pub(super) is_paused: Cell<bool>,
    pub(super) done_count: Cell<u64>,
    pub(super) failed_count: Cell<u64>,
    pub(super) watched_count: Cell<u64>,
    watched_until: Cell<Option<SystemTime>>,
}

/// The numbers of a key's last writes. The first two differ for good after a write with an unknown outcome, and then no other follows.
#[derive(Default)]
struct Writes {
    begun: Cell<u32>,
    acknowledged: Cell<u32>,
    watched: Cell<u32>,
}

impl Load {
    /// Writes every key.
    pub(super) async fn fill(client: Client, key_count: usize) -> Result<Load> {
        let (keys, noise) =
            ((0..key_count).map(|_| Writes::default()).collect(), tests::noise(1, NOISE_BYTES));
        let (latencies, is_paused, done_count, failed_count, watched_count, watched_until) =
            Default::default();
        let load = Load {
            client,
            keys,
            noise,
            latencies,
            is_paused,
            done_count,
            failed_count,
            watched_count,
            watched_until,
        };
        let pairs = |page: Range<usize>| page.filter_map(|at| Some((load.key(at), load.value(at, 0)?)));
        load.for_all(async |page| {
            eventually("a page", TIMEOUT, async || Ok(load.client.batch_put(pairs(page.clone())).await?))
                .await
        })
        .await?;
        Ok(load)
    }

    /// Sends at most `rate` requests a second until an answer is wrong.
    pub(super) async fn run(self: &Rc<Self>, rate: u32) -> Result<()> {
        // Requests that an outage has delayed are skipped, because catching up would exceed the rate.
        let lag_max = Duration::from_secs(IN_FLIGHT_MAX.into()) / rate;
        let send = |number: u64, lag: Duration| {
            let load = Rc::clone(self);
            let skips = lag > lag_max || load.is_paused.get();
            async move { if skips { Ok(()) } else { load.request(Random::new(number)).await } }
        };
        let year = Duration::from_secs(365 * 86_400);
        Schedule::lasting(rate.into(), year).run(IN_FLIGHT_MAX.into(), send).await
    }

    async fn request(&self, mut random: Random) -> Result<()> {
        let (at, began) = (random.place(self.keys.len()), Instant::now());
        let is_done = match random.below(100) {
            0..60 => self.write(at).await,
            60..98 => self.read(at..at + 1).await?,
            _ => self.read(at..self.keys.len().min(at + SCAN_KEYS)).await?,
        };
        if is_done { &self.done_count } else { &self.failed_count }.update(|count| count + 1);
        self.latencies.borrow_mut().record(began.elapsed());
        Ok(())
    }

    /// Checks the changes of a watch that began after the keys were filled, until one is wrong.
    pub(super) async fn consume(&self, mut watch: Watch) -> Result<()> {
        loop {
            match watch.next().await {
                Ok(next) => {
                    next.changes.into_iter().try_for_each(|change| self.check_change(change.edit))?;
                    let millis = next.cursor.position.ts.time().0;
                    self.watched_until.set(Some(SystemTime::UNIX_EPOCH + Duration::from_millis(millis)));
                }
                Err(WatchError::Unavailable(cause)) => println!("the watch waits: {cause}"),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) fn watch_lag(&self) -> Duration {
        self.watched_until.get().and_then(|time| time.elapsed().ok()).unwrap_or_default()
    }

    fn check_change(&self, edit: Edit) -> Result<()> {
        let (key, found) = match edit {
            Edit::Put { key, value, .. } => (key, Some(value)),
            Edit::Delete { key } => (key, None),
            Edit::DeleteRange(range) => bail!("nobody has deleted {range:?}"),
        };
        let at = self.place_of(&key).with_context(|| format!("the watch has the stray key {key:?}"))?;
        let Writes { begun, watched, .. } = &self.keys[at];
        let number = watched.get() + 1;
        let is_right = number <= begun.get() && self.value(at, number) == found;
        ensure!(is_right, "the watch should show write {number} of key {key:?}, and has {found:?}");
        watched.set(number);
        self.watched_count.update(|count| count + 1);
        Ok(())
    }

    /// Waits until the watch has shown every acknowledged write.
    pub(super) async fn await_changes(&self) -> Result<()> {
        eventually("the last changes", TIMEOUT, async || {
            let behind = self.keys.iter().position(|it| it.watched < it.acknowledged);
            behind.map_or(Ok(()), |at| bail!("the watch lacks a write of key {}", self.key(at)))
        })
        .await
    }

    /// Reads every key.
    pub(super) async fn verify(&self) -> Result<()> {
        self.for_all(async |page| {
            ensure!(self.read(page.clone()).await?, "the keys {page:?} cannot be read");
            Ok(())
        })
        .await
    }

    /// Returns the 99th percentile of the latencies since the last call.
    pub(super) fn take_p99(&self) -> Option<Duration> {
        let all = self.latencies.take();
        (all.count() > 0).then(|| all.quantile_of_few(0.99))
    }

    async fn for_all(&self, step: impl AsyncFn(Range<usize>) -> Result<()>) -> Result<()> {
        let pages = (0..self.keys.len()).step_by(PAGE_KEYS).map(|at| at..self.keys.len().min(at + PAGE_KEYS));
        stream::iter(pages).map(Ok).try_for_each_concurrent(8, |page| step(page)).await
    }

    async fn write(&self, first: usize) -> bool {
        let is_free = |at: &usize| self.keys[*at].begun == self.keys[*at].acknowledged;
        let Some(at) = (first..self.keys.len()).chain(0..first).find(is_free) else { return false };
        let number = self.keys[at].begun.get() + 1;
        self.keys[at].begun.set(number);
        let written = match self.value(at, number) {
            Some(value) => self.client.put(self.key(at), value).await,
            None => self.client.delete(self.key(at)).await,
        };
        match &written {
            Ok(()) => self.keys[at].acknowledged.set(number),
            Err(error) if error.is_undetermined() => {}
            Err(_) => self.keys[at].begun.set(number - 1),
        }
        written.is_ok()
    }

    /// Returns whether there was an answer, and fails if it is wrong.
    async fn read(&self, places: Range<usize>) -> Result<bool> {
        let least: Vec<_> = self.keys[places.clone()].iter().map(|it| it.acknowledged.get()).collect();
        let first = self.key(places.start);
        let answer = if places.len() == 1 {
            self.client
                .get(first.clone())
                .await
                .map(|value| Vec::from_iter(value.map(|it| (first.into(), it))))
        } else {
            let range = KeyRange::new(first, self.key(places.end - 1) + "\0");
            self.client.scan(range, u32::try_from(places.len() + 1)?).await
        };
        let Ok(mut pairs) = answer.map(|pairs| pairs.into_iter().peekable()) else { return Ok(false) };
        for (at, least) in places.zip(least) {
            let (key, most) = (self.key(at), self.keys[at].begun.get());
            let found = pairs.next_if(|(own, _)| *own == key).map(|(_, value)| value);
            let is_right = (least..=most).any(|number| self.value(at, number) == found);
            ensure!(is_right, "key {key} should show one of its writes {least} to {most}, and has {found:?}");
        }
        ensure!(pairs.peek().is_none(), "a scan has a stray pair: {:?}", pairs.peek());
        Ok(true)
    }

    fn key(&self, at: usize) -> String {
        first_key(at, self.keys.len())
    }

    fn place_of(&self, key: &[u8]) -> Option<usize> {
        let number = u128::from(u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok()?);
        let at = usize::try_from(number * self.keys.len() as u128 / u128::from(u64::MAX)).ok()?;
        (at < self.keys.len() && self.key(at).as_bytes() == key).then_some(at)
    }

    /// Returns the value of a write. One in fifty is a deletion.
    fn value(&self, at: usize, number: u32) -> Option<Bytes> {
        let mut random = Random::new((at as u64) << 24 | u64::from(number));
        let start = random.place(NOISE_BYTES - VALUE_BYTES);
        (random.below(50) > 0).then(|| self.noise.slice(start..start + VALUE_BYTES))
    }
}
