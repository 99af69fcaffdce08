//! `sheaf region`: the key ranges of a cluster, each with replicas on several stores.

mod change;
mod differences;
pub(crate) mod heat;
pub(crate) mod map;
pub(crate) mod pins;
pub(crate) mod show;
mod split;
pub(crate) mod top;
mod unpin;
mod verify;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use self::pins::Pinning;
use crate::{
    Code, Result,
    change::Changing,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::KeyspaceArgs,
    output::{Format, Reading},
    wait::WaitFlags,
};

/// The help for each value of `--problem`. Stores report all but the last one.
const PROBLEMS: [(&str, &str); 8] = [
    ("no-majority", "Most replicas are on stores that are down: it can be neither read nor written"),
    ("no-writes", "Its leader or most of its replicas accept no writes"),
    ("no-leader", "It has no leader"),
    ("no-reads", "The store of its leader has corrupt data, or its reads hang"),
    ("damaged", "A replica is corrupt, or the replicas differ"),
    ("few-copies", "It is under-replicated: too few replicas are up to date and on healthy stores"),
    ("behind", "A replica is not up to date yet"),
    ("large", "It has more than twice the size at which regions are split"),
];

/// A word of [`PROBLEMS`].
#[derive(Clone)]
struct ProblemWord(String);

/// The verbs of a region.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List regions with their size, replicas, leader and problems.
    #[command(
        after_help = "Example: sheaf region list\nExample: sheaf region list --problem no-majority,few-copies"
    )]
    List(List),
    /// List the regions with the most load during the last five seconds.
    #[command(after_help = "Example: sheaf region top --by writes --limit 3")]
    Top {
        /// The metric by which regions are ranked.
        #[arg(long, value_enum, default_value_t = top::Measure::Writes)]
        by: top::Measure,
        /// Maximum number of regions.
        #[arg(long, value_name = "N", default_value_t = 10)]
        limit: usize,
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Draw the state of all replicas, by keys and stores.
    #[command(after_help = "Example: sheaf region map\nExample: sheaf region map --prefix user/ --width 40")]
    Map(map::Args),
    /// Draw the load by keys and time.
    #[command(after_help = "Example: sheaf region heat --since 1h --by reads")]
    Heat(heat::Args),
    /// Show one region and its replicas.
    #[command(after_help = "Example: sheaf region show 2")]
    Show {
        #[command(flatten)]
        region: Id,
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Show the region that holds a key.
    #[command(after_help = "Example: sheaf region find user/4711")]
    Find {
        /// The key.
        key: String,
        #[command(flatten)]
        keyspace: KeyspaceArgs,
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Split a region at a key, into parts, or by default in half by size.
    #[command(
        after_help = "Example: sheaf region split --at user/5 --yes\nExample: sheaf region split 2 --parts 4 --yes"
    )]
    Split(Split),
    /// Merge two adjacent regions. The left one remains, on the stores of the larger one.
    #[command(after_help = "Example: sheaf region merge 2 --yes")]
    Merge(Merge),
    /// Move a replica of a region from one store to another.
    #[command(after_help = "Example: sheaf region move 2 --from 1 --to 4 --yes")]
    Move(Move),
    /// Add a replica to a region.
    #[command(after_help = "Example: sheaf region add-peer 2 --on 1 --yes")]
    AddPeer(Peer),
    /// Remove a replica from a region.
    #[command(after_help = "Example: sheaf region remove-peer 2 --on 1 --yes")]
    RemovePeer(Peer),
    /// Compare the replicas of a region now.
    #[command(after_help = "Example: sheaf region verify 2")]
    Verify {
        #[command(flatten)]
        region: Id,
        #[command(flatten)]
        reading: Reading,
    },
    /// Flush a region's data and truncate its Raft log, on each of its stores.
    #[command(after_help = "Example: sheaf region compact 2 --yes")]
    Compact {
        #[command(flatten)]
        region: Id,
        #[command(flatten)]
        changing: Changing,
    },
    /// Transfer the leadership of a region to another store.
    #[command(after_help = "Example: sheaf region lead 2 --on 3 --yes")]
    Lead(Lead),
    /// Pin a region's boundary, replicas and leader, so that placement leaves them alone.
    #[command(after_help = "Example: sheaf region pin 2 --only leader --yes")]
    Pin(pins::Choice),
    /// List pins: manual splits and placements that balancing does not undo.
    #[command(after_help = "Example: sheaf region pins")]
    Pins {
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Let placement move and merge a region again.
    #[command(
        after_help = "Example: sheaf region unpin 2 --with-parts --yes\nExample: sheaf region unpin --all --yes"
    )]
    Unpin(unpin::Args),
}

/// The flags of `region list`.
#[derive(clap::Args)]
pub struct List {
    /// Only regions with one of these problems.
    #[arg(long, value_parser = crate::list_item::ListItem(problem_parser()), value_delimiter = ',')]
    problem: Vec<Option<ProblemWord>>,
    /// Only regions with a replica on this store.
    #[arg(long, value_name = "ID")]
    store: Option<u64>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    reading: Reading,
}

/// The flags of `region split`.
#[derive(clap::Args)]
pub struct Split {
    /// The region's id, as `sheaf region list` shows it. Default: the region that holds the keys of --at.
    #[arg(value_name = "ID", required_unless_present = "at")]
    region_id: Option<u64>,
    /// The first key of the new region. Several keys make several regions.
    #[arg(long, value_name = "KEY", conflicts_with = "parts")]
    at: Vec<String>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The number of parts of about equal size, from 2 to 256.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=256))]
    parts: Option<u32>,
    #[command(flatten)]
    pinning: Pinning,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `region merge`.
#[derive(clap::Args)]
pub struct Merge {
    #[command(flatten)]
    region: Id,
    /// The left or right neighbour. Default: the right one.
    #[arg(long, value_name = "ID")]
    with: Option<u64>,
    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `region move`.
#[derive(clap::Args)]
pub struct Move {
    #[command(flatten)]
    region: Id,
    /// The store that has the replica.
    #[arg(long, value_name = "STORE")]
    from: u64,
    /// The destination store.
    #[arg(long, value_name = "STORE")]
    to: u64,
    #[command(flatten)]
    pinning: Pinning,

    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `region add-peer` and `region remove-peer`.
#[derive(clap::Args)]
pub struct Peer {
    #[command(flatten)]
    region: Id,
    /// The store of the replica.
    #[arg(long, value_name = "STORE")]
    on: u64,
    #[command(flatten)]
    pinning: Pinning,

    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `region lead`.
#[derive(clap::Args)]
pub struct Lead {
    #[command(flatten)]
    region: Id,
    /// The store of the new leader.
    #[arg(long, value_name = "STORE")]
    on: u64,
    #[command(flatten)]
    pinning: Pinning,
    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    changing: Changing,
}

/// The region that a verb is about.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Id {
    /// The region's id, as `sheaf region list` shows it.
    #[arg(value_name = "ID")]
    region_id: u64,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List(args) => args.reading.show(async |context| show::list(context, &args).await).await,
        Verb::Top { by, limit, key_format, reading } => {
            reading.show(async |context| top::answer(context, by, limit, key_format).await).await
        }
        Verb::Map(args) => map::run(args).await,
        Verb::Heat(args) => heat::run(args).await,
        Verb::Show { region, key_format, reading } => {
            reading
                .show(async |context| {
                    show::show(context, &context.region(region.region_id).await?, key_format).await
                })
                .await
        }
        Verb::Find { key, keyspace, key_format, reading } => {
            reading.show(async |context| show::find(context, &key, &keyspace, key_format).await).await
        }
        Verb::Split(args) => split::split(&args).await,
        Verb::Merge(args) => change::merge(&args).await,
        Verb::Compact { region, changing } => change::compact(&changing, region.region_id).await,
        Verb::Move(args) => change::relocate(&args).await,
        Verb::AddPeer(args) => change::change_peer(&args, true).await,
        Verb::RemovePeer(args) => change::change_peer(&args, false).await,
        Verb::Verify { region, reading } => {
            reading.show(async |context| verify::answer(context, region.region_id).await).await
        }
        Verb::Lead(args) => change::lead(&args).await,
        Verb::Pin(args) => pins::pin(&args).await,
        Verb::Unpin(args) => unpin::run(&args).await,
        Verb::Pins { key_format, reading } => {
            reading.show(async |context| pins::list(context, key_format).await).await
        }
    }
}

fn problem_parser() -> impl TypedValueParser<Value = ProblemWord> {
    PossibleValuesParser::new(PROBLEMS.map(|(word, help)| PossibleValue::new(word).help(help)))
        .map(ProblemWord)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_takes_every_problem_that_stores_report() {
        for word in (1..).map_while(|number: i32| number.try_into().ok()).map(show::word_of) {
            assert!(PROBLEMS.iter().any(|(known, _)| *known == word), "{word}");
        }
    }
}
