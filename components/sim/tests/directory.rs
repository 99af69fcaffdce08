//! A thousand splits, while leaders are killed and stores are asked for the places of keys without pause. Every answer
//! holds the key and names a peer to ask, no scan has a gap, and a split is visible soon after it was applied, even on
//! a store that has no part of it.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use placement::{
    AllocateIds, Answer, Call, ChangeSettings, FindRegion, LeaderAnswer, LocalAnswer, ScanRegions,
};
use sim::{
    operator::Operator,
    world::{
        Alarm, AnswerBody, Answered, CallBody, CallId, HostId, Moment, Rng, Step, Trace, World,
        network::{Rates, Site},
    },
};
use store::AdminAction;
use types::{KeyRange, PeerId, PeerRole, RegionId, RegionRoute, Split, SplitChild};

const SPLIT_COUNT: usize = 1_000;

/// The least number of killed leaders.
const KILL_COUNT: u64 = 10;

/// The number of concurrent splits.
const AT_ONCE: usize = 6;

/// Keys are numbers below this one, as hexadecimal digits.
const KEYS: u64 = 1 << 32;

/// The time in which 99 of 100 splits are visible, if the placement leader is not new.
const VISIBLE_P99: Duration = Duration::from_millis(100);

/// The time after which a new placement leader knows everything.
const SETTLED_AFTER: Duration = Duration::from_millis(500);

const CALLER: Site = Site::Client(0);

/// The numbers of the reminders.
mod reminder {
    pub(super) const PROBE: u64 = 1;
    pub(super) const SPLIT: u64 = 2;
    pub(super) const KILL: u64 = 3;
}

enum Question {
    /// A request for the ids of all splits.
    Ids,
    /// A request to switch off balancing, which would move regions and has a test of its own.
    Settings,
    Split(usize),
    /// A check that this split is visible on a store that has no part of it.
    Look(usize),
    Key(Bytes),
    Scan(KeyRange, usize),
}

/// A region that this test has made.
#[derive(Clone)]
struct Part {
    id: RegionId,
    first: u64,
    end: u64,
    is_splitting: bool,
}

struct OneSplit {
    parent: RegionId,
    at: u64,
    split: Split,
    applied_at: Option<Moment>,
    is_done: bool,
    is_asked: bool,
    visible_at: Option<Moment>,
    /// True if placement had no leader at some time in between, or one that did not know everything yet.
    is_unheard: bool,
}

struct Caller {
    world: World,
    operator: Operator,
    rng: Rng,
    next_id: u64,
    parts: Vec<Part>,
    splits: Vec<OneSplit>,
    open: BTreeMap<CallId, Question>,
    /// The time since which placement has had the same running leader.
    led_since: Option<Moment>,
    killed_leaders: u64,
    /// The number of regions in answers without a known leader.
    unled_count: u64,
    answers: u64,
    errors: Vec<String>,
}

fn key(number: u64) -> Bytes {
    if number == 0 { Bytes::new() } else { Bytes::from(format!("{number:08x}")) }
}

fn end_key(number: u64) -> Bytes {
    if number == KEYS { Bytes::new() } else { key(number) }
}

#[test]
fn a_thousand_splits_leave_no_hole_and_are_soon_visible() {
    let mut caller = Caller::new(7);
    caller.bootstrap();
    caller.run();
    let took = |is_unheard: bool| {
        let of_kind = caller.splits.iter().filter(move |split| split.is_unheard == is_unheard);
        let mut took: Vec<_> = of_kind
            .map(|split| {
                let applied = split.applied_at.expect("every split was applied");
                split.visible_at.expect("every split became visible").since(applied)
            })
            .collect();
        took.sort_unstable();
        took
    };
    let (heard, unheard) = (took(false), took(true));
    assert!(heard.len() > SPLIT_COUNT / 4, "{} of {}", heard.len(), caller.world.now());
    let p99 = heard[heard.len() * 99 / 100];
    println!(
        "{} splits in {} s, {} leaders killed, {} answers, {} regions in them unled; visible after {:?} (median), {p99:?} (p99), {:?} (longest); \
         {} without a placement leader: {:?} (longest)",
        caller.splits.len(),
        caller.world.now(),
        caller.killed_leaders,
        caller.answers,
        caller.unled_count,
        heard[heard.len() / 2],
        heard[heard.len() - 1],
        unheard.len(),
        unheard.last()
    );
    assert_eq!(caller.splits.len(), SPLIT_COUNT);
    assert_eq!(caller.errors, Vec::<String>::new());
    assert!(caller.answers > 10_000, "{}", caller.answers);
    assert!(caller.unled_count > 100, "{}", caller.unled_count);
    assert!(p99 <= VISIBLE_P99, "{p99:?}");
    assert!(unheard.last().is_none_or(|longest| *longest < Duration::from_secs(4)), "{unheard:?}");
}

impl Caller {
    fn new(seed: u64) -> Caller {
        let config = store::Config { reserve_bytes: 1, ..store::Config::default() };
        let mut world = World::new(seed, 4, config, Trace::new(false));
        world.network().set_rates(Rates::GOOD);
        Caller {
            world,
            operator: Operator::new(seed, 1, 1),
            rng: Rng::new(seed, "asker"),
            next_id: 0,
            parts: vec![Part { id: RegionId::FIRST, first: 0, end: KEYS, is_splitting: false }],
            splits: Vec::new(),
            open: BTreeMap::new(),
            led_since: None,
            killed_leaders: 0,
            unled_count: 0,
            answers: 0,
            errors: Vec::new(),
        }
    }

    /// Starts four stores with three voters of each group, and gets all ids.
    fn bootstrap(&mut self) {
        self.operator.begin(&mut self.world);
        self.advance(Duration::from_secs(20), |caller| {
            let has_three = |region_id| {
                let leader = caller.world.leader_of(region_id).and_then(|(_, status)| status.region);
                leader.is_some_and(|region| region.configuration().voters.len() == 3 && !region.is_joint())
            };
            caller.world.stores().len() == 4 && has_three(RegionId::PLACEMENT) && has_three(RegionId::FIRST)
        });
        self.call(
            HostId(0),
            ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() },
            Question::Settings,
        );
        self.call(HostId(0), AllocateIds { count: 10_000 }, Question::Ids);
        self.advance(Duration::from_secs(5), |caller| caller.next_id > 0 && caller.open.is_empty());
        self.led_since = Some(self.world.now());
    }

    fn run(&mut self) {
        for (number, wait) in [(reminder::PROBE, 1), (reminder::SPLIT, 2), (reminder::KILL, 500)] {
            self.remind(number, Duration::from_millis(wait));
        }
        self.advance(Duration::from_secs(200), |caller| {
            caller.killed_leaders >= KILL_COUNT
                && caller.splits.len() == SPLIT_COUNT
                && caller.splits.iter().all(|split| split.visible_at.is_some())
        });
    }

    fn remind(&mut self, number: u64, wait: Duration) {
        self.world.alarm(self.world.now() + wait, Alarm::Client(0, number));
    }

    fn call(&mut self, host: HostId, call: impl Into<Call>, question: Question) {
        let call = self.world.call(CALLER, host, CallBody::Placement(call.into()));
        self.open.insert(call, question);
    }

    fn advance(&mut self, longest: Duration, is_reached: impl Fn(&Caller) -> bool) {
        let end = self.world.now() + longest;
        let mut next_look = 0;
        for step_count in 0_u64.. {
            if step_count >= next_look {
                if is_reached(self) {
                    return;
                }
                next_look = step_count + 64;
            }
            let step = self.world.step(end).expect("it is reached in time");
            match step {
                Step::Host(host) => self.note_applied(host),
                Step::Answer(answered) if answered.to == CALLER => self.on_answer(*answered),
                Step::Answer(answered) => {
                    self.operator.on_answer(&mut self.world, *answered).expect("the operator is content");
                }
                Step::Alarm(Alarm::Operator(number)) => self.operator.on_alarm(&mut self.world, number),
                Step::Alarm(Alarm::Client(_, reminder::PROBE)) => self.probe(),
                Step::Alarm(Alarm::Client(_, reminder::SPLIT)) => self.split(),
                Step::Alarm(Alarm::Client(..)) => self.kill(),
                Step::Stopped(host, reason) => panic!("host {} stopped by itself: {reason}", host.0),
                Step::Still(_)
                | Step::Started(_)
                | Step::Alarm(
                    Alarm::Care | Alarm::Fault(_) | Alarm::Backup(_) | Alarm::Feed(_) | Alarm::Txn(_),
                ) => {}
            }
        }
    }

    /// Records the time at which the first store has a child, and so has applied the split.
    fn note_applied(&mut self, host: HostId) {
        let Some(store) = self.world.store(host) else { return };
        let now = self.world.now();
        let is_led = self.led_since.is_some_and(|since| now.since(since) >= SETTLED_AFTER);
        let asked = self.splits.iter_mut().filter(|split| !split.is_done && split.applied_at.is_none());
        for split in asked {
            let child = split.split.children[0].region_id;
            if store.region(child).is_some_and(|status| status.region.is_some()) {
                split.applied_at = Some(now);
                split.is_unheard = !is_led;
            }
        }
    }

    /// Records whether placement has a leader in a running process.
    fn note_placement(&mut self) {
        let leader = self.world.leader_of(RegionId::PLACEMENT);
        let is_led = leader.is_some_and(|(host, _)| self.world.is_awake(host));
        if !is_led {
            self.led_since = None;
            let waiting = |split: &&mut OneSplit| split.applied_at.is_some() && split.visible_at.is_none();
            self.splits.iter_mut().filter(waiting).for_each(|split| split.is_unheard = true);
        } else if self.led_since.is_none() {
            self.led_since = Some(self.world.now());
        }
    }

    /// Asks some store for the place of a key, or for the regions of a range.
    fn probe(&mut self) {
        self.remind(reminder::PROBE, Duration::from_millis(1));
        let host = HostId(self.rng.place(4));
        let part = self.parts[self.rng.place(self.parts.len())].clone();
        match self.rng.below(10) {
            0..3 => {
                let number = self.rng.below(KEYS);
                self.look_up(host, number);
            }
            // These keys lie on both sides of a boundary.
            3..6 => {
                self.look_up(host, part.first);
                self.look_up(host, part.first.saturating_sub(1));
            }
            _ => {
                let start_key = key(part.first);
                let end = if self.rng.happens(300) { KEYS } else { part.end + self.rng.below(KEYS >> 4) };
                let range = KeyRange { start_key, end_key: end_key(end.min(KEYS)) };
                let limit = self.rng.place(80);
                let ranges = vec![range.clone()];
                let call = ScanRegions { ranges, limit: u32::try_from(limit).unwrap_or(0) };
                self.call(host, call, Question::Scan(range, limit));
            }
        }
    }

    fn look_up(&mut self, host: HostId, number: u64) {
        let key = key(number);
        self.call(host, FindRegion::ByKey(key.clone()), Question::Key(key));
    }

    /// Continues with the splits: begins some, repeats those whose outcome is unknown, and checks whether finished ones
    /// are visible.
    fn split(&mut self) {
        self.remind(reminder::SPLIT, Duration::from_millis(2));
        self.note_placement();
        let under_way = self.splits.iter().filter(|split| !split.is_done).count();
        if under_way < AT_ONCE && self.splits.len() < SPLIT_COUNT && self.rng.happens(150) {
            self.begin_split();
        }
        for at in 0..self.splits.len() {
            if !self.splits[at].is_done && !self.splits[at].is_asked {
                self.send_split(at);
            }
            if self.splits[at].applied_at.is_some() && self.splits[at].visible_at.is_none() {
                self.look_for(at);
            }
        }
    }

    fn begin_split(&mut self) {
        let at = self.rng.place(self.parts.len());
        let Part { id, first, end, is_splitting } = self.parts[at].clone();
        if is_splitting || end - first < 2 {
            return;
        }
        let Some((_, status)) = self.world.leader_of(id) else { return };
        let Some(region) = status.region else { return };
        let mut id = || {
            self.next_id += 1;
            self.next_id - 1
        };
        let number = first + 1 + self.rng.below(end - first - 1);
        let change_id = id();
        let child = SplitChild {
            start_key: key(number),
            region_id: RegionId(id()),
            peer_ids: region.peers.iter().map(|_| PeerId(id())).collect(),
        };
        let split = Split {
            change_id,
            epoch: region.epoch,
            leader_stores: vec![status.peer.store_id],
            children: vec![child],
        };
        self.parts[at].is_splitting = true;
        self.splits.push(OneSplit {
            parent: region.id,
            at: number,
            split,
            applied_at: None,
            is_done: false,
            is_asked: false,
            visible_at: None,
            is_unheard: false,
        });
    }

    fn send_split(&mut self, at: usize) {
        let split = &mut self.splits[at];
        let Some((leader, _)) = self.world.leader_of(split.parent) else { return };
        split.is_asked = true;
        let body = CallBody::Admin(split.parent, AdminAction::Split(split.split.clone()));
        let call = self.world.call(CALLER, leader, body);
        self.open.insert(call, Question::Split(at));
    }

    /// Asks a store that has no part of the split, and so knows only placement's answer.
    fn look_for(&mut self, at: usize) {
        let split = &self.splits[at];
        let has_no_part =
            |host: &HostId| self.world.store(*host).is_some_and(|store| store.region(split.parent).is_none());
        let Some(host) = self.world.hosts().find(has_no_part) else { return };
        let call = FindRegion::ByKey(key(split.at));
        self.call(host, call, Question::Look(at));
    }

    /// Kills the leader of placement or of some region, one at a time.
    fn kill(&mut self) {
        let wait = self.rng.duration(Duration::from_millis(800), Duration::from_millis(2_500));
        self.remind(reminder::KILL, wait);
        if self.world.hosts().any(|host| !self.world.is_awake(host)) {
            return;
        }
        let part = self.parts[self.rng.place(self.parts.len())].id;
        let region_id = if self.rng.happens(300) { RegionId::PLACEMENT } else { part };
        let Some((leader, _)) = self.world.leader_of(region_id) else { return };
        self.killed_leaders += 1;
        let down = self.rng.duration(Duration::from_millis(50), Duration::from_millis(700));
        self.world.crash(leader, down);
        self.note_placement();
    }

    fn on_answer(&mut self, answered: Answered) {
        let Some(question) = self.open.remove(&answered.id) else { return };
        let now = self.world.now();
        match (question, answered.body) {
            (
                Question::Ids,
                AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::AllocateIds(first_id)))),
            ) => {
                self.next_id = first_id;
            }
            (Question::Split(at), body) => self.on_split(at, &body),
            (
                Question::Look(at),
                AnswerBody::Placement(Ok(Answer::Local(LocalAnswer::FindRegion(Some(route))))),
            ) => {
                let split = &mut self.splits[at];
                if route.region.id == split.split.children[0].region_id {
                    split.visible_at.get_or_insert(now);
                }
            }
            (
                Question::Key(key),
                AnswerBody::Placement(Ok(Answer::Local(LocalAnswer::FindRegion(found)))),
            ) => {
                self.answers += 1;
                let holds = |route: &RegionRoute| route.region.range.contains_key(&key);
                if !found.as_ref().is_some_and(holds) {
                    self.errors.push(format!("{key:?} is not in {found:?}"));
                }
                self.check_named(found.as_slice());
            }
            (
                Question::Scan(range, limit),
                AnswerBody::Placement(Ok(Answer::Local(LocalAnswer::ScanRegions(found)))),
            ) => {
                self.answers += 1;
                if let Err(text) = check_scan(&range, limit, &found) {
                    self.errors.push(format!("{range:?} up to {limit}: {text}: {found:?}"));
                }
                self.check_named(&found);
            }
            (Question::Key(_) | Question::Scan(..) | Question::Look(_), AnswerBody::Placement(answer)) => {
                self.errors.push(format!("{answer:?}"));
            }
            // The store was killed before or after it got the request.
            (_, AnswerBody::Refused | AnswerBody::Broken) | (Question::Settings, _) => {}
            (Question::Ids | Question::Look(_) | Question::Key(_) | Question::Scan(..), body) => {
                panic!("{body:?} is no answer to this")
            }
        }
    }

    /// Checks that every region in an answer names a voter to ask, even if it has no leader.
    fn check_named(&mut self, found: &[RegionRoute]) {
        for route in found {
            let named = route.leader_or_stand_in().and_then(|peer| route.region.find_peer(peer.id));
            if named.is_none_or(|peer| peer.role == PeerRole::Learner) {
                self.errors.push(format!("{route:?} names no peer to ask"));
            }
            self.unled_count += u64::from(route.leader.is_none());
        }
    }

    fn on_split(&mut self, at: usize, body: &AnswerBody) {
        let split = &mut self.splits[at];
        let is_stale = matches!(body, AnswerBody::Admin(Err(store::Error::EpochNotMatch { .. })));
        if *body != AnswerBody::Admin(Ok(())) && !(is_stale && split.applied_at.is_some()) {
            split.is_asked = false;
            return;
        }
        split.is_done = true;
        let (parent, number, child) = (split.parent, split.at, split.split.children[0].region_id);
        let place = self.parts.iter().position(|part| part.id == parent).expect("it was split");
        let end = self.parts[place].end;
        self.parts[place].end = number;
        self.parts[place].is_splitting = false;
        self.parts.push(Part { id: child, first: number, end, is_splitting: false });
    }
}

/// Checks that a scan has no gap and no repetition, and covers the whole requested range.
fn check_scan(range: &KeyRange, limit: usize, found: &[RegionRoute]) -> Result<(), &'static str> {
    let first = found.first().ok_or("no region")?;
    if !first.region.range.contains_key(&range.start_key) {
        return Err("the first key is in none");
    }
    if found.windows(2).any(|pair| pair[0].region.range.end_key != pair[1].region.range.start_key) {
        return Err("there is a hole or an overlap");
    }
    let last_key = &found[found.len() - 1].region.range.end_key;
    let is_whole = last_key.is_empty() || (!range.end_key.is_empty() && *last_key >= range.end_key);
    let is_full = limit > 0 && found.len() >= limit;
    if is_whole || is_full || (limit == 0 && found.len() >= 100) { Ok(()) } else { Err("it ends too early") }
}
