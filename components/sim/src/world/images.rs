//! A machine that comes back with an older copy of its directory. Its store must end before it votes or acknowledges. Then an
//! operator brings the right directory back.

use std::time::Duration;

use engine::mem::MemDisk;
use raft::MessageBody;
use store::{StoreMessage, SyncMark};

use super::{HostId, Moment, World, network::Site};

/// A witness has sent a heartbeat within this time.
const WITNESS_HEARD_WITHIN: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(crate) enum Image {
    #[default]
    None,
    Taken {
        disk: MemDisk,
        /// The store's first mark since.
        mark: Option<SyncMark>,
        /// The last machine that has returned a later mark, and when.
        witness: Option<(HostId, Moment)>,
    },
    /// The machine runs on the image, and this is its right disk.
    InUse(MemDisk),
}

impl World {
    /// Copies the directory of each store that has no image. A region's only voter would hear no witness before it serves.
    pub(crate) fn take_images(&mut self) {
        for id in self.hosts().filter(|id| matches!(self.hosts[id.0].image, Image::None)).collect::<Vec<_>>()
        {
            let Some(store) = self.store(id) else {
                continue;
            };
            let states =
                self.engines(id).and_then(|(log, _)| log.raft_states_with_ends().ok()).unwrap_or_default();
            let mut last = states.iter().filter_map(|(_, state)| state.configurations.last());
            if store.regions().len() > 1 && last.all(|(_, it)| it.configuration().voters.len() > 1) {
                let disk = self.hosts[id.0].disk.image(&mut |bound| self.disk_rng.below(bound));
                self.hosts[id.0].image = Image::Taken { disk, mark: None, witness: None };
            }
        }
    }

    /// Restarts a machine from its image, if a witness lives and reaches it.
    pub(crate) fn use_image(&mut self, id: HostId) {
        let Image::Taken { disk, witness: Some((other, at)), .. } = &self.hosts[id.0].image else { return };
        let is_sound = |id: &HostId| {
            self.is_awake(*id) && !self.hosts[id.0].is_disk_failing && !self.hosts[id.0].is_disk_full
        };
        if [id, *other].iter().all(is_sound)
            && self.now.since(*at) < WITNESS_HEARD_WITHIN
            && !self.network.is_cut(Site::Host(*other), Site::Host(id))
        {
            let disk = disk.clone();
            self.crash(id, Duration::from_millis(20));
            self.note(format_args!("host {} gets an older directory", id.0));
            let host = &mut self.hosts[id.0];
            host.image = Image::InUse(std::mem::replace(&mut host.disk, disk));
        }
    }

    /// Returns whether a machine has an older directory. The checks do not see its store.
    pub(crate) fn is_on_image(&self, id: HostId) -> bool {
        matches!(self.hosts[id.0].image, Image::InUse(_))
    }

    /// Brings the right directory back. Returns whether it was away.
    pub(super) fn drop_image(&mut self, id: HostId) -> bool {
        let host = &mut self.hosts[id.0];
        let Image::InUse(disk) = &host.image else { return false };
        (host.disk, host.image) = (disk.clone(), Image::None);
        host.image_count += 1;
        true
    }

    /// Returns the number of older directories that a machine's store has refused.
    pub(crate) fn image_count(&self, id: HostId) -> u64 {
        self.hosts[id.0].image_count
    }

    pub(super) fn watch_images(&mut self, from: HostId, to: HostId, message: &StoreMessage) {
        if let StoreMessage::Heartbeat(heartbeat) = message {
            if let Image::Taken { mark, .. } = &mut self.hosts[from.0].image {
                *mark = mark.or(heartbeat.sync_mark);
            }
            if let Image::Taken { mark: Some(mark), witness, .. } = &mut self.hosts[to.0].image
                && heartbeat.heard_mark > Some(*mark)
            {
                *witness = Some((from, self.now));
            }
        } else if let StoreMessage::Raft(envelope) = message
            && let MessageBody::AppendAccepted { .. } | MessageBody::VoteResponse { .. } =
                envelope.message.body
            && self.is_on_image(from)
        {
            self.misstep = Some(format!("host {} takes part with an older directory: {envelope:?}", from.0));
        }
    }
}
