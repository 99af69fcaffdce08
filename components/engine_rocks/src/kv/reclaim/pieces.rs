//! The division of all keys into pieces that are compacted one at a time, and the estimate of each piece's dead data.
#![allow(clippy::cast_precision_loss, reason = "these are estimates")]

use rocksdb::LiveFile;

use crate::kv::spans::Span;

/// The keys of one table of the last level, with those between it and the table before.
#[derive(Debug, Default)]
pub(super) struct Piece {
    pub(super) span: Span,
    /// The bytes of all tables, each spread evenly over its pieces.
    pub(super) size_bytes: f64,
    /// The share of its pairs that tombstones of single keys delete, if each table's are spread evenly over the pairs below.
    pub(super) deleted_share: f64,
    /// The number of tables with keys in it.
    pub(super) table_count: usize,
    /// The bytes that its compaction may write before it frees any.
    pub(super) room_bytes: u64,
    pair_count: f64,
}

/// Returns the pieces, ascending.
pub(super) fn divide(tables: &[LiveFile]) -> Vec<Piece> {
    let last_level = tables.iter().map(|table| table.level).max();
    let mut last_keys: Vec<_> =
        tables.iter().filter(|table| Some(table.level) == last_level).map(last_key).collect();
    last_keys.sort_unstable();
    last_keys.dedup();
    // Upper levels may reach further.
    last_keys.pop();
    last_keys.extend(tables.iter().map(last_key).max());

    let mut start = Vec::new();
    let mut pieces = Vec::new();
    for last_key in &last_keys {
        let end = [last_key, &[0][..]].concat();
        let span = Span { start: std::mem::replace(&mut start, end.clone()), end };
        pieces.push(Piece { span, ..Piece::default() });
    }
    let places = |table: &LiveFile| {
        let place = |key: &[u8]| last_keys.partition_point(|last_key| *last_key < key);
        place(table.start_key.as_deref().unwrap_or_default())..=place(last_key(table))
    };
    // The tables of level 0 overlap one another, so all of them may be merged with the next level.
    let next_level = tables.iter().map(|table| table.level).filter(|level| *level > 0).min();
    let has_level0 = tables.iter().any(|table| table.level == 0);
    let is_on_top = |table: &LiveFile| has_level0 && (table.level == 0 || Some(table.level) == next_level);
    let top_bytes: u64 = tables.iter().filter(|table| is_on_top(table)).map(|table| table.size as u64).sum();
    pieces.iter_mut().for_each(|piece| piece.room_bytes = top_bytes);
    for table in tables {
        let its = &mut pieces[places(table)];
        let count = its.len() as f64;
        for piece in its {
            piece.size_bytes += table.size as f64 / count;
            piece.pair_count += pair_count(table) as f64 / count;
            piece.table_count += 1;
            piece.room_bytes += if is_on_top(table) { 0 } else { table.size as u64 };
        }
    }
    for table in tables.iter().filter(|table| table.num_deletions > 0) {
        let its = &mut pieces[places(table)];
        let pair_count: f64 = its.iter().map(|piece| piece.pair_count).sum();
        its.iter_mut()
            .for_each(|piece| piece.deleted_share += table.num_deletions as f64 / pair_count.max(1.0));
    }
    pieces
}

pub(super) fn pair_count(table: &LiveFile) -> u64 {
    table.num_entries.saturating_sub(table.num_deletions)
}

fn last_key(table: &LiveFile) -> &[u8] {
    table.end_key.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(level: i32, (start, end): (&str, &str), pair_count: u64, num_deletions: u64) -> LiveFile {
        LiveFile {
            column_family_name: String::new(),
            name: String::new(),
            size: 1_000,
            level,
            start_key: Some(start.into()),
            end_key: Some(end.into()),
            num_entries: pair_count + num_deletions,
            num_deletions,
        }
    }

    #[test]
    fn tombstones_count_for_the_pieces_below_them() {
        let tables = [
            table(6, ("b", "c"), 100, 0),
            table(6, ("e", "f"), 100, 0),
            table(6, ("h", "i"), 100, 0),
            table(5, ("d", "x"), 0, 50),
            table(4, ("h", "h"), 0, 50),
        ];
        let described = |piece: &Piece| {
            let [start, end] = [&piece.span.start, &piece.span.end].map(|key| key.escape_ascii().to_string());
            format!(
                "{start}..{end}: {} in {} tables, room {}",
                piece.deleted_share, piece.table_count, piece.room_bytes
            )
        };
        assert_eq!(
            divide(&tables).iter().map(described).collect::<Vec<_>>(),
            [
                r"..c\x00: 0 in 1 tables, room 1000",
                r"c\x00..f\x00: 0.25 in 2 tables, room 2000",
                r"f\x00..x\x00: 0.75 in 3 tables, room 3000"
            ]
        );
        assert!(divide(&[]).is_empty());
    }
}
