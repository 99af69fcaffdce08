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
    convert::{Error, Result, entries_behind, non_zero},
    raft as wire,
    vocabulary::{LogPosition, Peer},
};
use raft::{Echo, Message, MessageBody};
use store::{RaftEnvelope, StoreMessage, SupportEpoch};
use types::{Entry, Index, Instant, PeerId, RegionId, Term};

const APPEND: u64 = 0;
const ACCEPTED: u64 = 1;
const HEARTBEAT: u64 = 2;

/// The messages for which a batch gets memory in advance. A vector that grows copies all of them at each step.
const RESERVED_ITEMS_MAX: usize = 256;
const ITEM_BYTES_MIN: usize = 10;

const MALFORMED: Error =
    Error::Inconsistent { message: "RaftBatch", reason: "an item is cut off, or not known" };

/// A batch that is being written.
#[derive(Default)]
pub(crate) struct Batch {
    /// The stores and the epoch of all items.
    head: (u64, u64, u64),
    echo: Echo,
    items: Vec<u8>,
}

/// The items of a batch that are still to be read.
struct Items<'a> {
    whole: &'a Bytes,
    rest: &'a [u8],
}

impl Batch {
    pub(crate) fn with_capacity(bytes: usize) -> Batch {
        Batch { items: Vec::with_capacity(bytes), ..Batch::default() }
    }

    /// Adds a message, if it has a compact form and fits the others. Returns whether it has.
    pub(crate) fn add(&mut self, message: &StoreMessage) -> bool {
        let StoreMessage::Raft(RaftEnvelope {
            region_id,
            from,
            to,
            range: None,
            replicated_index,
            is_quarantined: false,
            sync_mark: None,
            support_epoch: Some(support_epoch),
            message: Message { term, body, .. },
        }) = message
        else {
            return false;
        };
        let (kind, echo, index) = match *body {
            MessageBody::Append { echo, commit, .. } => (APPEND, echo, commit),
            MessageBody::AppendAccepted { echo, match_index } => (ACCEPTED, echo, match_index),
            MessageBody::Heartbeat { echo, commit } => (HEARTBEAT, echo, commit),
            MessageBody::HeartbeatResponse { .. }
            | MessageBody::AppendRejected { .. }
            | MessageBody::VoteRequest { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::Snapshot { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexRequest { .. }
            | MessageBody::ReadIndexResponse { .. } => return false,
        };
        let (from, to) = (Peer::from(*from), Peer::from(*to));
        let head = (from.store_id, to.store_id, support_epoch.0.get());
        if !self.items.is_empty() && head != self.head {
            return false;
        }
        self.head = head;
        self.put([
            kind,
            region_id.0,
            from.id,
            widen(from.role),
            to.id,
            widen(to.role),
            term.0,
            replicated_index.0,
        ]);
        if std::mem::replace(&mut self.echo, echo) == echo {
            self.put([0, index.0]);
        } else {
            self.put([1, echo.nonce, echo.sent_at.0, index.0]);
        }
        if let MessageBody::Append { prev, entries, .. } = body {
            self.put_entries((*prev).into(), entries);
        }
        true
    }

    /// Returns the batch as a message, unless it is empty, and begins the next one.
    pub(crate) fn take(&mut self) -> Option<wire::StoreMessage> {
        (!self.items.is_empty()).then(|| {
            let Batch { head: (from_store_id, to_store_id, support_epoch), items, .. } = std::mem::take(self);
            let batch = wire::RaftBatch { from_store_id, to_store_id, support_epoch, items: items.into() };
            wire::StoreMessage { message: Some(wire::store_message::Message::RaftBatch(batch)) }
        })
    }

    fn put_entries(&mut self, prev: LogPosition, entries: &[Entry]) {
        self.put([prev.index, prev.term]);
        self.items.put_u64(prev.chain_high);
        self.items.put_u64(prev.chain_low);
        self.put([entries.len() as u64]);
        for entry in entries {
            self.put([
                entry.term.0,
                widen(wire::EntryKind::from(entry.kind).into()),
                entry.payload.len() as u64,
            ]);
            self.items.extend_from_slice(&entry.payload);
        }
    }

    fn put<const N: usize>(&mut self, numbers: [u64; N]) {
        for number in numbers {
            match u8::try_from(number) {
                Ok(byte @ ..0x80) => self.items.push(byte),
                Ok(_) | Err(_) => encode_varint(number, &mut self.items),
            }
        }
    }
}

/// Adds the messages of a batch, up to the first malformed one.
pub(super) fn read(batch: &wire::RaftBatch, messages: &mut Vec<StoreMessage>) -> Result<()> {
    let (mut items, mut echo) = (Items { whole: &batch.items, rest: &batch.items }, Echo::default());
    messages.reserve(RESERVED_ITEMS_MAX.min(batch.items.len() / ITEM_BYTES_MIN));
    while !items.rest.is_empty() {
        let [kind, region_id, from, from_role, to, to_role, term, replicated_index, has_echo] =
            items.numbers()?;
        if has_echo != 0 {
            let [nonce, sent_at] = items.numbers()?;
            echo = Echo { nonce, sent_at: Instant(sent_at) };
        }
        messages.push(StoreMessage::Raft(RaftEnvelope {
            region_id: RegionId(non_zero(region_id, "RaftBatch", "region_id")?),
            from: Peer { id: from, store_id: batch.from_store_id, role: narrow(from_role)? }.try_into()?,
            to: Peer { id: to, store_id: batch.to_store_id, role: narrow(to_role)? }.try_into()?,
            range: None,
            replicated_index: Index(replicated_index),
            is_quarantined: false,
            sync_mark: None,
            support_epoch: SupportEpoch::of_field(batch.support_epoch),
            message: Message {
                from: PeerId(from),
                to: PeerId(to),
                term: Term(term),
                body: items.body(kind, echo)?,
            },
        }));
    }
    Ok(())
}

impl Items<'_> {
    fn body(&mut self, kind: u64, echo: Echo) -> Result<MessageBody> {
        let [index] = self.numbers()?.map(Index);
        match kind {
            APPEND => {
                let (prev, [count]) = (self.position()?.into(), self.numbers()?);
                let entries = entries_behind(prev, (0..count).map(|_| self.entry()))?;
                Ok(MessageBody::Append { prev, entries, commit: index, echo })
            }
            ACCEPTED => Ok(MessageBody::AppendAccepted { match_index: index, echo }),
            HEARTBEAT => Ok(MessageBody::Heartbeat { commit: index, echo }),
            _ => Err(MALFORMED),
        }
    }

    fn position(&mut self) -> Result<LogPosition> {
        let [index, term] = self.numbers()?;
        let mut half = || self.rest.try_get_u64().map_err(|_| MALFORMED);
        Ok(LogPosition { index, term, chain_high: half()?, chain_low: half()? })
    }

    fn entry(&mut self) -> Result<wire::Entry> {
        let [term, kind, len] = self.numbers()?;
        let payload =
            usize::try_from(len).ok().and_then(|len| self.rest.split_off(..len)).ok_or(MALFORMED)?;
        Ok(wire::Entry { term, kind: narrow(kind)?, payload: self.whole.slice_ref(payload) })
    }

    fn numbers<const N: usize>(&mut self) -> Result<[u64; N]> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = decode_varint(&mut self.rest).map_err(|_| MALFORMED)?;
        }
        Ok(numbers)
    }
}

fn widen(number: i32) -> u64 {
    number.cast_unsigned().into()
}

fn narrow(number: u64) -> Result<i32> {
    i32::try_from(number).map_err(|_| MALFORMED)
}
