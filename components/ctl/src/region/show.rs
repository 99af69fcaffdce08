//! The verbs that look at regions.

use std::time::Duration;

use proto::{
    admin::{ClusterStatusResponse, RegionProblem, VitalsRequest},
    vocabulary::{Peer, PeerRole, Region},
};
use serde::Serialize;
use serde_json::json;

use super::{List, pins};
use crate::{
    Code, Context, Failure, Result,
    cluster::{ListedRegion, StoreLine, is_large, is_voter, region_of, stats_of, store_lines},
    key_format::KeyFormat,
    keyspace_args::{KeyspaceArgs, settings_of},
    moment::Moment,
    output::Answer,
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
};

/// The longest key that a table shows whole, in characters.
const KEY_WIDTH_MAX: usize = 24;

const ESTIMATES: &str =
    "~ marks estimates, which may include overwritten and deleted keys. Exact: sheaf key count";

/// A region, as answers show it.
#[derive(Debug, Serialize)]
pub(crate) struct Line {
    id: u64,
    pub(crate) start_key: String,
    /// Empty: the end of all keys.
    pub(crate) end_key: String,
    size_bytes: u64,
    key_count: u64,
    writes_per_second: u64,
    reads_per_second: u64,
    /// Absent: not known.
    leader: Option<u64>,
    #[serde(rename = "copies")]
    replicas: Vec<ReplicaLine>,
    /// The replicas that vote and are up to date, on live stores without a fault.
    #[serde(rename = "copies_counted")]
    replicas_counted: usize,
    #[serde(rename = "copies_wanted")]
    replicas_wanted: u32,
    pub(crate) problems: Vec<String>,
    /// The problems in words, with their cause.
    explanation: String,
    /// The last time at which all replicas were equal. Absent: they were never compared.
    verified: Option<Moment>,
    pins: Vec<pins::Line>,
}

/// A region's replica on a store.
#[derive(Debug, Serialize)]
struct ReplicaLine {
    store: u64,
    role: &'static str,
    /// The state of its store.
    state: String,
    is_live: bool,
    is_behind: bool,
    #[serde(rename = "is_damaged")]
    is_corrupt: bool,
    /// The number of entries that another replica has applied, and this one has not. Absent: not known.
    lag_entries: Option<u64>,
}

pub(super) async fn list(context: &Context, args: &List) -> Result<Answer> {
    let range = args.range.range(args.key_format).map_err(|reason| Failure::new(Code::Usage, reason))?;
    let status = context.status_across_links(VitalsRequest::default()).await?;
    let range = args.keyspace.region_range(&settings_of(&status), range)?;
    let mut regions =
        lines(&context.regions_across_links(&status, range, args.store).await?, &status, args.key_format);
    let wanted: Vec<_> = args.problem.iter().flatten().map(|word| &word.0).collect();
    regions.retain(|line| wanted.is_empty() || wanted.iter().any(|problem| line.problems.contains(problem)));
    let size = units::estimated(&units::size(regions.iter().map(|region| region.size_bytes).sum()));
    let head = format!("{}, {size}", units::counted(regions.len() as u64, "region"));
    let troubled = regions.iter().find(|region| !region.problems.is_empty());
    Ok(Answer::new("sheaf.region.list/v1", json!({ "regions": regions }), head)
        .table("regions", table(&regions))
        .dated(&status)
        .code_if(status.has_only_own_regions, Code::Partial)
        .foot(regions.first().map(|_| ESTIMATES))
        .foot(troubled.map(|region| format!("To see the replicas of one: sheaf region show {}", region.id))))
}

pub(crate) async fn find(
    context: &Context,
    key: &str,
    keyspace: &KeyspaceArgs,
    format: KeyFormat,
) -> Result<Answer> {
    let key = format.parse(key).map_err(|reason| Failure::new(Code::Usage, reason))?;
    let key = keyspace.region_key(&settings_of(&context.status().await?), &key)?;
    show(context, &context.region_at(&key).await?, format).await
}

pub(crate) async fn show(context: &Context, found: &ListedRegion, format: KeyFormat) -> Result<Answer> {
    let region_id = region_of(&found.view).id;
    let status = context.status_with(Some(VitalsRequest { region_id, ..VitalsRequest::default() })).await?;
    let line = Line::new(found, &status, &store_lines(&status), format);
    let leader = line.leader.map_or_else(|| "no leader".to_owned(), |store| format!("led by store {store}"));
    let end = if line.end_key.is_empty() { "the end".to_owned() } else { format!("\"{}\"", line.end_key) };
    let [size, keys] =
        [units::size(line.size_bytes), units::counted(line.key_count, "key")].map(|it| units::estimated(&it));
    let range = match region_id == types::RegionId::PLACEMENT.0 {
        true => "placement's metadata".to_owned(),
        false => format!("\"{}\" to {end}", line.start_key),
    };
    let head = format!("region {region_id}  {range}  {size}  {keys}  {leader}");
    let row = |replica: &ReplicaLine| {
        [
            Cell::new(replica.store, format!("store {}", replica.store)),
            if line.leader == Some(replica.store) { "leader" } else { replica.role }.into(),
            format!("{}{}", replica.state, if replica.is_corrupt { ", with a corrupt replica" } else { "" })
                .into(),
            replica.lag_entries.map(|lag| Cell::new(lag, units::counted(lag, "entry"))).into(),
        ]
    };
    let table = Table::new(
        [Left("REPLICA ON"), Left("ROLE"), Left("STATE"), Right("BEHIND")],
        line.replicas.iter().map(row),
    );
    let problem =
        line.problems.first().map(|worst| format!("problem: {}\n  sheaf explain {worst}", line.explanation));
    let verified = line.verified.map(|at| format!("All replicas were equal at {at}."));
    Ok(Answer::new("sheaf.region/v1", &line, head)
        .table("copies", table)
        .dated(&status)
        .foot(line.pins.iter().map(|pin| format!("Pinned: {}.", pin.text())))
        .foot(verified)
        .foot(problem))
}

pub(crate) fn lines(found: &[ListedRegion], status: &ClusterStatusResponse, format: KeyFormat) -> Vec<Line> {
    let stores = store_lines(status);
    found.iter().map(|found| Line::new(found, status, &stores, format)).collect()
}

fn table(lines: &[Line]) -> Table {
    let columns = [
        Left("REGION"),
        Left("FROM"),
        Wide("TO"),
        Right("SIZE"),
        Right("KEYS"),
        Left("REPLICAS"),
        Left("STORES"),
        Left("LEADER"),
        Right("VERIFIED"),
        Left("PROBLEM"),
    ];
    let row = |line: &Line| {
        let stores: Vec<_> = line.replicas.iter().map(|replica| replica.store.to_string()).collect();
        [
            Cell::id(line.id),
            quoted(&line.start_key),
            quoted(&line.end_key),
            Cell::size(line.size_bytes).estimated(),
            Cell::count(line.key_count).estimated(),
            format!("{} of {}", line.replicas_counted, line.replicas_wanted).into(),
            stores.join(",").into(),
            line.leader.map(Cell::id).into(),
            line.verified.map(|at| Cell::new(at.0, format!("{} ago", units::about(at.age())))).into(),
            line.explanation.clone().into(),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}

pub(super) fn quoted(key: &str) -> Cell {
    format!("\"{}\"", shortened(key)).into()
}

fn shortened(key: &str) -> String {
    if key.chars().count() <= KEY_WIDTH_MAX {
        return key.to_owned();
    }
    key.chars().take(KEY_WIDTH_MAX - 1).chain(['…']).collect()
}

pub(super) fn word_of(problem: RegionProblem) -> String {
    problem.as_str_name().trim_start_matches("REGION_PROBLEM_").to_lowercase().replace('_', "-")
}

impl Line {
    pub(crate) fn remove_keys(&mut self) {
        (self.start_key, self.end_key) = Default::default();
        self.pins.iter_mut().for_each(|pin| pin.start_key.clear());
    }

    fn new(
        found: &ListedRegion,
        status: &ClusterStatusResponse,
        stores: &[StoreLine],
        format: KeyFormat,
    ) -> Line {
        let (view, settings) = (&found.view, status.settings.as_ref());
        let Region { id, range, mut peers, .. } = region_of(view);
        peers.sort_unstable_by_key(|peer| peer.store_id);
        let problems = found.problems.iter().copied().filter(|it| *it != RegionProblem::Unspecified);
        let is_large = is_large(status, view.size_bytes);
        let problems: Vec<_> = problems.map(word_of).chain(is_large.then(|| "large".to_owned())).collect();

        let mut words = problems.clone();
        let hosts = stores.iter().filter(|store| peers.iter().any(|peer| peer.store_id == store.id));
        let down = hosts.clone().filter(|store| store.state == "down");
        let causes =
            hosts.filter(|store| store.state == "down" || (store.is_unfit && !found.problems.is_empty()));
        words.extend(causes.map(|store| format!("store {} is {}", store.id, store.described_state())));
        let left = down
            .filter_map(|store| settings?.replace_after_millis.checked_sub(1_000 * store.silent_seconds?))
            .max();
        if let Some(left) = left
            .filter(|_| !found.problems.contains(&RegionProblem::NoMajority) && stores.len() > peers.len())
        {
            words.push(format!("replaced in {}", units::about(Duration::from_millis(left))));
        }
        let range = range.unwrap_or_default();
        let replicas: Vec<_> =
            peers.iter().map(|peer| ReplicaLine::new(peer, found, status, stores)).collect();
        let live_voters =
            peers.iter().zip(&replicas).filter(|(peer, replica)| is_voter(peer) && replica.is_live);
        Line {
            id,
            start_key: format.show(&range.start_key),
            end_key: format.show(&range.end_key),
            size_bytes: view.size_bytes,
            key_count: view.key_count,
            writes_per_second: view.write_count_per_second,
            reads_per_second: view.read_count_per_second,
            leader: found.leader(),
            replicas_counted: found.replica_count.map_or_else(|| live_voters.count(), |count| count as usize),
            replicas,
            replicas_wanted: status.copies_wanted,
            problems,
            explanation: words.join("; "),
            pins: pins::lines(view, format),
            verified: Some(Moment(view.verified_at_millis)).filter(|at| at.0 > 0),
        }
    }
}

impl ReplicaLine {
    fn new(
        peer: &Peer,
        found: &ListedRegion,
        status: &ClusterStatusResponse,
        stores: &[StoreLine],
    ) -> ReplicaLine {
        let store = stores.iter().find(|store| store.id == peer.store_id);
        let newest = status.vitals.iter().filter_map(|vitals| vitals.applied_index).max();
        ReplicaLine {
            store: peer.store_id,
            role: match peer.role() {
                PeerRole::Voter => "voter",
                PeerRole::Learner => "learner",
                PeerRole::IncomingVoter => "incoming voter",
                PeerRole::DemotingVoter => "outgoing voter",
            },
            state: store.map_or_else(|| "unknown".to_owned(), StoreLine::described_state),
            is_live: store.is_some_and(|store| store.state != "down"),
            is_behind: found.view.pending_peers.contains(&peer.id),
            is_corrupt: found.view.damaged_peers.contains(&peer.id),
            lag_entries: stats_of(status, peer.store_id)
                .and_then(|vitals| Some(newest? - vitals.applied_index?)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_shortened_in_tables_only() {
        assert_eq!(shortened("user/1"), "user/1");
        let long = "é".repeat(40);
        assert_eq!(shortened(&long).chars().count(), KEY_WIDTH_MAX);
        assert!(shortened(&long).ends_with('…'));
    }
}
