//! The keys in which the replicas of a disputed region differ. The snapshots of a cut show the replicas at one log index, so every
//! difference between them is corruption.
//!
//! # Caveats
//!
//! It compares what a backup would copy. Locks, older MVCC versions and sessions are part of a digest, but not of this.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use types::{KeyRange, Page, StoredPair, WallTime};

use super::{Cut, Guarantee, Piece, flaws::Flaws};
use crate::{
    Result, Stores,
    limits::{DIFFERENCE_CUTS_MAX, DIFFERENCES_LISTED_MAX},
};

/// The result of a comparison, key by key.
#[derive(Debug, Default)]
pub struct Differences {
    /// The stores whose replicas took part in all of it. The others were silent, behind or corrupt.
    pub store_ids: Vec<u64>,
    pub key_count: u64,
    /// The first of the keys.
    pub listed: Vec<Difference>,
}

/// A key on which replicas disagree.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    pub key: Bytes,
    /// Each variant of the pair, with the stores that have it. `None`: they lack the key.
    pub variants: Vec<(Option<StoredPair>, Vec<u64>)>,
}

impl Differences {
    /// Compares the replicas of a range on these stores. It holds writes only if the replicas are not at one index without that.
    pub async fn find(
        stores: &impl Stores,
        range: &KeyRange,
        mut store_ids: Vec<u64>,
    ) -> Result<Differences> {
        let flaws = Flaws::fetch(stores, range).await?;
        let has = |cut: &Cut, id: &u64| cut.pieces.iter().all(|piece| piece.stores.contains(id));
        let mut cut = Cut::take(stores, range, Guarantee::PerRegion, &flaws).await?;
        for _ in 0..DIFFERENCE_CUTS_MAX {
            if store_ids.iter().all(|id| has(&cut, id) || !cut.stores.contains(id)) {
                break;
            }
            cut.discard(stores).await;
            cut = Cut::take(stores, range, Guarantee::OneInstant, &flaws).await?;
        }
        store_ids.retain(|id| has(&cut, id));
        store_ids.sort_unstable();
        let mut differences = Differences { store_ids, ..Differences::default() };
        let compared = differences.compare(stores, &cut).await;
        cut.discard(stores).await;
        compared.map(|()| differences)
    }

    async fn compare(&mut self, stores: &impl Stores, cut: &Cut) -> Result<()> {
        for piece in &cut.pieces {
            let replicas: Vec<_> =
                self.store_ids.iter().map(|id| Piece { stores: vec![*id], ..piece.clone() }).collect();
            let mut next_key = Some(piece.range.start_key.clone());
            while let Some(start_key) = next_key {
                let rest = KeyRange { start_key, ..piece.range.clone() };
                let pages =
                    try_join_all(replicas.iter().map(|it| cut.read(stores, it, rest.clone()))).await?;
                next_key = self.compare_pages(pages, WallTime(cut.taken_at_millis));
            }
        }
        Ok(())
    }

    /// Compares one page of each store up to the end of the shortest. Returns the key at which the next pages begin.
    fn compare_pages(&mut self, pages: Vec<Page>, now: WallTime) -> Option<Bytes> {
        let next_key = pages.iter().filter_map(|page| page.next_key.clone()).min();
        let is_covered =
            |pair: &StoredPair| pair.is_live(now) && next_key.as_ref().is_none_or(|end| pair.key < *end);
        let mut by_key = BTreeMap::new();
        for (at, page) in pages.into_iter().enumerate() {
            for pair in page.pairs.into_iter().filter(is_covered) {
                let pairs =
                    by_key.entry(pair.key.clone()).or_insert_with(|| vec![None; self.store_ids.len()]);
                pairs[at] = Some(pair);
            }
        }
        by_key.retain(|_, pairs| pairs.iter().any(|pair| *pair != pairs[0]));
        self.key_count += by_key.len() as u64;
        for (key, pairs) in by_key.into_iter().take(DIFFERENCES_LISTED_MAX - self.listed.len()) {
            let mut variants: Vec<(_, Vec<u64>)> = Vec::new();
            for (pair, id) in pairs.into_iter().zip(&self.store_ids) {
                match variants.iter_mut().find(|(known, _)| *known == pair) {
                    Some((_, ids)) => ids.push(*id),
                    None => variants.push((pair, vec![*id])),
                }
            }
            self.listed.push(Difference { key, variants });
        }
        next_key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_behind_the_shortest_page_is_not_missing() {
        let pair =
            |text: &'static str| StoredPair { key: text[..1].into(), value: text[1..].into(), expires: None };
        let page = |pairs: &[&'static str], next_key: Option<&'static str>| Page {
            pairs: pairs.iter().copied().map(pair).collect(),
            next_key: next_key.map(Bytes::from),
        };
        let pages = vec![
            page(&["a1", "b1", "c1"], Some("d")),
            page(&["a1", "b2", "c1", "d1"], Some("e")),
            page(&["a1", "b1", "d1", "e1"], None),
        ];
        let mut found = Differences { store_ids: vec![1, 2, 3], ..Differences::default() };
        assert_eq!(found.compare_pages(pages, WallTime(0)), Some("d".into()));
        let changed = vec![(Some(pair("b1")), vec![1, 3]), (Some(pair("b2")), vec![2])];
        let lost = vec![(Some(pair("c1")), vec![1, 2]), (None, vec![3])];
        assert_eq!(
            found.listed,
            [
                Difference { key: "b".into(), variants: changed },
                Difference { key: "c".into(), variants: lost }
            ]
        );
    }
}
