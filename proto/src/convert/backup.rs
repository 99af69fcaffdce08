//! The steps of a cut, and placement's records of backups and restores.

use types::{
    BackupPeer, BackupRead, CutReport, LastBackup, LogEnd, OpenRestore, Page, RestoreStage, Restores,
    Standby, StoredPair,
};

use super::Result;
use crate::{admin, placement};

enums! {
    RestoreStage => placement::RestoreStage { Writing as Writing, Complete as Complete, Abandoned as Abandoned }
}

messages! {
    CutReport => admin::CutReport { wall as wall_millis, lagging_count, has_snapshot as has_pin, log_ends, peers }
    LogEnd => admin::LogEnd { region_id, peer_id, last_index }
    BackupPeer => admin::PinnedPeer { region, applied, is_frozen, size_bytes }
    BackupRead => admin::PinRead { cut_id as pin_id, region_id, range, ts }
    Page => admin::Page { pairs, next_key }
    StoredPair => admin::StoredPair { key, value, expires as expires_at_millis }
    LastBackup => placement::LastBackup { id, taken_at as taken_at_millis, corrupt_count }
    OpenRestore => placement::OpenRestore { backup_id, origin, range, owner, stage, standby }
    Standby => placement::Standby { feed_id, at, upto, reached_at as reached_at_millis }
    Restores => placement::Restores { open, revision }
}
