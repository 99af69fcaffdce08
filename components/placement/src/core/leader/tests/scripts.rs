//! Scripts in `testdata/leader/`: stories of a cluster, `----`, and the placement leader's answers. `REWRITE=1` accepts the
//! present ones.
//!
//! Stores have letters; `c2` is a store with an empty disk at the address of `c`. Region 1 is the placement group. In
//! `region 2 at 3.1: a* b' d(learner)` the epoch is 3.1, `a` leads, and the peer on `b` is the region's second one there.
//! Operations count from 1, in the order in which a story shows them. `;` separates commands on a line; a refusal ends the line.
//!
//! A story begins with `founded`, which is store `a` alone, with [`cluster`](CLUSTER), or with [`growing`](GROWING).
//!
//! - Stores: `register b`, or `register b beside a` on the machine of `a`; `join b` also reports.
//!   `silent b c` or `silent none` names all stores that do not report. `free 4`
//!   leaves 4 % of every disk. `unfit b` names all stores that should lead nothing. `new-leader` replaces the placement leader.
//! - `suspect b c` names all stores whose heartbeats do not reach the placement leader.
//! - `cut b from c d` or `cut b from none` names all stores that `b` reports as unreachable.
//! - `free 4 b` is for one disk. After `sizes 8 900` each region has 8 % of a disk and 900 keys; stores split at 1,000.
//! - Reports: `report` for all stores, or `report a`. `report a nothing` names no region, `report a partly` announces more,
//!   `report a resigns 2` ends a leadership, and `report a knows 2` brings the descriptor of a follower.
//!   `orphan 2 b at 1.1` asks about a peer that knows no leader. `report a uses 2` lists a region as in use.
//!   In `report a writes 2 3` these regions have 2,000 writes a second each.
//! - Time: no store reports during `wait 500ms`. All do in each second of `pass 30s`. In `work 30s` leaders also follow goals.
//! - Leaders: `obey` compares replicas and follows the goals sent so far, `obey-all` the next ones too, and `lose-goals` none. `region 2: a b c` and
//!   `split 2 into 8` change a region without a report. [`spread`](SPREAD) makes eight regions.
//! - Changes: `move 2 b d`, `voters 2 a c d`; `add`, `add-learner`, `promote`, `remove` or `transfer`, each with `2 d`;
//!   `merge 2 3`. A change may end with `within 5s`. `cancel` stops the newest operation shown. `scatter 2 3 in table`
//!   names a group.
//! - Pins: a change may end with `for 5s` or `for ever`. `pin 2 split copies for ever` pins a region as it is.
//! - Other calls: `drain b`, `undrain b`, `forget b`, `balance on`, `replace-after 300s`, `session-life 60s`, `copies 5`,
//!   `scrub-every 60s`, `merge-after 10s`. [`Cluster::scrub`] has the commands about corruption.
//! - `repeat 20 work 1s, regions 1` shows only output that changes. `quietly` before a command shows only a refusal.
//! - [`Cluster::show`] has the questions.

use std::path::Path;

use types::{PinKind, PinTime, StoreState};

use super::{cluster::Cluster, show::list, *};
use crate::core::{
    api::{
        ChangeRequest, RegionChange, ScatterRequest,
        protocol::{BusyRegion, OrphanPeer, ReportAnswer, Spread, Traffic},
        request::{CancelOperation, ChangeSettings, PinRegions, SetStoreState},
    },
    scheduler::voters_of,
};

/// Four stores at rest, of which `d` is empty. The scheduler balances nothing.
pub(super) const CLUSTER: &str = "register b; register c; register d; balance off; \
    region 1: a* b c; region 2: a* b c; report";

/// Three stores. The placement group is complete, so the scheduler has begun to give region 2 its voters.
const GROWING: &str = "founded; register b; register c; region 1: a* b c; report";

/// Eight regions of three replicas. Each of four stores lacks a peer of two of them.
const SPREAD: &str = "split 2 into 8; region 2: b* c d; region 3: a* c d; region 4: a* b d; \
    region 6: b* c d; region 7: a* c d; region 8: a* b d; report; obey-all";

pub(super) type Output = Result<Vec<String>, Error>;

#[test]
fn scripts_get_the_answers_that_are_written() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/leader");
    script::check_folder(&folder, Cluster::bootstrapped, |cluster, block| {
        let run = |line| cluster.run(line).unwrap_or_else(|error| vec![cluster.show_error(&error)]);
        block.commands().flat_map(run).collect::<Vec<_>>().join("\n")
    });
}

impl Cluster {
    /// Runs a line of a script, and returns the lines of its output.
    pub(super) fn run(&mut self, line: &str) -> Output {
        let mut output = Vec::new();
        for command in line.split(';') {
            output.extend(self.act(&command.split_whitespace().collect::<Vec<_>>())?);
            assert!(self.bench.pushes.iter().all(|(_, push)| push.placement_term == self.group.term));
        }
        Ok(output)
    }

    /// Runs a command. Those that have an output go on to [`Cluster::query`].
    fn act(&mut self, words: &[&str]) -> Output {
        match words {
            ["founded"] => *self = Cluster::bootstrapped(),
            ["cluster"] => {
                *self = Cluster::bootstrapped();
                self.run(CLUSTER)?;
                assert_eq!(self.bench.goals, [], "the cluster is at rest");
            }
            ["growing"] => drop(self.run(GROWING)?),
            ["spread"] => drop(self.run(SPREAD)?),
            ["quietly", command @ ..] => drop(self.act(command)?),
            ["join", name] => drop(self.run(&format!("register {name}; report"))?),
            ["silent", names @ ..] => self.silence(self.store_ids(names)),
            ["restart", name] => self.restart(self.store_id(name)),
            ["suspect", names @ ..] => {
                let suspected = self.store_ids(names);
                self.bench.placement_leader.on_suspected(self.bench.now, &suspected);
            }
            ["unfit", names @ ..] => self.unfit = self.store_ids(names),
            ["cut", name, "from", others @ ..] => {
                _ = self.unreachable.insert(self.store_id(name), self.store_ids(others))
            }
            ["free", percent] => {
                self.free_bytes = self.stores.keys().map(|id| (*id, number(percent))).collect()
            }
            ["free", percent, name] => _ = self.free_bytes.insert(self.store_id(name), number(percent)),
            ["sizes", bytes, keys] => {
                self.size = RegionSize { size_bytes: number(bytes), key_count: number(keys) }
            }
            ["rows-max", count] => self.group.rows_max = Some(number(count).try_into().unwrap()),
            ["new-leader"] => self.replace_placement_leader(),
            ["report"] => self.report_all(),
            ["report", name, content @ ..] => self.report(self.store_id(name), content),
            ["wait", time] => self.bench.pass(duration(time), &mut self.group),
            [verb @ ("pass" | "work"), time] => self.pass_reporting(duration(time), *verb == "work"),
            ["obey"] => {
                self.compare();
                assert_ne!(self.obey(), 0, "no leader has a goal for its epoch");
            }
            ["lose-goals"] => {
                self.receive_goals();
                self.received.clear();
            }
            ["region", id, peers @ ..] => self.set_peers(region_id(id), peers),
            ["split", id, "into", count] => self.split(region_id(id), number(count)),
            ["cancel"] => self.call(CancelOperation { operation_id: *self.operation_ids.last().unwrap() })?,
            ["drain", name] => self.set_state(name, StoreState::Draining)?,
            ["undrain", name] => self.set_state(name, StoreState::Up)?,
            ["forget", name] => self.set_state(name, StoreState::Removed)?,
            _ if let Some(change) = read_setting(words) => self.call(change)?,
            ["pin", id, names @ .., "for", time] => {
                let kinds = PinKind::ALL.into_iter().filter(|kind| names.contains(&kind.name())).collect();
                self.call(PinRegions {
                    region_ids: vec![region_id(id)],
                    kinds,
                    time: pin_time(time),
                    author: "ada".into(),
                })?;
            }
            _ => return self.scrub(words).unwrap_or_else(|| self.query(words)),
        }
        Ok(Vec::new())
    }

    fn pass_reporting(&mut self, time: Duration, do_stores_obey: bool) {
        for _ in 0..time.as_secs() {
            self.bench.pass(Duration::from_secs(1), &mut self.group);
            self.report_all();
            if do_stores_obey {
                self.follow_orders();
                self.obey_all();
            }
        }
    }

    fn query(&mut self, words: &[&str]) -> Output {
        let line = match words {
            ["repeat", count, commands @ ..] => {
                let line = commands.join(" ").replace(',', ";");
                let mut outputs =
                    (0..number(count)).map(|_| self.run(&line)).collect::<Result<Vec<_>, _>>()?;
                outputs.dedup();
                return Ok(outputs.concat());
            }
            ["register", name] => format!("{name} has id {}", self.register(name)?),
            ["register", name, "beside", other] => {
                let address =
                    format!("{}{}", self.stores[&self.store_id(other)].record.address, self.stores.len());
                format!("{name} has id {}", self.register_at(name, address)?)
            }
            ["obey-all"] => {
                let counts = std::iter::repeat_with(|| {
                    self.compare();
                    self.obey_all()
                });
                format!("goals reached: {}", counts.take_while(|count| *count > 0).sum::<usize>())
            }
            ["orphan", id, name, "at", epoch] => {
                self.report_orphan(region_id(id), self.store_id(name), epoch)
            }
            ["scatter", ids @ .., "in", group] => self.scatter(ids, group)?,
            ["scatter", ids @ ..] => self.scatter(ids, "")?,
            _ => match self.read_change(words) {
                Some(request) => self.call(request).map(|id| self.name_operation(id))?,
                None => return Ok(self.show(words)),
            },
        };
        Ok(vec![line])
    }

    fn read_change(&self, words: &[&str]) -> Option<ChangeRequest> {
        let change = match words {
            [change @ .., "for", time] => {
                return Some(ChangeRequest { pin: pin_time(time), ..self.read_change(change)? });
            }
            [change @ .., "within", time] => {
                return Some(ChangeRequest { deadline: Some(duration(time)), ..self.read_change(change)? });
            }
            ["move", id, from, to] => {
                let voters = voters_of(&self.regions[&region_id(id)]).into_iter();
                let staying = voters.filter(|id| *id != self.store_id(from));
                RegionChange::SetStores(staying.chain([self.store_id(to)]).collect())
            }
            ["voters", _, names @ ..] => RegionChange::SetStores(self.store_ids(names)),
            ["add", _, name] => RegionChange::AddPeer(self.store_id(name)),
            ["add-learner", _, name] => RegionChange::AddLearner(self.store_id(name)),
            ["promote", _, name] => RegionChange::PromoteLearner(self.store_id(name)),
            ["remove", _, name] => RegionChange::RemovePeer(self.store_id(name)),
            ["merge", _, other] => RegionChange::Merge(region_id(other)),
            ["transfer", _, name] => RegionChange::TransferLeader(self.store_id(name)),
            _ => return None,
        };
        Some(ChangeRequest::new(region_id(words[1]), change))
    }

    fn set_state(&mut self, name: &str, state: StoreState) -> Result<(), Error> {
        self.call(SetStoreState { store_id: self.store_id(name), state, author: "ada".into() })
    }

    fn scatter(&mut self, ids: &[&str], group: &str) -> Result<String, Error> {
        let region_ids = ids.iter().copied().map(region_id).collect();
        let answer = self.call(ScatterRequest { region_ids, group: group.to_owned() })?;
        Ok(format!("begun: {}; missing: {}", list(answer.begun), list(answer.missing)))
    }

    fn report(&mut self, store_id: StoreId, content: &[&str]) {
        let empty = StoreReport::default();
        let report = match content {
            [] => self.report_of(store_id),
            ["nothing"] => empty,
            ["partly"] => StoreReport { has_more: true, ..self.report_of(store_id) },
            ["resigns", id] => StoreReport { leads_no_longer: vec![region_id(id)], ..empty },
            ["uses", id] => StoreReport { used_regions: vec![region_id(id)], ..empty },
            ["writes", ids @ ..] => {
                let busy = |region_id| BusyRegion {
                    region_id,
                    read_rate: 0,
                    write_rate: 2_000,
                    spread: Spread::Unknown,
                };
                let regions = ids.iter().copied().map(region_id).map(busy).collect();
                StoreReport { traffic: Some(Traffic { regions, other_rate: 0 }), ..empty }
            }
            ["knows", id] => StoreReport { siblings: vec![self.regions[&region_id(id)].clone()], ..empty },
            _ => panic!("unknown report {content:?}"),
        };
        let id = self.send(store_id, report);
        self.bench.report_answer(id);
    }

    fn report_orphan(&mut self, region_id: RegionId, store_id: StoreId, epoch: &str) -> String {
        let (conf_version, version) = epoch.split_once('.').unwrap();
        let epoch = Epoch { conf_version: number(conf_version), version: number(version) };
        let peer_id = self.peer_id(region_id, store_id);
        let orphan = OrphanPeer { region_id, peer_id, epoch, start_key: "k".into() };
        let id = self.send(store_id, StoreReport { orphan_peers: vec![orphan], ..StoreReport::default() });
        let ReportAnswer { destroys: proofs, absorbed, .. } = self.bench.report_answer(id);
        if absorbed == [region_id] {
            return "its region was absorbed".to_owned();
        }
        if proofs.is_empty() {
            return "keep it".to_owned();
        }
        assert_eq!(proofs, std::slice::from_ref(&self.regions[&region_id]));
        format!("destroy it, because of {}", self.show_region(&proofs[0], None))
    }
}

fn read_setting(words: &[&str]) -> Option<ChangeSettings> {
    let mut change = ChangeSettings::default();
    match words {
        ["balance", state] => change.is_balancing = Some(*state == "on"),
        ["replace-after", time] => change.replace_after = Some(duration(time)),
        ["session-life", time] => change.session_life = Some(duration(time)),
        ["merge-after", time] => change.merge_after = Some(duration(time)),
        ["copies", count] => change.voter_count = count.parse().ok(),
        ["scrub-every", time] => change.scrub_every = Some(duration(time)),
        _ => return None,
    }
    Some(change)
}

pub(super) fn region_id(word: &str) -> RegionId {
    RegionId(number(word.trim_end_matches(':')))
}

fn pin_time(word: &str) -> PinTime {
    if word == "ever" { PinTime::UntilReleased } else { PinTime::For(duration(word)) }
}

fn number(word: &str) -> u64 {
    word.parse().expect(word)
}

fn duration(word: &str) -> Duration {
    match word.strip_suffix("ms") {
        Some(millis) => Duration::from_millis(number(millis)),
        None => Duration::from_secs(number(word.trim_end_matches('s'))),
    }
}
