//! The map of a cluster: the replicas of its regions by keys and stores, in a bounded number of columns.

use std::collections::BTreeMap;

use proto::admin::{self, CopyState, MapCell, MapColumn, MapRequest, Vitals};
use types::{KeyMode, KeyRange, PeerIdentity, PeerRole, RegionRoute};

use super::health::{Conditions, Problem};

/// A map that takes the regions in the order of their keys. Their number is not known before the end, so it joins its columns
/// in pairs whenever it has too many.
pub(crate) struct Map {
    range: KeyRange,
    key_mode: KeyMode,
    column_count_max: usize,
    /// The requests per second, by region and store.
    loads: BTreeMap<(u64, u64), u64>,
    /// The number of regions in a full column.
    span: u64,
    columns: Vec<Column>,
}

struct Column {
    range: KeyRange,
    first_region_id: u64,
    region_count: u64,
    cells: BTreeMap<u64, MapCell>,
}

impl Map {
    pub(crate) fn new(request: MapRequest, key_mode: KeyMode, stats: &[Vitals]) -> Map {
        let loads = stats.iter().flat_map(|vitals| {
            vitals.regions.iter().map(|load| ((load.region_id, vitals.store_id), load.writes + load.reads))
        });
        Map {
            range: key_mode.stored_range(request.range.map(KeyRange::from).unwrap_or_default()),
            key_mode,
            column_count_max: request.column_count_max as usize,
            loads: loads.collect(),
            span: 1,
            columns: Vec::new(),
        }
    }

    /// Takes the next region, with its problems.
    pub(super) fn add(&mut self, route: &RegionRoute, problems: &[Problem], conditions: &Conditions) {
        let region = &route.region;
        if !region.range.overlaps(&self.range) {
            return;
        }
        if self.needs_column() && self.columns.len() >= self.column_count_max {
            self.join_pairs();
        }
        if self.needs_column() {
            let (range, cells) = (region.range.clone(), BTreeMap::new());
            self.columns.push(Column { range, first_region_id: region.id.0, region_count: 0, cells });
        }
        let column = self.columns.last_mut().expect("a column was added if there was none");
        column.range.end_key = region.range.end_key.clone();
        column.region_count += 1;
        let leader = route.leader.filter(|_| !problems.contains(&Problem::NoLeader));
        for peer in &region.peers {
            column.add(MapCell {
                store_id: peer.store_id.0,
                state: state_of(peer, route, problems, conditions).into(),
                copy_count: 1,
                leader_count: leader.is_some_and(|leader| leader.id == peer.id).into(),
                size_bytes: route.size.size_bytes,
                requests_per_second: self.loads.get(&(region.id.0, peer.store_id.0)).copied().unwrap_or(0),
            });
        }
    }

    /// Forgets the regions, so that another pass can begin.
    pub(super) fn clear(&mut self) {
        (self.span, self.columns) = (1, Vec::new());
    }

    pub(crate) fn finish(self) -> admin::Map {
        let columns = self.columns.into_iter().map(|column| MapColumn {
            range: Some(self.key_mode.named_range(column.range).into()),
            first_region_id: column.first_region_id,
            region_count: column.region_count,
            cells: column.cells.into_values().collect(),
        });
        admin::Map { columns: columns.collect() }
    }

    fn needs_column(&self) -> bool {
        self.columns.last().is_none_or(|last| last.region_count == self.span)
    }

    fn join_pairs(&mut self) {
        let mut columns = std::mem::take(&mut self.columns).into_iter();
        while let Some(mut left) = columns.next() {
            if let Some(right) = columns.next() {
                left.range.end_key = right.range.end_key;
                left.region_count += right.region_count;
                right.cells.into_values().for_each(|cell| left.add(cell));
            }
            self.columns.push(left);
        }
        self.span *= 2;
    }
}

impl Column {
    fn add(&mut self, cell: MapCell) {
        let sum = self.cells.entry(cell.store_id).or_default();
        *sum = MapCell {
            store_id: cell.store_id,
            state: sum.state.max(cell.state),
            copy_count: sum.copy_count + cell.copy_count,
            leader_count: sum.leader_count + cell.leader_count,
            size_bytes: sum.size_bytes + cell.size_bytes,
            requests_per_second: sum.requests_per_second + cell.requests_per_second,
        };
    }
}

fn state_of(
    peer: &PeerIdentity,
    route: &RegionRoute,
    problems: &[Problem],
    conditions: &Conditions,
) -> CopyState {
    if !conditions.live.contains_key(&peer.store_id) {
        return CopyState::Down;
    }
    match problems.first() {
        Some(Problem::NoMajority | Problem::NoWrites | Problem::NoLeader | Problem::NoReads) => {
            CopyState::Unavailable
        }
        _ if peer.role == PeerRole::Learner => CopyState::Copying,
        _ if !conditions.replicas(route).counts(peer) => CopyState::Faulty,
        Some(Problem::Corrupt | Problem::FewReplicas) => CopyState::FewCopies,
        Some(Problem::Behind) | None => CopyState::Sound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::health::{
        LiveStore,
        tests::{conditions, route},
    };

    fn key(number: u64) -> String {
        format!("{number:06}")
    }

    /// Returns the map of regions on the stores 1 to 3. The region `odd` is on the stores 1, 4 and 5, of which two are down.
    fn map(count: u64, odd: u64, range: KeyRange, column_count_max: u32) -> Vec<MapColumn> {
        let conditions = conditions([1, 2, 3].map(|id| (id, LiveStore::default())));
        let mut map = Map::new(MapRequest { range: Some(range.into()), column_count_max }, KeyMode::Raw, &[]);
        for number in 0..count {
            let mut route = route(number + 2, if number == odd { &[1, 4, 5] } else { &[1, 2, 3] });
            route.region.range = KeyRange::new(key(number), key(number + 1));
            map.add(&route, &conditions.judge(&route).problems, &conditions);
        }
        map.finish().columns
    }

    #[test]
    fn every_region_is_in_one_of_a_bounded_number_of_equal_columns() {
        for (count, max) in [(1, 1), (10, 200), (9, 1), (201, 200), (1_000, 7), (100_000, 200)] {
            let columns = map(count, count, KeyRange::ALL, max);
            let (len, max) = (columns.len() as u64, u64::from(max));
            assert!(len <= max && (len == count || 2 * len > max), "{len} columns for {count} regions");
            let mut next = 0;
            for column in &columns {
                let range = KeyRange::new(key(next), key(next + column.region_count));
                assert_eq!((column.range.clone(), column.first_region_id), (Some(range.into()), next + 2));
                next += column.region_count;
                assert!(column.region_count == columns[0].region_count || next == count);
                let counts: Vec<_> = column.cells.iter().map(|it| (it.copy_count, it.leader_count)).collect();
                assert_eq!(counts, [1, 0, 0].map(|leads| (column.region_count, leads * column.region_count)));
            }
            assert_eq!(next, count);
        }
    }

    #[test]
    fn one_region_without_a_majority_shows_among_a_hundred_thousand_and_in_a_zoom() {
        use CopyState::{Down, Sound, Unavailable};
        let states = |column: &MapColumn| column.cells.iter().map(MapCell::state).collect::<Vec<_>>();
        let mut troubled = map(100_000, 77_777, KeyRange::ALL, 200);
        troubled.retain(|column| states(column) != [Sound; 3]);
        let [column] = &troubled[..] else { panic!("{troubled:?}") };
        assert_eq!(states(column), [Unavailable, Sound, Sound, Down, Down]);

        let zoomed = map(100_000, 77_777, KeyRange::new(key(77_776), key(77_778)), 200);
        assert_eq!(zoomed.iter().map(states).collect::<Vec<_>>(), [[Sound; 3], [Unavailable, Down, Down]]);
    }
}
