//! `sheaf region map`: the replicas of all regions at a glance, with the keys along one axis and the stores along the other.

use client::KeyRange;
use proto::admin::{
    ClusterStatusRequest, ClusterStatusResponse, CopyState, MapCell, MapColumn, MapRequest, VitalsRequest,
};
use serde_json::{Value, json};

use crate::{
    Code, Context, Result,
    cluster::store_lines,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::{KeyspaceArgs, settings_of},
    links::broken_links,
    output::{Answer, Reading},
    table::{Cell, Column::Left, Table},
    units,
};

/// The states of replicas, each with its word in JSON, and its sign and legend in a terminal.
const STATES: [(CopyState, &str, char, &str); 6] = [
    (CopyState::Sound, "sound", '=', "healthy"),
    (CopyState::Copying, "copying", '>', "copying"),
    (CopyState::FewCopies, "few-copies", '~', "under-replicated"),
    (CopyState::Faulty, "faulty", '?', "faulty"),
    (CopyState::Unavailable, "unavailable", '!', "unavailable"),
    (CopyState::Down, "down", 'x', "down"),
];

/// The flags of `region map`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    axis: Axis,
    #[command(flatten)]
    reading: Reading,
}

/// The flags of the axis of keys.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct Axis {
    /// Maximum number of columns. If there are more regions, neighbours share a column.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) width: u32,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) key_format: KeyFormat,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    args.show(async |context, range, axis| Ok(answer(&fetch(context, range, axis).await?, axis))).await
}

impl Args {
    /// Prints what `draw` makes of the chosen keys.
    pub(super) async fn show(
        &self,
        draw: impl AsyncFn(&Context, KeyRange, Axis) -> Result<Answer>,
    ) -> Result<Code> {
        let range = self.range.filled(self.axis.key_format)?;
        let draw = async |context: &Context| {
            let mut range = range.clone();
            if range != KeyRange::ALL || self.keyspace.is_named() {
                range = self.keyspace.region_range(&settings_of(&context.status().await?), range)?;
            }
            draw(context, range, self.axis).await
        };
        self.reading.show(draw).await
    }
}

/// Returns a status with the stats of all stores, and with the map of a range.
pub(crate) async fn fetch(context: &Context, range: KeyRange, axis: Axis) -> Result<ClusterStatusResponse> {
    let vitals = VitalsRequest::default();
    context.add_other_stores(fetch_one(context, range, axis, Some(vitals)).await?, vitals).await
}

/// Returns the status of one store, with the map of a range.
pub(super) async fn fetch_one(
    context: &Context,
    range: KeyRange,
    axis: Axis,
    vitals: Option<VitalsRequest>,
) -> Result<ClusterStatusResponse> {
    let map = Some(MapRequest { range: Some(range.into()), column_count_max: axis.width });
    context.status_for(ClusterStatusRequest { vitals, map }).await
}

pub(crate) fn answer(status: &ClusterStatusResponse, axis: Axis) -> Answer {
    let (columns, mut stores) = (columns(status), store_lines(status));
    stores.sort_by(|one, other| one.zone.cmp(&other.zone));
    let cells = |id| columns.iter().map(move |column| column.cells.iter().find(|cell| cell.store_id == id));
    let rows = stores.iter().map(|store| {
        let cells: Vec<_> = cells(store.id).map(|cell| cell.map(cell_json)).collect();
        json!({ "id": store.id, "zone": store.zone, "cells": cells })
    });
    let data = json!({ "columns": columns_json(columns, axis), "stores": rows.collect::<Vec<_>>() });
    let lines = stores.iter().map(|store| {
        let signs: String = cells(store.id).map(|cell| cell.map_or('.', |cell| state_of(cell).1)).collect();
        [Cell::id(store.id), store.zone.clone().into(), signs.into()]
    });
    let legend = STATES.map(|(_, _, sign, text)| format!("{sign} {text}")).join("  ");
    let links = broken_links(status).first().map(|_| {
        let id = status.answered_by_store_id;
        format!("Links are broken, and this is the view of store {id}. To ask all stores: sheaf region list")
    });
    Answer::new("sheaf.region.map/v1", data, summary(status))
        .table("stores", Table::new([Left("STORE"), Left("ZONE"), Left("REPLICAS")], lines))
        .foot([format!("The worst replica of each column: {legend}  . none")])
        .lacking(links)
        .dated(status)
        .code_if(status.has_only_own_regions, Code::Partial)
}

pub(super) fn columns(status: &ClusterStatusResponse) -> &[MapColumn] {
    status.map.as_ref().map_or(&[], |map| &map.columns)
}

pub(super) fn columns_json(columns: &[MapColumn], axis: Axis) -> Vec<Value> {
    let json_of = |column: &MapColumn| {
        let range = column.range.clone().unwrap_or_default();
        json!({
            "start_key": axis.key_format.show(&range.start_key),
            "end_key": axis.key_format.show(&range.end_key),
            "first_region": column.first_region_id,
            "regions": column.region_count,
        })
    };
    columns.iter().map(json_of).collect()
}

/// Returns the numbers of regions in a map and in each of its columns.
pub(super) fn summary(status: &ClusterStatusResponse) -> String {
    let shown: u64 = columns(status).iter().map(|column| column.region_count).sum();
    let part =
        if shown == status.region_count { String::new() } else { format!("{} of ", units::count(shown)) };
    let regions = part + &units::counted(status.region_count, "region");
    match columns(status).first().map_or(0, |column| column.region_count) {
        0 | 1 => regions,
        span => format!("{regions}, {} in a column", units::count(span)),
    }
}

fn cell_json(cell: &MapCell) -> Value {
    json!({
        "state": state_of(cell).0,
        "copies": cell.copy_count,
        "leads": cell.leader_count,
        "size_bytes": cell.size_bytes,
        "requests_per_second": cell.requests_per_second,
    })
}

/// Returns the word and the sign of a cell. The state of a later version must not look sound.
fn state_of(cell: &MapCell) -> (&'static str, char) {
    let known = STATES.iter().find(|(state, ..)| *state == cell.state());
    known.map_or(("faulty", '?'), |(_, word, sign, _)| (word, *sign))
}
