//! The checks that a store passes before it serves clients.

use placement::GetCluster;

use crate::state::{Phase, State};

/// Returns the name of each check, and true if this store passes it.
pub(crate) async fn readiness(state: &State) -> [(&'static str, bool); 5] {
    let phase = state.phase();
    let is_leader_known = match state.running() {
        Some(running) => {
            running.ask(GetCluster).await.is_ok_and(|cluster| cluster.placement_leader.is_some())
        }
        None => false,
    };
    [
        ("engines-open", phase > Phase::Opening),
        ("in-cluster", phase > Phase::WaitingForInit),
        ("store-open", phase > Phase::Starting),
        ("placement-leader-known", is_leader_known),
        ("not-draining", phase < Phase::Draining),
    ]
}
