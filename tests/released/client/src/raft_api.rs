#![allow(clippy::type_complexity, deprecated, reason = "each line spells out a released type")]
//! The types of the functions and fields of the crate `raft`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raft::{confchange::Changer, quorum::VoteResult, *};
use types::{
    Configuration, ConfigurationChange, Entry, HardState, Index, Instant, LogPosition, Peer, PeerId, Term,
};

const _: () = {
    let _: fn(&mut RaftGroup, Instant) -> Result<Index> = RaftGroup::abort_change;
    let _: fn(&mut RaftGroup, Instant, Index) = RaftGroup::advance;
    let _: fn(&mut RaftGroup) -> bool = RaftGroup::announce_commits;
    let _: fn(&RaftGroup, PeerId) -> Option<Instant> = RaftGroup::answered_at;
    let _: fn(&RaftGroup) -> Index = RaftGroup::applied_index;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::campaign;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::cancel_force;
    let _: fn(&RaftGroup) = RaftGroup::check_invariants;
    let _: fn(&RaftGroup) -> Index = RaftGroup::commit_index;
    let _: fn(&mut RaftGroup, LogPosition) = RaftGroup::compact;
    let _: fn(&mut RaftGroup, Instant, Index) -> bool = RaftGroup::conclude;
    let _: fn(&RaftGroup) -> &Configuration = RaftGroup::configuration;
    let _: fn(&RaftGroup) -> &[(Index, ConfigurationChange)] = RaftGroup::configurations;
    let _: fn(&RaftGroup) -> Instant = RaftGroup::deadline;
    let _: fn(&RaftGroup) -> usize = RaftGroup::entry_bytes;
    let _: fn(&mut RaftGroup, Instant, &[PeerId], u64) -> Result<()> = RaftGroup::force_leader;
    let _: fn(&mut RaftGroup) = RaftGroup::forget_parked_snapshots;
    let _: fn(&RaftGroup, PeerId) -> Option<Fortification> = RaftGroup::fortification;
    let _: fn(&mut RaftGroup, PeerId, Term) -> bool = RaftGroup::fortify;
    let _: fn(&mut RaftGroup) = RaftGroup::greet_at_birth;
    let _: fn(&RaftGroup) -> HardState = RaftGroup::hard_state;
    let _: fn(&RaftGroup) -> bool = RaftGroup::has_committed_in_term;
    let _: fn(&RaftGroup) -> bool = RaftGroup::has_ready;
    let _: fn(&RaftGroup, Instant) -> bool = RaftGroup::hears_quorum;
    let _: fn(&RaftGroup) -> PeerId = RaftGroup::id;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_asleep;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_at_rest;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_forcing;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_fortified;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_fortifying;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_persisting;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_quiet;
    let _: fn(&RaftGroup) -> bool = RaftGroup::is_transferring;
    let _: fn(&RaftGroup) -> LogPosition = RaftGroup::last;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::lead_at_birth;
    let _: fn(&RaftGroup) -> Option<PeerId> = RaftGroup::leader;
    let _: fn(&RaftGroup, Instant) -> Option<Lease> = RaftGroup::lease;
    let _: fn(Options, InitialState, Instant) -> RaftGroup = RaftGroup::new;
    let _: fn(&mut RaftGroup, SleepContract) = RaftGroup::offer_sleep;
    let _: fn(&mut RaftGroup, Instant, u64) = RaftGroup::on_persisted;
    let _: fn(&RaftGroup) -> Index = RaftGroup::persisted_index;
    let _: fn(&RaftGroup, Index) -> Option<LogPosition> = RaftGroup::position;
    let _: fn(&mut RaftGroup, Instant, Instant) = RaftGroup::probe;
    let _: fn(&RaftGroup) -> Instant = RaftGroup::promised_until;
    let _: fn(&mut RaftGroup, Instant, Bytes) -> Result<(Index, Term)> = RaftGroup::propose;
    let _: fn(&mut RaftGroup, Instant, ConfigurationChange) -> Result<Index> = RaftGroup::propose_conf_change;
    let _: fn(&mut RaftGroup, Instant, Bytes) -> Result<(Index, Term)> = RaftGroup::propose_quietly;
    let _: fn(&mut RaftGroup, Instant, Bytes) -> Result<(Index, Term)> = RaftGroup::propose_region;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::quorum_lost;
    let _: fn(&mut RaftGroup, Instant, u64) = RaftGroup::read_index;
    let _: fn(&mut RaftGroup, Instant, &mut dyn LogReader) -> Ready = RaftGroup::ready;
    let _: fn(&mut RaftGroup, Instant, &mut dyn LogReader, &mut Ready) = RaftGroup::ready_into;
    let _: fn(&mut RaftGroup, PeerId, Term) -> bool = RaftGroup::reassure;
    let _: fn(&RaftGroup) -> u64 = RaftGroup::rejected_count;
    let _: fn(&mut RaftGroup, Instant, Term) = RaftGroup::release;
    let _: fn(&mut RaftGroup, bool) = RaftGroup::release_entries;
    let _: fn(&mut RaftGroup) = RaftGroup::release_uncommitted;
    let _: fn(&RaftGroup) -> Option<Index> = RaftGroup::replicated_index;
    let _: fn(&mut RaftGroup, Instant, PeerId, SnapshotOutcome) = RaftGroup::report_snapshot;
    let _: fn(&mut RaftGroup, Instant, PeerId) = RaftGroup::report_unreachable;
    let _: fn(&RaftGroup) -> Role = RaftGroup::role;
    let _: fn(&mut RaftGroup, Instant, std::time::Duration) = RaftGroup::set_election_timeout;
    let _: fn(&mut RaftGroup, Instant, PeerId, Fortification) = RaftGroup::set_fortification;
    let _: fn(&mut RaftGroup, i32) = RaftGroup::set_priority;
    let _: fn(&mut RaftGroup) = RaftGroup::shrink;
    let _: fn(&mut RaftGroup, SleepContract) -> Result<()> = RaftGroup::sleep;
    let _: fn(&RaftGroup, fn(PeerId) -> bool) -> Result<SleepContract> = RaftGroup::sleep_contract;
    let _: fn(&RaftGroup) -> Status = RaftGroup::status;
    let _: fn(&mut RaftGroup, Instant, Message) = RaftGroup::step;
    let _: fn(&mut RaftGroup) = RaftGroup::stop_applying;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::suspect_leader;
    let _: fn(&RaftGroup) -> Term = RaftGroup::term;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::tick;
    let _: fn(&mut RaftGroup, Instant, PeerId) -> Result<()> = RaftGroup::transfer_leader;
    let _: fn(&RaftGroup) -> LogPosition = RaftGroup::truncated;
    let _: fn(&RaftGroup) -> usize = RaftGroup::uncommitted_bytes;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::wake;
    let _: fn(&mut RaftGroup) = RaftGroup::withdraw_sleep;
    let _: fn(&mut RaftGroup, Instant) = RaftGroup::withdraw_support;
};

const _: () = {
    let _: fn(&Changer<'static>) -> Result<ConfigurationChange> = Changer::abort_joint;
    let _: fn(&Changer<'static>, &ConfigurationChange) -> Result<()> = Changer::check;
    let _: fn(&Changer<'static>, &[Peer], u64) -> Result<ConfigurationChange> = Changer::enter_joint;
    let _: fn(&Changer<'static>, &[Peer], PeerId) -> Option<PeerId> = Changer::heir;
    let _: fn(&Changer<'static>) -> Result<ConfigurationChange> = Changer::leave_joint;
    let _: fn(&'static ConfigurationChange) -> Changer<'static> = Changer::new;
    let _: fn(&Changer<'static>, &[Peer], u64) -> Result<ConfigurationChange> = Changer::simple;
    let _: fn(&mut Options) -> &mut Behaviour = Options::behaviour_mut;
    let _: fn(PeerId, u64) -> Options = Options::new;
    let _: fn(&Ready) -> bool = Ready::must_persist;
    let _: fn(&Configuration, fn(PeerId) -> Index) -> Index = quorum::joint;
    let _: fn(&[PeerId], fn(PeerId) -> Index) -> Index = quorum::majority;
    let _: fn(&Configuration, fn(PeerId) -> Option<bool>) -> VoteResult = quorum::vote_result;
    let _: [Duration; 2] = [LEASE, PROMISE];
};

const _: () = {
    let _ = |it: Behaviour| -> (usize, usize, Duration, Duration, usize, usize) {
        (
            it.append_bytes_max,
            it.committed_bytes_max,
            it.election_timeout,
            it.heartbeat_interval,
            it.inflight_bytes_max,
            it.uncommitted_bytes_max,
        )
    };
    let _ = |it: Echo| -> (u64, Instant) { (it.nonce, it.sent_at) };
    let _ = |it: InitialState| -> (Index, Vec<(Index, ConfigurationChange)>, HardState, LogPosition, LogPosition, Instant) { (it.applied, it.configurations, it.hard_state, it.last, it.truncated, it.vote_not_before) };
    let _ = |it: Lease| -> (Instant, Term, Instant) { (it.sent_at, it.term, it.until) };
    let _ = |it: Message| -> (MessageBody, PeerId, Term, PeerId) { (it.body, it.from, it.term, it.to) };
    let _ =
        |it: Options| -> (Arc<Behaviour>, PeerId, i32, u64) { (it.behaviour, it.id, it.priority, it.seed) };
    let _ = |it: PeerStatus| -> (Instant, PeerId, usize, Index, Index, Replication) {
        (it.heard_at, it.id, it.inflight_bytes, it.match_index, it.next_index, it.replication)
    };
    let _ = |it: ReadState| -> (u64, Option<Index>) { (it.id, it.index) };
    let _ = |it: RoleChange| -> (Option<PeerId>, Role, Term) { (it.leader, it.role, it.term) };
    let _ = |it: SleepContract| -> (Index, Term) { (it.last_index, it.term) };
    let _ =
        |it: SnapshotMeta| -> ((Index, ConfigurationChange), LogPosition) { (it.configuration, it.position) };
    let _ = |it: Ready| -> Vec<Entry> { it.committed };
    let _ = |it: Ready| -> Option<PeerId> { it.contradicted_by };
    let _ = |it: Ready| -> Option<PeerId> { it.diverged_from };
    let _ = |it: Ready| -> Vec<Entry> { it.entries };
    let _ = |it: Ready| -> Option<HardState> { it.hard_state };
    let _ = |it: Ready| -> bool { it.is_hard_state_urgent };
    let _ = |it: Ready| -> Vec<PeerId> { it.memory_lost };
    let _ = |it: Ready| -> Vec<Message> { it.messages };
    let _ = |it: Ready| -> Vec<Message> { it.messages_after_persist };
    let _ = |it: Ready| -> u64 { it.number };
    let _ = |it: Ready| -> Vec<ReadState> { it.reads };
    let _ = |it: Ready| -> Option<RoleChange> { it.role_change };
    let _ = |it: Ready| -> Option<SnapshotMeta> { it.snapshot };
    let _ = |it: Ready| -> Vec<PeerId> { it.snapshot_wanted };
    let _ = |it: Status| -> Index { it.applied_index };
    let _ = |it: Status| -> Index { it.commit_index };
    let _ = |it: Status| -> (Index, ConfigurationChange) { it.configuration };
    let _ = |it: Status| -> PeerId { it.id };
    let _ = |it: Status| -> LogPosition { it.last };
    let _ = |it: Status| -> Option<PeerId> { it.leader };
    let _ = |it: Status| -> Vec<PeerStatus> { it.peers };
    let _ = |it: Status| -> Index { it.persisted_index };
    let _ = |it: Status| -> Role { it.role };
    let _ = |it: Status| -> Term { it.term };
    let _ = |it: Status| -> LogPosition { it.truncated };
    let _ = |it: Status| -> Option<PeerId> { it.vote };
};

const _: fn(LogPosition, Index, Stamp, SnapshotMeta) -> [MessageBody; 11] = |position, index, echo, meta| {
    [
        MessageBody::Append { prev: position, entries: Vec::<Entry>::new(), commit: index, echo },
        MessageBody::AppendAccepted { match_index: index, echo },
        MessageBody::AppendRejected { prev_index: index, last_index: index, hint: position, echo },
        MessageBody::Heartbeat { commit: index, echo, offers_sleep: false },
        MessageBody::HeartbeatResponse { echo, last_index: index },
        MessageBody::VoteRequest {
            is_pre_vote: true,
            is_forced: false,
            last_index: index,
            last_term: position.term,
        },
        MessageBody::VoteResponse { is_pre_vote: true, is_granted: true },
        MessageBody::Snapshot { meta },
        MessageBody::TimeoutNow,
        MessageBody::ReadIndexRequest { id: 1_u64 },
        MessageBody::ReadIndexResponse { id: 1_u64, index: Some(index) },
    ]
};

const _: [Fortification; 3] = [Fortification::Wanted, Fortification::Given, Fortification::Unavailable];
const _: fn(&Changer, &[Peer], PeerId) -> Option<PeerId> =
    |changer, goal, leader| changer.transferee(goal, leader);

struct OwnLog;

impl LogReader for OwnLog {
    fn read_entries(&mut self, _: Index, _: Index, _: usize) -> std::result::Result<Vec<Entry>, NotInMemory> {
        Err(NotInMemory)
    }

    fn read_position(&mut self, _: Index) -> std::result::Result<LogPosition, NotInMemory> {
        Err(NotInMemory)
    }
}

const _: [&dyn LogReader; 2] = [&OwnLog, &NoLog];
