//! The state of each backup, as far as manifests and the sizes and marks of chunks show it.

use std::collections::BTreeMap;

use serde::Serialize;
use types::KeyRange;

use crate::{
    BackupId, Guarantee, Listing, Objects, Repository, Result, Totals, changes::Link, cut::flaws::UNCHECKED,
    error::unless_corrupt,
};

/// One backup of a repository.
#[derive(Clone, Debug)]
pub struct Entry {
    pub id: BackupId,
    pub state: State,
    /// `None` without a sound manifest.
    pub summary: Option<Summary>,
    /// The cluster of a restore that runs, or was interrupted.
    pub restored_into: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum State {
    Unfinished,
    /// Its manifest is sound, and each chunk is there with its size and without a mark. Only [`Repository::verify`] reads the chunks.
    Complete,
    Corrupt,
    /// It is complete, but has a region whose replicas differed. It can be restored, and replaces no other backup.
    Disputed,
    /// It is complete, but placement could not be asked for disputes. It replaces no other backup either.
    Unchecked,
    /// The storage keeps its manifest back, or that has a later format. It may be intact, so it keeps its chunks.
    Unreadable,
}

/// The facts of a manifest, without its chunks.
#[derive(Clone, Debug)]
pub struct Summary {
    pub cluster_id: String,
    pub guarantee: Guarantee,
    pub taken_at_millis: u64,
    pub totals: Totals,
    pub(crate) link: Option<Link>,
}

impl<O: Objects> Repository<O> {
    /// Describes one backup, or all of them, the oldest first.
    pub async fn catalog(&self, only: Option<BackupId>) -> Result<Vec<Entry>> {
        let (listing, sizes) = (self.list().await?, self.unmarked_chunks().await?);
        let mut entries = Vec::new();
        for &id in
            listing.complete.union(&listing.unfinished).filter(|id| only.is_none_or(|only| only == **id))
        {
            entries.push(self.entry(id, &listing, &sizes).await?);
        }
        // A backup that was pruned meanwhile is not corrupt.
        let left = self.list().await?.complete;
        entries.retain(|entry| entry.state == State::Unfinished || left.contains(&entry.id));
        Ok(entries)
    }

    /// Describes a backup of a listing. `sizes` are those of the unmarked chunks.
    pub(crate) async fn entry(
        &self,
        id: BackupId,
        listing: &Listing,
        sizes: &BTreeMap<String, u64>,
    ) -> Result<Entry> {
        let entry =
            Entry { id, state: State::Unfinished, summary: None, restored_into: listing.restored_into(id) };
        if !listing.complete.contains(&id) {
            return Ok(entry);
        }
        let manifest = match self.manifest(id).await {
            Err(error) if error.is_unreadable() => return Ok(Entry { state: State::Unreadable, ..entry }),
            read => unless_corrupt(read)?,
        };
        let state = match manifest.as_ref().filter(|it| it.check_sizes(sizes).is_ok()) {
            Some(it) if !it.disputed_regions(&KeyRange::ALL).is_empty() => State::Disputed,
            Some(it) if it.ranges.iter().any(|range| range.state.ends_with(UNCHECKED)) => State::Unchecked,
            Some(_) => State::Complete,
            None => State::Corrupt,
        };
        let summary = manifest.map(|manifest| Summary {
            totals: manifest.totals(&KeyRange::ALL),
            cluster_id: manifest.origin.cluster_id,
            link: manifest.changes,
            guarantee: manifest.guarantee,
            taken_at_millis: manifest.taken_at_millis,
        });
        Ok(Entry { state, summary, ..entry })
    }
}

impl From<State> for &'static str {
    fn from(state: State) -> &'static str {
        match state {
            State::Unfinished => "unfinished",
            State::Complete => "complete",
            State::Corrupt => "damaged",
            State::Disputed => "disputed",
            State::Unchecked => "unchecked",
            State::Unreadable => "unreadable",
        }
    }
}
