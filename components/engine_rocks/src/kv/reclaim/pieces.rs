//! The division of all keys into pieces that are compacted one at a time, and the estimate of each piece's dead data.
//!
//! A compaction of all keys takes long, and rewrites tables without dead data. So the keys are divided where the tables of
//! the last level end, and the bytes of each higher table are spread over the pieces below it.
//!
//! **Invariant:** the pieces ascend, and cover the keys of all tables without a gap or an overlap.

use super::tables::Table;
use crate::kv::spans::Span;

pub(super) const LAST_LEVEL: i32 = 6;

/// The keys of one table of the last level, with those between it and the table before.
#[derive(Debug, Default)]
pub(super) struct Piece {
    pub(super) span: Span,
    /// The bytes of all tables, each spread evenly over its pieces.
    pub(super) size_bytes: f64,
    /// The bytes that writes of single keys hide, if each table's are spread evenly over the bytes below.
    pub(super) dead_bytes: f64,
    /// True if it has several tables, or one that may hold tombstones or several writes of a key.
    pub(super) may_hold_dead: bool,
    /// True if it has a table that [`is_on_top`].
    pub(super) is_below_top: bool,
    /// The bytes that its compaction in [small steps](super::steps) may write before it frees any.
    pub(super) room_bytes: u64,
}

/// Returns the pieces, ascending. Each table hides the number of bytes at its place.
pub(super) fn divide(tables: &[Table], hidden: impl IntoIterator<Item = u64>, base_level: i32) -> Vec<Piece> {
    let last_level = tables.iter().map(|table| table.level).max();
    let mut last_keys: Vec<_> =
        tables.iter().filter(|table| Some(table.level) == last_level).map(|table| &table.last_key).collect();
    last_keys.sort_unstable();
    last_keys.dedup();
    // Upper levels may reach further.
    last_keys.pop();
    last_keys.extend(tables.iter().map(|table| &table.last_key).max());

    let mut start = Vec::new();
    let mut pieces = Vec::new();
    for last_key in &last_keys {
        let end = [last_key, &[0][..]].concat();
        let span = Span { start: std::mem::replace(&mut start, end.clone()), end };
        assert!(!span.is_empty(), "the pieces ascend");
        pieces.push(Piece { span, ..Piece::default() });
    }
    let places = |table: &Table| {
        let place = |key: &Vec<u8>| last_keys.partition_point(|last_key| *last_key < key);
        place(&table.first_key)..=place(&table.last_key)
    };
    // The tables of level 0 overlap one another, so the first step may merge all of them with level 1.
    let is_in_first_step = |table: &Table| table.level <= 1;
    let first_bytes =
        tables.iter().filter(|table| is_in_first_step(table)).map(|table| table.size_bytes).sum();
    pieces.iter_mut().for_each(|piece| piece.room_bytes = first_bytes);
    for table in tables {
        let its = &mut pieces[places(table)];
        let count = its.len() as f64;
        for piece in its {
            piece.may_hold_dead |= piece.size_bytes > 0.0 || table.sequences.start() != table.sequences.end();
            piece.size_bytes += table.size_bytes as f64 / count;
            piece.is_below_top |= is_on_top(table, base_level);
            piece.room_bytes += if is_in_first_step(table) { 0 } else { table.size_bytes };
        }
    }
    for (table, hidden_bytes) in tables.iter().zip(hidden).filter(|(_, bytes)| *bytes > 0) {
        let its = &mut pieces[places(table)];
        let share = hidden_bytes as f64 / its.iter().map(|piece| piece.size_bytes).sum::<f64>();
        its.iter_mut().for_each(|piece| piece.dead_bytes += share * piece.size_bytes);
    }
    pieces
}

/// Returns whether a table adds to the size of the next compaction of level 0, and can move further down.
pub(super) fn is_on_top(table: &Table, base_level: i32) -> bool {
    table.level <= base_level && table.level < LAST_LEVEL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_bytes_count_for_the_pieces_below_their_table() {
        let tables = [(4, "h", "h"), (5, "d", "x"), (6, "b", "c"), (6, "e", "f"), (6, "h", "i")].map(
            |(level, first, last)| Table {
                number: 0,
                level,
                size_bytes: 1_000,
                first_key: first.into(),
                last_key: last.into(),
                sequences: 0..=0,
            },
        );
        let described = |piece: &Piece| {
            let [start, end] = [&piece.span.start, &piece.span.end].map(|key| key.escape_ascii().to_string());
            format!("{start}..{end}: {} {}, room {}", piece.may_hold_dead, piece.dead_bytes, piece.room_bytes)
        };
        assert_eq!(
            divide(&tables, [500, 1_000], 4).iter().map(described).collect::<Vec<_>>(),
            [
                r"..c\x00: false 0, room 1000",
                r"c\x00..f\x00: true 375, room 2000",
                r"f\x00..x\x00: true 1125, room 3000"
            ]
        );
        assert!(divide(&[], [], 6).is_empty());
    }
}
