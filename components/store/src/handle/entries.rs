//! The entries that arrive from other stores: they are checked, and get their memory, before a raft worker sees them.

use raft::MessageBody;
use telemetry::names;
use types::{Entry, EntryKind};

use super::Store;
use crate::{
    disk::codec,
    ledger::{Account, Ledger},
    limits::RECEIVED_BLOCK_BYTES,
    mail::RaftMail,
    message::{RaftEnvelope, StoreMessage},
};

impl Store {
    /// Reserves memory for the entries of appends. Small entries share a block, which saves each two allocations that another
    /// thread would free. Entries for which there is no room are refused, and not lost: the leader repeats everything that is
    /// not acknowledged.
    pub(super) fn take_entries(&self, messages: &mut Vec<StoreMessage>) {
        let ledger = &self.inner.ledger;
        let mut entries = Vec::from_iter(messages.iter_mut().filter_map(entries_of).flatten());
        let (mut rest, mut are_taken) = (&mut entries[..], Vec::new());
        while let Some(block) = rest.split_off_mut(..count_of_block(rest, ledger)) {
            let is_taken = ledger.copy(Account::Received, block);
            are_taken.extend(block.iter().map(|_| is_taken));
        }
        if !are_taken.contains(&false) {
            return;
        }
        if ledger.request_relief() {
            self.inner.router.broadcast_raft(|| RaftMail::Relieve);
        }
        let mut rest = &are_taken[..];
        messages.retain_mut(|message| {
            let Some(entries) = entries_of(message) else { return true };
            let own = rest.split_off(..entries.len()).expect("each entry has a result");
            let Some(at) = own.iter().position(|is_taken| !is_taken) else { return true };
            metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "busy").increment(1);
            // The rest is a valid append: a leader may send any number of entries.
            entries.truncate(at);
            at > 0
        });
    }
}

fn entries_of(message: &mut StoreMessage) -> Option<&mut Vec<Entry>> {
    let MessageBody::Append { entries, .. } = &mut message.envelope_mut()?.message.body else { return None };
    Some(entries)
}

/// Returns the number of entries that share the next block. It is at least one. A block is no larger than the room, or a store with
/// little memory would take nothing.
fn count_of_block(entries: &[&mut Entry], ledger: &Ledger) -> usize {
    let bytes_max = ledger.slice_bytes(RECEIVED_BLOCK_BYTES).min(ledger.room(Account::Received));
    let fitting = entries
        .iter()
        .scan(bytes_max, |room, entry| room.checked_sub(entry.size_bytes()).inspect(|left| *room = *left));
    fitting.count().max(1)
}

/// Returns whether this store can decode all entries of a message. If another one were acknowledged and committed, it would stop
/// every store that applies it.
pub(super) fn are_readable(envelope: &RaftEnvelope) -> bool {
    let MessageBody::Append { entries, .. } = &envelope.message.body else { return true };
    let Some((index, error)) =
        entries.iter().find_map(|entry| Some((entry.index, check_entry(entry).err()?)))
    else {
        return true;
    };
    metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "unreadable").increment(1);
    let (region_id, from) = (envelope.region_id, envelope.from.store_id);
    tracing::warn!(region = %region_id, %from, %index, %error, "refuse an entry that cannot be read");
    false
}

/// Checks that this store will be able to apply an entry. (Raft itself decodes configurations.)
fn check_entry(entry: &Entry) -> Result<(), codec::Malformed> {
    match entry.kind {
        EntryKind::Command => codec::check_command(&entry.payload),
        EntryKind::Region => codec::decode_region_command(entry.payload.clone()).map(drop),
        EntryKind::Configuration | EntryKind::Empty => Ok(()),
    }
}
