//! `sheaf debug`: the facts for a bug report.

use std::{path::PathBuf, time::Duration};

use client::KeyRange;
use proto::admin::VitalsRequest;
use serde_json::json;

use crate::{
    Changing, Code, Failure, Result, clients, console::overview, events, key_format::KeyFormat, op,
    print_line, region::show, setting, slow, status, units,
};

/// Fields of log lines with the text of an error, which may quote a key.
const QUOTING_FIELDS: [&str; 3] = ["error", "failure", "panic"];

const SLOW_REQUESTS_MAX: usize = 200;

#[derive(clap::Subcommand)]
pub enum Verb {
    /// Write one file with the status, settings, metrics and logs of all stores, without keys and values.
    #[command(after_help = "Example: sheaf debug bundle --since 1h --yes")]
    Bundle {
        /// The file.
        #[arg(long, value_name = "FILE", default_value = "sheaf-debug.json")]
        out: PathBuf,
        /// Only log lines newer than this.
        #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = input::duration)]
        since: Duration,
        #[command(flatten)]
        changing: Changing,
    },
}

pub(crate) async fn run(Verb::Bundle { out, since, changing }: Verb) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let mut status = context
        .status_with(Some(VitalsRequest { has_history: true, has_metrics: true, ..VitalsRequest::default() }))
        .await?;
    // The bounds of a restore are keys of clients, and a hot spot may name one.
    if let Some(restore) = status.settings.as_mut().and_then(|settings| settings.restore.as_mut()) {
        restore.range = Some(KeyRange::new("?", "?").into());
    }
    status.stores.iter_mut().for_each(|store| store.hot_spot.clear());
    let mut log = events::fetch(&context, since, true).await?.events;
    log.iter_mut().for_each(|line| line.fields.retain(|name, _| !QUOTING_FIELDS.contains(&name.as_str())));
    let mut regions =
        show::lines(&context.known_regions(&status, KeyRange::ALL, None).await?, &status, KeyFormat::Hex);
    // The bounds of regions are keys of clients.
    regions.iter_mut().for_each(show::Line::remove_keys);
    let mut stores = overview::vitals(&status);
    for (store, vitals) in stores.iter_mut().zip(&status.vitals) {
        (store["configuration"], store["metrics"]) = (json!(vitals.configuration), json!(vitals.metrics));
    }
    let content = format!(
        "{} of {} stores, {} and {}",
        stores.len(),
        status.stores.len(),
        units::counted(regions.len() as u64, "region"),
        units::counted(log.len() as u64, "log line")
    );
    let path = out.display();
    if !changing.is_agreed(&format!(
        "{path} will contain {content}: with addresses and names, without keys and values"
    ))? {
        return Ok(Code::Done);
    }
    let operations = context.operations(true).await.unwrap_or_default().rows;
    let bundle = json!({
        "schema": "sheaf.debug.bundle/v1",
        "status": status::answer(&context, &status).await.into_json(),
        "settings": setting::list(&context).await?.into_json(),
        "operations": operations.iter().map(op::Line::new).collect::<Vec<_>>(),
        "clients": clients::answer(&context).await?.into_json(),
        "slow": slow::answer(&context, slow::SINCE_MAX, None, SLOW_REQUESTS_MAX).await?.into_json(),
        "regions": regions,
        "stores": stores,
        "log": log.into_iter().map(events::Line::new).collect::<Vec<_>>(),
    });
    std::fs::write(&out, format!("{bundle:#}\n"))
        .map_err(|error| Failure::new(Code::Failed, format!("write {path}")).because(&error))?;
    print_line(&format!("{path} has {content}"));
    Ok(if stores.len() < status.stores.len() { Code::Partial } else { Code::Done })
}
