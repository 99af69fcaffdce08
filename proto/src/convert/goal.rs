//! The goals of regions, as placement stores them and sends them to leaders.

use types::{Epoch, Goal, RegionId};

use super::{Error, Field, Result, all, required};
use crate::placement as wire;

/// Leaves region, epoch and operation to the sender, because a goal does not know them.
impl From<Goal> for wire::Goal {
    fn from(Goal { peers, leader, absorbs }: Goal) -> wire::Goal {
        wire::Goal {
            peers: peers.into_wire(),
            leader_store_id: leader.into_wire(),
            absorbs: absorbs.map(source_to),
            ..Default::default()
        }
    }
}

impl TryFrom<wire::Goal> for Goal {
    type Error = Error;

    fn try_from(goal: wire::Goal) -> Result<Goal> {
        let goal = Goal {
            peers: all(goal.peers)?,
            leader: Field::from_wire(goal.leader_store_id, "Goal", "leader_store_id")?,
            absorbs: goal.absorbs.map(source_from).transpose()?,
        };
        let is_led_by_peer = |id| goal.peers.is_empty() || goal.peers.iter().any(|peer| peer.store_id == id);
        if goal.leader.is_some_and(|id| !is_led_by_peer(id)) {
            return Err(Error::Inconsistent { message: "Goal", reason: "its leader is none of its peers" });
        }
        Ok(goal)
    }
}

fn source_to((id, epoch): (RegionId, Epoch)) -> wire::MergeSource {
    wire::MergeSource { region_id: id.0, epoch: Some(epoch.into()) }
}

fn source_from(source: wire::MergeSource) -> Result<(RegionId, Epoch)> {
    Ok((RegionId(source.region_id), required(source.epoch, "MergeSource", "epoch")?.into()))
}
