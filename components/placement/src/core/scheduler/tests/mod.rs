//! Scripts in `testdata/`: a view of a cluster, `----`, and the changes that begin. `REWRITE=1` accepts the present ones.
//!
//! A line is a word with its arguments:
//!
//! - `stores 1 2! 3d 4x 5*8`: the stores. `!` is silent, `?` lost, `d` draining, `x` removed, `p` provisional, `f` full, `s`
//!   suspected and `u` unfit to lead. Store 5 has eight peers beside those in the view.
//! - `region 7: 1 2* 3l = 40`: a region of 40 MiB with peers on three stores; without `=` its size is unknown. `*` leads, else
//!   the first one does; `l` is a learner, `w` a wanted learner, `i` a voter that joins and `o` one that leaves.
//! - `at 1=a 2=b/r1 3=b/r2/h1 | a`: the zones, racks and hosts of stores; zone `a` should lead.
//! - `cold 7 8`: these regions have little load. Regions with consecutive ids are neighbours.
//! - `changing 200`: the placement group's operation is 200 ms old.
//! - `scatter 7 8 | 9`: a request scatters regions 7 and 8, whose group also holds region 9.
//! - `voters 3`, `budget 64`, and `off`, which stops balancing. `by load splits` leaves those kinds on. `trim` follows a lowering
//!   of the voters.
//! - `disks 1=100/40`: store 1 has a disk of 100 GiB, of which 40 are free.
//! - `busy 7 900 200 middle`: reads and writes a second of a region; `middle`, `one` or `ascending` tells its keys. Every store
//!   that is overloaded has been so for long, unless the view has the word `sudden`. After `lasted 70` the regions above have been
//!   busy for only 70 s.
//! - `unconfirmed`: the stores' bytes have only just begun to differ.
//! - `damaged 702 803q`: the peers of region 7 on store 2 and of region 8 on store 3 are corrupt, and the second is in quarantine.
//! - `why` shows the reasons.

use types::{ClusterSettings, Epoch, KeyRange, PeerId, PeerIdentity, PeerRole, StoreRecord};

use super::*;
use crate::core::api::protocol::Spread;

#[test]
fn scripts_begin_what_is_written() {
    script::check_all(env!("CARGO_MANIFEST_DIR"), || (), |(), block| run(block));
}

fn run(block: &script::Block<'_>) -> String {
    let mut stores = BTreeMap::new();
    let mut regions: Vec<Region> = Vec::new();
    let (mut leaders, mut sizes) = (BTreeMap::new(), BTreeMap::new());
    let merged_size_max = RegionSize { size_bytes: 24 << 20, key_count: 0 };
    let mut view =
        ClusterView { voter_count: 3, budget: 64, merged_size_max, seed: 1, ..ClusterView::default() };
    let (mut groups, mut cold) = (Vec::<[Vec<RegionId>; 2]>::new(), Vec::new());
    let has = |word| block.commands().any(|line| line == word);
    for line in block.commands() {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "stores" => stores.extend(rest.split(' ').map(store)),
            "region" => {
                let (rest, size) =
                    rest.split_once(" = ").map_or((rest, None), |(rest, size)| (rest, Some(size)));
                let leading = rest.split(' ').skip(1).find(|word| word.ends_with('*'));
                regions.push(region(&rest.replace('*', "")));
                let region = &regions[regions.len() - 1];
                let wanted = rest.split(' ').filter_map(|word| word.strip_suffix('w')).map(|id| store(id).0);
                view.wanted_learners
                    .extend(wanted.filter_map(|id| region.find_peer_on(id)).map(|peer| peer.id));
                let first = region.peers[0].store_id;
                let leader =
                    leading.map_or(first, |word| StoreId(word.trim_end_matches('*').parse().unwrap()));
                leaders.insert(region.id, leader);
                sizes.extend(size.map(|size| (region.id, size.parse::<u64>().unwrap() << 20)));
            }
            "at" => locate(rest, &mut stores),
            "cold" => cold = region_ids(rest),
            "scatter" => {
                let (asked, others) = rest.split_once(" | ").unwrap_or((rest, ""));
                groups.push([asked, others].map(region_ids));
            }
            "disks" => rest.split(' ').for_each(|word| give_disk(word, &mut stores)),
            "why" | "sudden" => {}
            _ => set(word, rest, &mut view),
        }
    }
    for region in &regions {
        for peer in &region.peers {
            if let Some(store) = stores.get_mut(&peer.store_id) {
                store.peer_count += 1;
                store.size_bytes += sizes.get(&region.id).unwrap_or(&0);
                store.load +=
                    view.busy.get(&region.id).map_or(0, |busy| busy.of_peer(peer, Some(leaders[&region.id])));
                store.overloaded_for = if has("sudden") { Duration::ZERO } else { Duration::MAX };
            }
        }
    }
    for (region_id, leader) in &leaders {
        if *region_id != RegionId::PLACEMENT {
            stores.get_mut(leader).unwrap().leader_count += 1;
        }
    }
    let summary = |region| summary_of(region, &stores, &leaders, &sizes, &cold);
    let view = ClusterView {
        stores: stores.clone(),
        placement_group: regions.iter().find(|region| region.id == RegionId::PLACEMENT),
        regions: regions.iter().filter(|region| region.id != RegionId::PLACEMENT).map(summary).collect(),
        ..view
    };
    let groups = groups.into_iter().map(|[asked, others]| group_of(asked, &others, &regions, &leaders));
    tell(plan(view, groups.collect()), has("why"))
}

fn set(word: &str, rest: &str, view: &mut ClusterView<'_>) {
    let words: Vec<_> = rest.split(' ').collect();
    let number = |word: &str| word.trim_end_matches('q').parse::<u64>().unwrap();
    match word {
        "off" | "by" => view.balancing = Balancing::of(|kind| words.contains(&kind.name())),
        "changing" => view.placement_group_changing = Some(Duration::from_millis(number(rest))),
        "voters" => view.voter_count = rest.parse().unwrap(),
        "budget" => view.budget = rest.parse().unwrap(),
        "lasted" => view.busy.values_mut().for_each(|busy| busy.lasted = Duration::from_secs(number(rest))),
        "unconfirmed" => view.are_bytes_unconfirmed = true,
        "trim" => view.is_trimming = true,
        "damaged" => {
            view.corrupt.extend(words.iter().map(|word| (PeerId(number(word)), word.ends_with('q'))))
        }
        "busy" => {
            let spread = match words.get(3).copied() {
                Some("middle") => Spread::Middle("m".into()),
                Some("one") => Spread::OneKey("k\n".into()),
                Some("ascending") => Spread::Ascending,
                _ => Spread::Unknown,
            };
            let busy = Busy {
                read_rate: number(words[1]),
                write_rate: number(words[2]),
                spread,
                is_splitting: false,
                lasted: Duration::MAX,
            };
            view.busy.insert(RegionId(number(words[0])), busy);
        }
        other => panic!("unknown word {other}"),
    }
}

fn give_disk(word: &str, stores: &mut BTreeMap<StoreId, StoreSummary>) {
    let numbers: Vec<u64> = word.split(['=', '/']).map(|number| number.parse().unwrap()).collect();
    stores.get_mut(&StoreId(numbers[0])).unwrap().disk = Disk::new(numbers[1] << 30, numbers[2] << 30);
}

fn locate(text: &str, stores: &mut BTreeMap<StoreId, StoreSummary>) {
    let (places, leading) = text.split_once(" | ").unwrap_or((text, ""));
    let records = places.split(' ').map(|word| {
        let (id, path) = word.split_once('=').unwrap();
        let labels =
            ["zone", "rack", "host"].map(String::from).into_iter().zip(path.split('/').map(String::from));
        StoreRecord { id: store(id).0, labels: labels.collect(), ..StoreRecord::default() }
    });
    let records: Vec<_> = records.collect();
    let all: Vec<_> = records.iter().map(StoreRecord::location).collect();
    for (record, [zone, ..]) in records.iter().zip(&all) {
        stores.get_mut(&record.id).unwrap().location = Location {
            is_preferred: *zone == leading,
            ..Location::of(record, &all, &ClusterSettings::default())
        };
    }
}

fn tell(plan: Plan, has_reasons: bool) -> String {
    let Plan { goals, scattered, stuck, splits, hot_spots, .. } = plan;
    let goals = goals.into_iter().map(|Change { region_id, goal, why }| {
        assert!(!why.is_empty(), "every change has a reason");
        show(region_id, &goal) + &if has_reasons { format!("  {why}\n") } else { String::new() }
    });
    let splits = splits.into_iter().map(|(id, _, why)| format!("region {id} is split: {why}\n"));
    let goals = goals.chain(splits).chain(hot_spots.into_values().map(|text| format!("hot spot: {text}\n")));
    let stuck = stuck.into_iter().map(|(id, stuck)| format!("store {id}: {stuck}\n"));
    let outcomes = scattered.into_iter().filter_map(|(id, outcome)| match outcome {
        ScatterOutcome::Moving => None,
        ScatterOutcome::Settled => Some(format!("region {id} is where it should be\n")),
        ScatterOutcome::Later => Some(format!("region {id} waits\n")),
    });
    goals.chain(outcomes).chain(stuck).collect()
}

/// Returns the voters and the leader of a goal as text, without learners that stay.
fn show(region_id: RegionId, goal: &Goal) -> String {
    if let Some((source_id, _)) = goal.absorbs() {
        return format!("region {region_id} absorbs {source_id}\n");
    }
    let voters: Vec<String> = goal.stores_with(PeerRole::Voter).iter().map(StoreId::to_string).collect();
    let voters = Some(voters.join(" ")).filter(|voters| !voters.is_empty());
    let leader = goal.leader().map(|id| format!("led by {id}"));
    format!("region {region_id}: {}\n", voters.into_iter().chain(leader).collect::<Vec<_>>().join(", "))
}

fn region_ids(text: &str) -> Vec<RegionId> {
    text.split_whitespace().map(|word| RegionId(word.parse().unwrap())).collect()
}

fn group_of(
    asked: Vec<RegionId>,
    others: &[RegionId],
    regions: &[Region],
    leaders: &BTreeMap<RegionId, StoreId>,
) -> Scatter {
    let mut tallies: BTreeMap<StoreId, Tally> = BTreeMap::new();
    for region in regions.iter().filter(|region| others.contains(&region.id)) {
        region.peers.iter().for_each(|peer| tallies.entry(peer.store_id).or_default().peer_count += 1);
        tallies.entry(leaders[&region.id]).or_default().leader_count += 1;
    }
    Scatter { region_ids: asked.into_iter().collect(), others: tallies }
}

/// Returns the goals of a look that scatters nothing.
fn schedule(view: ClusterView<'_>) -> Goals {
    plan(view, Vec::new()).goals
}

/// Returns the summary of a region. Its first peer on a silent store counts as down.
fn summary_of<'a>(
    region: &'a Region,
    stores: &BTreeMap<StoreId, StoreSummary>,
    leaders: &BTreeMap<RegionId, StoreId>,
    sizes: &BTreeMap<RegionId, u64>,
    cold: &[RegionId],
) -> RegionSummary<'a> {
    let is_live = |id: &StoreId| stores.get(id).is_some_and(|store| store.is_live());
    let down = region.peers.iter().find(|peer| !is_live(&peer.store_id));
    RegionSummary {
        region,
        leader: leaders.get(&region.id).copied().filter(is_live),
        size_bytes: sizes.get(&region.id).copied(),
        pins: &[],
        key_count: 0,
        is_cold: cold.contains(&region.id),
        troubled_peers: [down.map_or(&[], |peer| std::slice::from_ref(&peer.id)), &[]],
    }
}

fn store(word: &str) -> (StoreId, StoreSummary) {
    let (word, peer_count) = match word.split_once('*') {
        Some((word, count)) => (word, count.parse().unwrap()),
        None => (word, 0),
    };
    let id = word.trim_end_matches(|flag: char| !flag.is_ascii_digit());
    let has = |flag: char| word.contains(flag);
    let is_live = !has('!') && !has('?') && !has('x');
    let eligibility = match () {
        () if has('d') => Eligibility::Draining { is_live },
        () if has('x') => Eligibility::Removed { is_live },
        () if has('?') => Eligibility::Lost,
        () if has('!') => Eligibility::Silent,
        () if has('f') => Eligibility::Full,
        () => Eligibility::Open,
    };
    let summary = StoreSummary {
        is_suspected: has('s'),
        is_unfit: has('u'),
        is_provisional: has('p'),
        eligibility,
        peer_count,
        ..StoreSummary::default()
    };
    (StoreId(id.parse().unwrap()), summary)
}

fn region(rest: &str) -> Region {
    let (id, peers) = rest.split_once(": ").unwrap();
    let id: u64 = id.parse().unwrap();
    let peer = |word: &str| {
        let role = match word.chars().last() {
            Some('l' | 'w') => PeerRole::Learner,
            Some('i') => PeerRole::IncomingVoter,
            Some('o') => PeerRole::DemotingVoter,
            _ => PeerRole::Voter,
        };
        let store_id: u64 = word.trim_end_matches(['l', 'w', 'i', 'o']).parse().unwrap();
        PeerIdentity { id: PeerId(id * 100 + store_id), store_id: StoreId(store_id), role }
    };
    Region {
        id: RegionId(id),
        range: KeyRange::new(format!("{id:05}"), format!("{:05}", id + 1)),
        epoch: Epoch::FIRST,
        peers: peers.split(' ').map(peer).collect(),
    }
}

mod convergence;
