//! `sheaf backup`. The crate `backup` has the procedures. Here they get their ports, and their results get words.

mod create;
pub(crate) mod failure;
pub(crate) mod feeds;
mod follow;
mod inspect;
mod keyspaces;
mod prune;
pub(crate) mod records;
mod rekey;
mod repair;
mod restore;
mod roles;
mod standby;
mod storage;
pub(crate) mod stores;
mod time;

use std::{pin::pin, time::Duration};

use backup::{Manifest, Progress};
use tokio::{
    signal::ctrl_c,
    sync::oneshot,
    time::{Instant, sleep},
};
use types::KeyMode;

pub(crate) use self::create::parse_rate;
pub use self::storage::key::KEY_FILE_VARIABLE;
use crate::{Changing, Code, Failure, Moment, Result, print_error, units};

/// The interval at which progress is looked at, and that at which it is shown although its percentage stands still.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The verbs of a backup.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Back up all keys at one point in time, while clients keep working. Run it again to resume after an interruption.
    #[command(after_help = "Example: sheaf backup create backups")]
    Create(create::Args),
    /// Save every change continuously, so that `backup restore --at` can restore any time. It takes a backup if it needs one.
    #[command(after_help = "Example: sheaf backup follow vault --exit-after 3s")]
    Follow(follow::Args),
    /// List the backups of a repository, and the times that can be restored.
    #[command(after_help = "Example: sheaf backup list backups")]
    List(inspect::ListArgs),
    /// Show one backup, by default the newest, with the settings and roles of its cluster.
    #[command(after_help = "Example: sheaf backup show backups")]
    Show(inspect::Args),
    /// Read every object of all backups, or of one, and list those that are missing, truncated or corrupt.
    #[command(after_help = "Example: sheaf backup verify backups")]
    Verify(inspect::Args),
    /// Verify all backups, and replace each corrupt chunk from a duplicate in another backup. Other corrupt chunks are marked.
    #[command(after_help = "Example: sheaf backup repair backups --yes")]
    Repair(repair::Args),
    /// Remove old backups, and the chunks that only they need. The newest intact backup is verified and always kept.
    #[command(after_help = "Example: sheaf backup prune backups --keep-last 7 --keep-within 30d --yes")]
    Prune(prune::Args),
    /// Restore a backup, by default the newest, into a cluster, and verify the result. Run it again to resume after an
    /// interruption.
    #[command(after_help = "Example: sheaf backup restore backups --prefix user/ --replace --yes")]
    Restore(restore::Args),
    /// End the state of a standby: apply the last changes, take over roles, settings and keyspaces, and let clients in.
    #[command(after_help = "Example: sheaf backup promote vault --yes")]
    Promote(standby::PromoteArgs),
    /// Abort a restore, even a running one, and leave its key range as it is.
    #[command(after_help = "Example: sheaf backup abandon --yes")]
    Abandon(Changing),
    /// Write a new key, with which `backup create --key-file` encrypts a repository.
    #[command(after_help = "Example: sheaf backup keygen backup.key")]
    Keygen(storage::key::Args),
    /// Change the key of an encrypted repository, without writing its backups again.
    #[command(
        after_help = "Example: sheaf backup rekey safe --key-file backup.key --new-key-file new.key --yes"
    )]
    Rekey(rekey::Args),
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::Create(args) => Box::pin(create::run(args)).await,
        Verb::Follow(args) => Box::pin(follow::run(args)).await,
        Verb::List(args) => inspect::list(args).await,
        Verb::Show(args) => inspect::show(args).await,
        Verb::Verify(args) => inspect::verify(args).await,
        Verb::Repair(args) => repair::run(args).await,
        Verb::Prune(args) => prune::run(args).await,
        Verb::Restore(args) => Box::pin(restore::run(args)).await,
        Verb::Abandon(changing) => Box::pin(restore::abandon(changing)).await,
        Verb::Promote(args) => Box::pin(standby::promote(args)).await,
        Verb::Rekey(args) => rekey::run(args).await,
        Verb::Keygen(args) => storage::key::generate(args),
    }
}

/// Awaits a procedure, and shows its progress meanwhile. Fails at Ctrl-C.
pub(crate) async fn watch<T>(progress: &Progress, work: impl Future<Output = T>) -> Result<T> {
    let (mut work, mut interrupt) = (Box::pin(work), pin!(ctrl_c()));
    let (mut estimate, mut shown) = (Estimate::new(Instant::now()), (None, Instant::now()));
    loop {
        tokio::select! {
            done = &mut work => return Ok(done),
            _ = &mut interrupt => {
                return Err(Failure::new(Code::Interrupted, "interrupted").hint("repeat the command to continue"));
            }
            () = sleep(LOOK_INTERVAL) => {}
        }
        let (stage, (done, total)) = (progress.stage(), progress.bytes());
        let left = estimate.update(stage, done, total, Instant::now());
        let Some(percent) = (100 * done).checked_div(total) else { continue };
        if shown.0 != Some((stage, percent)) || shown.1.elapsed() >= REPEAT_INTERVAL {
            shown = (Some((stage, percent)), Instant::now());
            let left = left.map(|left| format!("  {} left", units::about(left))).unwrap_or_default();
            print_error(&format!(
                "{percent} %  {stage}  {} of {}{left}",
                units::size(done),
                units::size(total)
            ));
        }
    }
}

/// Asks the operator. Once [`watch`] has run, Ctrl-C no longer ends the process, so the question needs a thread of its own.
async fn prompt<T: Send + 'static>(question: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, answer) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(question())));
    watch(&Progress::default(), answer).await?.expect("the question does not panic")
}

/// Returns the sentence that says which moments a backup shows.
fn moments(manifest: &Manifest) -> String {
    let at = Moment(manifest.taken_at_millis);
    let raw = match manifest.guarantee {
        backup::Guarantee::OneInstant => format!("It is consistent as of {at}."),
        backup::Guarantee::PerRegion => {
            format!("It is NOT consistent across regions: each was copied at a different time, near {at}.")
        }
    };
    match manifest.timestamp.as_deref().map(input::escaped) {
        Some(ts) if manifest.origin.keys == KeyMode::Txn.name() => {
            format!("It is a snapshot at timestamp {ts}, {at}.")
        }
        Some(ts) => format!("{raw} Transactions are as of timestamp {ts}."),
        None => raw,
    }
}

/// The time that a stage of a procedure still needs, by its rate so far.
struct Estimate {
    stage: &'static str,
    /// The first sight of the stage, with the bytes that were done then.
    began: (Instant, u64),
    done_bytes: u64,
}

impl Estimate {
    fn new(now: Instant) -> Estimate {
        Estimate { stage: "", began: (now, 0), done_bytes: 0 }
    }

    /// Returns the time left, once the stage has advanced. A stage starts over when a backup needs a new cut.
    fn update(
        &mut self,
        stage: &'static str,
        done_bytes: u64,
        total_bytes: u64,
        now: Instant,
    ) -> Option<Duration> {
        let goes_on = stage == self.stage && done_bytes >= self.done_bytes;
        let began = if goes_on { self.began } else { (now, done_bytes) };
        *self = Estimate { stage, began, done_bytes };
        let part = (total_bytes - done_bytes) as f64 / (done_bytes - began.1) as f64;
        Duration::try_from_secs_f64((now - began.0).as_secs_f64() * part).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_starts_over_forgets_the_time_it_has_lost() {
        let start = Instant::now();
        let mut estimate = Estimate::new(start);
        let left = [(0, 0), (500, 50), (510, 10), (610, 20)].map(|(second, done_bytes)| {
            estimate
                .update("copying", done_bytes, 100, start + Duration::from_secs(second))
                .map(|it| it.as_secs())
        });
        assert_eq!(left, [None, Some(500), None, Some(800)]);
    }
}
