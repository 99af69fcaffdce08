//! The mailboxes of a store's actors. A region has one raft worker, one apply worker and one read worker, by its id. So
//! the router needs no table, and a sleeping peer costs it nothing; only the worker knows whether the peer exists.

use std::sync::{Arc, atomic::AtomicBool};

use actor::Mailbox;
use types::{RegionId, StoreId};

use crate::{
    apply::ApplyMail,
    disk::{log_writer::LogTask, upkeep::UpkeepMail},
    expiry::RemoverMail,
    health::liveness::LivenessMail,
    message::{SleepMessage, SleepOffer, Sleeper, SupportMessage},
    operation::snapshot::SnapshotMail,
    read::{ConfirmedRead, DiskReaders, ReadMail},
    round::RaftMail,
    scrub::Hashing,
    size::SizeMail,
    txn::collector::CollectorMail,
};

/// The mailboxes of a store's actors.
pub(crate) struct Router {
    pub(crate) raft: Vec<Arc<Mailbox<RaftMail>>>,
    pub(crate) apply: Vec<Arc<Mailbox<ApplyMail>>>,
    pub(crate) read: Vec<Arc<Mailbox<ReadMail>>>,
    /// True for a read worker with more reads than it can answer in time: new ones are refused at once.
    pub(crate) is_read_overloaded: Vec<AtomicBool>,
    pub(crate) disk_readers: DiskReaders,
    pub(crate) log_writer: Arc<Mailbox<LogTask>>,
    pub(crate) snapshot: Arc<Mailbox<SnapshotMail>>,
    pub(crate) liveness: Arc<Mailbox<LivenessMail>>,
    pub(crate) upkeep: Arc<Mailbox<UpkeepMail>>,
    pub(crate) sizer: Arc<Mailbox<SizeMail>>,
    pub(crate) remover: Arc<Mailbox<RemoverMail>>,
    pub(crate) collector: Arc<Mailbox<CollectorMail>>,
    pub(crate) scrubber: Arc<Mailbox<Box<Hashing>>>,
}

impl Router {
    /// Returns the place of a region's raft worker.
    pub(crate) fn raft_at(&self, region_id: RegionId) -> usize {
        spread(region_id, self.raft.len())
    }

    /// Returns the place of a region's apply worker.
    pub(crate) fn apply_at(&self, region_id: RegionId) -> usize {
        spread(region_id, self.apply.len())
    }

    /// Sends mail to the raft worker of a region.
    pub(crate) fn send_raft(&self, region_id: RegionId, mail: RaftMail) {
        self.raft[self.raft_at(region_id)].send(mail);
    }

    /// Sends mail to every raft worker.
    pub(crate) fn broadcast_raft(&self, mail: impl Fn() -> RaftMail) {
        self.raft.iter().for_each(|mailbox| mailbox.send(mail()));
    }

    /// Sends mail to the apply worker of a region.
    pub(crate) fn send_apply(&self, region_id: RegionId, mail: ApplyMail) {
        self.apply[self.apply_at(region_id)].send(mail);
    }

    /// Returns the place of a region's read worker.
    pub(crate) fn read_at(&self, region_id: RegionId) -> usize {
        spread(region_id, self.read.len())
    }

    /// Sends confirmed reads to the read worker of their region.
    pub(crate) fn send_confirmed(&self, region_id: RegionId, reads: Vec<ConfirmedRead>) {
        self.read[self.read_at(region_id)].send(ReadMail::Applied(reads));
    }

    /// Distributes another store's message about sleepers: each raft worker gets the part about its regions.
    pub(crate) fn send_sleep(&self, from: StoreId, message: SleepMessage) {
        let count = self.raft.len();
        let of_offer = |offer: &SleepOffer| offer.region_id;
        let of_sleeper = |sleeper: &Sleeper| sleeper.region_id;
        match message {
            SleepMessage::Offer { incarnation, offers } => {
                for (at, offers) in Router::by_worker(count, offers, of_offer) {
                    self.raft[at].send(RaftMail::Sleep(from, SleepMessage::Offer { incarnation, offers }));
                }
            }
            SleepMessage::Agreed { leader_incarnation, follower_incarnation, offers } => {
                for (at, offers) in Router::by_worker(count, offers, of_offer) {
                    let agreed = SleepMessage::Agreed { leader_incarnation, follower_incarnation, offers };
                    self.raft[at].send(RaftMail::Sleep(from, agreed));
                }
            }
            SleepMessage::Wake(sleepers) => {
                for (at, sleepers) in Router::by_worker(count, sleepers, of_sleeper) {
                    self.raft[at].send(RaftMail::Sleep(from, SleepMessage::Wake(sleepers)));
                }
            }
            SleepMessage::NotLed(sleepers) => {
                for (at, sleepers) in Router::by_worker(count, sleepers, of_sleeper) {
                    self.raft[at].send(RaftMail::Sleep(from, SleepMessage::NotLed(sleepers)));
                }
            }
            SleepMessage::Sleepers(list) => {
                self.broadcast_raft(|| RaftMail::Sleep(from, SleepMessage::Sleepers(list.clone())));
            }
            SleepMessage::Digest(digest) => self.liveness.send(LivenessMail::Digest { from, digest }),
            SleepMessage::Compare => self.liveness.send(LivenessMail::Compare { from }),
        }
    }

    pub(crate) fn send_support(&self, from: StoreId, message: SupportMessage) {
        match message {
            SupportMessage::Answer { request, epoch } => {
                self.liveness.send(LivenessMail::Support { from, request, epoch })
            }
            SupportMessage::Release(step, followers) => {
                for (at, followers) in Router::by_worker(self.raft.len(), followers, |it| it.region_id) {
                    self.raft[at].send(RaftMail::Release(from, step, followers));
                }
            }
        }
    }

    /// Tells every raft worker that messages to `store` cannot be delivered.
    pub(crate) fn on_unreachable(&self, store: StoreId) {
        self.broadcast_raft(|| RaftMail::StoreUnreachable(store));
    }

    /// Groups `items` by worker and hands each group over with one send.
    pub(crate) fn by_worker<T>(
        count: usize,
        items: Vec<T>,
        region_of: impl Fn(&T) -> RegionId,
    ) -> Vec<(usize, Vec<T>)> {
        if count == 1 {
            return vec![(0, items)];
        }
        let mut groups: Vec<Vec<T>> = (0..count).map(|_| Vec::new()).collect();
        for item in items {
            groups[spread(region_of(&item), count)].push(item);
        }
        groups.into_iter().enumerate().filter(|(_, group)| !group.is_empty()).collect()
    }
}

/// Returns the place of a region's worker. Consecutive region ids have different workers.
fn spread(region_id: RegionId, count: usize) -> usize {
    usize::try_from(region_id.0 % count as u64).unwrap_or(0)
}
