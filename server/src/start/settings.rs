//! The settings of the cluster that the process itself carries out.

use std::sync::Arc;

use telemetry::LogFilter;

use crate::state::State;

pub(super) async fn follow(state: Arc<State>, log_filter: LogFilter) {
    let (mut settings, mut in_use) = (state.access.settings.subscribe(), String::new());
    loop {
        let (quotas, wanted) = {
            let settings = settings.borrow_and_update();
            (settings.quotas.clone(), settings.log_filter.clone())
        };
        state.callers.set_quotas(quotas);
        if std::mem::replace(&mut in_use, wanted) != in_use {
            let filter = if in_use.is_empty() { &state.settings.log_filter } else { &in_use };
            match log_filter.set(filter) {
                Ok(()) => tracing::info!(filter, "the log filter has changed"),
                Err(error) => tracing::warn!(%error, "this store keeps its log filter"),
            }
        }
        if settings.changed().await.is_err() {
            return;
        }
    }
}
