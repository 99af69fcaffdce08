//! The first step into [quarantine](crate::operation::quarantine), taken by the worker that finds a peer's data corrupt.

use std::fmt::Display;

use types::{PeerRole, RegionId};

use crate::{
    error_handler::{ErrorHandler, is_corruption},
    mail::{Isolation, OperationMail},
    router::Router,
    shared::{Shared, parts},
    view::{ViewState, Views},
};

parts! {
    error_handler: ErrorHandler,
    router: Router,
    views: Views,
}

/// The way by which any worker stops a corrupt peer.
pub(crate) struct Isolator(Parts);

impl Isolator {
    pub(crate) fn new(shared: &Shared) -> Isolator {
        Isolator(Parts::of(shared))
    }

    /// Takes a failed read of a peer's log.
    pub(crate) fn on_unreadable_log(&self, region_id: RegionId, error: &engine::Error) {
        let doing = "read the log";
        let is_isolated = is_corruption(error) && self.isolate(region_id, doing, error);
        if !is_isolated && !matches!(error, engine::Error::Poisoned) {
            self.0.error_handler.fail_peer(region_id, doing, error);
        }
    }

    /// Puts a peer that cannot go on into quarantine, if other voters can take over. Returns whether it has.
    pub(crate) fn isolate(&self, region_id: RegionId, doing: &str, error: &dyn Display) -> bool {
        let enter = |view: &mut ViewState| {
            let mut peers = view.region.iter().flat_map(|region| &region.peers);
            let has_others = peers.any(|peer| peer.id != view.peer.id && peer.role != PeerRole::Learner);
            // Reads end at once. The raft worker follows with its next round.
            has_others.then(|| (view.peer.id, std::mem::replace(&mut view.is_quarantined, true)))
        };
        let Some((peer_id, is_known)) = self.0.views.find(region_id).and_then(|view| view.update(enter))
        else {
            return false;
        };
        if !is_known {
            self.0.error_handler.keep_error(error);
            let region = region_id.0;
            tracing::error!(region, doing, %error, "the data of region {region} on this store is corrupt");
            self.0.router.send_operation(region_id, OperationMail::Isolate(Isolation::Failed(peer_id)));
        }
        true
    }
}
