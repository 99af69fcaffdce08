//! The future events, in order of time.

use std::collections::BTreeMap;

use store::{StoreMessage, Unreachable, past_scan};
use types::StoreId;

use super::{
    CallId, HostId, Moment,
    call::{Answered, Call},
    pool::Ticket,
};

/// A future event.
pub(crate) enum Event {
    /// An event at a host. While the host is paused, the event waits.
    Host(HostId, HostEvent),
    /// A process starts or restarts.
    Start(HostId),
    /// A paused host continues, if this is still its pause with this number.
    Resume(HostId, u64),
    /// The answer to a call arrives at its client.
    Answer(Box<Answered>),
    /// A reminder for a client, the operator or the plan.
    Alarm(Alarm),
}

/// An event at a host. One with a generation belongs to a single process.
pub(crate) enum HostEvent {
    /// An actor looks into its mailbox.
    Look { generation: u64, ticket: Ticket },
    /// An actor runs its round.
    Round { generation: u64, ticket: Ticket },
    /// Messages from another store arrive. They were sent to the process of this generation.
    Frame { generation: u64, from: StoreId, messages: Vec<StoreMessage> },
    /// The connection to another store breaks, or is refused.
    Unreachable { generation: u64, store: StoreId, how: Unreachable },
    /// A client's call arrives.
    Call(Box<Call>),
    /// The scan of a region as it was goes on.
    Scan { generation: u64, call: CallId, event: Box<past_scan::Event> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// The next look at the replicas.
    Care,
    /// A reminder for a client. The number distinguishes its reminders.
    Client(usize, u64),
    /// A reminder for the operator.
    Operator(u64),
    /// The end of a backup's sleep.
    Backup(u64),
    Feed(u64),
    /// The end of a sleep of the transactions' clients.
    Txn(u64),
    /// The next step of the plan of faults.
    Fault(u64),
}

/// Events by time. Those of one moment keep the order in which they were added.
#[derive(Default)]
pub(crate) struct Agenda {
    events: BTreeMap<(Moment, u64), Event>,
    added: u64,
}

impl Agenda {
    pub(crate) fn add(&mut self, at: Moment, event: Event) {
        self.added += 1;
        self.events.insert((at, self.added), event);
    }

    /// Plans the restart of a process that has just ended. One that was planned for an earlier process would cut its downtime short.
    pub(crate) fn restart(&mut self, at: Moment, host: HostId) {
        self.events.retain(|_, event| !matches!(event, Event::Start(other) if *other == host));
        self.add(at, Event::Start(host));
    }

    pub(crate) fn take_first(&mut self) -> Option<(Moment, Event)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }

    pub(crate) fn first_at(&self) -> Option<Moment> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }
}
