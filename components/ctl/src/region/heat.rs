//! `sheaf region heat`: the load by keys and time, in the columns of the map.

use client::KeyRange;
use proto::admin::Slot;
use serde::Serialize;
use serde_json::json;

use super::map::{self, Axis};
use crate::{
    Code, Context, Moment, Result,
    history::{History, Kind, Since},
    output::Answer,
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
};

/// The signs for no load up to the highest one.
const SHADES: [char; 6] = ['.', '-', '+', '*', '#', '@'];

/// The flags of `region heat`.
#[derive(clap::Args)]
#[group(id = "heat")]
pub struct Args {
    #[command(flatten)]
    since: Since,
    /// The kind of requests to show.
    #[arg(long, value_enum, default_value_t)]
    by: Kind,
    #[command(flatten)]
    map: map::Args,
}

/// The load during one step.
#[derive(Serialize)]
struct Line {
    at: Moment,
    /// The requests per second in each column, rounded to tenths.
    rates: Vec<f64>,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    args.map.show(async |context, range, axis| answer(context, range, args.since, args.by, axis).await).await
}

pub(crate) async fn answer(
    context: &Context,
    range: KeyRange,
    since: Since,
    kind: Kind,
    axis: Axis,
) -> Result<Answer> {
    let status = map::fetch_one(context, range, axis, None).await?;
    let columns = map::columns(&status);
    let ranges: Vec<_> = columns.iter().map(|column| column.range.clone().unwrap_or_default()).collect();
    // Two more ranges take the load of the keys before and behind the columns.
    let before = ranges.first().filter(|first| !first.start_key.is_empty()).map(|_| Default::default());
    let behind = ranges.last().map(|last| last.end_key.clone()).filter(|key| !key.is_empty());
    let first_at = usize::from(before.is_some());
    let start_keys = before.into_iter().chain(ranges.into_iter().map(|range| range.start_key)).chain(behind);
    let history = History::fetch(context, since, start_keys.collect(), None).await?;
    let line = |(at, slots): (&Moment, &Vec<Slot>)| {
        let of_stores = || slots.iter().filter_map(|slot| kind.of(slot));
        let rate = |column| of_stores().filter_map(|rate| rate.by_range.get(first_at + column)).sum::<f32>();
        Line {
            at: *at,
            rates: (0..columns.len()).map(|it| (10.0 * f64::from(rate(it))).round() / 10.0).collect(),
        }
    };
    let lines: Vec<_> = history.slots.iter().map(line).collect();
    let highest = lines.iter().flat_map(|line| &line.rates).copied().fold(0.0, f64::max);
    let row = |line: &Line| {
        let signs: String = line.rates.iter().map(|rate| shade(*rate, highest)).collect();
        [Cell::moment(line.at), Cell::rate(line.rates.iter().sum()), signs.into()]
    };
    let data = json!({ "by": kind.word(), "columns": map::columns_json(columns, axis), "steps": lines });
    let head = format!("{} of {}, {}", kind.word(), map::summary(&status), history.times());
    let answer = Answer::new("sheaf.region.heat/v1", data, head)
        .table(
            "steps",
            Table::new([Left("TIME"), Right("REQUESTS/S"), Left("BY KEYS")], lines.iter().map(row)),
        )
        .foot([format!(
            "{} goes from none to {} a second.",
            String::from_iter(SHADES),
            units::rate(highest)
        )]);
    Ok(history.qualify(answer).dated(&status))
}

/// Returns the sign of a rate. The root keeps a light load visible beside a hot spot.
fn shade(rate: f64, highest: f64) -> char {
    let level = (SHADES.len() - 1) as f64 * (rate / highest.max(f64::MIN_POSITIVE)).sqrt();
    (0..).zip(SHADES).find(|(at, _)| f64::from(*at) >= level).map_or(SHADES[0], |(_, sign)| sign)
}
