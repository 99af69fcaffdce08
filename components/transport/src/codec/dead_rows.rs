//! Conversions of a follower's report of dead rows.

use proto::{convert::Result, raft as wire};
use store::{DeadKind, DeadRows};
use types::{KeyRange, RegionId};

use super::non_zero;

pub(super) fn encode(DeadRows { region_id, kind, range }: DeadRows) -> wire::DeadRows {
    let KeyRange { start_key, end_key } = range;
    wire::DeadRows { region_id: region_id.0, are_expired: kind == DeadKind::Expired, start_key, end_key }
}

pub(super) fn decode(rows: wire::DeadRows) -> Result<DeadRows> {
    Ok(DeadRows {
        region_id: RegionId(non_zero(rows.region_id, "DeadRows", "region_id")?),
        kind: if rows.are_expired { DeadKind::Expired } else { DeadKind::Deleted },
        range: KeyRange::new(rows.start_key, rows.end_key),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_survive_the_wire() {
        for kind in [DeadKind::Expired, DeadKind::Deleted] {
            let rows = DeadRows { region_id: RegionId(7), kind, range: KeyRange::new("a", "b") };
            assert_eq!(decode(encode(rows.clone())).ok(), Some(rows));
        }
    }
}
