//! `sheaf explain`: the words of answers, logs and metrics.

use crate::{Code, Failure, Result, print_line};

/// A word with its meaning and what to do.
struct Entry {
    word: &'static str,
    meaning: &'static str,
    remedy: &'static str,
}

const ENTRIES: &[Entry] = &[
    Entry {
        word: "behind",
        meaning: "A copy of a region is not up to date. It counts only after it has caught up.",
        remedy: "Wait. If it lasts, look at the disk and the network of its store.",
    },
    Entry {
        word: "disk_full",
        meaning: "A store has less free space than its reserve. It leads nothing, and refuses writes if no other store has room.",
        remedy: "Make room outside of the data directory, or move regions away: sheaf store drain ID",
    },
    Entry {
        word: "down",
        meaning: "The cluster has not heard the store for ten seconds. After the time of the setting replace_after its copies are made elsewhere.",
        remedy: "Start the store with its data directory. If its disk is lost: sheaf store drain ID, then sheaf store forget ID",
    },
    Entry {
        word: "draining",
        meaning: "An operator has asked that the store be emptied. It serves until its last copy has moved.",
        remedy: "To watch it: sheaf store drain ID. To end it: sheaf store drain ID --undo",
    },
    Entry {
        word: "few-copies",
        meaning: "A region has fewer copies on live stores than wanted. It works, but may not survive the next loss.",
        remedy: "Start the stores that are down, or add one. Missing copies are then made without a command.",
    },
    Entry {
        word: "no-leader",
        meaning: "No copy of a region leads it now, so it can be neither read nor written. An election takes about a second.",
        remedy: "Wait. If it lasts: sheaf region show ID",
    },
    Entry {
        word: "no-majority",
        meaning: "Most copies of a region are on stores that are down. It can be neither read nor written.",
        remedy: "Start these stores with the data directories that they had. Erase nothing: their disks may hold the only copies. \
                 If the disks are lost for good, run `sheaf recover plan --out plan.json`.",
    },
    Entry {
        word: "removed",
        meaning: "The id of the store was retired, by an operator or after a long silence. No region needs it.",
        remedy: "To use the machine again, start a store with an empty data directory. It gets a new id.",
    },
    Entry {
        word: "undetermined",
        meaning: "The answer to a write was lost. The write may have happened.",
        remedy: "Read the key, or repeat the write if that does no harm.",
    },
    Entry {
        word: "unfit",
        meaning: "The store should lead nothing now: its disk is full or stuck, its clock is off, or it is stopping.",
        remedy: "Look for \"this store hands over the regions that it leads\" in its log, which names the reason.",
    },
];

/// The flags of `explain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf explain no-majority")]
pub struct Args {
    /// A word of an answer, a log line or a metric. Default: list all words.
    word: Option<String>,
}

/// Prints the meaning of a word.
pub(crate) fn explain(args: &Args) -> Result<Code> {
    let Some(word) = &args.word else {
        ENTRIES.iter().for_each(|entry| print_line(entry.word));
        return Ok(Code::Done);
    };
    let is_it = |entry: &&Entry| entry.word.replace('_', "-") == word.to_lowercase().replace(['_', ' '], "-");
    let entry = ENTRIES.iter().find(is_it).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("there is no explanation of {word:?}"))
            .hint("`sheaf explain` lists the words")
    })?;
    print_line(entry.meaning);
    print_line(entry.remedy);
    Ok(Code::Done)
}
