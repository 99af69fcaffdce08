//! A cluster in one process that keeps its pairs in a map and produces faults on request. It implements enough of the
//! public protocol to test the client, and to measure it without the cost of a store.

#![allow(
    clippy::unwrap_used,
    dead_code,
    unreachable_pub,
    clippy::disallowed_methods,
    clippy::large_enum_variant,
    clippy::too_many_lines,
    reason = "for tests and measurements; each uses a part"
)]

mod placement;
mod store;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use proto::{pdpb::pd_server::PdServer, tikvpb::tikv_server::TikvServer};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use types::{
    Epoch, Index, KeyRange, Outcome, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId, Term, Token,
};

type Reply<T> = Result<tonic::Response<T>, tonic::Status>;

pub const CLUSTER_ID: u64 = 77;

/// The reaction of a store to the next command with a key, instead of carrying it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The store answers that it is busy for this number of milliseconds.
    Busy(u64),
    /// The store answers that it does not know whether it has applied the command.
    Undetermined,
    /// The store ends the stream before it applies the command.
    Break,
    /// The store applies the command, and then ends the stream.
    ApplyAndBreak,
    /// The store ends the call, and says that it has not begun the command.
    Stop,
    /// The store does not answer.
    Silence,
    /// The store answers that it does not lead, without naming the leader.
    NoHint,
}

/// The state of the cluster, which its stores share.
#[derive(Clone, Default)]
pub struct Cluster {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    pub regions: Vec<Region>,
    pub leaders: BTreeMap<RegionId, StoreId>,
    pub addresses: BTreeMap<StoreId, String>,
    pub pairs: BTreeMap<Bytes, Bytes>,
    pub faults: VecDeque<Fault>,
    /// Stores that have not applied the last writes, and so cannot answer a session.
    pub behind: BTreeSet<StoreId>,
    pub checksum_delay: std::time::Duration,
    pub write_count: u64,
    /// The number of successful reads of single keys, by store.
    pub read_counts: BTreeMap<StoreId, usize>,
    /// The number of commands in each message of a stream.
    pub message_sizes: Vec<usize>,
    /// The number of regions that placement was asked for.
    pub lookup_count: usize,
    pub is_placement_silent: bool,
    /// Stores that look up no regions.
    pub retired: BTreeSet<StoreId>,
    pub last_timestamp: i64,
    /// The answers to numbered writes, by client and number.
    pub answers: BTreeMap<(u64, u64), Outcome>,
}

impl Cluster {
    /// Starts a cluster with this number of stores, on free ports of this machine, and one region for each of the start
    /// keys.
    pub async fn start(store_count: u64, starts: &[&'static str]) -> Cluster {
        let cluster = Cluster::default();
        for at in 1..=store_count {
            cluster.serve(StoreId(at), SocketAddr::from(([127, 0, 0, 1], 0))).await;
        }
        let mut state = cluster.state();
        for (at, start) in (0..).zip(starts) {
            let end = starts.get(usize::try_from(at).unwrap() + 1).copied().unwrap_or_default();
            let peers = (1..=store_count).map(|store| peer(at * 10 + store, store));
            let region = Region {
                id: RegionId(at + 2),
                range: KeyRange::new(*start, end),
                epoch: Epoch::FIRST,
                peers: peers.collect(),
            };
            state.leaders.insert(region.id, StoreId(at % store_count + 1));
            state.regions.push(region);
        }
        drop(state);
        cluster
    }

    pub async fn serve(&self, id: StoreId, address: SocketAddr) {
        let listener = TcpListener::bind(address).await.unwrap();
        self.state().addresses.insert(id, listener.local_addr().unwrap().to_string());
        let incoming = TcpListenerStream::new(listener);
        let service = Server::builder()
            .initial_stream_window_size(16 << 20)
            .initial_connection_window_size(16 << 20)
            .add_service(PdServer::new(placement::Placement { id, cluster: self.clone() }))
            .add_service(TikvServer::new(store::Store { id, cluster: self.clone() }))
            .serve_with_incoming(incoming);
        tokio::spawn(service);
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl State {
    /// Adds a region with all keys, on store 1.
    pub fn add_region(&mut self) {
        let region =
            Region { id: RegionId(2), range: KeyRange::ALL, epoch: Epoch::FIRST, peers: vec![peer(1, 1)] };
        self.leaders.insert(region.id, StoreId(1));
        self.regions.push(region);
    }

    /// Returns the addresses for a client.
    pub fn seeds(&self) -> Vec<String> {
        self.addresses.values().cloned().collect()
    }

    pub fn find(&self, key: &[u8]) -> Option<&Region> {
        self.regions.iter().find(|region| region.range.contains_key(key))
    }

    pub fn leader(&self, region: &Region) -> Option<PeerIdentity> {
        self.leaders.get(&region.id).and_then(|store| region.find_peer_on(*store))
    }

    /// Returns the state of the region that holds a key.
    pub fn token(&self, key: &[u8]) -> Token {
        let region = self.find(key).unwrap();
        let index = Index(self.write_count);
        Token {
            region_id: region.id,
            version: region.epoch.version,
            index,
            term: Term(1),
            ..Token::default()
        }
    }

    /// Splits the region that holds a key at this key. The right half keeps the region's id.
    pub fn split(&mut self, key: &'static str) {
        let at = self.regions.iter().position(|region| region.range.contains_key(key.as_bytes())).unwrap();
        let child_id = RegionId(self.regions.iter().map(|region| region.id.0).max().unwrap() + 1);
        let parent = &mut self.regions[at];
        parent.epoch.version += 1;
        let mut child = parent.clone();
        child.id = child_id;
        for peer in &mut child.peers {
            peer.id.0 += 1_000;
        }
        child.range.end_key = Bytes::from_static(key.as_bytes());
        parent.range.start_key = Bytes::from_static(key.as_bytes());
        let leader = self.leaders[&parent.id];
        self.leaders.insert(child_id, leader);
        self.regions.push(child);
    }
}

fn peer(id: u64, store: u64) -> PeerIdentity {
    PeerIdentity { id: PeerId(id), store_id: StoreId(store), role: PeerRole::Voter }
}
