//! The answer to a client whose read has failed.

use types::{PeerRole, Region};

use crate::{
    error::{Error, from_kv},
    error_handler::ErrorHandler,
};

impl ErrorHandler {
    /// Notes the failure of a client's read, and returns its answer. The client retries if another replica can take over.
    pub(super) fn answer(&self, error: kv::Error, region: &Region) -> Error {
        let voter_count = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).count();
        if self.note(region.id, &error) && voter_count > 1 {
            return Error::busy(
                "this replica of the region is corrupt, and its store hands over the leadership",
            );
        }
        from_kv(error, region)
    }
}
