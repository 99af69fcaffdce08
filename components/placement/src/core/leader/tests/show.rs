//! The questions of scripts, and their answers with names in the place of ids.

use types::StoreStatus;

use super::{cluster::Cluster, scripts::region_id, *};
use crate::core::api::{need::has_live_majority, request::ListOperations};

impl Cluster {
    /// Answers a question.
    ///
    /// - `goals`: the goals that the placement leader has sent since leaders last received some, without repetitions.
    /// - `asked`: the stores that the placement leader has asked for a full report since the last such question.
    /// - `operations`, `operation-of 2`, `stores`, `stores b c`, `pins`, `route`: the placement leader's answers. The route is that
    ///   of the first key.
    /// - `regions 1 2`, `peers-on b c`, `counts`, `without-majority`: the state on the stores.
    pub(super) fn show(&mut self, words: &[&str]) -> Vec<String> {
        match words {
            ["goals"] => self.show_goals(),
            ["asked"] => {
                let pushes = std::mem::take(&mut self.bench.pushes);
                let asked = pushes.iter().filter(|(_, push)| push.is_full_wanted);
                vec![format!("asked: {}", list(asked.map(|(id, _)| self.name(*id))))]
            }
            ["pins"] => self.show_pins(),
            ["operations"] => self.show_operations(None),
            ["operation-of", id] => self.show_operations(Some(region_id(id))),
            ["stores", names @ ..] => {
                let statuses = if names.is_empty() {
                    self.call(GetAllStores { has_removed: false }).unwrap()
                } else {
                    names.iter().map(|name| self.status(self.store_id(name))).collect()
                };
                statuses.iter().map(|status| self.show_store(status)).collect()
            }
            ["route"] => {
                let route = self.bench.look_up(&mut self.group, "");
                let [leader, stand_in] = [route.leader, route.stand_in]
                    .map(|peer| list(peer.map(|peer| self.name(peer.store_id))));
                vec![format!(
                    "{}; leader: {leader}; stand-in: {stand_in}",
                    self.show_region(&route.region, None)
                )]
            }
            ["regions", ids @ ..] => {
                let show = |id| self.show_region(&self.regions[&id], Some(self.leaders[&id]));
                ids.iter().copied().map(region_id).map(show).collect()
            }
            ["peers-on", names @ ..] => {
                let show = |name: &&str| {
                    format!("regions on {name}: {}", list(self.regions_on(self.store_id(name))))
                };
                names.iter().map(show).collect()
            }
            ["counts"] => self.stores.keys().map(|id| self.show_counts(*id)).collect(),
            ["without-majority"] => {
                let is_live = |id| !self.silent.contains(&id);
                let regions = self.regions.values().filter(|region| !has_live_majority(region, is_live));
                vec![format!("regions without a majority: {}", list(regions.map(|region| region.id)))]
            }
            _ => panic!("unknown command {words:?}"),
        }
    }

    /// Returns the variant and the text of an error.
    pub(super) fn show_error(&mut self, error: &Error) -> String {
        let mut text = error.to_string();
        if let Error::Changing { operation_id: id, .. } | Error::OperationNotFound(id) = error {
            text = text.replace(&format!("operation {id}"), &self.name_operation(*id));
        }
        let variant: String = format!("{error:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        variant + &self.show_reason(&text)
    }

    pub(super) fn show_region(&self, region: &Region, leader: Option<StoreId>) -> String {
        let show = |peer: &PeerIdentity| {
            let older_count = self.peer_ids[&(region.id, peer.store_id)].iter().position(|id| *id == peer.id);
            let mark = match peer.role {
                PeerRole::Voter if leader == Some(peer.store_id) => "*",
                PeerRole::Voter => "",
                PeerRole::Learner => "(learner)",
                PeerRole::IncomingVoter | PeerRole::DemotingVoter => "(joint)",
            };
            format!("{}{}{mark}", self.name(peer.store_id), "'".repeat(older_count.unwrap()))
        };
        let mut peers: Vec<_> = region.peers.iter().map(show).collect();
        peers.sort_unstable();
        let peers = if peers.is_empty() { "the same peers".to_owned() } else { peers.join(" ") };
        format!("region {} at {}.{}: {peers}", region.id, region.epoch.conf_version, region.epoch.version)
    }

    pub(super) fn name_operation(&mut self, id: u64) -> String {
        let at = self.operation_ids.iter().take_while(|known| **known != id).count();
        if at == self.operation_ids.len() {
            self.operation_ids.push(id);
        }
        format!("operation {}", at + 1)
    }

    fn show_pins(&mut self) -> Vec<String> {
        let routes =
            self.call(crate::core::api::request::ScanPage { range: KeyRange::ALL, limit: 0 }).unwrap();
        let show = |id, pin: &types::Pin| {
            let store = pin.store_id.map(|id| format!(" on {}", self.name(id))).unwrap_or_default();
            let left = pin.until.map_or_else(
                || "ever".to_owned(),
                |until| format!("{}s", until.0.saturating_sub(self.bench.now.wall.0) / 1_000),
            );
            format!("region {id}: {}{store} for {left}", pin.kind.name())
        };
        let lines: Vec<_> =
            routes.iter().flat_map(|it| it.pins.iter().map(|pin| show(it.region.id, pin))).collect();
        if lines.is_empty() { vec!["no pins".to_owned()] } else { lines }
    }

    fn show_goals(&mut self) -> Vec<String> {
        let mut goals = self.receive_goals();
        if goals.is_empty() {
            return vec!["no goals".to_owned()];
        }
        goals.sort_by_key(|(_, goal)| goal.region_id);
        goals.dedup();
        let show = |(to, RegionGoal { region_id: id, epoch, operation_id, goal })| {
            let region = self
                .show_region(&Region { id, range: KeyRange::ALL, epoch, peers: goal.peers().to_vec() }, None);
            let leader = goal.leader().map(|id| format!(", led by {}", self.name(id))).unwrap_or_default();
            let source =
                goal.absorbs().map(|(id, _)| format!(", with the keys of region {id}")).unwrap_or_default();
            format!(
                "{} asks {} for {region}{leader}{source}",
                self.name_operation(operation_id),
                self.name(to)
            )
        };
        goals.into_iter().map(show).collect()
    }

    fn show_operations(&mut self, region_id: Option<RegionId>) -> Vec<String> {
        let statuses = self.call(ListOperations { region_id }).unwrap();
        let lines = statuses.iter().map(|status| {
            let (name, id) = (self.name_operation(status.operation.id), status.operation.region_id);
            let reason = self.show_reason(&status.reason);
            format!("{name}: {:?} of region {id}, {:?}{reason}", status.kind(), status.state)
        });
        lines.collect()
    }

    fn show_store(&self, StoreStatus { record, is_live, obstacle, .. }: &StoreStatus) -> String {
        let (name, life) = (self.name(record.id), if *is_live { "live" } else { "silent" });
        let address = if record.address.is_empty() { "no address" } else { &record.address };
        format!("store {name} at {address}, {:?}, {life}{}", record.state, self.show_reason(obstacle))
    }

    fn show_counts(&self, store_id: StoreId) -> String {
        let (group, ids): (Vec<_>, Vec<_>) =
            self.regions_on(store_id).partition(|id| *id == RegionId::PLACEMENT);
        let led_count = ids.iter().filter(|id| self.leaders[*id] == store_id).count();
        let group = if group.is_empty() { "" } else { ", beside the placement group" };
        format!("store {} has {} regions and leads {led_count}{group}", self.name(store_id), ids.len())
    }

    /// Returns a text of the placement leader behind a colon, unless it is empty.
    pub(super) fn show_reason(&self, text: &str) -> String {
        let text = if text.is_empty() { String::new() } else { format!(": {text}") };
        self.stores.iter().fold(text, |text, (id, store)| {
            ["store", "stores", "drain", ","].iter().fold(text, |text, word| {
                text.replace(&format!("{word} {id}"), &format!("{word} {}", store.name))
            })
        })
    }

    fn regions_on(&self, store_id: StoreId) -> impl Iterator<Item = RegionId> {
        self.regions
            .values()
            .filter(move |region| region.find_peer_on(store_id).is_some())
            .map(|region| region.id)
    }

    fn name(&self, id: StoreId) -> &str {
        &self.stores[&id].name
    }
}

pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let words: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    if words.is_empty() { "none".to_owned() } else { words.join(" ") }
}
