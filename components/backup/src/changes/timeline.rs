//! The times that a repository can restore. Every command learns them from a [`Timeline`].

use types::{WallTime, feed::Undated, txn::Timestamp};

use super::{Link, Segment, listing::Hour};
use crate::{BackupId, Entry, Error, Objects, Repository, Result, State};

/// The times to which a backup can be rolled forward, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub id: BackupId,
    pub from: WallTime,
    pub to: WallTime,
}

/// The times that a command asks about. Only their segments are listed.
#[derive(Clone, Copy, Debug)]
pub enum Times {
    All,
    /// The beginning of each backup's window.
    Starts,
    /// The end of the last window.
    Latest,
    At(Timestamp),
}

/// The answer about some [`Times`]. Beyond them its windows may end early, or be missing.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// Those of the oldest backup first, by the times of the timestamps.
    pub windows: Vec<Window>,
    /// Ascending.
    pub(super) segments: Vec<Segment>,
    undated: Undated,
}

/// A backup that changes may follow.
pub(crate) type Base = (BackupId, Link);

impl<O: Objects> Repository<O> {
    /// Finds the windows of those backups that are not known to be corrupt.
    pub async fn timeline(&self, entries: &[Entry], times: Times) -> Result<Timeline> {
        self.timeline_of(&bases(entries), times).await
    }

    pub(crate) async fn timeline_of(&self, bases: &[Base], times: Times) -> Result<Timeline> {
        let hours = if bases.is_empty() { Vec::new() } else { self.hours(None).await? };
        let read = async |bases: &[Base], times: Times| {
            let spans = Vec::from_iter(bases.iter().map(|(_, link)| link.hours(&hours, times)));
            let wanted =
                hours.iter().filter(|hour| spans.iter().any(|span| span.binary_search(hour).is_ok()));
            self.timeline_from(bases, self.segments_in(wanted.copied()).await?).await
        };
        let newest = match times {
            Times::All | Times::Starts => return read(bases, times).await,
            Times::Latest => bases.last(),
            Times::At(at) => bases.iter().rfind(|(_, link)| Timestamp::at(link.first_time()) <= at),
        };
        let short = read(newest.copied().as_slice(), times).await?;
        let is_found =
            if let Times::At(at) = times { short.find(at).is_some() } else { !short.windows.is_empty() };
        // The command then needs an older backup, or fails and names all times.
        if is_found { Ok(short) } else { read(bases, Times::All).await }
    }

    /// Returns the times to which these segments roll each backup forward.
    pub(super) async fn timeline_from(&self, bases: &[Base], segments: Vec<Segment>) -> Result<Timeline> {
        let of = |&(id, link): &Base| {
            let to = link.chain(&segments).last()?.to.resolved_ts().next().time();
            Some(Window { id, from: link.first_time(), to }).filter(|it| it.from <= it.to)
        };
        let windows = Vec::from_iter(bases.iter().filter_map(of));
        let undated = if windows.is_empty() { Some(Undated::default()) } else { self.undated().await?.1 };
        // Without that list, no time of day is certain.
        let all = || Undated::from_iter([(WallTime(0), Undated::OPEN)]);
        Ok(Timeline { windows, segments, undated: undated.unwrap_or_else(all) })
    }
}

impl Timeline {
    /// Returns the newest backup that can be rolled forward to a time.
    pub(crate) fn find(&self, at: Timestamp) -> Option<BackupId> {
        self.windows.iter().rfind(|it| it.contains(at)).map(|it| it.id)
    }

    /// Returns the last time that can be restored.
    #[must_use]
    pub fn latest(&self) -> Option<WallTime> {
        self.windows.iter().map(|it| it.to).max()
    }

    /// Returns the times of day that can be restored, ascending.
    #[must_use]
    pub fn offered(&self) -> Vec<Window> {
        let parts =
            |it: Window| self.undated.dated(it.from, it.to).map(move |(from, to)| Window { from, to, ..it });
        Window::joined(self.windows.clone()).into_iter().flat_map(parts).collect()
    }

    /// Returns the timestamp of a time of day.
    pub fn timestamp_of(&self, time: WallTime) -> Result<Timestamp> {
        match self.undated.find(time) {
            None => Ok(Timestamp::at(time)),
            Some(_) => Err(Error::Undated(self.offered())),
        }
    }
}

impl Window {
    pub(super) fn contains(self, at: Timestamp) -> bool {
        (Timestamp::at(self.from)..=Timestamp::at(self.to)).contains(&at)
    }

    pub(super) fn joined(mut windows: Vec<Window>) -> Vec<Window> {
        windows.sort_by_key(|it| it.from);
        windows.dedup_by(|next, joined| {
            let overlaps = next.from <= joined.to;
            joined.to = if overlaps { joined.to.max(next.to) } else { joined.to };
            overlaps
        });
        windows
    }
}

impl Link {
    /// Returns the first time to which the backup can be rolled forward.
    pub(super) fn first_time(self) -> WallTime {
        WallTime(self.ready.ts.time().0 + 1)
    }

    /// Returns those of the ascending `hours` that lead from the backup to some times.
    pub(crate) fn hours(self, hours: &[Hour], times: Times) -> &[Hour] {
        let own = &hours[..hours.partition_point(|it| it.feed_id <= self.feed_id)];
        let own = &own[own.partition_point(|it| *it < Hour::of(self.feed_id, self.after.ts))..];
        let last = match times {
            Times::All | Times::Latest => return own,
            Times::Starts => Timestamp::at(self.first_time()),
            Times::At(at) => at,
        };
        // The segment that has a time may end in a later hour.
        &own[..own.len().min(own.partition_point(|it| *it <= Hour::of(self.feed_id, last)) + 1)]
    }
}

pub(super) fn bases(entries: &[Entry]) -> Vec<Base> {
    let sound = entries.iter().filter(|entry| entry.state != State::Corrupt);
    sound.filter_map(|entry| Some((entry.id, entry.link()?))).collect()
}
