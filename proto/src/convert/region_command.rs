//! The payloads of region entries: splits, the steps of merges, and digests.

use bytes::Bytes;
use prost::Message;
use types::{MergeCommand, MergeStep, PeerId, RegionCommand, RegionId, Split, SplitChild, StoreId};

use super::{
    Error, Result,
    error::{non_zero, required},
};
use crate::command as wire;

/// The version of the payload that this code writes and reads.
const VERSION: u32 = 1;

/// Returns the payload of a region entry.
#[must_use]
pub fn encode_region_command(command: RegionCommand) -> Bytes {
    let command = match command {
        RegionCommand::Split(split) => wire::region_command::Command::Split(split.into()),
        RegionCommand::Merge(merge) => wire::region_command::Command::Merge(merge.into()),
        RegionCommand::Digest(digest) => wire::region_command::Command::Digest(digest.into()),
    };
    wire::RegionCommand { version: VERSION, command: Some(command) }.encode_to_vec().into()
}

/// Parses the payload of a region entry.
pub fn decode_region_command(payload: Bytes) -> Result<RegionCommand> {
    let command = wire::RegionCommand::decode(payload)?;
    if command.version != VERSION {
        let number = command.version.into();
        return Err(Error::UnknownNumber { message: "RegionCommand", field: "version", number });
    }
    Ok(match required(command.command, "RegionCommand", "a known command")? {
        wire::region_command::Command::Split(split) => RegionCommand::Split(split.try_into()?),
        wire::region_command::Command::Merge(merge) => RegionCommand::Merge(merge.try_into()?),
        wire::region_command::Command::Digest(digest) => RegionCommand::Digest(digest.try_into()?),
    })
}

impl From<Split> for wire::Split {
    fn from(split: Split) -> wire::Split {
        let child = |child: SplitChild| wire::SplitChild {
            start_key: child.start_key,
            region_id: child.region_id.0,
            peer_ids: child.peer_ids.iter().map(|id| id.0).collect(),
        };
        wire::Split {
            change_id: split.change_id,
            epoch: Some(split.epoch.into()),
            leader_store_ids: split.leader_stores.iter().map(|id| id.0).collect(),
            children: split.children.into_iter().map(child).collect(),
        }
    }
}

impl TryFrom<wire::Split> for Split {
    type Error = Error;

    fn try_from(split: wire::Split) -> Result<Split> {
        let child = |child: wire::SplitChild| -> Result<SplitChild> {
            let peer_ids =
                child.peer_ids.into_iter().map(|id| non_zero(id, "SplitChild", "peer_ids").map(PeerId));
            Ok(SplitChild {
                start_key: child.start_key,
                region_id: RegionId(non_zero(child.region_id, "SplitChild", "region_id")?),
                peer_ids: peer_ids.collect::<Result<_>>()?,
            })
        };
        required(split.leader_store_ids.first(), "Split", "leader_store_ids")?;
        let leader_stores = split.leader_store_ids.into_iter();
        let leader_stores = leader_stores.map(|id| non_zero(id, "Split", "leader_store_ids").map(StoreId));
        Ok(Split {
            change_id: split.change_id,
            epoch: required(split.epoch, "Split", "epoch")?.into(),
            leader_stores: leader_stores.collect::<Result<_>>()?,
            children: split.children.into_iter().map(child).collect::<Result<_>>()?,
        })
    }
}

impl From<MergeCommand> for wire::Merge {
    fn from(command: MergeCommand) -> wire::Merge {
        use wire::merge::Step;
        let step = match command.step {
            MergeStep::Hold { epoch, source } => {
                Step::Hold(wire::MergeHold { epoch: Some(epoch.into()), source: Some(source.into()) })
            }
            MergeStep::Absorb { frozen } => Step::Absorb(wire::MergeAbsorb { frozen: Some(frozen.into()) }),
            MergeStep::Release => Step::Release(wire::MergeRelease {}),
            MergeStep::Freeze { epoch, target_id } => {
                Step::Freeze(wire::MergeFreeze { epoch: Some(epoch.into()), target_id: target_id.0 })
            }
            MergeStep::Seal => Step::Seal(wire::MergeSeal {}),
            MergeStep::Thaw { epoch } => Step::Thaw(wire::MergeThaw { epoch: Some(epoch.into()) }),
        };
        wire::Merge { change_id: command.change_id, step: Some(step) }
    }
}

impl TryFrom<wire::Merge> for MergeCommand {
    type Error = Error;

    fn try_from(merge: wire::Merge) -> Result<MergeCommand> {
        use wire::merge::Step;
        let step = match required(merge.step, "Merge", "a known step")? {
            Step::Hold(hold) => MergeStep::Hold {
                epoch: required(hold.epoch, "MergeHold", "epoch")?.into(),
                source: required(hold.source, "MergeHold", "source")?.try_into()?,
            },
            Step::Absorb(absorb) => {
                MergeStep::Absorb { frozen: required(absorb.frozen, "MergeAbsorb", "frozen")?.into() }
            }
            Step::Release(_) => MergeStep::Release,
            Step::Freeze(freeze) => MergeStep::Freeze {
                epoch: required(freeze.epoch, "MergeFreeze", "epoch")?.into(),
                target_id: RegionId(non_zero(freeze.target_id, "MergeFreeze", "target_id")?),
            },
            Step::Seal(_) => MergeStep::Seal,
            Step::Thaw(thaw) => MergeStep::Thaw { epoch: required(thaw.epoch, "MergeThaw", "epoch")?.into() },
        };
        Ok(MergeCommand { change_id: merge.change_id, step })
    }
}

#[cfg(test)]
mod tests {
    use types::{Chain, Epoch, Index, KeyRange, LogPosition, Region, Term};

    use super::*;

    const EPOCH: Epoch = Epoch { conf_version: 3, version: 4 };

    fn check(command: RegionCommand) -> Bytes {
        let payload = encode_region_command(command.clone());
        assert_eq!(decode_region_command(payload.clone()), Ok(command));
        assert!(decode_region_command(payload.slice(..payload.len() - 1)).is_err());
        payload
    }

    #[test]
    fn splits_round_trip() {
        let child = |key: &'static str, id: u64| SplitChild {
            start_key: key.into(),
            region_id: RegionId(id),
            peer_ids: vec![PeerId(id + 1), PeerId(id + 2)],
        };
        let split = Split {
            change_id: 7,
            epoch: EPOCH,
            leader_stores: vec![StoreId(1_001), StoreId(1_002)],
            children: vec![child("b", 10), child("c", 20)],
        };
        check(RegionCommand::Split(split.clone()));
        assert!(decode_region_command(Bytes::new()).is_err());
        let is_refused =
            |split| decode_region_command(encode_region_command(RegionCommand::Split(split))).is_err();
        assert!(is_refused(Split { children: vec![child("b", 0)], ..split.clone() }));
        for leader_stores in [vec![], vec![StoreId(1_001), StoreId(0)]] {
            assert!(is_refused(Split { leader_stores, ..split.clone() }));
        }
    }

    #[test]
    fn steps_of_merges_round_trip() {
        let source =
            Region { id: RegionId(3), range: KeyRange::new("m", ""), epoch: EPOCH, peers: Vec::new() };
        let frozen = LogPosition { index: Index(9), term: Term(2), chain: Chain(5) };
        for step in [
            MergeStep::Hold { epoch: EPOCH, source },
            MergeStep::Absorb { frozen },
            MergeStep::Release,
            MergeStep::Freeze { epoch: EPOCH, target_id: RegionId(2) },
            MergeStep::Seal,
            MergeStep::Thaw { epoch: EPOCH },
        ] {
            check(RegionCommand::Merge(MergeCommand { change_id: 7, step }));
        }
    }
}
