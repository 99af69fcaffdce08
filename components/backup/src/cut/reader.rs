//! The reader of a cluster's pairs with their expiry, which scans do not show.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    ops::ControlFlow,
    rc::Rc,
};

use bytes::Bytes;
use futures::{future::try_join_all, lock::Mutex};
use types::{Instant, KeyRange, Page, StoredPair, WallTime};

use super::{
    Cut, Guarantee,
    flaws::{Flaws, disputed_region},
};
use crate::{
    Error, Result, Stores,
    limits::{CUTS_LOST_MAX, concurrency_for},
};

/// A reader of one range. Each page has every write that was acknowledged before the first read, or before the first one after
/// [`Reader::close`]. It holds no write, and takes another cut if a store loses its snapshot. The keys of transactions keep the
/// timestamp of the first cut, so all pages show one snapshot.
pub struct Reader<'a, S> {
    stores: &'a S,
    range: KeyRange,
    /// False for a restore, which reads its own incomplete keys.
    is_whole: bool,
    cut: Mutex<Option<Rc<Cut>>>,
    /// The stores' time at the last cut, with the instant here. The clock of this machine may be wrong.
    clock: Cell<Option<(WallTime, Instant)>>,
    /// The timestamp of the first whole cut, and the revision of restores before it.
    snapshot: Cell<Option<(u64, u64)>>,
    /// The regions that were disputed at one of the cuts.
    disputed: RefCell<BTreeSet<u64>>,
}

impl<'a, S: Stores> Reader<'a, S> {
    /// Returns a reader that fails while a restore of its keys is open.
    ///
    /// # Panics
    ///
    /// If the range is empty.
    pub fn new(stores: &'a S, range: KeyRange) -> Reader<'a, S> {
        assert!(!range.is_empty(), "a cut covers at least one key");
        Reader {
            stores,
            range,
            is_whole: true,
            cut: Mutex::default(),
            clock: Cell::default(),
            snapshot: Cell::default(),
            disputed: RefCell::default(),
        }
    }

    pub(crate) fn of_restore(stores: &'a S, range: KeyRange) -> Reader<'a, S> {
        Reader { is_whole: false, ..Reader::new(stores, range) }
    }

    /// Returns the first pairs of a part of the range that have not expired. A page may be empty although more follow.
    pub async fn read(&self, range: &KeyRange) -> Result<Page> {
        assert!(self.range.contains_range(range) && !range.is_empty(), "the cut covers the part");
        let mut lost_count = 0;
        loop {
            let cut = self.cut().await?;
            let piece = &cut.pieces
                [cut.pieces.partition_point(|piece| !piece.range.end().is_behind(&range.start_key))];
            match cut.read(self.stores, piece, piece.range.intersection(range)).await {
                Ok(Page { mut pairs, next_key }) => {
                    let now = self.now().await?;
                    pairs.retain(|pair| pair.is_live(now));
                    let next_piece = (piece.range.end() < range.end()).then(|| piece.range.end_key.clone());
                    return Ok(Page { pairs, next_key: next_key.or(next_piece) });
                }
                Err(Error::SnapshotLost { .. }) if lost_count < CUTS_LOST_MAX => lost_count += 1,
                Err(error) => return Err(error),
            }
            if self.cut.lock().await.take_if(|own| Rc::ptr_eq(own, &cut)).is_some() {
                cut.discard(self.stores).await;
            }
        }
    }

    /// Visits the pairs of the range in order, until the visitor ends it. The first pages of several regions are read together,
    /// because most of a small region's time is its round trip.
    pub async fn visit<T>(
        &self,
        mut visit: impl FnMut(Vec<StoredPair>) -> ControlFlow<T>,
    ) -> Result<Option<T>> {
        let cut = self.cut().await?;
        // A visitor may need only the first page.
        let (first, others) = cut.pieces.split_at(1);
        let at_once = concurrency_for(others.iter().map(|piece| piece.size_bytes));
        for pieces in [first].into_iter().chain(others.chunks(at_once)) {
            let parts = Vec::from_iter(pieces.iter().map(|piece| piece.range.intersection(&self.range)));
            let pages = try_join_all(parts.iter().map(|part| self.read(part))).await?;
            for (part, mut page) in parts.into_iter().zip(pages) {
                loop {
                    if let ControlFlow::Break(found) = visit(page.pairs) {
                        return Ok(Some(found));
                    }
                    let Some(start_key) = page.next_key else { break };
                    page = self.read(&KeyRange { start_key, ..part.clone() }).await?;
                }
            }
        }
        Ok(None)
    }

    /// Returns the first key of the range, if it has one.
    pub async fn first_key(&self) -> Result<Option<Bytes>> {
        self.visit(|pairs| pairs.into_iter().try_for_each(|pair| ControlFlow::Break(pair.key))).await
    }

    /// Returns the present time of the stores.
    pub async fn now(&self) -> Result<WallTime> {
        if self.clock.get().is_none() {
            self.cut().await?;
        }
        let (wall, at) = self.clock.get().expect("each cut sets the clock");
        Ok(WallTime(wall.0 + u64::try_from(self.stores.now().since(at).as_millis()).unwrap_or_default()))
    }

    /// Returns the regions whose pages may have come from a wrong replica: they were disputed at a cut, or are by now.
    pub async fn disputed_regions(&self) -> Result<Vec<u64>> {
        let flaws = Flaws::fetch(self.stores, &self.range).await?;
        let mut ids = self.disputed.borrow_mut();
        ids.extend(flaws.disputed().map(|route| route.region.id.0));
        Ok(ids.iter().copied().collect())
    }

    /// Drops the snapshots.
    pub async fn close(&self) {
        self.snapshot.take();
        let cut = self.cut.lock().await.take();
        if let Some(cut) = cut {
            cut.discard(self.stores).await;
        }
    }

    async fn take_whole(&self) -> Result<Cut> {
        let before = self.stores.restores().await?.revision;
        let mut cut = Cut::take_whole(self.stores, &self.range, Guarantee::PerRegion).await?;
        if cut.ts == 0 {
            return Ok(cut);
        }
        // A restore removes the versions of the snapshot.
        let same = self.stores.restores().await.and_then(|now| {
            let first = self.snapshot.get().unwrap_or((cut.ts, before));
            if first.1 == now.revision { Ok(first) } else { Err(Error::RestoreChanged) }
        });
        if same.is_err() {
            cut.discard(self.stores).await;
        }
        let (ts, revision) = same?;
        self.snapshot.set(Some((ts, revision)));
        cut.ts = ts;
        Ok(cut)
    }

    async fn cut(&self) -> Result<Rc<Cut>> {
        // Concurrent reads wait here, and share the cut.
        let mut own = self.cut.lock().await;
        if let Some(cut) = &*own {
            return Ok(Rc::clone(cut));
        }
        let cut = if self.is_whole {
            Box::pin(self.take_whole()).await?
        } else {
            Box::pin(Cut::take(self.stores, &self.range, Guarantee::PerRegion, &Flaws::default())).await?
        };
        self.disputed
            .borrow_mut()
            .extend(cut.pieces.iter().filter_map(|piece| disputed_region(&piece.state)));
        self.clock.set(Some((WallTime(cut.taken_at_millis), self.stores.now())));
        Ok(Rc::clone(own.insert(Rc::new(cut))))
    }
}
