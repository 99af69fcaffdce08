//! Conversions of messages about sleep.

use proto::{
    convert::{Error, Result},
    raft as wire,
};
use store::{Section, SleepDigest, SleepMessage, Sleeper, SleeperList};
use types::{RegionId, Term};
use wire::store_message::Message as Body;

use super::{ITEM_OVERHEAD_BYTES, non_zero};

/// Returns the approximate size of a message, without the bytes that every message counts.
pub(super) fn size_of(message: &SleepMessage) -> usize {
    match message {
        SleepMessage::Sleepers(list) => list.sleepers.len() * ITEM_OVERHEAD_BYTES,
        SleepMessage::Digest(_) | SleepMessage::Compare => 0,
    }
}

pub(super) fn encode(message: SleepMessage) -> Body {
    let of_sleepers = |sleepers: Vec<Sleeper>| sleepers.into_iter().map(encode_sleeper).collect();
    match message {
        SleepMessage::Digest(SleepDigest { count, sum }) => {
            Body::SleepDigest(wire::SleepDigest { count, sum })
        }
        SleepMessage::Compare => Body::SleepCompare(wire::SleepCompare {}),
        SleepMessage::Sleepers(SleeperList { section, sleepers }) => Body::SleeperList(wire::SleeperList {
            first_region_id: section.first.0,
            last_region_id: section.last.0,
            at: section.at,
            count: section.count,
            sleepers: of_sleepers(sleepers),
        }),
    }
}

pub(super) fn decode_sleepers(sleepers: Vec<wire::Sleeper>) -> Result<Vec<Sleeper>> {
    sleepers.into_iter().map(decode_sleeper).collect()
}

pub(super) fn decode_digest(digest: wire::SleepDigest) -> SleepMessage {
    SleepMessage::Digest(SleepDigest { count: digest.count, sum: digest.sum })
}

/// Converts a list of sleeping groups, which must be in order. Otherwise the receiver would not find some of them, and
/// would wake them without need.
pub(super) fn decode_list(list: wire::SleeperList) -> Result<SleepMessage> {
    let sleepers = decode_sleepers(list.sleepers)?;
    let section = Section {
        first: RegionId(list.first_region_id),
        last: RegionId(list.last_region_id),
        at: list.at,
        count: non_zero(list.count, "SleeperList", "count")?,
    };
    if !sleepers.is_sorted() {
        return Err(Error::Inconsistent { message: "SleeperList", reason: "the regions are out of order" });
    }
    Ok(SleepMessage::Sleepers(SleeperList { section, sleepers }))
}

fn encode_sleeper(sleeper: Sleeper) -> wire::Sleeper {
    wire::Sleeper { region_id: sleeper.region_id.0, term: sleeper.term.0 }
}

fn decode_sleeper(sleeper: wire::Sleeper) -> Result<Sleeper> {
    Ok(Sleeper {
        region_id: RegionId(non_zero(sleeper.region_id, "Sleeper", "region_id")?),
        term: Term(sleeper.term),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn every_kind() -> Vec<SleepMessage> {
        let largest = u64::MAX;
        let sleepers: Vec<_> =
            [1, 2, largest].map(|id| Sleeper { region_id: RegionId(id), term: Term(largest) }).to_vec();
        let section = Section { first: RegionId(0), last: RegionId(largest), at: 3, count: 4 };
        vec![
            SleepMessage::Digest(SleepDigest { count: 3, sum: largest }),
            SleepMessage::Compare,
            SleepMessage::Sleepers(SleeperList { section, sleepers }),
        ]
    }

    #[test]
    fn nonsense_is_refused() {
        assert!(decode_sleeper(wire::Sleeper::default()).is_err());
        let sleepers = [2, 1].map(|region_id| wire::Sleeper { region_id, term: 1 }).to_vec();
        let list = wire::SleeperList { count: 1, last_region_id: 9, sleepers, ..Default::default() };
        assert!(decode_list(list.clone()).is_err(), "they are out of order");
        let sorted = wire::SleeperList { sleepers: list.sleepers[1..].to_vec(), ..list };
        assert!(decode_list(sorted.clone()).is_ok());
        assert!(decode_list(wire::SleeperList { count: 0, ..sorted }).is_err(), "nothing divides by zero");
    }
}
