//! `sheaf store reclaim`: the leaders of a store's regions remove the expired values, and then the store compacts its data.

use std::time::Duration;

use proto::admin::{DiskUse, ReclaimRequest, VitalsRequest};

use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    cluster::{stats_of, store_lines},
    print_error, print_line, units,
    wait::{Progress, WaitFlags, Waited},
};

/// The time after which a follower has applied its leader's last removal: a few heartbeats.
const APPLY_DELAY: Duration = Duration::from_millis(500);

/// The flags of `store reclaim`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Also delete the data of removed replicas, which the store keeps for up to an hour.
    #[arg(long)]
    trash: bool,
    /// Wait at most this long (such as 30s or 5min). Default: until it has ended.
    #[arg(long, value_name = "DURATION", value_parser = input::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    changing: Changing,
}

pub(super) async fn run(store_id: u64, args: Args) -> Result<Code> {
    let context = args.changing.endpoints.context()?;
    let (line, status) = context.store(store_id).await?;
    let Some(vitals) = stats_of(&status, store_id) else {
        return Err(Failure::new(Code::Unavailable, format!("store {store_id} does not answer"))
            .hint("start it with its data directory"));
    };
    let before = vitals.disk_use.unwrap_or_default();
    if !args.changing.is_agreed(&consequences(store_id, &before, args.trash))? {
        return Ok(Code::Done);
    }
    let mut leaders = Vec::new();
    for store in store_lines(&status).iter().filter(|store| stats_of(&status, store.id).is_some()) {
        leaders.push(context.at(&store.address)?);
    }
    let request = ReclaimRequest { store_id, compacts: false, empties_trash: args.trash };
    for leader in &leaders {
        request_reclaim(leader, request).await?;
    }
    let (store, mut failed_count) = (context.at(&line.address)?, None);
    let look = async || {
        if failed_count.is_none() {
            let (left, failed) = count_regions(&leaders).await?;
            if left > 0 {
                return Ok(Progress::Running(format!(
                    "removing expired values: {} left",
                    units::counted(left, "region")
                )));
            }
            tokio::time::sleep(APPLY_DELAY).await;
            request_reclaim(&store, ReclaimRequest { compacts: true, ..request }).await?;
            failed_count = Some(failed);
        }
        let now = disk_use(&store).await?;
        Ok(if now.is_compacting {
            Progress::Running(format!("compacting: {} on disk", units::size(now.used_bytes)))
        } else {
            Progress::Ended(now)
        })
    };
    let (after, took) = match WaitFlags::at_most(args.timeout).watch(look).await? {
        Waited::Ended(after, took) => (after, took),
        Waited::Left(code) => {
            print_error("The stores finish the step that they have begun. Run this again for the rest.");
            return Ok(code);
        }
    };
    let freed = units::size(before.used_bytes.saturating_sub(after.used_bytes));
    print_line(&format!(
        "store {store_id} has freed {freed} in {}, and uses {}",
        units::about(took),
        units::size(after.used_bytes)
    ));
    Ok(tell_rest(&after, failed_count.unwrap_or(0)))
}

fn consequences(store_id: u64, before: &DiskUse, empties_trash: bool) -> String {
    let trash = if empties_trash {
        format!(". Its trash ({}) will be deleted permanently", units::size(before.trash_bytes))
    } else {
        String::new()
    };
    format!(
        "store {store_id} uses {}. It will rewrite up to all of that, and requests may be slower meanwhile{trash}",
        units::size(before.used_bytes)
    )
}

/// Names the space that has not come back.
fn tell_rest(after: &DiskUse, failed_count: u64) -> Code {
    if after.trash_bytes > 0 {
        print_line(&format!(
            "Its trash keeps {} of that for up to an hour; --trash deletes it.",
            units::size(after.trash_bytes)
        ));
    }
    let problems = [
        (failed_count > 0).then(|| {
            format!(
                "expired values may be left in {}: run this again",
                units::counted(failed_count, "region")
            )
        }),
        after.lacked_room.then(|| {
            "the disk had too little free space to rewrite a part of the data: free up space, and run this again".to_owned()
        }),
    ];
    problems.iter().flatten().for_each(|problem| print_error(problem));
    if problems.iter().any(Option::is_some) { Code::Partial } else { Code::Done }
}

async fn request_reclaim(store: &Context, request: ReclaimRequest) -> Result<()> {
    store.request("reclaim space", async |mut admin| admin.reclaim(request).await).await.map(drop)
}

async fn disk_use(store: &Context) -> Result<DiskUse> {
    Ok(store.stats("ask for the store's space", VitalsRequest::default()).await?.disk_use.unwrap_or_default())
}

/// Returns the regions that these stores still have to search, and those in which they have failed.
async fn count_regions(leaders: &[Context]) -> Result<(u64, u64)> {
    let mut counts = (0, 0);
    for leader in leaders {
        let DiskUse { regions_left, regions_failed, .. } = disk_use(leader).await?;
        counts = (counts.0 + regions_left, counts.1 + regions_failed);
    }
    Ok(counts)
}
