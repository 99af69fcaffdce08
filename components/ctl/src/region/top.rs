//! `sheaf region top`: the regions with the most load during the last five seconds.

use std::cmp::Reverse;

use client::KeyRange;
use proto::placement::RegionView;
use serde::Serialize;
use serde_json::json;

use super::show::quoted;
use crate::{
    Code, Context, Result,
    cluster::{ListedRegion, region_of},
    key_format::KeyFormat,
    output::Answer,
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
};

/// The amount by which regions are ranked.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Measure {
    Writes,
    Reads,
    /// Bytes written and read.
    Bytes,
    /// Bytes stored.
    Size,
}

#[derive(Serialize)]
pub(crate) struct Line {
    id: u64,
    start_key: String,
    leader: Option<u64>,
    writes_per_second: u64,
    reads_per_second: u64,
    bytes_per_second: u64,
    size_bytes: u64,
    /// Its part of the amount of all regions.
    share_percent: u64,
}

pub(crate) async fn answer(
    context: &Context,
    measure: Measure,
    limit: usize,
    format: KeyFormat,
) -> Result<Answer> {
    let status = context.status().await?;
    let lines = busiest(&context.known_regions(&status, KeyRange::ALL, None).await?, measure, limit, format);
    let amount = match measure {
        Measure::Writes => "writes",
        Measure::Reads => "reads",
        Measure::Bytes => "traffic",
        Measure::Size => "data",
    };
    let first = lines.first().filter(|line| line.share_percent > 0);
    let head = first.map_or_else(
        || format!("no region has any {amount}"),
        |line| format!("region {} has {} % of all {amount}", line.id, line.share_percent),
    );
    let next = first.map(|line| format!("To split it: sheaf region split {} --parts 4", line.id));
    Ok(Answer::new("sheaf.region.top/v1", json!({ "regions": lines }), head)
        .table("regions", table(&lines))
        .dated(&status)
        .code_if(status.has_only_own_regions, Code::Partial)
        .foot(next))
}

pub(crate) fn busiest(
    regions: &[ListedRegion],
    measure: Measure,
    limit: usize,
    format: KeyFormat,
) -> Vec<Line> {
    let mut regions = Vec::from_iter(regions);
    regions.sort_by_key(|found| Reverse(measure.of(&found.view)));
    let total: u64 = regions.iter().map(|found| measure.of(&found.view)).sum();
    let line = |found @ ListedRegion { view, .. }: &ListedRegion| Line {
        id: region_of(view).id,
        start_key: format.show(&region_of(view).range.unwrap_or_default().start_key),
        leader: found.leader(),
        writes_per_second: view.write_count_per_second,
        reads_per_second: view.read_count_per_second,
        bytes_per_second: Measure::Bytes.of(view),
        size_bytes: view.size_bytes,
        share_percent: (100 * measure.of(view)).div_ceil(total.max(1)),
    };
    regions.into_iter().take(limit).map(line).collect()
}

pub(crate) fn table(lines: &[Line]) -> Table {
    let columns = [
        Left("REGION"),
        Left("FROM"),
        Left("LEADER"),
        Right("WRITES/S"),
        Right("READS/S"),
        Right("MB/S"),
        Right("SIZE"),
        Right("SHARE"),
    ];
    let row = |line: &Line| {
        [
            Cell::id(line.id),
            quoted(&line.start_key),
            line.leader.map(Cell::id).into(),
            Cell::count(line.writes_per_second),
            Cell::count(line.reads_per_second),
            Cell::new(line.bytes_per_second, format!("{:.1}", line.bytes_per_second as f64 / 1e6)),
            Cell::size(line.size_bytes).estimated(),
            Cell::percent(line.share_percent),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}

impl Measure {
    fn of(self, view: &RegionView) -> u64 {
        match self {
            Measure::Writes => view.write_count_per_second,
            Measure::Reads => view.read_count_per_second,
            Measure::Bytes => view.write_bytes_per_second + view.read_bytes_per_second,
            Measure::Size => view.size_bytes,
        }
    }
}
