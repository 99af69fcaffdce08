//! `sheaf recover`: regions go on after most of their stores are lost for good.

mod plan;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use proto::admin::{PlanRequest, VerifyRequest, recovery_client::RecoveryClient};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::plan::{Keys, Plan, SCHEMA};
use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    context::{Channel, GATHER_TIMEOUT},
    output::{Answer, Reading},
    print_error, print_line,
    settle::{SETTLE_INTERVAL, SETTLE_MAX},
    units,
    wait::{Meter, Progress, WaitFlags, Waited},
};

/// The number of regions that `verify` names in its text.
const NAMED_MAX: usize = 10;

/// The steps of a recovery, in their order.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Survey the live stores and write a recovery plan. Nothing in the cluster changes.
    #[command(after_help = "Example: sheaf recover plan --out plan.json")]
    Plan {
        /// The file for the plan.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The lost stores, separated by commas. Default: all that do not answer.
        #[arg(long, value_name = "ID,…", value_parser = crate::list_item::ListItem(clap::value_parser!(u64)), value_delimiter = ',')]
        lost: Vec<Option<u64>>,
        #[command(flatten)]
        reading: Reading,
    },
    /// Explain a plan: each region, the replica that wins, and the writes that may be lost.
    #[command(after_help = "Example: sheaf recover show plan.json")]
    Show {
        /// The plan.
        file: PathBuf,
        #[command(flatten)]
        reading: Reading,
    },
    /// Carry out a plan. After an interruption, the same command resumes it.
    #[command(after_help = "Example: sheaf recover apply plan.json --yes")]
    // The command drives the recovery, so it cannot leave it running.
    #[command(mut_arg("detach", |flag| flag.hide(true).conflicts_with("file")))]
    Apply {
        /// The plan.
        file: PathBuf,
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        changing: Changing,
    },
    /// Ask every live store whether all keys are served. Exits with 10 if some are not.
    #[command(after_help = "Example: sheaf recover verify")]
    Verify {
        #[command(flatten)]
        reading: Reading,
    },
}

/// The answer of `recover verify`.
#[derive(Serialize)]
struct Verified {
    serving_regions: u64,
    unserved_regions: Vec<u64>,
    keys_without_copy: Vec<Keys>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::Plan { out, lost, reading } => {
            let ids: Vec<_> = lost.iter().flatten().copied().collect();
            if ids.is_empty() && !lost.is_empty() {
                return Err(Failure::new(Code::Usage, "--lost names no store"));
            }
            reading.show(async |context| plan(context, ids.clone(), &out).await).await
        }
        Verb::Show { file, reading } => reading.output.show(async || show(&file)).await,
        Verb::Apply { file, waiting, changing } => apply(&changing, &waiting, &file).await,
        Verb::Verify { reading } => reading.show(verify).await,
    }
}

async fn plan(context: &Context, lost_store_ids: Vec<u64>, path: &Path) -> Result<Answer> {
    let request = PlanRequest { lost_store_ids };
    let question = async |channel| client(channel).plan(request.clone()).await;
    let plan = Plan::new(context.call(GATHER_TIMEOUT, "plan a recovery", question).await?);
    plan.write(path)?;
    let next = format!("Nothing has changed yet. To read the plan: sheaf recover show {}", path.display());
    Ok(Answer::new(SCHEMA, &plan, plan.summary()).foot((!plan.is_empty()).then_some(next)))
}

fn show(path: &Path) -> Result<Answer> {
    let (plan, _) = Plan::read(path)?;
    let next = format!("To carry it out: sheaf recover apply {}", path.display());
    Ok(Answer::new(SCHEMA, &plan, plan.summary())
        .table("regions_without_majority", plan.table())
        .foot((!plan.is_empty()).then_some(next)))
}

async fn apply(changing: &Changing, waiting: &WaitFlags, path: &Path) -> Result<Code> {
    let (plan, message) = Plan::read(path)?;
    if !changing.is_agreed(&plan.summary())? {
        return Ok(Code::Done);
    }
    let context = changing.endpoints.context()?;
    let (planned, began) = ((message.regions.len() + message.lost_ranges.len()) as u64, Instant::now());
    let (mut meter, mut first_left) = (Meter::new(), None);
    let step = async || {
        let question = async |channel| client(channel).advance(message.clone()).await;
        let answer = context.call(GATHER_TIMEOUT, "carry out the plan", question).await?;
        let Some(stage) = answer.stage else { return Ok(Progress::Ended(())) };
        let left = answer.left_count;
        let (percent, time) = estimate(planned, *first_left.get_or_insert(left), left, began.elapsed());
        Ok(Progress::Running(meter.text(percent, time, &stage, "To see what is left: sheaf recover verify")))
    };
    match waiting.watch(step).await? {
        Waited::Ended((), time) => {
            print_line(&format!("Every region serves, after {}.", units::about(time)));
            if !plan.is_empty() {
                print_line("Regions may have a single replica until you start new stores with --join.");
                print_line(
                    "Check `sheaf role list` and `sheaf setting list`, and repeat any change that is missing.",
                );
            }
            print_line("To check it: sheaf recover verify");
            Ok(Code::Done)
        }
        Waited::Left(code) => {
            print_error(&format!(
                "the recovery is not finished. To resume it: sheaf recover apply {}",
                path.display()
            ));
            Ok(code)
        }
    }
}

/// Returns the percentage of the planned regions that serve, and the time for the rest. The pace is that of this run, which
/// began with `first_left` regions to go. The time is zero until a tenth of them serve: the placement group goes first and
/// alone, and its pace says nothing about the others.
fn estimate(planned: u64, first_left: u64, left: u64, elapsed: Duration) -> (u64, Duration) {
    let time = match first_left.saturating_sub(left) {
        done if done <= first_left / 10 => Duration::ZERO,
        done => elapsed.mul_f64(left as f64 / done as f64),
    };
    (100 * planned.saturating_sub(left) / planned.max(1), time)
}

async fn verify(context: &Context) -> Result<Answer> {
    let deadline = Instant::now() + SETTLE_MAX;
    let (answer, is_whole) = loop {
        let question = async |channel| client(channel).verify(VerifyRequest {}).await;
        let answer = context.call(GATHER_TIMEOUT, "survey the stores", question).await?;
        let is_whole = answer.unserved_region_ids.is_empty() && answer.lost_ranges.is_empty();
        if is_whole || Instant::now() >= deadline {
            break (answer, is_whole);
        }
        sleep(SETTLE_INTERVAL).await;
    };
    let verified = Verified {
        serving_regions: answer.serving_count,
        unserved_regions: answer.unserved_region_ids,
        keys_without_copy: answer.lost_ranges.iter().map(Keys::new).collect(),
    };
    let text = if is_whole {
        format!("All {} regions serve, the placement group included.", units::count(verified.serving_regions))
    } else {
        verified.problems()
    };
    Ok(Answer::new("sheaf.recover.verify/v1", &verified, text).code_if(!is_whole, Code::Unavailable))
}

impl Verified {
    fn problems(&self) -> String {
        let regions = units::counted(self.unserved_regions.len() as u64, "region");
        let ranges = units::counted(self.keys_without_copy.len() as u64, "key range");
        let mut text =
            format!("UNAVAILABLE: {regions} without a leader or a majority, {ranges} without a replica\n\n");
        text.extend(self.unserved_regions.iter().take(NAMED_MAX).map(|id| format!("region {id}\n")));
        text.extend(self.keys_without_copy.iter().take(NAMED_MAX).map(|keys| format!("keys {keys}\n")));
        text + "\nStart the stores that are down. If their disks are lost: sheaf recover plan --out plan.json"
    }
}

/// Returns a client that takes a plan of any size.
fn client(channel: Channel) -> RecoveryClient<Channel> {
    RecoveryClient::new(channel).max_decoding_message_size(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_recovery_counts_earlier_work_as_progress_but_not_as_pace() {
        let elapsed = Duration::from_secs(2);
        assert_eq!(estimate(100, 50, 49, elapsed), (51, Duration::ZERO));
        assert_eq!(estimate(100, 50, 40, elapsed), (60, Duration::from_secs(8)));
        assert_eq!(estimate(100, 100, 120, elapsed), (0, Duration::ZERO), "logs may hold splits");
    }
}
