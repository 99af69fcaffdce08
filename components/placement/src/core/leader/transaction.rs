//! A draft of changes to placement's rows, with the answers that depend on it.
//!
//! Many calls share one Raft entry, but each is checked against the committed rows alone. So a call first asks the draft
//! whether it changes something that the check has read, and if so waits for the next transaction. No answer of a draft
//! leaves before its rows are committed.

use std::collections::BTreeMap;

use actor::Now;
use bytes::Bytes;
use types::{Pin, RegionId};

use super::{Effect, Tag};
use crate::core::{
    api::{
        OperationState, OperationStatus,
        operation::{Operation, Seen},
        protocol::{Caller, Response},
    },
    state::{directory::Replacement, ids::IdBlock, registry::Change, rows::Row},
};

/// A transaction under way, or about to be.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// Names the outcome; `None`: the transaction has not been proposed yet.
    pub(super) tag: Option<Tag>,
    pub(super) writes: Vec<(Bytes, Option<Bytes>)>,
    /// The bytes that further rows may have. The last row may exceed them.
    pub(super) room_bytes: usize,
    /// The rows in `writes`, but for those of the directory.
    pub(super) rows: Vec<Row>,
    pub(super) replacements: Vec<Replacement>,
    /// The pins in `rows`. One transaction may change those of a region several times.
    pub(super) pins: BTreeMap<RegionId, Vec<Pin>>,
    /// Every id below is given out after the commit.
    pub(super) next_id: u64,
    /// The part of the new ids that the placement leader keeps for itself.
    pub(super) own_ids: IdBlock,
    /// The placement leader sends them as soon as the rows are committed.
    pub(super) answers: Vec<(Caller, Response)>,
}

impl Transaction {
    pub(super) fn add(&mut self, row: Row) {
        self.write(&row);
        self.rows.push(row);
    }

    pub(super) fn add_stores(&mut self, change: Change) {
        change.records.into_iter().for_each(|record| self.add(Row::Store(record)));
        change.addresses.into_iter().for_each(|(address, holder)| self.add(Row::Address(address, holder)));
    }

    pub(super) fn begin(&mut self, now: Now, operation: Operation) {
        self.add(Row::Operation(operation.id, Some(operation.status(now.wall, None, Seen::default()))));
    }

    /// Gives out `count` new ids and returns the first.
    pub(super) fn lease(&mut self, count: u64) -> u64 {
        let first_id = self.next_id;
        self.next_id += count;
        first_id
    }

    /// Returns the operations that begin or end with this transaction.
    pub(super) fn operations(&self) -> impl Iterator<Item = &OperationStatus> {
        self.rows.iter().filter_map(|row| if let Row::Operation(_, it) = row { it.as_ref() } else { None })
    }

    /// Returns the operations that begin with this transaction.
    pub(super) fn begun(&self) -> impl Iterator<Item = &Operation> {
        let running = self.operations().filter(|status| status.state == OperationState::Running);
        running.map(|status| &status.operation)
    }

    /// Returns whether the address book or the settings change.
    pub(super) fn changes_stores(&self) -> bool {
        self.rows.iter().any(|row| matches!(row, Row::Store(_) | Row::Address(..) | Row::Settings(_)))
    }

    /// Returns whether stores or settings change, or an operation begins. Operations that end do not count: a change of a
    /// store could otherwise wait for ever.
    pub(super) fn changes_status(&self) -> bool {
        self.changes_stores() || self.begun().next().is_some()
    }

    /// Returns whether a region's pins change, or an operation on it begins or ends.
    pub(super) fn has_order_for(&self, id: RegionId) -> bool {
        self.pins.contains_key(&id) || self.has_operation_on(id)
    }

    fn has_operation_on(&self, id: RegionId) -> bool {
        self.operations().any(|it| it.operation.region_ids().any(|other| other == id))
    }

    /// Returns whether a region's descriptor changes, or an operation on it begins or ends.
    pub(super) fn changes_region(&self, id: RegionId) -> bool {
        self.replacements.iter().flat_map(|it| &it.removed).any(|region| region.id == id)
            || self.has_operation_on(id)
    }

    pub(super) fn has_room(&self) -> bool {
        self.room_bytes > 0
    }

    /// Each row is sent twice: as it was, in a condition, and as it will be.
    pub(super) fn write(&mut self, row: &Row) {
        let (key, value) = row.encode();
        let size_bytes = 2 * (key.len() + value.as_ref().map_or(0, Bytes::len));
        self.room_bytes = self.room_bytes.saturating_sub(size_bytes);
        self.writes.push((key, value));
    }

    pub(super) fn replace(&mut self, replacement: Replacement) {
        replacement.gone().for_each(|old| self.write(&Row::Region(old.id, None)));
        replacement.added.iter().for_each(|new| self.write(&Row::Region(new.id, Some(new.clone()))));
        self.replacements.push(replacement);
    }

    pub(super) fn into_effects(self) -> impl Iterator<Item = Effect> {
        self.answers.into_iter().map(|(caller, response)| Effect::Respond(caller, response))
    }
}
