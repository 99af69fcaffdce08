//! The compact form of the messages that a put causes. All numbers of an item are varints, unless a size is given.
//!
//! ```text
//! item       kind, region, sender, its role, receiver, its role, term, replicated index, echo, body
//! echo       0: that of the item before. Else 1, nonce, time
//! append     commit, index, term and chain (16 bytes) of `prev`, count, and for each entry term, kind, length, payload
//! accepted   match index
//! heartbeat  commit
//! ```

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{decode_varint, encode_varint};
use proto::{
    convert::{Error, Result},
    raft::{self as wire, raft_message::Body},
    vocabulary::{LogPosition, Peer},
};

const APPEND: u64 = 0;
const ACCEPTED: u64 = 1;
const HEARTBEAT: u64 = 2;

const MALFORMED: Error =
    Error::Inconsistent { message: "RaftBatch", reason: "an item is cut off, or not known" };

/// A batch that is being written.
#[derive(Default)]
pub(crate) struct Batch {
    /// The stores and the epoch of all items.
    head: (u64, u64, u64),
    stamp: wire::Stamp,
    items: Vec<u8>,
}

/// The items of a batch that are still to be read.
pub(super) struct Items {
    batch: wire::RaftBatch,
    stamp: wire::Stamp,
}

impl Batch {
    /// Adds a message, if it has a compact form and fits the others. Returns whether it has.
    pub(crate) fn add(&mut self, message: &wire::StoreMessage) -> bool {
        let Some(wire::store_message::Message::Raft(message)) = &message.message else { return false };
        // Only a cluster of version 3 has epochs, and so knows batches.
        let wire::RaftMessage {
            region_id,
            from: Some(from),
            to: Some(to),
            epoch: None,
            range: None,
            term,
            replicated_index,
            is_quarantined: false,
            sync_mark: None,
            support_epoch: support_epoch @ 1..,
            body: Some(body),
        } = message
        else {
            return false;
        };
        let (kind, stamp, index) = match body {
            Body::Append(wire::Append { stamp, commit, .. }) => (APPEND, stamp, commit),
            Body::AppendAccepted(wire::AppendAccepted { stamp, match_index }) => {
                (ACCEPTED, stamp, match_index)
            }
            Body::Heartbeat(wire::Heartbeat { stamp, commit, offers_sleep: false }) => {
                (HEARTBEAT, stamp, commit)
            }
            Body::Heartbeat(_)
            | Body::HeartbeatResponse(_)
            | Body::AppendRejected(_)
            | Body::VoteRequest(_)
            | Body::VoteResponse(_)
            | Body::TimeoutNow(_)
            | Body::ReadIndexRequest(_)
            | Body::ReadIndexResponse(_) => return false,
        };
        let (head, stamp) = ((from.store_id, to.store_id, *support_epoch), stamp.unwrap_or_default());
        if !self.items.is_empty() && head != self.head {
            return false;
        }
        self.head = head;
        self.put([
            kind,
            *region_id,
            from.id,
            widen(from.role),
            to.id,
            widen(to.role),
            *term,
            *replicated_index,
        ]);
        if std::mem::replace(&mut self.stamp, stamp) == stamp {
            self.put([0, *index]);
        } else {
            self.put([1, stamp.nonce, stamp.sent_at_nanos, *index]);
        }
        if let Body::Append(append) = body {
            self.put_entries(append.prev.unwrap_or_default(), &append.entries);
        }
        true
    }

    /// Returns the batch as a message, unless it is empty, and begins the next one.
    pub(crate) fn take(&mut self) -> Option<wire::StoreMessage> {
        let Batch { head: (from_store_id, to_store_id, support_epoch), items, .. } = std::mem::take(self);
        (!items.is_empty()).then(|| {
            let batch = wire::RaftBatch { from_store_id, to_store_id, support_epoch, items: items.into() };
            wire::StoreMessage { message: Some(wire::store_message::Message::RaftBatch(batch)) }
        })
    }

    fn put_entries(&mut self, prev: LogPosition, entries: &[wire::Entry]) {
        self.put([prev.index, prev.term]);
        self.items.put_u64(prev.chain_high);
        self.items.put_u64(prev.chain_low);
        self.put([entries.len() as u64]);
        for entry in entries {
            self.put([entry.term, widen(entry.kind), entry.payload.len() as u64]);
            self.items.extend_from_slice(&entry.payload);
        }
    }

    fn put<const N: usize>(&mut self, numbers: [u64; N]) {
        numbers.into_iter().for_each(|number| encode_varint(number, &mut self.items));
    }
}

impl Items {
    pub(super) fn of(batch: wire::RaftBatch) -> Items {
        Items { batch, stamp: wire::Stamp::default() }
    }

    /// Returns the next message, or `None` at the end.
    pub(super) fn read(&mut self) -> Result<Option<wire::RaftMessage>> {
        if self.batch.items.is_empty() {
            return Ok(None);
        }
        let [kind, region_id, from, from_role, to, to_role, term, replicated_index, has_stamp] =
            self.numbers()?;
        if has_stamp != 0 {
            [self.stamp.nonce, self.stamp.sent_at_nanos] = self.numbers()?;
        }
        let ([index], stamp) = (self.numbers()?, Some(self.stamp));
        let body = match kind {
            APPEND => Body::Append(wire::Append {
                prev: Some(self.position()?),
                entries: self.entries()?,
                commit: index,
                stamp,
            }),
            ACCEPTED => Body::AppendAccepted(wire::AppendAccepted { match_index: index, stamp }),
            HEARTBEAT => Body::Heartbeat(wire::Heartbeat { commit: index, stamp, offers_sleep: false }),
            _ => return Err(MALFORMED),
        };
        Ok(Some(wire::RaftMessage {
            region_id,
            from: Some(Peer { id: from, store_id: self.batch.from_store_id, role: narrow(from_role)? }),
            to: Some(Peer { id: to, store_id: self.batch.to_store_id, role: narrow(to_role)? }),
            term,
            replicated_index,
            support_epoch: self.batch.support_epoch,
            body: Some(body),
            ..wire::RaftMessage::default()
        }))
    }

    fn position(&mut self) -> Result<LogPosition> {
        let [index, term] = self.numbers()?;
        let mut half = || self.batch.items.try_get_u64().map_err(|_| MALFORMED);
        Ok(LogPosition { index, term, chain_high: half()?, chain_low: half()? })
    }

    fn entries(&mut self) -> Result<Vec<wire::Entry>> {
        let [count] = self.numbers()?;
        let entry = |_| {
            let [term, kind, len] = self.numbers()?;
            Ok(wire::Entry { term, kind: narrow(kind)?, payload: self.bytes(len)? })
        };
        (0..count).map(entry).collect()
    }

    fn bytes(&mut self, len: u64) -> Result<Bytes> {
        let len = usize::try_from(len).ok().filter(|len| *len <= self.batch.items.len()).ok_or(MALFORMED)?;
        Ok(self.batch.items.split_to(len))
    }

    fn numbers<const N: usize>(&mut self) -> Result<[u64; N]> {
        let (mut numbers, mut rest) = ([0; N], &self.batch.items[..]);
        for number in &mut numbers {
            *number = decode_varint(&mut rest).map_err(|_| MALFORMED)?;
        }
        self.batch.items.advance(self.batch.items.len() - rest.len());
        Ok(numbers)
    }
}

fn widen(number: i32) -> u64 {
    number.cast_unsigned().into()
}

fn narrow(number: u64) -> Result<i32> {
    i32::try_from(number).map_err(|_| MALFORMED)
}
