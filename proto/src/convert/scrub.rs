//! Digests, and the corruption that stores report.

use types::{CorruptPeer, Digest, DigestCommand};

use super::is_set;
use crate::{placement as wire, vocabulary};

messages! {
    DigestCommand => vocabulary::DigestCommand { began as began_at_millis if is_set, is_urgent, skips_files }
    Digest => wire::Digest {
        region_id, peer_id, began as began_at_millis, index, hash, own_since as own_since_millis,
        copied_from as copied_from_store_id,
    }
    CorruptPeer => wire::DamagedPeer { region_id, peer_id, is_quarantined }
}
