//! `sheaf region split`.

use std::time::Duration;

use client::KeyRange;
use proto::{admin::SplitRegionRequest, vocabulary::Region};
use serde_json::json;
use tokio::time::timeout;

use super::{Split, change::described, show::quoted};
use crate::{
    Code, Context, Failure, Result,
    cluster::region_of,
    context::Admin,
    key_format::KeyFormat,
    keyspace_args::settings_of,
    op,
    output::Answer,
    print_line,
    table::{Cell, Column::Left, Table},
    units,
    wait::{Meter, Progress, Waited},
};

/// The time for which a store may look for the keys at which it splits a region, with some reserve.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(70);

/// The time for which a split waits for its answer, and then for its progress, in turns.
const SPLIT_LOOK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn split(args: &Split) -> Result<Code> {
    let changing = &args.changing;
    let keys = args.at.iter().map(|key| args.key_format.parse(key));
    let mut keys: Vec<Vec<u8>> =
        keys.collect::<std::result::Result<_, _>>().map_err(|reason| Failure::new(Code::Usage, reason))?;
    let context = changing.endpoints.context()?;
    let settings = settings_of(&context.status().await?);
    for key in &mut keys {
        *key = args.keyspace.region_key(&settings, key)?.to_vec();
    }
    keys.sort_unstable();
    let view = match args.region_id {
        Some(id) => context.region(id).await?.view,
        None => context.region_at(keys.first().map_or(&[], Vec::as_slice)).await?.view,
    };
    let region_id = region_of(&view).id;
    let range = KeyRange::from(region_of(&view).range.unwrap_or_default());
    if let Some(key) = keys.iter().find(|key| !range.contains_key(key)).map(|key| args.key_format.show(key)) {
        changing.foresee(
            format!("region {region_id} does not hold \"{key}\""),
            "`sheaf region find KEY` names the region that does".to_owned(),
        )?;
    }
    let place = match (args.parts, args.at.as_slice()) {
        (Some(parts), _) => format!("into {parts} parts of about equal size"),
        (None, []) => "in half by size".to_owned(),
        (None, keys) => format!("at \"{}\"", input::escaped(&keys.join("\", \""))),
    };
    let remark = args.pinning.remark();
    if !changing.is_agreed(&format!("{} will be split {place}{remark}", described(&view)))? {
        return Ok(Code::Done);
    }
    let request = SplitRegionRequest {
        region_id,
        is_at_middle: args.parts.is_none() && keys.is_empty(),
        split_keys: keys.into_iter().map(Into::into).collect(),
        part_count: args.parts,
        // Under one id the region is split once, however often it is asked for.
        change_id: context.change_id().await?,
        epoch: None,
        pin: args.pinning.wire(),
    };
    await_split(&context, args, &request).await
}

/// Asks for a split, and shows its operation while the answer, which has the new regions, is pending.
async fn await_split(context: &Context, args: &Split, request: &SplitRegionRequest) -> Result<Code> {
    let (region_id, id) = (request.region_id, request.change_id);
    let action = format!("split region {region_id}");
    let question = async |mut admin: Admin| admin.split_region(request.clone()).await;
    let call = || Box::pin(context.request_within(SPLIT_TIMEOUT, &action, &question));
    let (mut pending, mut meter) = (call(), Meter::new());
    let look = async || loop {
        if let Ok(answer) = timeout(SPLIT_LOOK_INTERVAL, &mut pending).await {
            // The wait looks again after a failure that may pass.
            pending = call();
            return Ok(Progress::Ended(answer?.regions));
        }
        if let Ok(Ok(known)) = timeout(SPLIT_LOOK_INTERVAL, context.local_operations()).await
            && let Ok(row) = known.find(id)
        {
            return Ok(Progress::Running(op::progress_text(&mut meter, &row)));
        }
    };
    match args.waiting.watch(look).await? {
        Waited::Ended(regions, _) => args.output.show(|| answer(request, &regions, args.key_format)).await,
        Waited::Left(code) => {
            print_line(&format!("operation {id} is still running: sheaf op wait {id}"));
            Ok(code)
        }
    }
}

fn answer(request: &SplitRegionRequest, regions: &[Region], format: KeyFormat) -> Answer {
    let parts = regions.iter().map(|region| {
        let range = region.range.clone().unwrap_or_default();
        (region.id, format.show(&range.start_key), format.show(&range.end_key))
    });
    let table = Table::new(
        [Left("REGION"), Left("FROM")],
        parts.clone().map(|(id, from, _)| [Cell::id(id), quoted(&from)]),
    );
    let parts: Vec<_> =
        parts.map(|(id, from, to)| json!({ "id": id, "start_key": from, "end_key": to })).collect();
    let head = format!(
        "region {} was split into {}:",
        request.region_id,
        units::counted(regions.len() as u64, "region")
    );
    Answer::new("sheaf.region.split/v1", json!({ "operation": request.change_id, "regions": parts }), head)
        .table("regions", table)
}
