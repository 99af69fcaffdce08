//! The removal of corrupt files from the data engine, which has to be closed for that. The process starts itself anew, and names
//! the errors in its environment (`docs/internals/scrub.md`).

use std::{
    env,
    path::Path,
    sync::OnceLock,
    time::{Duration, Instant},
};

use engine::LogEngine;
use engine_rocks::{Options, Salvage, Suspects};
use store::{Holdings, Store};

use crate::spool;

/// The variable with the errors of the run before.
const VARIABLE: &str = "DAMAGE_FOUND_BY_SHEAF";

/// Corruption that shows again within this time after its removal is not removed a second time.
const REPEAT_TIME: Duration = Duration::from_mins(10);

/// The attempt with which this run has begun.
static ATTEMPT: OnceLock<Attempt> = OnceLock::new();

struct Attempt {
    suspects: Suspects,
    ended: Instant,
    refusal: Option<String>,
}

/// Removes the files that the run before has found corrupt. If that fails, the store starts with them.
pub(super) fn run(log: &dyn LogEngine, kv_path: &Path, options: &Options) {
    let Ok(errors) = env::var(VARIABLE) else { return };
    let suspects = suspects_of(kv_path, &errors);
    let remove = || {
        let text = |error: engine::Error| error.to_string();
        let mut salvage = Salvage::open(kv_path, options, suspects.clone()).map_err(text)?;
        let holdings = Holdings::read(log, |key| salvage.get(key)).map_err(text)?;
        holdings.give_up(log, salvage.find_gaps(&holdings.borders()).map_err(text)?)?;
        salvage.finish().map_err(text)
    };
    let (refusal, error) = (remove().err(), errors.lines().next().unwrap_or_default());
    match &refusal {
        None => {
            tracing::warn!(error, "this store has restarted to remove a corrupt file: check its device")
        }
        Some(reason) => {
            tracing::error!(
                error,
                reason,
                "a corrupt file could not be removed, and may stop this store: replace the store"
            )
        }
    }
    ATTEMPT.get_or_init(|| Attempt { suspects, ended: Instant::now(), refusal });
}

/// Starts the process anew if a failure of the data engine comes from a file that can be removed. Else returns the reason why a
/// corrupt file cannot.
pub(super) fn on_failure(kv_path: &Path, error: &str) -> Option<&'static str> {
    let suspects = suspects_of(kv_path, error);
    if may_help(&suspects) {
        restart(error);
    }
    ATTEMPT.get().filter(|_| suspects != Suspects::default())?.refusal.as_deref()
}

/// Returns the errors for which the store should start anew now. Reads have met a bad block of a table, which would also stand in
/// the way of the peers that replace the corrupt ones. These are gone, and all other stores can take over.
pub(super) fn due_errors(store: &Store, kv_path: &Path) -> Option<String> {
    let errors = store.corruption_errors().join("\n");
    let suspects = suspects_of(kv_path, &errors);
    let is_calm = || store.corrupt_peers().is_empty() && store.condition().suspected.is_empty();
    (!suspects.tables.is_empty() && may_help(&suspects) && is_calm()).then_some(errors)
}

/// Replaces this process by one with the same arguments. To the data that is a crash. Returns only if it fails.
pub(super) fn restart(errors: &str) {
    tracing::error!(error = errors, "a data file is corrupt: restarting the store to remove it");
    spool::flush_all();
    let error = super::exec::with(VARIABLE, &errors.replace('\0', " "));
    tracing::error!(%error, "this store cannot restart itself");
}

fn suspects_of(kv_path: &Path, errors: &str) -> Suspects {
    let mut suspects = Suspects::default();
    errors.lines().for_each(|error| suspects.add(kv_path, error));
    suspects
}

fn may_help(suspects: &Suspects) -> bool {
    let is_in_vain = |last: &Attempt| {
        last.refusal.is_some() || (last.suspects == *suspects && last.ended.elapsed() < REPEAT_TIME)
    };
    *suspects != Suspects::default() && !ATTEMPT.get().is_some_and(is_in_vain)
}
