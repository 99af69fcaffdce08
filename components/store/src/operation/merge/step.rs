//! The steps of a merge at their appliers: each is checked against the region as it is there, and changes its part in
//! the merge.

use std::sync::Arc;

use engine::KvEngine;
use types::{Epoch, LogPosition, MergeCommand, MergeStep, Region, RegionId};

use crate::{
    apply::{Applier, ApplyError},
    error::{Error, Result},
    merge_part::MergePart,
};

/// Refuses a step that this region cannot take.
pub(in crate::operation) fn check(
    command: &MergeCommand,
    region: &Region,
    part: Option<&MergePart>,
) -> Result<()> {
    let check_epoch = |epoch: Epoch| {
        let current = || vec![region.clone()];
        if epoch == region.epoch { Ok(()) } else { Err(Error::EpochNotMatch { current: current() }) }
    };
    let is_known = part.is_none_or(|part| part.change_id() == command.change_id);
    match (&command.step, part) {
        (MergeStep::Hold { epoch, source }, None) => {
            check_epoch(*epoch)?;
            check_neighbours(region, source)
        }
        (MergeStep::Freeze { epoch, .. }, None) => {
            check_epoch(*epoch)?;
            if region.is_joint() {
                return Err(Error::Refused("the region's replicas are being changed".to_owned()));
            }
            Ok(())
        }
        (MergeStep::Thaw { epoch }, None) => check_epoch(*epoch),
        (MergeStep::Thaw { .. } | MergeStep::Seal, Some(MergePart::Source { is_sealed: false, .. }))
        | (MergeStep::Absorb { .. } | MergeStep::Release, Some(MergePart::Target { .. }))
            if is_known =>
        {
            Ok(())
        }
        (_, Some(part)) => Err(changing(region.id, part)),
        (MergeStep::Seal | MergeStep::Absorb { .. } | MergeStep::Release, None) => {
            Err(Error::Refused("the region takes part in no merge".to_owned()))
        }
    }
}

/// Returns the refusal of another change of a region that takes part in a merge.
pub(in crate::operation) fn changing(region_id: RegionId, part: &MergePart) -> Error {
    Error::Changing { region_id, change_id: part.change_id(), stage: "it is being merged with a neighbour" }
}

/// Checks that the source begins where the target ends, and that both have the same peers on the same stores.
fn check_neighbours(target: &Region, source: &Region) -> Result<()> {
    let ids = (target.id, source.id);
    if target.id == RegionId::PLACEMENT || source.id == RegionId::PLACEMENT {
        return Err(Error::Invalid("the placement group is merged with no region".to_owned()));
    }
    if !target.is_left_of(source) {
        return Err(Error::Invalid(format!("region {} does not begin where region {} ends", ids.1, ids.0)));
    }
    if target.is_joint() || source.is_joint() {
        return Err(Error::Refused("the replicas of one of the regions are being changed".to_owned()));
    }
    if !target.has_stores_of(source) {
        return Err(Error::Refused(format!("regions {} and {} are on different stores", ids.0, ids.1)));
    }
    Ok(())
}

impl Applier {
    /// Takes a step that [`check`] has accepted.
    pub(in crate::operation) fn take_merge_step(
        &mut self,
        command: MergeCommand,
        position: LogPosition,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> std::result::Result<(), ApplyError> {
        let MergeCommand { change_id, step } = command;
        tracing::info!(region = self.region.id.0, merge = change_id, ?step, "a merge is in progress");
        let part = match step {
            MergeStep::Hold { source, .. } => Some(MergePart::Target { change_id, source }),
            MergeStep::Freeze { target_id, .. } => {
                Some(MergePart::Source { change_id, target_id, frozen: position, is_sealed: false })
            }
            MergeStep::Seal => self.merge_part().map(|part| match part {
                MergePart::Source { change_id, target_id, frozen, .. } => MergePart::Source {
                    change_id: *change_id,
                    target_id: *target_id,
                    frozen: *frozen,
                    is_sealed: true,
                },
                MergePart::Target { .. } => part.clone(),
            }),
            MergeStep::Thaw { .. } => {
                // The new epoch shows everyone that this source was not sealed. Clients compare only the other half of
                // the epoch, and notice nothing.
                let mut region = (*self.region).clone();
                region.epoch.conf_version += 1;
                self.change_region(region, engine, round)?;
                None
            }
            MergeStep::Absorb { .. } | MergeStep::Release => None,
        };
        self.set_merge_part(part.map(Arc::new), round);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use types::{Index, KeyRange, PeerId};
    use types::{PeerIdentity, PeerRole, StoreId};

    use super::*;

    const EPOCH: Epoch = Epoch { conf_version: 3, version: 5 };

    fn region(id: u64, start_key: &'static str, end_key: &'static str) -> Region {
        let peer = |store: u64| PeerIdentity {
            id: PeerId(10 * id + store),
            store_id: StoreId(store),
            role: PeerRole::Voter,
        };
        let peers = (1..=3).map(peer).collect();
        Region { id: RegionId(id), range: KeyRange::new(start_key, end_key), epoch: EPOCH, peers }
    }

    fn command(step: MergeStep) -> MergeCommand {
        MergeCommand { change_id: 7, step }
    }

    fn hold(source: Region) -> MergeCommand {
        command(MergeStep::Hold { epoch: EPOCH, source })
    }

    #[test]
    fn only_the_right_neighbour_on_the_same_stores_is_absorbed() {
        let target = region(2, "b", "m");
        let check = |source: Region| check(&hold(source), &target, None);
        assert_eq!(check(region(3, "m", "")), Ok(()));
        assert!(matches!(check(region(3, "n", "")), Err(Error::Invalid(_))), "there is a gap");
        assert!(matches!(check(region(3, "", "b")), Err(Error::Invalid(_))), "it is the left one");
        assert!(matches!(check(region(1, "m", "")), Err(Error::Invalid(_))), "it is the placement group");
        let mut elsewhere = region(3, "m", "");
        elsewhere.peers[0].store_id = StoreId(4);
        assert!(matches!(check(elsewhere), Err(Error::Refused(_))));
        let mut other_roles = region(3, "m", "");
        other_roles.peers[0].role = PeerRole::Learner;
        assert!(matches!(check(other_roles), Err(Error::Refused(_))));
        let last = region(2, "b", "");
        assert!(
            super::check(&hold(region(3, "", "b")), &last, None).is_err(),
            "nothing follows the last region"
        );
        let stale = MergeCommand {
            change_id: 7,
            step: MergeStep::Hold { epoch: Epoch::FIRST, source: region(3, "m", "") },
        };
        assert!(matches!(super::check(&stale, &target, None), Err(Error::EpochNotMatch { .. })));
    }

    /// Whatever a leader proposes: a decision is final.
    #[test]
    fn a_region_takes_only_the_steps_that_its_part_allows() {
        let target = MergePart::Target { change_id: 7, source: region(3, "m", "") };
        let frozen = LogPosition { index: Index(9), ..LogPosition::default() };
        let source =
            |is_sealed| MergePart::Source { change_id: 7, target_id: RegionId(2), frozen, is_sealed };
        let parts = [None, Some(target), Some(source(false)), Some(source(true))];
        for (step, allowed) in [
            (MergeStep::Hold { epoch: EPOCH, source: region(3, "m", "") }, [true, false, false, false]),
            (MergeStep::Absorb { frozen }, [false, true, false, false]),
            (MergeStep::Release, [false, true, false, false]),
            (MergeStep::Freeze { epoch: EPOCH, target_id: RegionId(2) }, [true, false, false, false]),
            (MergeStep::Seal, [false, false, true, false]),
            (MergeStep::Thaw { epoch: EPOCH }, [true, false, true, false]),
        ] {
            for (part, is_allowed) in parts.iter().zip(allowed) {
                let checked = check(&command(step.clone()), &region(2, "b", "m"), part.as_ref());
                assert_eq!(checked.is_ok(), is_allowed, "{step:?} of {part:?}: {checked:?}");
                if part.is_some() {
                    let of_another = MergeCommand { change_id: 8, step: step.clone() };
                    assert!(check(&of_another, &region(2, "b", "m"), part.as_ref()).is_err());
                }
            }
        }
    }
}
