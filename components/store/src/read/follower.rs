//! Transactional reads on followers.
//!
//! A read index is not enough for them: the leader chooses commit timestamps, and could choose one below a read that it has not
//! seen. So the follower sends its leader a *read barrier* with the read's timestamp. The leader treats it as a read of the whole
//! region. It raises `max_ts`, waits for the prewrites in flight that may commit by that timestamp, and proves its leadership. Then it
//! returns the index of the state that it would have read. Any later state of the same range serves as well, so the follower
//! reads once it has applied that index.
//!
//! The reads of a region in one round share a barrier, with their highest timestamp. A read never joins a barrier that has left:
//! that index may lack a commit which was acknowledged before the read began.
//!
//! # Caveats
//!
//! A barrier names no keys, so that its size is fixed. A read may therefore wait for a prewrite of other keys, but only for one
//! that was in flight when the barrier arrived.

use std::{collections::BTreeMap, sync::Arc};

use types::{Epoch, Instant, RegionId, StoreId, txn::TxnQuery};

use super::{Parts, Route, await_index, check_sound};
use crate::{
    error::{Error, Result},
    limits::{BARRIER_WAIT_MAX, WAITING_READS_MAX},
    mail::RaftMail,
    message::{BarrierId, BarrierMessage, BarrierRequest, BarrierResponse, Lane, StoreMessage},
    outbox::Outbox,
    ports::Transport,
    request::{
        PendingRead, RequestContext,
        check::check_term_and_epoch,
        read::{ConfirmedRead, ReadProof},
    },
    view::ViewState,
};

/// The read barriers of one read worker. No peer has any state for them.
pub(super) struct Barriers {
    transport: Arc<dyn Transport>,
    outbox: Outbox,
    run: u64,
    last_number: u64,
    /// The reads of this round.
    gathered: BTreeMap<Target, Vec<PendingRead>>,
    /// The barriers that await their responses, each with its deadline.
    sent: BTreeMap<BarrierId, (Instant, Vec<PendingRead>)>,
    /// The number of reads in both.
    read_count: usize,
}

/// A region and the store of its leader, as the follower knows them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    region_id: RegionId,
    epoch: Epoch,
    leader: StoreId,
}

/// Returns the way of a transactional read on a follower.
pub(super) fn find_follower_route(state: &ViewState, context: &RequestContext) -> Result<Route> {
    check_sound(state)?;
    let region_id = state.region_id;
    let Some(leader) = state.leader.filter(|leader| leader.id != state.peer.id) else {
        return Err(Error::NotLeader { region_id, leader: state.leader });
    };
    let Some(region) = &state.region else { return Err(Error::NotInitialized(region_id)) };
    check_term_and_epoch(state.term, region, context)?;
    Ok(Route::Barrier(Target { region_id, epoch: region.epoch, leader: leader.store_id }))
}

impl Barriers {
    pub(super) fn new(run: u64, transport: Arc<dyn Transport>) -> Barriers {
        Barriers {
            transport,
            outbox: Outbox::default(),
            run,
            last_number: 0,
            gathered: BTreeMap::new(),
            sent: BTreeMap::new(),
            read_count: 0,
        }
    }

    /// Lets a read wait for the barrier of this round.
    pub(super) fn push(&mut self, target: Target, mut read: PendingRead) {
        if self.read_count >= WAITING_READS_MAX {
            return read.request.responder.reply(Err(Error::busy("too many reads wait for their leaders")));
        }
        // The barrier holds for this range only, even if the caller accepts any.
        read.request.context.epoch = Some(target.epoch);
        self.read_count += 1;
        self.gathered.entry(target).or_default().push(read);
    }

    /// Adds a leader's response to the messages of this round.
    pub(super) fn answer(&mut self, to: StoreId, response: BarrierResponse) {
        self.outbox.push(to, Lane::Liveness, StoreMessage::Barrier(BarrierMessage::Response(response)));
    }

    /// Sends the requests and responses of this round, in one batch for each store.
    pub(super) fn send(&mut self, now: Instant) {
        while let Some((Target { region_id, epoch, leader }, reads)) = self.gathered.pop_first() {
            self.last_number += 1;
            let id = BarrierId { run: self.run, number: self.last_number, region_id };
            let queries = reads.iter().filter_map(|read| read.request.query.txn());
            let ts = queries.map(TxnQuery::latest_ts).max().unwrap_or_default();
            let request = BarrierMessage::Request(BarrierRequest { id, version: epoch.version, ts });
            self.outbox.push(leader, Lane::Liveness, StoreMessage::Barrier(request));
            self.sent.insert(id, (now + BARRIER_WAIT_MAX, reads));
        }
        debug_assert_eq!(self.sent.is_empty(), self.read_count == 0, "every waiting read has a barrier");
        self.outbox.send(&*self.transport);
    }

    /// Ends a barrier. Returns its reads if their index is applied already.
    pub(super) fn on_response(&mut self, response: BarrierResponse, parts: &Parts) -> Vec<ConfirmedRead> {
        let Some((_, reads)) = self.sent.remove(&response.id) else { return Vec::new() };
        self.read_count -= reads.len();
        let Some(index) = response.index else {
            redirect(response.id.region_id, reads, parts);
            return Vec::new();
        };
        let confirm =
            |PendingRead { request, arrived }| ConfirmedRead { request, arrived, proof: ReadProof::Barrier };
        await_index(response.id.region_id, index, reads.into_iter().map(confirm), parts).collect()
    }

    /// Treats the barriers that have timed out as refused.
    pub(super) fn expire(&mut self, now: Instant, parts: &Parts) {
        while let Some((&id, &(deadline, _))) = self.sent.first_key_value()
            && deadline <= now
        {
            self.on_response(BarrierResponse { id, index: None }, parts);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.sent.first_key_value().map(|(_, (deadline, _))| *deadline)
    }
}

/// Sends the clients to the leader, which can tell them the reason, and lets the peer check that it still has that leader.
fn redirect(region_id: RegionId, reads: Vec<PendingRead>, parts: &Parts) {
    let leader = parts.views.find(region_id).and_then(|view| view.read(|state| state.leader));
    parts.router.send_raft(region_id, RaftMail::Misdirected(region_id));
    for read in reads {
        read.request.responder.reply(Err(Error::NotLeader { region_id, leader }));
    }
}
