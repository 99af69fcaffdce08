//! The health feedback with which client-go steers replica reads away from a slow store.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use proto::{
    kvrpcpb::{GetHealthFeedbackResponse, HealthFeedback},
    tikvpb::batch_commands_response::{Response, response::Cmd},
};
use store::Store;
use types::{Reason, Unfitness};

use super::client_kind::ClientKind;
use crate::service::limits::FEEDBACK_INTERVAL;

/// The ends of TiKV's scale.
const SCORE_WELL: i32 = 1;
const SCORE_SLOW: i32 = 100;

/// The next sequence number, over all streams of the process.
static SEQUENCE: AtomicU64 = AtomicU64::new(1);

/// The feedback of one stream. client-go acts only on that of a whole message, even if it has asked for one.
pub(super) struct Feedback {
    /// `None`: the client gets feedback only if it asks.
    due: Option<Instant>,
}

impl Feedback {
    pub(super) fn new(client: ClientKind) -> Feedback {
        Feedback { due: (client == ClientKind::Go).then(Instant::now) }
    }

    /// Returns the feedback for the message with these responses.
    pub(super) fn beside(&mut self, responses: &[Response], store: &Store) -> Option<HealthFeedback> {
        let is_asked = responses.iter().any(|it| matches!(it.cmd, Some(Cmd::GetHealthFeedback(_))));
        (is_asked || self.due.is_some_and(|due| due <= Instant::now())).then(|| {
            self.due = self.due.map(|_| Instant::now() + FEEDBACK_INTERVAL);
            measure(store)
        })
    }
}

/// Answers `GetHealthFeedback`.
pub(super) fn response(store: &Store) -> GetHealthFeedbackResponse {
    GetHealthFeedbackResponse { region_error: None, health_feedback: Some(measure(store)) }
}

fn measure(store: &Store) -> HealthFeedback {
    // The numbers follow the clock, so that they also rise across a restart.
    SEQUENCE.fetch_max(store.now().wall.0.saturating_mul(1_000), Ordering::Relaxed);
    HealthFeedback {
        store_id: store.ident().store_id.0,
        feedback_seq_no: SEQUENCE.fetch_add(1, Ordering::Relaxed),
        slow_score: slow_score(store.condition().unfitness),
    }
}

fn slow_score(unfitness: Unfitness) -> i32 {
    let of_disk = [Reason::Slow, Reason::LogStuck, Reason::ApplyStuck, Reason::ReadStuck];
    if of_disk.into_iter().any(|reason| unfitness.has(reason)) { SCORE_SLOW } else { SCORE_WELL }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_raises_the_score_and_a_drain_does_not() {
        let score = |reason| slow_score(Unfitness::default().and(reason, true));
        assert_eq!([Reason::Slow, Reason::ReadStuck, Reason::Resigned].map(score), [100, 100, 1]);
    }
}
