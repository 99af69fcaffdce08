//! The goals of regions, as placement stores them and sends them to leaders.

use types::{Epoch, Goal, RegionId};

use super::{Error, Field, Result, all, required};
use crate::placement as wire;

/// Leaves region, epoch and operation to the sender, because a goal does not know them.
impl From<Goal> for wire::Goal {
    fn from(goal: Goal) -> wire::Goal {
        wire::Goal {
            peers: goal.peers().to_vec().into_wire(),
            leader_store_id: goal.leader().into_wire(),
            absorbs: goal.absorbs().map(source_to),
            ..Default::default()
        }
    }
}

impl TryFrom<wire::Goal> for Goal {
    type Error = Error;

    fn try_from(goal: wire::Goal) -> Result<Goal> {
        if let Some(source) = goal.absorbs {
            return Ok(Goal::Absorb(
                RegionId(source.region_id),
                required(source.epoch, "MergeSource", "epoch")?.into(),
            ));
        }
        let leader = Field::from_wire(goal.leader_store_id, "Goal", "leader_store_id")?;
        let goal = Goal::new(all(goal.peers)?, leader);
        if matches!(&goal, Goal::PeersAndLeader(peers, id) if peers.iter().all(|peer| peer.store_id != *id)) {
            return Err(Error::Inconsistent {
                message: "Goal",
                reason: "its leader is not one of its peers",
            });
        }
        Ok(goal)
    }
}

fn source_to((id, epoch): (RegionId, Epoch)) -> wire::MergeSource {
    wire::MergeSource { region_id: id.0, epoch: Some(epoch.into()) }
}
