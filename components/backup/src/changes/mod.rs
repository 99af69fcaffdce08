//! The continuous backup: the changes of a feed, in *segments* named `changes/FEED/HOUR/FROM-TO`.
//!
//! ```text
//!   segments  ├────┼────┼────┼────┼────┼────┤
//!   backup         after ─ cut ─ ready                    its Link
//!   window                       ├──────────┤             the times that can be restored
//! ```
//!
//! A change has the whole value. So replaying the changes in `(after, T]` over the backup gives the state at `T`, whichever of
//! them the backup has already. For the same reason segments may overlap, and two commands that follow one feed do no harm.
//!
//! - **B6** A segment has all changes of its feed in `(FROM, TO]`, in order.
//! - **B7** Pruning keeps the segments from the `after` of every backup that stays, and the newest one.

pub(crate) mod care;
pub(crate) mod follow;
mod listing;
pub(crate) mod roll;
pub(crate) mod scratch;
pub(crate) mod timeline;
mod undated;

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use types::{
    feed::{Change, Position},
    txn::Timestamp,
};

use self::listing::Hour;
use crate::{
    Entry, Error, Objects, Origin, Repository, Result, limits::SEGMENT_BYTES_MAX, repository::encoded,
};

/// The name of a segment. Those of one feed are ordered by their ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    pub feed_id: u64,
    pub to: Position,
    pub from: Position,
    /// As listed; zero before it is written.
    pub(crate) size_bytes: u64,
}

/// The place of a backup among the changes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) feed_id: u64,
    /// The end of a segment from before the cut: the backup has all changes up to here.
    #[serde(with = "encoded::position")]
    pub(crate) after: Position,
    /// A timestamp from after the cut: the backup has no later change.
    #[serde(with = "encoded::position")]
    pub(crate) ready: Position,
}

/// The content of a segment: the length of some JSON in four bytes, that JSON, and each change behind its timestamp.
pub(crate) struct Content {
    pub(crate) header: Header,
    pub(crate) changes: Vec<Change>,
}

/// The cluster's settings, from one read after the segment's last change.
#[derive(Serialize, Deserialize)]
pub(crate) struct Header {
    /// The segment's own, so that a renamed one is noticed without a key too.
    name: String,
    pub(crate) cluster_id: String,
    /// As in a manifest. Keyspaces may be newer than the backup.
    pub(crate) keyspaces: BTreeMap<String, u32>,
    /// As in a manifest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) roles: BTreeMap<String, String>,
    /// As in a manifest. Empty in format 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) settings: BTreeMap<String, String>,
}

impl Segment {
    pub(crate) fn name(self) -> String {
        format!("{}/{}-{}", Hour::of(self.feed_id, self.to.ts).name(), self.from, self.to)
    }

    fn parse(name: &str, size_bytes: u64) -> Option<Segment> {
        let ["changes", feed_id, _, ends] = name.split('/').collect::<Vec<_>>()[..] else { return None };
        let (from, to) = ends.split_once('-')?;
        let segment = Segment {
            feed_id: feed_id.parse().ok()?,
            to: Position::parse(to)?,
            from: Position::parse(from)?,
            size_bytes,
        };
        (segment.name() == name).then_some(segment)
    }
}

impl Link {
    /// Returns the segments that follow the backup without a gap. `segments` ascend.
    pub(crate) fn chain(self, segments: &[Segment]) -> impl Iterator<Item = Segment> {
        let mut reached = self.after;
        segments.iter().copied().filter(move |it| {
            let follows = it.feed_id == self.feed_id && it.from <= reached && reached < it.to;
            reached = if follows { it.to } else { reached };
            follows
        })
    }
}

impl Entry {
    pub(crate) fn link(&self) -> Option<Link> {
        self.summary.as_ref()?.link
    }
}

impl<O: Objects> Repository<O> {
    /// Writes a segment. `changes` come from [`put_change`].
    async fn put_segment(
        &self,
        segment: Segment,
        Origin { cluster_id, keyspaces, roles, settings, .. }: Origin,
        changes: &[u8],
    ) -> Result<()> {
        let name = segment.name();
        let header =
            serde_json::to_vec(&Header { name: name.clone(), cluster_id, keyspaces, roles, settings })
                .expect("all keys of maps are strings");
        let len = u32::try_from(header.len()).expect("keyspaces and roles are few").to_be_bytes();
        self.objects.put(&name, self.seal(&name, &[&len[..], &header, changes].concat())).await
    }

    pub(crate) async fn segment(&self, segment: Segment) -> Result<Content> {
        let name = segment.name();
        let mut rest = self.get_part(&name, SEGMENT_BYTES_MAX).await?;
        let mut decode = || {
            let len = rest.try_get_u32().ok()? as usize;
            let (header, mut changes) =
                (serde_json::from_slice::<Header>(rest.get(..len)?).ok()?, Vec::new());
            rest.advance(len);
            while !rest.is_empty() {
                changes.push(Change::take(Timestamp(rest.try_get_u64().ok()?), &mut rest)?);
            }
            (header.name == name).then_some(Content { header, changes })
        };
        decode().ok_or_else(|| Error::corrupt(&name, "is malformed, or was renamed"))
    }
}

fn put_change(change: &Change, bytes: &mut Vec<u8>) {
    bytes.put_u64(change.ts.0);
    change.put(bytes);
}
