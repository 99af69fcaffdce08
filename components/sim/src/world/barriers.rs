//! Deliberate faults in the read barriers of followers. The checks of transactions must find them.

use store::{BarrierId, BarrierMessage, BarrierRequest, StoreMessage};
use types::txn::Timestamp;

use super::{HostId, World};

/// A duty that leaders neglect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierFault {
    /// A barrier is a plain read index, which leaves `max_ts` as it is.
    IgnoresMaxTs,
    /// A barrier raises `max_ts`, but does not wait for the prewrites in flight.
    IgnoresPrewrites,
}

impl World {
    /// Gives all later barriers this fault, or none.
    pub fn set_barrier_fault(&mut self, fault: Option<BarrierFault>) {
        self.barrier_fault = fault;
    }

    /// Returns the messages to a machine as the fault leaves them.
    pub(super) fn break_barriers(&self, to: HostId, mut messages: Vec<StoreMessage>) -> Vec<StoreMessage> {
        let Some((fault, store)) = self.barrier_fault.zip(self.store(to)) else { return messages };
        let mut twins = Vec::new();
        for message in &mut messages {
            let StoreMessage::Barrier(BarrierMessage::Request(request)) = message else { continue };
            if fault == BarrierFault::IgnoresPrewrites {
                // A twin goes first and raises `max_ts`, without a wait for placement. No follower awaits its response.
                store.note_timestamp(request.ts.0);
                let twin = BarrierRequest { id: BarrierId { number: 0, ..request.id }, ..*request };
                twins.push(StoreMessage::Barrier(BarrierMessage::Request(twin)));
            }
            request.ts = Timestamp::ZERO;
        }
        twins.extend(messages);
        twins
    }
}
