//! The answers of several commands in one, for the console. So the page and the command line never disagree.

use std::time::Duration;

use client::{Credentials, KeyRange};
use proto::admin::{ClusterStatusResponse, VitalsRequest};
use serde_json::{Value, json};

use crate::{
    Context, Result, check,
    cluster::Pace,
    escape::escape_strings,
    events,
    key_format::KeyFormat,
    links::broken_links,
    region::{show, top},
    status,
};

/// The most rows of the map. With more regions, those with problems come first.
const MAP_ROWS_MAX: usize = 500;
const HOTTEST_COUNT: usize = 10;
const EVENTS_MAX: usize = 200;

/// Asks the store at `address`, and returns JSON. It blocks.
pub fn overview(address: String, credentials: &Credentials) -> Result<String> {
    crate::block_on(async {
        let context = Context::new(&[address], credentials)?;
        let (status, found, reported) = tokio::join!(
            context.status_across_links(VitalsRequest { has_history: true, ..VitalsRequest::default() }),
            context.regions(KeyRange::ALL, None),
            events::ask(&context, Duration::from_hours(1), false),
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
        if regions.len() > MAP_ROWS_MAX {
            regions.sort_by_key(|region| std::cmp::Reverse(region.problems.len()));
            regions.truncate(MAP_ROWS_MAX);
        }
        let mut overview = json!({
            "schema": "sheaf.overview/v1",
            "status": status::answer(&context, &status).await.into_json(),
            "regions": regions,
            "hottest": top::busiest(&found, top::Measure::Bytes, HOTTEST_COUNT, KeyFormat::Text),
            "vitals": vitals(&status),
            "events": events::folded(&events::story(reported.events)).iter().rev().take(EVENTS_MAX).collect::<Vec<_>>(),
        });
        escape_strings(&mut overview);
        Ok(overview.to_string())
    })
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
