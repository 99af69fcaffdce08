//! `sheaf recover`: regions go on after most of their stores are lost for good.

mod plan;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use proto::admin::{PlanRequest, VerifyRequest, recovery_client::RecoveryClient};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

use self::plan::{Keys, Plan, SCHEMA};
use crate::{
    Code, Context, Result,
    change::Changing,
    cluster::{SETTLE_INTERVAL, SETTLE_MAX},
    output::{Answer, Reading},
    print_error, print_line, units,
    wait::{Progress, Waited, Waiting},
};

/// The time for an answer: the store waits for each silent store, and then for placement.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(40);

/// The number of regions that `verify` names in its text.
const NAMED_MAX: usize = 10;

/// The steps of a recovery, in their order.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Ask every live store, and write down what a recovery would do. It changes nothing.
    #[command(after_help = "Example: sheaf recover plan --out plan.json")]
    Plan {
        /// The file for the plan.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The lost stores, separated by commas. Default: all that do not answer.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        lost: Vec<u64>,
        #[command(flatten)]
        reading: Reading,
    },
    /// Explain a plan: each region, the copy that wins, and the writes that may be lost.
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
        waiting: Waiting,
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
            reading.show(async |context| plan(context, lost.clone(), &out).await).await
        }
        Verb::Show { file, reading } => reading.output.show(async || show(&file)).await,
        Verb::Apply { file, waiting, changing } => apply(&changing, &waiting, &file).await,
        Verb::Verify { reading } => reading.show(verify).await,
    }
}

async fn plan(context: &Context, lost_store_ids: Vec<u64>, path: &Path) -> Result<Answer> {
    let request = PlanRequest { lost_store_ids };
    let question = async |channel| client(channel).plan(request.clone()).await;
    let plan = Plan::new(context.call(SURVEY_TIMEOUT, "plan a recovery", question).await?);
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

async fn apply(changing: &Changing, waiting: &Waiting, path: &Path) -> Result<Code> {
    let (plan, message) = Plan::read(path)?;
    if !changing.is_agreed(&plan.summary())? {
        return Ok(Code::Done);
    }
    let context = changing.endpoints.context()?;
    let step = async || {
        let question = async |channel| client(channel).advance(message.clone()).await;
        let answer = context.call(SURVEY_TIMEOUT, "carry out the plan", question).await?;
        Ok(answer.stage.map_or(Progress::Ended(()), Progress::Running))
    };
    match waiting.watch(step).await? {
        Waited::Ended((), time) => {
            print_line(&format!("Every region serves, after {}.", units::about(time)));
            if !plan.is_empty() {
                print_line("Regions may have a single copy until you start new stores with --join.");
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

async fn verify(context: &Context) -> Result<Answer> {
    let deadline = Instant::now() + SETTLE_MAX;
    let (answer, is_whole) = loop {
        let question = async |channel| client(channel).verify(VerifyRequest {}).await;
        let answer = context.call(SURVEY_TIMEOUT, "survey the stores", question).await?;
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
            format!("UNAVAILABLE: {regions} without a leader or a majority, {ranges} without a copy\n\n");
        text.extend(self.unserved_regions.iter().take(NAMED_MAX).map(|id| format!("region {id}\n")));
        text.extend(self.keys_without_copy.iter().take(NAMED_MAX).map(|keys| format!("keys {keys}\n")));
        text + "\nStart the stores that are down. If their disks are lost: sheaf recover plan --out plan.json"
    }
}

/// Returns a client that takes a plan of any size.
fn client(channel: Channel) -> RecoveryClient<Channel> {
    RecoveryClient::new(channel).max_decoding_message_size(usize::MAX)
}
