//! `sheaf top --by client`: the load of each client, which is the name in a certificate, or without TLS an IP address.

use std::{cmp::Reverse, collections::BTreeMap};

use proto::{
    admin::{ClusterStatusResponse, VitalsRequest},
    placement::StoreRow,
};
use serde::Serialize;
use serde_json::json;
use types::{Feature, Quota};

use crate::{
    Code, Context, Result,
    cluster::stats_of,
    key_format::shell_word,
    keyspace_args::settings_of,
    output::Answer,
    role::described_quota,
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
};

/// A client on all stores together.
#[derive(Debug, Default, Serialize)]
struct Line {
    name: String,
    requests_per_second: f64,
    written_bytes_per_second: u64,
    read_bytes_per_second: u64,
    refusals_per_second: f64,
    delays_per_second: f64,
    /// That of the slowest store.
    p99_seconds: f64,
    /// Its part of the load of all listed clients.
    share_percent: u64,
    quota: Option<String>,
    #[serde(skip)]
    cost: u64,
}

pub(crate) async fn answer(context: &Context) -> Result<Answer> {
    let status = context.status_with(Some(VitalsRequest::default())).await?;
    let lines = lines(&status, &settings_of(&status).quotas);
    let head = lines.first().map_or_else(
        || "No client has sent a request in the last seconds.".to_owned(),
        |it| format!("{} causes {} % of the load", input::escaped(&it.name), it.share_percent),
    );
    let omitted_count = status.vitals.iter().map(|vitals| vitals.omitted_caller_count).max().unwrap_or(0);
    let omitted = (omitted_count > 0).then(|| {
        format!("A store lists only its busiest clients: one leaves out {}.", units::count(omitted_count))
    });
    let silent = silent_remark(&status, "clients");
    Ok(Answer::new("sheaf.top.clients/v1", json!({ "clients": lines, "omitted": omitted_count }), head)
        .table("clients", table(&lines))
        .dated(&status)
        .code_if(silent.is_some(), Code::Partial)
        .lacking(silent)
        .lacking(omitted)
        .foot(lines.first().map(|it| format!("To limit it: {}", limit_command(&it.name)))))
}

pub(crate) fn limit_command(name: &str) -> String {
    format!("sheaf role grant {} --rate N --bandwidth SIZE", shell_word(&input::escaped(name)))
}

/// Returns the remark for an answer that lacks the `things` of stores that are silent, or too old to count them.
pub(crate) fn silent_remark(status: &ClusterStatusResponse, things: &str) -> Option<String> {
    let counts = |row: &StoreRow| {
        row.cluster_version_max >= Feature::Quotas.since().0 && stats_of(status, row.id).is_some()
    };
    let rows = status.stores.iter().filter_map(|view| view.store.as_ref());
    let silent: Vec<_> = rows.filter(|row| !counts(row)).map(|row| row.id).collect();
    (!silent.is_empty())
        .then(|| format!("The {things} of {} are missing: down, or older than 0.5.", units::stores(&silent)))
}

/// Returns the clients, the busiest one first.
fn lines(status: &ClusterStatusResponse, quotas: &[Quota]) -> Vec<Line> {
    let mut by_name = BTreeMap::<&str, Line>::new();
    for load in status.vitals.iter().flat_map(|vitals| &vitals.caller_loads) {
        let (line, requests) = (by_name.entry(&load.name).or_default(), load.requests.unwrap_or_default());
        line.requests_per_second += requests.per_second;
        line.written_bytes_per_second += load.written_bytes_per_second;
        line.read_bytes_per_second += load.read_bytes_per_second;
        line.refusals_per_second += load.refusals_per_second;
        line.delays_per_second += load.delays_per_second;
        line.p99_seconds = line.p99_seconds.max(requests.p99_seconds);
        line.cost += load.cost_per_second;
    }
    let total: u64 = by_name.values().map(|line| line.cost).sum();
    let named = |(name, line): (&str, Line)| Line {
        name: name.to_owned(),
        share_percent: 100 * line.cost / total.max(1),
        quota: quotas.iter().find(|quota| quota.name == name).map(described_quota),
        ..line
    };
    let mut lines: Vec<_> = by_name.into_iter().map(named).collect();
    lines.sort_by_key(|line| Reverse(line.cost));
    lines
}

fn table(lines: &[Line]) -> Table {
    let columns = [
        Left("CLIENT"),
        Right("REQUESTS/S"),
        Right("WRITTEN/S"),
        Right("READ/S"),
        Right("REFUSED/S"),
        Wide("DELAYED/S"),
        Right("P99"),
        Right("SHARE"),
        Left("QUOTA"),
    ];
    let row = |line: &Line| {
        [
            line.name.clone().into(),
            Cell::rate(line.requests_per_second),
            Cell::size(line.written_bytes_per_second),
            Cell::size(line.read_bytes_per_second),
            Cell::rate(line.refusals_per_second),
            Cell::rate(line.delays_per_second),
            Cell::latency(line.p99_seconds),
            Cell::percent(line.share_percent),
            line.quota.clone().map(Cell::from).into(),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}
