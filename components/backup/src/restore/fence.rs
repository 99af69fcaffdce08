//! The fence around a range. Each store fences the regions that it leads, and a region passes its fence on in splits and merges.

use std::{
    cell::{Cell, RefCell},
    pin::pin,
};

use futures::future::{select, select_all};
use types::{KeyRange, OpenRestore, StoreId};

use crate::{
    Error, Result, Stores, Target,
    limits::{FENCE_PAUSE, FENCE_TIMEOUT},
};

/// Lets every region of a restore refuse the writes of owners below `least_owner`.
pub(super) async fn fence(
    cluster: &(impl Stores + Target),
    open: &OpenRestore,
    least_owner: u64,
) -> Result<()> {
    if open.owner == 0 {
        return Ok(());
    }
    let (fenced, cause) = (RefCell::new(Vec::new()), Cell::new(None));
    let rest = || rest_of(&open.range, &mut fenced.borrow_mut());
    // Each store is asked at its own pace, so that a silent one delays nothing.
    let call = async |store_id: StoreId| {
        while let Some(range) = rest() {
            match cluster.fence(store_id, &range, least_owner).await {
                Ok(parts) => fenced.borrow_mut().extend(parts),
                Err(error) => cause.set(Some(Box::new(error))),
            }
            if rest().is_some() {
                cluster.sleep(FENCE_PAUSE).await;
            }
        }
    };
    let asks: Vec<_> = cluster.find().await?.into_iter().map(|store_id| Box::pin(call(store_id))).collect();
    let silence = async {
        loop {
            let before = fenced.borrow().clone();
            cluster.sleep(FENCE_TIMEOUT).await;
            if *fenced.borrow() == before {
                return;
            }
        }
    };
    if !asks.is_empty() {
        select(select_all(asks), pin!(silence)).await;
    }
    rest().map_or(Ok(()), |rest| Err(Error::NotFenced { key: rest.start_key, cause: cause.take() }))
}

/// Returns the least range with all keys of `range` that no part has. Joins the parts that touch.
fn rest_of(range: &KeyRange, parts: &mut Vec<KeyRange>) -> Option<KeyRange> {
    parts.sort_by(|left, right| left.start_key.cmp(&right.start_key));
    parts.dedup_by(|next, joined| {
        let touches = joined.end_key.is_empty() || next.start_key <= joined.end_key;
        if touches && next.end() > joined.end() {
            joined.end_key = next.end_key.clone();
        }
        touches
    });
    let mut rest = range.clone();
    for part in parts {
        match (part.start_key <= range.start_key, part.end() >= range.end()) {
            (true, true) => return None,
            (true, false) => rest.start_key = part.end_key.clone(),
            (false, true) => rest.end_key = part.start_key.clone(),
            (false, false) => {}
        }
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_spans_every_gap() {
        let rest = |parts: &[(&'static str, &'static str)]| {
            rest_of(
                &KeyRange::ALL,
                &mut parts.iter().map(|(start, end)| KeyRange::new(*start, *end)).collect(),
            )
        };
        assert_eq!(rest(&[("c", "d")]), Some(KeyRange::ALL));
        assert_eq!(rest(&[("x", ""), ("", "b"), ("m", "n"), ("a", "c")]), Some(KeyRange::new("c", "x")));
        assert_eq!(rest(&[("m", ""), ("x", "y"), ("", "m"), ("a", "b")]), None);
    }
}
