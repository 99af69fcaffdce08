//! The errors of the crate `backup`, with their exit codes and hints.

use backup::{Error, KeyFlaw};
use types::{KeyMode, RegionId, StoreId};

use super::{
    KEY_FILE_VARIABLE,
    records::{key_text, restore_text},
    time::window_lines,
};
use crate::{Code, Failure, print_error, units};

/// The most regions that an error names.
const NAMED_MAX: usize = 10;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        of(error, KeyMode::Raw)
    }
}

pub(super) fn of(error: Error, key_mode: KeyMode) -> Failure {
    let (text, key_text) = (error.to_string(), |key: &[u8]| key_text(key, key_mode));
    let hinted = |code, hint: &str| Failure::new(code, &text).hint(hint);
    let refused = |hint: &str| Failure::new(Code::Refused, format!("nothing was done: {text}")).hint(hint);
    match error {
        Error::Port(error) | Error::Refused(error) => error.downcast().map_or_else(|_| Failure::new(Code::Failed, &text), |own| *own),
        Error::Silent(_) => Failure::new(Code::Unreachable, text),
        Error::NoCut { key, regions, silent } => no_cut(&key_text(&key), &regions, &silent),
        Error::SnapshotLost { .. } => Failure::new(Code::Unavailable, "the stores have dropped the backup's snapshots too many times")
            .because(&error)
            .hint("look at `sheaf check`"),
        Error::Corrupt { .. } => Failure::new(Code::Failed, "the repository is corrupt")
            .because(&error)
            .hint("`sheaf backup verify` lists the affected backups"),
        Error::LaterFormat { .. } => hinted(Code::Refused, "use a newer binary"),
        Error::OtherCluster(_) => hinted(Code::Refused, "give each cluster a directory or a prefix of its own"),
        Error::Overtaken(_) | Error::Contended => hinted(Code::Failed, "look at `sheaf backup list`"),
        Error::Pruned(_) => hinted(
            Code::Failed,
            "stop the schedule of `backup prune`, run `sheaf backup abandon` if `sheaf status` shows the restore, and restore another backup or time",
        ),
        Error::Scratch(cause) => {
            hinted(Code::Failed, "set TMPDIR to a writable folder with space for one backup, and repeat the command").because(&cause)
        }
        Error::Key(KeyFlaw::Missing | KeyFlaw::Wrong) => {
            refused(&format!("pass its key with --key-file, or in {KEY_FILE_VARIABLE}"))
        }
        Error::Key(KeyFlaw::Needless) => refused(&format!(
            "leave out --key-file and {KEY_FILE_VARIABLE}. To encrypt, begin a new repository"
        )),
        Error::NoBackup(_) => hinted(Code::NotFound, "look at `sheaf backup list`"),
        Error::NotCovered(windows) if windows.is_empty() => {
            hinted(Code::NotFound, "only `sheaf backup follow` saves changes. Without --at, a backup itself is restored")
        }
        Error::NotCovered(windows) => hinted(Code::NotFound, &Vec::from_iter(window_lines(&windows)).join("\n")),
        Error::Undated(windows) => {
            let advice = "--at latest works, and so does the ts of a change from `sheaf key watch`".to_owned();
            hinted(Code::NotFound, &Vec::from_iter(window_lines(&windows).chain([advice])).join("\n"))
        }
        Error::NoSoundBackup => Failure::new(
            Code::Failed,
            "nothing was removed: every backup is corrupt, unreadable, disputed or unchecked",
        )
        .hint(
            "`sheaf backup verify` lists the corrupt objects, and `sheaf backup create --full` makes an intact backup",
        ),
        Error::Needed { .. } => {
            refused("`sheaf backup list` shows the backups, and --forget-restores ends their claims")
        }
        Error::RestoreOpen(open) => Failure::new(Code::Refused, restore_text(&open, key_mode)).hint(way_out(&open)),
        Error::RestoreChanged => hinted(Code::Failed, "this one has stopped: look at `sheaf status` before you repeat it"),
        Error::NoStandby => refused("`sheaf backup restore --follow` makes a cluster one. Name it with --addr"),
        Error::StandbyIncomplete => hinted(Code::Unavailable, "let `backup restore --follow` go on until `sheaf status` shows a time"),
        Error::NotRelocated(key) => Failure::new(Code::Refused, format!("nothing was done: {text}: \"{}\"", key_text(&key))),
        Error::NotEmpty(key) => {
            Failure::new(Code::Refused, format!("nothing was done: {text}, such as \"{}\"", key_text(&key)))
                .hint("pass --replace to delete them, or name an empty range with --prefix")
        }
        Error::NotFenced { ref key, .. } => Failure::new(
            Code::Unavailable,
            format!("the region of key \"{}\" accepts no writes, so the command cannot end", key_text(key)),
        )
        .because(&error)
        .hint("look at `sheaf status`, and repeat the command"),
        Error::Differs { key, how } => Failure::new(
            Code::Failed,
            format!("the cluster differs from the backup: key \"{}\" {how}", key_text(&key)),
        )
        .hint("stop the clients that write this range, and repeat the command with --replace"),
    }
}

fn way_out(open: &types::OpenRestore) -> &'static str {
    match open.standby {
        Some(_) => "use the primary, or end that state: sheaf backup promote REPOSITORY",
        None => "wait for that restore, repeat its command, or end it: sheaf backup abandon",
    }
}

/// Warns that a backup or an export has keys of these disputed regions, if there are any. Returns the exit code.
pub(crate) fn warn_of_disputes(subject: &str, region_ids: &[u64]) -> Code {
    let Some(first) = region_ids.first() else { return Code::Done };
    print_error(&format!(
        "WARNING: {subject} may have wrong values. It has {} ({}), whose replicas differed.\n\
         To see the keys, in the cluster that they came from: sheaf region verify {first}",
        units::counted(region_ids.len() as u64, "disputed region"),
        units::listed(&region_ids[..region_ids.len().min(NAMED_MAX)]),
    ));
    Code::Attention
}

fn no_cut(key: &str, regions: &[RegionId], silent: &[StoreId]) -> Failure {
    let named: Vec<_> = regions.iter().take(NAMED_MAX).map(|id| id.0).collect();
    let mut text = format!("no store can show that it has the latest state of the keys from \"{key}\" on");
    if !named.is_empty() {
        text += &format!(
            "\nIt concerns {}, such as {}.",
            units::counted(regions.len() as u64, "region"),
            units::listed(&named)
        );
    }
    if !silent.is_empty() {
        let ids: Vec<_> = silent.iter().map(|id| id.0).collect();
        text += &format!("\nNo answer came in time from {}.", units::stores(&ids));
    }
    Failure::new(Code::Unavailable, text)
        .hint("look at `sheaf status`. On an overloaded cluster `backup create` needs --per-region")
}
