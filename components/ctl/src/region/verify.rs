//! `sheaf region verify`: the comparison of a region's replicas, without waiting for the scrub.

use std::time::Duration;

use proto::placement::{Verdict, VerifyRegion};
use serde_json::json;
use tokio::time::timeout;

use super::differences::Report;
use crate::{
    Code, Context, Failure, Result,
    output::Answer,
    wait::{Progress, WaitFlags, Waited},
};

/// The longest wait for the verdict before a removal. The replica to remove may be the one that sends no digest.
const WARNING_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn answer(context: &Context, region_id: u64) -> Result<Answer> {
    let status = context.status().await?;
    let (verdict, text) = match status.is_from_memory {
        true => (Verdict::Unknown, "placement does not answer".to_owned()),
        false => await_verdict(context, region_id).await?,
    };
    let (word, state, code) = match verdict {
        Verdict::Sound => ("sound", "healthy", Code::Done),
        Verdict::Damaged => ("damaged", "corrupt", Code::Attention),
        Verdict::Disputed => ("disputed", "disputed", Code::Attention),
        Verdict::Unknown | Verdict::Unspecified => ("unverified", "unverified", Code::Partial),
    };
    let mut data = json!({ "id": region_id, "verdict": word, "reason": text });
    let mut keys = Vec::new();
    if verdict == Verdict::Disputed {
        match Box::pin(Report::fetch(context, region_id)).await {
            Ok(Some(report)) => (data["differences"], keys) = (json!(report), report.lines()),
            Ok(None) => {}
            // The verdict stands without the keys.
            Err(failure) => keys.push(format!("The keys could not be compared.\n{failure}")),
        }
    }
    Ok(Answer::new("sheaf.region.verify/v1", data, format!("region {region_id} is {state}: {text}"))
        .dated(&status)
        .foot(keys)
        .foot((code == Code::Attention).then_some("For more: sheaf explain damaged"))
        .code_if(true, code))
}

/// Returns what an operator should know before removing a replica of a disputed region.
pub(super) async fn removal_warning(context: &Context, region_id: u64) -> String {
    let verdict = match timeout(WARNING_TIMEOUT, await_verdict(context, region_id)).await {
        Ok(Ok((Verdict::Disputed, text))) => text,
        Ok(_) | Err(_) => "replicas that agree may have been copied from one another".to_owned(),
    };
    format!(
        "WARNING: region {region_id} is disputed: {verdict}.\n\
         The replicas that stay will count as correct. To see the keys that differ: sheaf region verify {region_id}"
    )
}

async fn await_verdict(context: &Context, region_id: u64) -> Result<(Verdict, String)> {
    let (action, mut since_millis) = (format!("verify region {region_id}"), 0);
    let look = async || {
        let request = VerifyRegion { region_id, since_millis };
        let found = context.request(&action, async |mut admin| admin.verify_region(request).await).await?;
        since_millis = found.since_millis;
        Ok(match found.verdict() == Verdict::Unspecified {
            true => Progress::Running(format!("the stores compare their replicas of region {region_id}")),
            false => Progress::Ended((found.verdict(), found.text)),
        })
    };
    match WaitFlags::default().watch(look).await? {
        Waited::Ended(end, _) => Ok(end),
        Waited::Left(code) => Err(Failure::new(code, format!("region {region_id} has no verdict yet"))),
    }
}
