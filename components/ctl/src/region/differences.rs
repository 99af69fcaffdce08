//! The keys in which the replicas of a disputed region differ, as an operator sees them.

use backup::{Difference, Differences};
use serde::Serialize;
use types::{KeyMode, RegionId, StoredPair};

use crate::{
    Context, Moment, Result,
    backup::{records::key_text, stores::Cluster},
    cluster::region_of,
    key_format::KeyFormat,
    units,
};

/// The bytes of a value that are shown, around its first difference.
const EXCERPT_BYTES: usize = 24;

#[derive(Serialize)]
pub(super) struct Report {
    compared_stores: Vec<u64>,
    key_count: u64,
    variants: Vec<Variant>,
}

/// The content of a key on some stores.
#[derive(Serialize)]
struct Variant {
    key: String,
    stores: Vec<u64>,
    description: String,
}

impl Report {
    /// Compares the replicas of a region. `None`: it is the placement group, which has no keys of clients.
    pub(super) async fn fetch(context: &Context, region_id: u64) -> Result<Option<Report>> {
        if region_id == RegionId::PLACEMENT.0 {
            return Ok(None);
        }
        let (view, cluster) =
            (context.region(region_id).await?.view, Cluster::behind(context.clone()).await?);
        let (region, key_mode) = (region_of(&view), cluster.settings.key_mode);
        let range = key_mode.stored_range(region.range.unwrap_or_default().into());
        let healthy = region.peers.iter().filter(|peer| !view.damaged_peers.contains(&peer.id));
        let found =
            Box::pin(Differences::find(&cluster, &range, healthy.map(|peer| peer.store_id).collect())).await;
        let Differences { store_ids, key_count, listed } = found.map_err(|error| cluster.failure(error))?;
        let variants = listed.iter().flat_map(|difference| variants_of(difference, key_mode)).collect();
        Ok(Some(Report { compared_stores: store_ids, key_count, variants }))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        if self.compared_stores.len() < 2 {
            return vec![
                "No keys were compared: fewer than two replicas are readable and up to date.".to_owned(),
            ];
        }
        let stores = units::stores(&self.compared_stores);
        let head = match self.key_count {
            0 => format!(
                "No current value differs between {stores}. Locks, older versions and sessions were not compared."
            ),
            count => format!(
                "The replicas on {stores} differ in {}, beginning with:",
                units::counted(count, "key")
            ),
        };
        let line =
            |it: &Variant| format!("  \"{}\" on {}: {}", it.key, units::stores(&it.stores), it.description);
        [head].into_iter().chain(self.variants.iter().map(line)).collect()
    }
}

fn variants_of(Difference { key, variants }: &Difference, key_mode: KeyMode) -> Vec<Variant> {
    let values: Vec<_> = variants.iter().filter_map(|(pair, _)| Some(&pair.as_ref()?.value)).collect();
    let shared = values.windows(2).map(|two| two[0].iter().zip(two[1]).take_while(|(a, b)| a == b).count());
    let offset = shared.min().unwrap_or(0).saturating_sub(EXCERPT_BYTES / 2);
    let describe = |StoredPair { value, expires, .. }: &StoredPair| {
        let excerpt = KeyFormat::Text.show(&value[offset..value.len().min(offset + EXCERPT_BYTES)]);
        let expiry = expires.map(|at| format!(", expires at {}", Moment(at.0))).unwrap_or_default();
        format!("{}, \"{excerpt}\" at offset {offset}{expiry}", units::counted(value.len() as u64, "byte"))
    };
    let variant = |(pair, stores): &(Option<StoredPair>, Vec<u64>)| Variant {
        key: key_text(key, key_mode),
        stores: stores.clone(),
        description: pair.as_ref().map_or_else(|| "missing".to_owned(), describe),
    };
    variants.iter().map(variant).collect()
}
