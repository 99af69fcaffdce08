//! `sheaf history`: throughput, latency, errors and disks over up to a day.

use std::{collections::BTreeMap, time::Duration};

use proto::admin::{HistoryRequest, Rate, Slot};
use serde::Serialize;
use serde_json::json;
use tonic::codegen::Bytes;

use crate::{
    Code, Context, Moment, Result,
    cluster::no_store,
    output::{Answer, Reading},
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
};

/// The age at which every store has begun a slot: a period, and the time until its next reading. The sum of a younger one would
/// look like a drop.
const SLOT_AGE_MIN: Duration = Duration::from_millis(6_500);

/// The flags of `history`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf history --since 1h\nExample: sheaf history --store 2")]
pub struct Args {
    #[command(flatten)]
    since: Since,
    /// Only the figures of this store.
    #[arg(long, value_name = "ID")]
    store: Option<u64>,
    #[command(flatten)]
    reading: Reading,
}

/// The flag for the length of a history.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Since {
    /// The length of time to show, up to the present: from 1min to 1d.
    #[arg(long = "since", value_name = "DURATION", default_value = "5min", value_parser = Since::parse)]
    pub(crate) span: Duration,
}

/// A kind of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    #[default]
    Writes,
    Reads,
}

/// The slots of the stores that have answered.
pub(crate) struct History {
    pub(crate) span: Duration,
    pub(crate) step: Duration,
    pub(crate) slots: BTreeMap<Moment, Vec<Slot>>,
    silent_store_ids: Vec<u64>,
}

/// The stores during one step. Rates and bytes are sums.
#[derive(Serialize)]
pub(crate) struct Line {
    pub(crate) at: Moment,
    pub(crate) writes: Requests,
    pub(crate) reads: Requests,
    pub(crate) errors_per_second: f64,
    pub(crate) used_bytes: u64,
    /// Those of the fullest store.
    pub(crate) free_bytes_min: u64,
    pub(crate) pending_compaction_bytes: u64,
}

#[derive(Serialize)]
pub(crate) struct Requests {
    pub(crate) per_second: f64,
    /// The mean of the stores' medians, weighted by their requests. Absent: there was no request.
    pub(crate) p50_seconds: Option<f64>,
    /// That of the slowest store, in its worst five seconds.
    pub(crate) p99_seconds: Option<f64>,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    let call = async |context: &Context| {
        Ok(History::fetch(context, args.since, Vec::new(), args.store).await?.answer())
    };
    args.reading.show(call).await
}

impl Since {
    pub(crate) fn parse(text: &str) -> std::result::Result<Duration, String> {
        let allowed = Duration::from_mins(1)..=Duration::from_hours(24);
        Some(input::duration(text)?)
            .filter(|it| allowed.contains(it))
            .ok_or_else(|| "a history is from 1min to 1d long".to_owned())
    }
}

impl Kind {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Kind::Writes => "writes",
            Kind::Reads => "reads",
        }
    }

    pub(crate) fn of(self, slot: &Slot) -> Option<&Rate> {
        match self {
            Kind::Writes => slot.writes.as_ref(),
            Kind::Reads => slot.reads.as_ref(),
        }
    }
}

impl History {
    /// Asks for the history of one store or of all, with the load of the ranges that begin at these keys.
    pub(crate) async fn fetch(
        context: &Context,
        Since { span }: Since,
        start_keys: Vec<Bytes>,
        store_id: Option<u64>,
    ) -> Result<History> {
        let request = HistoryRequest { span_millis: 1_000 * span.as_secs(), start_keys, is_local: false };
        let mut all = context
            .gather("ask for the history", async |mut store| store.get_history(request.clone()).await)
            .await?;
        let step = Duration::from_millis(all.stores.first().map_or(0, |own| own.step_millis));
        if let Some(id) = store_id {
            all.stores.retain(|store| store.store_id == id);
            all.silent_store_ids.retain(|silent| *silent == id);
            if all.stores.is_empty() && all.silent_store_ids.is_empty() {
                return Err(no_store(id));
            }
        }
        let mut slots = BTreeMap::<Moment, Vec<Slot>>::new();
        for slot in all.stores.into_iter().flat_map(|store| store.slots) {
            slots.entry(Moment(slot.start_millis)).or_default().push(slot);
        }
        slots.retain(|at, _| at.age() >= SLOT_AGE_MIN);
        Ok(History { span, step, slots, silent_store_ids: all.silent_store_ids })
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        let line = |(at, slots): (&Moment, &Vec<Slot>)| Line {
            at: *at,
            writes: Requests::of(slots, Kind::Writes),
            reads: Requests::of(slots, Kind::Reads),
            errors_per_second: slots.iter().map(|slot| slot.errors_per_second).sum(),
            used_bytes: slots.iter().map(|slot| slot.used_bytes).sum(),
            free_bytes_min: slots.iter().map(|slot| slot.free_bytes).min().unwrap_or_default(),
            pending_compaction_bytes: slots.iter().map(|slot| slot.pending_compaction_bytes).sum(),
        };
        self.slots.iter().map(line).collect()
    }

    pub(crate) fn answer(&self) -> Answer {
        let columns = [
            Left("TIME"),
            Right("WRITES/S"),
            Right("P50"),
            Right("P99"),
            Right("READS/S"),
            Wide("READ P50"),
            Wide("READ P99"),
            Right("ERRORS/S"),
            Right("USED"),
            Wide("LEAST FREE"),
            Right("OWED"),
        ];
        let row = |line: &Line| {
            [
                Cell::moment(line.at),
                Cell::rate(line.writes.per_second),
                line.writes.p50_seconds.map(Cell::latency).into(),
                line.writes.p99_seconds.map(Cell::latency).into(),
                Cell::rate(line.reads.per_second),
                line.reads.p50_seconds.map(Cell::latency).into(),
                line.reads.p99_seconds.map(Cell::latency).into(),
                Cell::rate(line.errors_per_second),
                Cell::size(line.used_bytes),
                Cell::size(line.free_bytes_min),
                Cell::size(line.pending_compaction_bytes),
            ]
        };
        let lines = self.lines();
        let answer = Answer::new("sheaf.history/v1", json!({ "steps": lines }), self.times());
        self.qualify(answer.table("steps", Table::new(columns, lines.iter().map(row))))
    }

    pub(crate) fn times(&self) -> String {
        format!("the last {} in steps of {}", units::about(self.span), units::about(self.step))
    }

    /// Adds to an answer its times, and the stores that it lacks.
    pub(crate) fn qualify(&self, answer: Answer) -> Answer {
        let is_partial = !self.silent_store_ids.is_empty();
        let gap =
            || format!("The figures of {} are missing: sheaf status", units::stores(&self.silent_store_ids));
        answer
            .with("span_seconds", self.span.as_secs())
            .with("step_seconds", self.step.as_secs())
            .with("silent_stores", &self.silent_store_ids)
            .lacking(is_partial.then(gap))
            .code_if(is_partial, Code::Partial)
    }
}

impl Requests {
    fn of(slots: &[Slot], kind: Kind) -> Requests {
        let rates = || slots.iter().filter_map(|slot| kind.of(slot)).filter(|rate| rate.per_second > 0.0);
        let per_second = rates().fold(0.0, |sum, rate| sum + rate.per_second);
        Requests {
            per_second,
            p50_seconds: rates()
                .map(|rate| rate.p50_seconds * rate.per_second / per_second)
                .reduce(|a, b| a + b),
            p99_seconds: rates().map(|rate| rate.p99_seconds).reduce(f64::max),
        }
    }
}
