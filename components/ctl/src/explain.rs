//! `sheaf explain`: the words of answers, logs and metrics.

use serde::Serialize;
use serde_json::json;

use crate::{
    Code, Failure, Result,
    output::{Answer, Output},
    table::{
        Column::{Left, Wide},
        Table,
    },
    units,
};

/// A word with its meaning and what to do.
#[derive(Serialize)]
struct Entry {
    word: &'static str,
    meaning: &'static str,
    remedy: &'static str,
}

const ENTRIES: &[Entry] = &[
    Entry {
        word: "backup-corrupt",
        meaning: "When the last backup was taken, other backups in its repository had a corrupt or missing object. They cannot be fully restored.",
        remedy: "Check the storage, then: sheaf backup repair REPOSITORY. Prune the backups that stay corrupt. The next backup clears the finding.",
    },
    Entry {
        word: "backup-lag",
        meaning: "`sheaf backup follow` has saved no recent changes, or still lacks the backup that they follow. A disaster would lose the writes since. It may have stopped, or wait for a lock or a region.",
        remedy: "Read its log: journalctl -u sheaf-backup-follow. If you have stopped it permanently: sheaf feed drop backup",
    },
    Entry {
        word: "backup-overdue",
        meaning: "The last backup is older than the setting backup_max_age, or there is none. A disaster would lose all writes since it.",
        remedy: "Read the log of the timer: journalctl -u sheaf-backup. To make one by hand: sheaf backup create REPOSITORY",
    },
    Entry {
        word: "behind",
        meaning: "A replica lags behind its leader. It counts as healthy only after it has caught up.",
        remedy: "Wait. If it persists, look at the disk and the network of its store.",
    },
    Entry {
        word: "broken-link",
        meaning: "A store runs, but another store has had no message from it for seconds, or only heartbeats. Regions serve wherever a majority of their stores reach each other.",
        remedy: "Check routes, the MTU, firewalls and name servers from the sender to the receiver's address. For refused certificates: sheaf events --store ID",
    },
    Entry {
        word: "clock-ahead",
        meaning: "Regions accepted writes while the clocks of most stores were ahead. Values written with a TTL at that time expire later by that offset.",
        remedy: "Write those values again.",
    },
    Entry {
        word: "config",
        meaning: "A store's configuration differs from that of most stores. That is allowed, and often an oversight.",
        remedy: "To see the difference: sheaf store show ID",
    },
    Entry {
        word: "connections",
        meaning: "A store is near its limit of connections, or one host holds much of its memory for requests and answers. At the limit the store closes connections of the host with the most, idle ones first.",
        remedy: "Look for leaked clients or unread answers on the host that `sheaf check` names. If the load is intended, raise memory_limit and the limit of open files (`ulimit -n`, LimitNOFILE=).",
    },
    Entry {
        word: "contention",
        meaning: "Many transactions contend for the same keys. They wait for one another, or abort and retry.",
        remedy: "To see the keys: sheaf lock list --older-than 0s. Spread such a key over several, or lock it before reading it.",
    },
    Entry {
        word: "damaged",
        meaning: "A replica is corrupt, or differs from the others. Placement replaces it automatically if another replica is known to be intact. If replicas differ, that needs a majority of replicas that agree and were not copied from one another.",
        remedy: "Check the device: sheaf events. If it persists, start the stores that are down or add a store, keep all data directories, and ask for the reason: sheaf region verify ID",
    },
    Entry {
        word: "disk_full",
        meaning: "A store has little free space beyond its reserve and the headroom for flushes and compactions. With none left it hands over its leaders. A region accepts no new data if its leader or most of its replicas are out of space.",
        remedy: "Free up space outside of the data directory, or move regions away: sheaf store drain ID",
    },
    Entry {
        word: "diverged",
        meaning: "The log of a region differs from its leader's at the same index. A disk or the memory of one of the two stores is faulty, or other stores have lost committed entries.",
        remedy: "If the store's log names a committed entry, keep its data directory. Find the faulty machine, then: sheaf store drain ID",
    },
    Entry {
        word: "down",
        meaning: "The store sends no heartbeats and does not answer. After replace_after has passed, its replicas are rebuilt on other stores.",
        remedy: "Start the store with its data directory. If its disk is lost: sheaf store drain ID, then sheaf store forget ID",
    },
    Entry {
        word: "draining",
        meaning: "An operator is draining the store. It serves until its last replica has moved.",
        remedy: "To watch it: sheaf store drain ID. To cancel it: sheaf store drain ID --undo",
    },
    Entry {
        word: "expires",
        meaning: "A certificate or its CA expires within 30 days. After that, no store accepts its holder.",
        remedy: "Renew it, and copy the files over the old ones; no restart is needed: sheaf cert store NAME --renew",
    },
    Entry {
        word: "few-copies",
        meaning: "A region is under-replicated: too few of its replicas are up to date and on healthy stores. It may not survive another failure.",
        remedy: "Start the stores that are down, fix those that `sheaf check` names, or add one. Missing replicas are then rebuilt automatically.",
    },
    Entry {
        word: "history",
        meaning: "Stores may soon trim changes that a watch or the continuous backup still needs, which leaves a gap. Either a lock, a region without a leader or placement holds watches back while the journals fill, or the backup lags by half of what they keep.",
        remedy: "The consumer's log names what it waits for: end that lock, or fix that region. Start `sheaf backup follow` if it has stopped. To gain time, raise change_life, or split a busy region.",
    },
    Entry {
        word: "hot-region",
        meaning: "One region takes most of the requests, so one store does most of the work.",
        remedy: "Placement splits it once it overloads its store, unless balancing is off or balance_by lacks splits. By hand: sheaf region split ID --parts 4",
    },
    Entry {
        word: "hot-spot",
        meaning: "One key, or the end of ascending keys, overloads a store. One part of any split would get all of that load.",
        remedy: "Spread the requests over more keys, for example with a hash prefix. For reads, cache the value, or read from followers.",
    },
    Entry {
        word: "insecure",
        meaning: "A store accepts plaintext from the network. Anybody who reaches it can read, change and destroy all data.",
        remedy: "Make certificates with `sheaf cert`, and start all stores with --certs instead of --insecure.",
    },
    Entry {
        word: "labels",
        meaning: "Placement reads only the labels zone, rack and host, and compares them exactly. All stores without a zone share one.",
        remedy: "To see the labels: sheaf store list -o wide. Correct --labels, and restart the store; replicas then move to fit.",
    },
    Entry {
        word: "large",
        meaning: "A region has more than twice the size at which regions are split. It is slow to move. Usually it holds the old MVCC versions of one key, which no split can divide, or its store has reached its limit of regions.",
        remedy: "To list them: sheaf region list --problem large. To split one, or learn why that fails: sheaf region split ID. To keep fewer versions, if no transaction lasts longer: sheaf setting set version_life 10min",
    },
    Entry {
        word: "lock",
        meaning: "A transaction is over a minute old, and has locks. Its client hangs, or has died with locks that have a long TTL. Writers and backups may wait for them.",
        remedy: "To see the keys: sheaf lock list --older-than 1min. To end them: sheaf lock end TRANSACTION",
    },
    Entry {
        word: "machines",
        meaning: "One machine has most replicas of a region, or of the placement group. The loss of that machine stops them.",
        remedy: "Run stores on three machines or more. Replicas then spread automatically: sheaf op list",
    },
    Entry {
        word: "leader-zones",
        meaning: "The setting leader_zones names a zone that no store has, so leaders may be far from their clients.",
        remedy: "Compare it with the zones in `sheaf store list`. Then: sheaf setting set leader_zones ZONE",
    },
    Entry {
        word: "no-leader",
        meaning: "A region has no leader, so it can be neither read nor written. An election takes about a second.",
        remedy: "Wait. If it persists: sheaf region show ID",
    },
    Entry {
        word: "no-majority",
        meaning: "Most replicas of a region are on stores that are down. It can be neither read nor written.",
        remedy: "Start these stores with the data directories that they had. Erase nothing: their disks may hold the \
                 only replicas. If the disks are lost permanently, run `sheaf recover plan --out plan.json`.",
    },
    Entry {
        word: "no-reads",
        meaning: "The store that leads a region has corrupt data or its reads hang, and no other store has taken over. Reads may fail.",
        remedy: "Keep the data directory. Start the stores that are down, so that a healthy replica can lead: sheaf region show ID",
    },
    Entry {
        word: "no-witness",
        meaning: "A store votes, and since its start has not reached a store that may remember its last writes. If its directory is an older copy, acknowledged writes can be lost.",
        remedy: "After an ordinary restart nothing is at risk: bring the other store back. If the directory is from a snapshot or a copy, stop the store now: sheaf explain older-copy",
    },
    Entry {
        word: "no-writes",
        meaning: "The leader of a region, or most of its replicas, accept no writes: disks are full or hang, links are stuck, or the replicas are far behind.",
        remedy: "`sheaf check` names the stores and links at fault. Free up space, or fix the disks or the network; the region then recovers automatically.",
    },
    Entry {
        word: "not-serving",
        meaning: "The process is running, but is still opening its data, waiting for its cluster, or stopping.",
        remedy: "Its HTTP endpoint /readyz gives the reason. A new cluster needs: sheaf init",
    },
    Entry {
        word: "older-copy",
        meaning: "A data directory went back in time, as after the restore of a disk snapshot, and is refused. If it has voted meanwhile, the other stores may hold two histories.",
        remedy: "Keep all directories. If every region serves: sheaf store drain ID, then sheaf store forget ID. If not, one history must go: \
                 stop the stores that served together with the older copy, and run `sheaf recover plan --out plan.json` at the store that its log names. \
                 That loses the writes since the copy started.",
    },
    Entry {
        word: "noisy-client",
        meaning: "One client causes most of the load of a store that is overloaded. The store shares its capacity fairly, but other clients still wait longer.",
        remedy: "To see all clients: sheaf top --by client. To limit one: sheaf role grant NAME --rate N --bandwidth SIZE",
    },
    Entry {
        word: "overloaded",
        meaning: "A store refuses 5 % of its requests or more, because its memory, a queue or its connections are at their limit.",
        remedy: "Lower the load, or find the limit: sheaf check, sheaf top. Then split hot regions, add stores, or raise memory_limit.",
    },
    Entry {
        word: "pinned",
        meaning: "Permanent pins keep replicas on a store that is nearly full, or that has far more than another. Regions inherit pins when they split, so one old pin can cover much of the data.",
        remedy: "To see them: sheaf region pins. To let balancing move the replicas: sheaf region unpin --store ID",
    },
    Entry {
        word: "processor",
        meaning: "The stores are short of CPU: their threads are runnable but wait to be scheduled.",
        remedy: "Look for other programs on the machines with `top`. If there are none, add cores or stores.",
    },
    Entry {
        word: "removed",
        meaning: "The id of the store was retired, by an operator or after a long outage. No region needs it.",
        remedy: "To use the machine again, start a store with an empty data directory. It gets a new id.",
    },
    Entry {
        word: "restore-open",
        meaning: "A restore runs, or was interrupted. Its range is incomplete, and refuses clients.",
        remedy: "Wait, or repeat `sheaf backup restore` with the same backup and range. To keep the range as it is: sheaf backup abandon",
    },
    Entry {
        word: "revoked",
        meaning: "An operator has revoked the name or the serial number of a certificate.",
        remedy: "To see the table: sheaf role list. To undo it: sheaf role grant NAME ROLE",
    },
    Entry {
        word: "safe-point",
        meaning: "Stores garbage-collect old MVCC versions below the safe point, and refuse reads there. The safe point follows the setting version_life, unless a service holds it or a region does not serve. Until it moves, old versions fill the disks.",
        remedy: "To see the services: sheaf safe-point list. If one is gone: sheaf safe-point release SERVICE. If none holds it: sheaf status",
    },
    Entry {
        word: "scrub-overdue",
        meaning: "The replicas of a region have not been found equal for twice the setting scrub_every. The scrub needs all of them up to date.",
        remedy: "Ask for the reason: sheaf region verify ID. If the stores cannot read their data in that time, raise scrub_every.",
    },
    Entry {
        word: "slow-disk",
        meaning: "The stores spend most of their time in fsync, and one takes 10 ms or more on average. Every write waits for that.",
        remedy: "Use SSDs that no other program uses. More writes in flight raise the throughput, because they share an fsync.",
    },
    Entry {
        word: "compactions",
        meaning: "Clients write more than compactions can merge, so the stores slow the writes to the rate that they sustain.",
        remedy: "Write less, or add stores. If CPU and disk have headroom, raise compaction_threads.",
    },
    Entry {
        word: "cache",
        meaning: "Most reads miss the block cache, and wait for the disk.",
        remedy: "Add memory or stores, or use faster disks. If the disk can serve more parallel reads, raise disk_readers.",
    },
    Entry {
        word: "slow-link",
        meaning: "Entries wait for over a second on their way from one store to another. Writes wait as long if they need that store.",
        remedy: "Compare the link's bandwidth with the bytes that the store sends: sheaf_transport_sent_bytes_total",
    },
    Entry {
        word: "slow-store",
        meaning: "One store waits for its disk, its compactions or its CPU, and the others do not. The regions that it leads are slow.",
        remedy: "A store with a very slow disk hands over its leaders automatically. Otherwise move them while you look at the machine: sheaf store drain ID --leaders-only",
    },
    Entry {
        word: "timestamps-ahead",
        meaning: "Placement gave out timestamps while the clocks of most stores were ahead. They stay unique and ascending, so they cannot go back.",
        remedy: "Do not read the time of day from them.",
    },
    Entry {
        word: "undetermined",
        meaning: "The answer to a write was lost. The write may have happened.",
        remedy: "Read the key, or repeat the write if that does no harm.",
    },
    Entry {
        word: "standby-lag",
        meaning: "The standby has applied no recent changes. Its command has stopped or cannot keep up, the repository has a gap, or the other cluster saves no changes.",
        remedy: "Read the log: journalctl -u sheaf-standby. If the other cluster is lost: sheaf backup promote REPOSITORY",
    },
    Entry {
        word: "unfit",
        meaning: "The store is unfit to lead regions: its disk is full, slow, stuck or corrupt, its links are stuck or slow, it gets no timestamps, it fails repeatedly, its clock is off, it is stopping, or its leaders are drained.",
        remedy: "Look for \"this store hands over the regions that it leads\" in its log, which names the reason.",
    },
    Entry {
        word: "unreadable-row",
        meaning: "The placement leader cannot read one of its rows, so it does not serve. Another binary wrote the row, or it is corrupt.",
        remedy: "Keep all data directories. Start the binary that wrote them, or a newer one. For a report: sheaf debug bundle",
    },
    Entry {
        word: "zones",
        meaning: "One zone has most replicas of a region, or of the placement group. The loss of that zone stops them.",
        remedy: "Run stores in three zones or more. Replicas then spread automatically: sheaf op list",
    },
];

/// The flags of `explain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf explain no-majority\nExample: sheaf explain")]
pub struct Args {
    /// A problem code or other term from output, a log line or a metric. Default: list all terms.
    word: Option<String>,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    args.output.show(async || args.word.as_deref().map_or_else(|| Ok(list()), explain)).await
}

fn list() -> Answer {
    let rows = ENTRIES.iter().map(|entry| [entry.word.into(), entry.meaning.into()]);
    Answer::new(
        "sheaf.explain.list/v1",
        json!({ "words": ENTRIES }),
        units::counted(ENTRIES.len() as u64, "word"),
    )
    .table("words", Table::new([Left("WORD"), Wide("MEANING")], rows))
    .foot(["For one of them: sheaf explain WORD"])
}

pub(crate) fn explain(word: &str) -> Result<Answer> {
    let wanted = word.to_lowercase().replace(['_', ' '], "-");
    let is_it = |entry: &&Entry| entry.word.replace('_', "-") == wanted;
    let entry = ENTRIES.iter().find(is_it).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("there is no explanation of {word:?}"))
            .hint("`sheaf explain` lists the words")
    })?;
    Ok(Answer::new("sheaf.explain/v1", entry, entry.meaning).foot([entry.remedy]))
}
