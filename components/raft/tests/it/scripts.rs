//! Scripts: a file of `testdata` holds commands, a line of dashes, and their output. `REWRITE=1` writes the present
//! output into the file.

use std::{fmt::Write as _, sync::Arc};

use raft::Options;
use types::{EntryKind, HardState, Index, PeerId, Term};

use crate::{
    cluster::{Cluster, change_to, first_position},
    disk::Disk,
    peer_script::PeerScript,
    solo::entries,
};

#[test]
fn scripts_print_what_they_say() {
    script::check_all(env!("CARGO_MANIFEST_DIR"), || None, run_block);
}

fn run_block(world: &mut Option<World>, block: &script::Block<'_>) -> String {
    let mut output = String::new();
    block.commands().for_each(|line| run_line(world, line, &mut output));
    if output.is_empty() { "ok".to_owned() } else { output }
}

/// Returns the value of `name=value` among the words, or an empty string.
pub(crate) fn find<'a>(words: &[&'a str], name: &str) -> &'a str {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// Parses `a=1,2` among the words.
pub(crate) fn list(words: &[&str], name: &str) -> Vec<u64> {
    find(words, name).split(',').filter(|id| !id.is_empty()).map(number).collect()
}

pub(crate) fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}

/// The subject of a script.
enum World {
    Cluster(Box<Cluster>),
    Peer(Box<PeerScript>),
}

fn run_line(slot: &mut Option<World>, line: &str, output: &mut String) {
    let words: Vec<&str> = line.split_whitespace().collect();
    if words[0] == "cluster" {
        let peer_count = list(&words, "peers")[0];
        let mut options = Options::new(PeerId(1), 0);
        Arc::make_mut(&mut options.behaviour).append_bytes_max = 4_096;
        let (voters, learners) = (list(&words, "voters"), list(&words, "learners"));
        *slot = Some(World::Cluster(Box::new(Cluster::new(3, peer_count, &voters, &learners, &options))));
        return;
    }
    if words[0] == "peer" {
        *slot = Some(World::Peer(Box::new(PeerScript::new(&words))));
        return;
    }
    match slot.as_mut().expect("a script begins with `cluster` or `peer`") {
        World::Cluster(cluster) => run_cluster_line(cluster, &words, line, output),
        World::Peer(peer) => peer.run_line(&words, output),
    }
}

fn run_cluster_line(cluster: &mut Cluster, words: &[&str], line: &str, output: &mut String) {
    match words[0] {
        "step" => (0..number(words[1])).for_each(|_| cluster.step()),
        "cut" => drop(cluster.blocked.insert((PeerId(number(words[1])), PeerId(number(words[2]))))),
        "remember" => remember(cluster, number(words[1]), words),
        "abandon" => {
            let result = cluster.with(number(words[1]), |group, now| group.abort_change(now));
            let result = result.expect("it is up").map(|index| format!("@{index}"));
            writeln!(output, "{}", say(result)).expect("a string takes it");
        }
        "force" => {
            let lost: Vec<_> = list(words, "lost").into_iter().map(PeerId).collect();
            let result = cluster.with(number(words[1]), |group, now| group.force_leader(now, &lost, 9));
            let result = result.expect("it is up").map(|()| "ok".to_owned());
            writeln!(output, "{}", say(result)).expect("a string takes it");
        }
        _ => run_plain_line(cluster, words, line, output),
    }
}

fn run_plain_line(cluster: &mut Cluster, words: &[&str], line: &str, output: &mut String) {
    match words[0] {
        "partition" => {
            let rest = line["partition".len()..].split('|');
            let sides: Vec<Vec<u64>> =
                rest.map(|side| side.split_whitespace().map(number).collect()).collect();
            cluster.partition(&sides.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        "heal" => cluster.blocked.clear(),
        "run" => cluster.run(number(words[1])),
        "status" => writeln!(output, "{}", cluster.status()).expect("a string takes it"),
        "trace" => {
            let lines = std::mem::take(&mut cluster.trace);
            writeln!(output, "{}", lines.join("\n")).expect("a string takes it");
        }
        "messages" => {
            let counts = std::mem::take(&mut cluster.delivered);
            let words: Vec<_> = counts.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
            writeln!(output, "{}", words.join(", ")).expect("a string takes it");
        }
        _ => run_peer_line(cluster, words, number(words[1]), output),
    }
}

fn run_peer_line(cluster: &mut Cluster, words: &[&str], id: u64, output: &mut String) {
    let result = match words[0] {
        "campaign" => cluster.with(id, |group, now| group.campaign(now)).map(|()| String::new()),
        "suspect" => cluster.with(id, |group, now| group.suspect_leader(now)).map(|()| String::new()),
        "stepdown" => cluster.with(id, |group, now| group.quorum_lost(now)).map(|()| String::new()),
        "propose" => {
            cluster.propose(id, words[2]).map(|result| say(result.map(|at| format!("({}, {})", at.1, at.0))))
        }
        "change" => {
            let result = cluster.change(id, &list(words, "voters"), &list(words, "learners"));
            result.map(|result| say(result.map(|index| format!("@{index}"))))
        }
        "transfer" => {
            let to = PeerId(number(words[2]));
            let result = cluster.with(id, |group, now| group.transfer_leader(now, to));
            result.map(|result| say(result.map(|()| String::new())))
        }
        "read" => {
            cluster.read(id, number(words[2]));
            Some(String::new())
        }
        "answers" => {
            let answers = std::mem::take(&mut cluster.hosts.get_mut(&PeerId(id)).expect("it exists").answers);
            let say = |(id, index): &(u64, Option<types::Index>)| match index {
                Some(index) => format!("{id} at {index}"),
                None => format!("{id} ask again"),
            };
            Some(answers.iter().map(say).collect::<Vec<_>>().join(", "))
        }
        "lease" => {
            let now = cluster.host(id).clock(cluster.now);
            let lease = cluster.group(id).lease(now);
            Some(lease.map_or_else(
                || "none".to_owned(),
                |lease| format!("{} ms left", lease.until.since(now).as_millis()),
            ))
        }
        "crash" => {
            cluster.crash(id);
            Some(String::new())
        }
        "restart" => {
            cluster.restart(id);
            Some(String::new())
        }
        "compact" => {
            cluster.compact(id);
            Some(String::new())
        }
        "log" => Some(log(cluster, id)),
        other => panic!("{other} is no command"),
    };
    let text = result.unwrap_or_else(|| "down".to_owned());
    if !text.is_empty() {
        writeln!(output, "{id}: {text}").expect("a string takes it");
    }
}

/// Handles `remember 4 log=1,1,4 term=7 [change=1,4,5 [left] [more=1]]`, the durable state with which a peer starts.
/// `change` appends the joint configuration on the way to these voters, `left` the one after it, and `more` commands.
fn remember(cluster: &mut Cluster, id: u64, words: &[&str]) {
    let now = cluster.now;
    let (present, term) = (cluster.first.clone(), Term(number(find(words, "term"))));
    let host = cluster.hosts.get_mut(&PeerId(id)).expect("it exists");
    let mut disk = Disk::first(&present, first_position());
    disk.entries.extend(entries(&list(words, "log")).into_iter().map(|entry| (entry.index, entry)));
    let voters = list(words, "change");
    if !voters.is_empty() {
        let joint = change_to(&present, &voters, &[]);
        disk.append(term, EntryKind::Configuration, joint.encode());
        if words.contains(&"left") {
            disk.append(term, EntryKind::Configuration, joint.leave_joint().encode());
        }
        for _ in 0..find(words, "more").parse().unwrap_or(0) {
            disk.append(term, EntryKind::Command, bytes::Bytes::from_static(b"more"));
        }
    }
    disk.hard_state = HardState { term, vote: None, commit: Index::FIRST };
    host.crash(0);
    host.flushed = (disk.truncated.index, disk.truncated.chain);
    host.disk = disk;
    host.start(now, true);
}

fn say(result: raft::Result<String>) -> String {
    result.unwrap_or_else(|error| error.to_string())
}

/// Returns the durable part of a log.
fn log(cluster: &Cluster, id: u64) -> String {
    let entry = |entry: &types::Entry| match entry.kind {
        EntryKind::Empty => format!("{}:empty", entry.term),
        EntryKind::Configuration => format!("{}:configuration", entry.term),
        EntryKind::Region => format!("{}:region", entry.term),
        EntryKind::Command => format!("{}:{}", entry.term, String::from_utf8_lossy(&entry.payload)),
    };
    let disk = &cluster.host(id).disk;
    let entries: Vec<_> = disk.entries.values().map(entry).collect();
    format!("({}, {}] {}", disk.truncated.term, disk.truncated.index, entries.join(" "))
}
