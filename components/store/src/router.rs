//! The mailboxes of a store's actors. A region has one raft worker, one apply worker and one read worker, by its id. So
//! the router needs no table, and a sleeping peer costs it nothing; only the worker knows whether the peer exists.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use actor::Mailbox;
use types::{RegionId, StoreId};

use crate::{
    error::Error,
    limits::LONG_READS_MAX,
    mail::{
        ApplyMail, Assigned, CollectorMail, Hashing, JournalMail, LivenessMail, LogTask, LongRead,
        OperationMail, RaftMail, RemoverMail, SizeMail, SnapshotMail, UpkeepMail,
    },
    message::{SleepMessage, SupportMessage},
    request::{
        Admitted,
        read::{ConfirmedRead, ReadMail},
    },
};

/// The mailboxes of a store's actors.
pub(crate) struct Router {
    pub(crate) raft: Vec<Arc<Mailbox<RaftMail>>>,
    pub(crate) apply: Vec<Arc<Mailbox<ApplyMail>>>,
    pub(crate) read: Vec<Arc<Mailbox<ReadMail>>>,
    /// True for a read worker with more reads than it can answer in time: new ones are refused at once.
    pub(crate) is_read_overloaded: Vec<AtomicBool>,
    /// The work that a confirmation can give each read worker, as a number of gets.
    pub(crate) unconfirmed_counts: Vec<AtomicUsize>,
    pub(crate) disk_readers: DiskReaders,
    pub(crate) log_writer: Arc<Mailbox<LogTask>>,
    pub(crate) snapshot: Arc<Mailbox<SnapshotMail>>,
    pub(crate) liveness: Arc<Mailbox<LivenessMail>>,
    pub(crate) upkeep: Arc<Mailbox<UpkeepMail>>,
    pub(crate) sizer: Arc<Mailbox<SizeMail>>,
    pub(crate) remover: Arc<Mailbox<RemoverMail>>,
    pub(crate) collector: Arc<Mailbox<CollectorMail>>,
    pub(crate) scrubber: Arc<Mailbox<Box<Hashing>>>,
    pub(crate) journal: Arc<Mailbox<JournalMail>>,
}

impl Router {
    /// The name of the liveness worker in its questions, which ask for the time.
    pub(crate) const TIME_ASKER: u64 = u64::MAX;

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

    pub(crate) fn send_sleep(&self, from: StoreId, message: SleepMessage) {
        match message {
            SleepMessage::Sleepers(list) => self.broadcast_raft(|| RaftMail::Sleepers(from, list.clone())),
            SleepMessage::Digest(digest) => self.liveness.send(LivenessMail::Digest { from, digest }),
            SleepMessage::Compare => self.liveness.send(LivenessMail::Compare { from }),
        }
    }

    /// Returns the name of the journal worker in its questions. Those of the read workers are their places.
    pub(crate) fn journal_asker(&self) -> usize {
        self.read.len()
    }

    pub(crate) fn send_support(&self, from: StoreId, message: SupportMessage) {
        match message {
            SupportMessage::Answer { request, epoch, held_micros } => {
                self.liveness.send_or_run(1, LivenessMail::Support { from, request, epoch, held_micros })
            }
            SupportMessage::Release(step, followers) => {
                for (at, followers) in Router::by_worker(self.raft.len(), followers, |it| it.region_id) {
                    self.raft[at].send(RaftMail::Release(from, step, followers));
                }
            }
            SupportMessage::Question(question) => {
                self.liveness.send_or_run(1, LivenessMail::Question { from, question })
            }
            SupportMessage::Confirmation(answer) if answer.question.asker == Router::TIME_ASKER => {
                answer
                    .time
                    .into_iter()
                    .for_each(|time| self.liveness.send_or_run(1, LivenessMail::Time(answer.question, time)));
            }
            SupportMessage::Confirmation(answer) => match usize::try_from(answer.question.asker) {
                Ok(at) if at < self.journal_asker() => {
                    let item_count = self.unconfirmed_counts[at].load(Ordering::Relaxed);
                    self.read[at].send_or_run(item_count, ReadMail::Confirmation(from, answer));
                }
                _ => self.journal.send(JournalMail::Confirmation(from, answer)),
            },
        }
    }

    /// Takes the loads out of some writes, and hands them to the snapshot worker.
    pub(crate) fn send_loads(&self, writes: &mut Vec<Admitted>) {
        if writes.iter().any(|it| it.proposal.context.is_load) {
            let loads = writes.extract_if(.., |it| it.proposal.context.is_load);
            self.snapshot.send_all(loads.map(|it| SnapshotMail::Load(Box::new(it))));
        }
    }

    /// Hands writes to their workers. It runs none on this thread, so an actor may call it.
    pub(crate) fn propose(&self, mut writes: Vec<Admitted>) {
        self.send_loads(&mut writes);
        if !writes.is_empty() {
            let groups = Router::by_worker(self.raft.len(), writes, |write| write.proposal.context.region_id);
            groups.into_iter().for_each(|(at, group)| self.raft[at].send(RaftMail::Propose(group)));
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

    pub(crate) fn send_operation(&self, region_id: RegionId, mail: OperationMail) {
        self.send_raft(region_id, RaftMail::Operation(region_id, mail));
    }
}

/// Returns the place of a region's worker. Consecutive region ids have different workers.
fn spread(region_id: RegionId, count: usize) -> usize {
    usize::try_from(region_id.0 % count as u64).unwrap_or(0)
}

/// The mail that operations send at the end of a raft worker's round.
#[derive(Default)]
pub(crate) struct OperationOutbox {
    pub(crate) snapshots: Vec<SnapshotMail>,
    /// Mail about other regions of this store.
    pub(crate) regions: Vec<(RegionId, OperationMail)>,
}

impl OperationOutbox {
    pub(crate) fn send(&mut self, router: &Router) {
        router.snapshot.send_all(self.snapshots.drain(..));
        for (region_id, mail) in self.regions.drain(..) {
            router.send_operation(region_id, mail);
        }
    }
}

/// The way to the disk readers.
pub(crate) struct DiskReaders {
    pub(crate) mailboxes: Vec<Arc<Mailbox<Assigned>>>,
    /// Each read holds a clone of its reader's, so the count of references is that reader's load.
    loads: Vec<Arc<()>>,
    /// The reads that memory could not answer, in all.
    pub(crate) missed_count: AtomicU64,
}

impl DiskReaders {
    pub(crate) fn new(mailboxes: Vec<Arc<Mailbox<Assigned>>>) -> DiskReaders {
        DiskReaders {
            loads: mailboxes.iter().map(|_| Arc::default()).collect(),
            mailboxes,
            missed_count: AtomicU64::new(0),
        }
    }

    pub(crate) fn has_idle_one_for_gets(&self) -> bool {
        self.loads[..self.loads.len() / 2].iter().any(|load| Arc::strong_count(load) == 1)
    }

    /// Gives each read to the reader of its kind with the fewest reads.
    pub(crate) fn send(&self, reads: Vec<LongRead>) {
        let mut batches: Vec<Vec<Assigned>> = self.loads.iter().map(|_| Vec::new()).collect();
        let half = self.loads.len() / 2;
        for read in reads {
            let places = if read.reading.is_short() { 0..half } else { half..self.loads.len() };
            let least = places.map(|at| (Arc::strong_count(&self.loads[at]), at)).min();
            match least.filter(|(count, _)| *count <= LONG_READS_MAX) {
                Some((_, at)) => batches[at].push(Assigned { read, _load: Arc::clone(&self.loads[at]) }),
                None => read
                    .responder
                    .reply(Err(Error::late("too many long reads are in progress on this store"))),
            }
        }
        self.mailboxes.iter().zip(batches).for_each(|(mailbox, batch)| mailbox.send_all(batch));
    }
}
