//! The class of every command. A new command fails the walk until it is in this table, and has the flags of its class.

use anyhow::{Context, Result, ensure};

use super::help::Leaf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It answers a question, in every form of output.
    Reads,
    /// It changes what exists, and needs consent.
    Changes,
    /// It creates a cluster, a certificate or a backup. It needs no consent, so that a first day stays easy.
    Creates,
    /// It puts load on a cluster, and prints a report. It needs consent only to split a given cluster.
    Measures,
    /// It waits for an operation, or for changes.
    Waits,
    /// It runs stores.
    Serves,
    /// It prints a file.
    Generates,
}

/// Nouns with their verbs. The empty noun has the commands of one word.
const TABLE: &[(Class, &str, &[&str])] = &[
    (Class::Reads, "", &["status", "check", "top", "slow", "history", "events", "explain", "version"]),
    (Class::Reads, "store", &["list", "show", "ok-to-stop"]),
    (Class::Reads, "upgrade", &["status"]),
    (Class::Reads, "region", &["list", "top", "map", "heat", "show", "find", "verify", "pins"]),
    (Class::Reads, "op", &["list", "show"]),
    (Class::Reads, "setting", &["list", "get"]),
    (Class::Reads, "key", &["get", "scan", "count", "compare"]),
    (Class::Reads, "keyspace", &["list"]),
    (Class::Reads, "feed", &["list"]),
    (Class::Reads, "lock", &["list"]),
    (Class::Reads, "safe-point", &["list"]),
    (Class::Reads, "backup", &["list", "show", "verify"]),
    (Class::Reads, "cert", &["list", "check"]),
    (Class::Reads, "role", &["list"]),
    (Class::Reads, "recover", &["plan", "show", "verify"]),
    (Class::Reads, "bench", &["compare", "report"]),
    (Class::Changes, "store", &["drain", "reclaim", "forget", "introduce"]),
    (Class::Changes, "region", &["split", "merge", "move", "add-peer", "remove-peer", "compact", "lead"]),
    (Class::Changes, "region", &["pin", "unpin"]),
    (Class::Changes, "upgrade", &["finalize"]),
    (Class::Changes, "op", &["cancel"]),
    (Class::Changes, "setting", &["set", "unset"]),
    (Class::Changes, "key", &["put", "delete", "import", "copy"]),
    (Class::Changes, "keyspace", &["create"]),
    (Class::Changes, "feed", &["create", "drop"]),
    (Class::Changes, "lock", &["end"]),
    (Class::Changes, "safe-point", &["release"]),
    (Class::Changes, "backup", &["repair", "prune", "restore", "promote", "abandon", "rekey"]),
    (Class::Changes, "role", &["grant", "revoke"]),
    (Class::Changes, "recover", &["apply"]),
    (Class::Changes, "trash", &["restore"]),
    (Class::Changes, "debug", &["bundle"]),
    (Class::Changes, "bench", &["clean"]),
    (Class::Creates, "", &["init"]),
    (Class::Creates, "backup", &["create", "follow", "keygen"]),
    (Class::Creates, "cert", &["ca", "store", "client", "operator", "reader"]),
    (Class::Measures, "bench", &["put", "get", "mixed", "load", "run", "sweep"]),
    (Class::Waits, "op", &["wait"]),
    (Class::Waits, "key", &["watch"]),
    (Class::Serves, "", &["start", "demo"]),
    (Class::Generates, "generate", &["completion", "man", "systemd", "alerts", "dashboard", "backup-follow"]),
    (Class::Generates, "generate", &["backup-service", "backup-timer", "kubernetes", "rollout", "compose"]),
    (Class::Generates, "generate", &["standby"]),
    (Class::Generates, "key", &["export"]),
];

/// The flags that belong to classes.
const FLAGS: [&str; 7] = ["--output", "--watch", "--columns", "--sort", "--no-header", "--dry-run", "--yes"];

impl Class {
    fn flags(self) -> &'static [&'static str] {
        match self {
            Class::Reads => &["--output", "--watch", "--columns", "--sort", "--no-header"],
            Class::Changes => &["--dry-run", "--yes"],
            Class::Creates => &["--dry-run"],
            Class::Measures => &["--output", "--dry-run", "--yes"],
            Class::Waits | Class::Serves | Class::Generates => &[],
        }
    }
}

/// Returns each command with its class. Fails if the help and the table disagree.
pub(crate) fn classify(commands: &[Leaf]) -> Result<Vec<(&Leaf, Class)>> {
    let listed: usize = TABLE.iter().map(|(_, _, verbs)| verbs.len()).sum();
    let mut classed = Vec::new();
    for command in commands {
        let name = command.path.join(" ");
        let (noun, verb) = name.rsplit_once(' ').unwrap_or(("", &name));
        let row = TABLE.iter().find(|(_, own, verbs)| *own == noun && verbs.contains(&verb));
        let (class, _, _) = row.with_context(|| format!("`{name}` has no class"))?;
        let flags: Vec<_> = FLAGS.into_iter().filter(|flag| command.has_flag(flag)).collect();
        // A split answers with new ids.
        let own: &[&str] = if name == "region split" { &["--output"] } else { &[] };
        ensure!(
            flags == [own, class.flags()].concat(),
            "`{name}` is of the class {class:?}, and has {flags:?}"
        );
        classed.push((command, *class));
    }
    ensure!(classed.len() == listed, "the table has {listed} commands, and the help {}", classed.len());
    Ok(classed)
}
