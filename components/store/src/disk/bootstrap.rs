//! The birth of a store: `init` creates the first one of a cluster, and every other one joins.

use engine::{LifecycleChange, LifecycleRecord, LogBatch, LogEngine, LogWrite, RaftState, StoreIdent};
use types::{
    Chain, ClusterId, ConfigurationChange, Epoch, HardState, Incarnation, Index, KeyRange, LogPosition,
    PeerIdentity, PeerRole, Region, RegionId, StoreId, Term,
};

/// The first id that a cluster gives out.
pub const FIRST_ID: u64 = 1_000;

/// Returns the position behind which the first log of a region begins. Its hash chain begins with the ids of cluster
/// and region.
#[must_use]
pub fn first_position(cluster_id: ClusterId, region_id: RegionId) -> LogPosition {
    LogPosition { index: Index::FIRST, term: Term::FIRST, chain: Chain::of_first_log(cluster_id, region_id) }
}

/// Creates a cluster: the placement group and the first region, with the store `store_id` as their only voter, in one durable
/// batch. A store that has an identity keeps it, and nothing changes.
pub fn init(log: &dyn LogEngine, cluster_id: ClusterId, store_id: StoreId) -> engine::Result<StoreIdent> {
    if let Some(ident) = log.ident()? {
        return Ok(ident);
    }
    let ident = StoreIdent { cluster_id, store_id, incarnation: Incarnation(0) };
    let regions: Vec<_> = [RegionId::PLACEMENT, RegionId::FIRST]
        .into_iter()
        .zip(FIRST_ID + 1..)
        .map(|(id, number)| Region {
            id,
            range: KeyRange::ALL,
            epoch: Epoch::FIRST,
            peers: vec![PeerIdentity {
                id: cluster_id.peer_id(number),
                store_id: ident.store_id,
                role: PeerRole::Voter,
            }],
        })
        .collect();
    let writes = regions.iter().map(|region| first_write(cluster_id, region)).collect();
    let record = LifecycleRecord { sequence: 1, cause: None, change: LifecycleChange::Create { regions } };
    let batch = LogBatch { writes, records: vec![record], ident: Some(ident), ..LogBatch::default() };
    log.write(&batch, true)?;
    Ok(ident)
}

fn first_write(cluster_id: ClusterId, region: &Region) -> LogWrite {
    let position = first_position(cluster_id, region.id);
    let configuration = ConfigurationChange { peers: region.peers.clone(), change_id: 0 };
    let raft_state = RaftState {
        peer_id: region.peers[0].id,
        hard_state: HardState { term: Term::FIRST, vote: None, commit: position.index },
        truncated: position,
        last: position,
        configurations: vec![(position.index, configuration)],
    };
    LogWrite { region_id: region.id, raft_state: Some(raft_state), ..LogWrite::default() }
}

/// Gives this store its identity in a cluster that has assigned it an id. A store that has an identity keeps it.
pub fn join(log: &dyn LogEngine, cluster_id: ClusterId, store_id: StoreId) -> engine::Result<StoreIdent> {
    if let Some(ident) = log.ident()? {
        return Ok(ident);
    }
    let ident = StoreIdent { cluster_id, store_id, incarnation: Incarnation(0) };
    log.write(&LogBatch { ident: Some(ident), ..LogBatch::default() }, true)?;
    Ok(ident)
}

/// Begins a run of a store that has an identity: increases its incarnation, durably.
pub fn start(log: &dyn LogEngine) -> engine::Result<Option<StoreIdent>> {
    let Some(ident) = log.ident()? else { return Ok(None) };
    let ident = StoreIdent { incarnation: Incarnation(ident.incarnation.0 + 1), ..ident };
    log.write(&LogBatch { ident: Some(ident), ..LogBatch::default() }, true)?;
    Ok(Some(ident))
}
