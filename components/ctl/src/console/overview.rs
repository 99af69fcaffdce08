//! `GET /console/overview`: the answers of several commands in one, for programs.

use std::time::Duration;

use client::KeyRange;
use proto::admin::{ClusterStatusResponse, VitalsRequest};
use serde_json::{Value, json};

use crate::{
    Context, Result, check,
    cluster::Pace,
    events,
    key_format::KeyFormat,
    links::broken_links,
    region::{show, top},
    status,
};

/// The most regions of an answer. If there are more, those with problems come first.
const REGIONS_MAX: usize = 500;
const HOTTEST_COUNT: usize = 10;

pub(super) async fn overview(context: &Context) -> Result<Value> {
    let (status, found, reported) = tokio::join!(
        context.status_across_links(VitalsRequest { has_history: true, ..VitalsRequest::default() }),
        context.regions(KeyRange::ALL, None),
        events::fetch(context, Duration::from_hours(1), false),
    );
    let status = status?;
    // Only the status tells that the store lacks regions or leaders. To wait for it each time would delay every other answer.
    let found = match status.has_only_own_regions || !broken_links(&status).is_empty() {
        true => context.regions_across_links(&status, KeyRange::ALL, None).await,
        false => found,
    };
    // A store without a cluster has a status and nothing else.
    let (found, reported) = (found.unwrap_or_default(), reported.unwrap_or_default());
    let mut regions = show::lines(&found, &status, KeyFormat::Text);
    if regions.len() > REGIONS_MAX {
        regions.sort_by_key(|region| std::cmp::Reverse(region.problems.len()));
        regions.truncate(REGIONS_MAX);
    }
    let (events, omitted_event_count) = super::newest(events::folded(&events::story(reported.events)));
    Ok(json!({
        "schema": "sheaf.overview/v1",
        "status": status::answer(context, &status).await.into_json(),
        "regions": regions,
        "hottest": top::busiest(&found, top::Measure::Bytes, HOTTEST_COUNT, KeyFormat::Text),
        "vitals": vitals(&status),
        "events": events,
        "omitted_regions": found.len() - regions.len(),
        "omitted_events": omitted_event_count,
    }))
}

/// Returns the last hour of each store, and the settings in which it differs.
pub(crate) fn vitals(status: &ClusterStatusResponse) -> Vec<Value> {
    let stores = status.vitals.iter().map(|vitals| {
        let history: Vec<_> = vitals.history.iter().map(Pace::new).collect();
        let differing = check::differing_settings(status, vitals.store_id);
        json!({ "store": vitals.store_id, "history": history, "differing_settings": differing })
    });
    stores.collect()
}
