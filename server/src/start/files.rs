//! The watch over the files of a running store. A store whose file is lost makes up for it from memory, or ends.

use std::{sync::Arc, time::Duration};

use engine_rocks::{RocksKv, RocksLog};
use tokio::{task::spawn_blocking, time::sleep};

use super::{fatal, open_files, salvage, stop};
use crate::state::State;

/// The interval between two looks at the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The engines whose files are watched.
#[derive(Clone)]
pub(super) struct Files {
    pub(super) log: Arc<RocksLog>,
    pub(super) kv: Arc<RocksKv>,
}

impl Files {
    pub(super) async fn watch(self, state: Arc<State>) {
        loop {
            sleep(LOOK_INTERVAL).await;
            self.look(&state).await;
            if let Some(running) = state.running()
                && let Some(errors) = salvage::due_errors(&running.store, &state.data_dir.kv())
            {
                stop::drain(&state, running).await;
                salvage::restart(&errors);
                return fatal(
                    state.settings.log_format,
                    state.data_dir.path(),
                    &errors,
                    open_files::hint_for(&errors),
                );
            }
        }
    }

    pub(super) async fn look(&self, state: &Arc<State>) {
        let (files, state) = (self.clone(), Arc::clone(state));
        // A panic ends the process.
        drop(spawn_blocking(move || files.inspect(&state)).await);
    }

    fn inspect(&self, state: &State) {
        let mut losses = Vec::new();
        for inspected in [self.log.inspect(), self.kv.inspect()] {
            match inspected {
                Ok(mut restored) => losses.append(&mut restored),
                // The failure that has poisoned the engine ends the store.
                Err(engine::Error::Poisoned) => {}
                Err(error) => {
                    let text = error.to_string();
                    fatal(
                        state.settings.log_format,
                        state.data_dir.path(),
                        &text,
                        open_files::hint_for(&text),
                    );
                }
            }
        }
        for loss in losses.into_iter().chain(state.data_dir.restore_marker()) {
            tracing::warn!(
                "{loss}; the store has rewritten its content. No other program may change a data directory"
            );
        }
    }
}
