//! The rest of a peer without open work. `round/support/rest.rs` chooses its time.

use telemetry::names;

use super::Peer;

#[derive(Clone, Copy, Default)]
pub(crate) enum Rest {
    /// The worker does not check the peer: it is new, or the cluster is below version 3.
    #[default]
    Unchecked,
    /// `has_worked`: since the last check.
    Awake {
        has_worked: bool,
    },
    Asleep,
}

impl Rest {
    pub(crate) fn end(&mut self) {
        if matches!(std::mem::take(self), Rest::Asleep) {
            metrics::counter!(names::WAKES).increment(1);
            metrics::gauge!(names::SLEEPING_PEERS).decrement(1.0);
        }
    }
}

impl Peer {
    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.rest, Rest::Asleep) || self.sleep.is_asleep()
    }

    pub(crate) fn is_at_rest(&self) -> bool {
        self.group.is_at_rest() && !self.has_work()
    }

    /// Frees the memory of a peer that has neither work nor readers. Returns whether it has.
    pub(crate) fn fall_asleep(&mut self) -> bool {
        if !self.is_at_rest() || self.view.update(|view| std::mem::take(&mut view.was_read)) {
            self.rest = Rest::Awake { has_worked: true };
            return false;
        }
        self.group.shrink();
        self.shrink();
        self.rest = Rest::Asleep;
        true
    }
}
