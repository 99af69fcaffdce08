//! The stores of a cluster, and the settings that hold for all of them.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use crate::{
    Balance, Balancing, ClusterId, ClusterVersion, Incarnation, KeyRange, Keyspace, LastBackup, OpenRestore,
    Region, Restores, Rights, StoreId, WallTime,
    feed::{Feeds, Undated},
    memcomparable,
    txn::{SafePoints, Timestamp},
};

/// The form of clients' keys. `init` chooses it, and it never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyMode {
    /// API V1, any bytes.
    #[default]
    Raw,
    /// API V1, memcomparable user keys.
    Txn,
    /// API V2, memcomparable user keys behind a keyspace.
    Keyspaces,
}

impl KeyMode {
    /// The first byte of the keys of transactions in a cluster with keyspaces.
    pub const TXN_PREFIX: u8 = b'x';

    /// Returns the name on disk, on the wire and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            KeyMode::Raw => "raw",
            KeyMode::Txn => "txn",
            KeyMode::Keyspaces => "keyspaces",
        }
    }

    #[must_use]
    pub fn named(name: &[u8]) -> Option<KeyMode> {
        [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces]
            .into_iter()
            .find(|mode| mode.name().as_bytes() == name)
    }

    /// Returns a bound that an operator or an application has named, in its stored form. With keyspaces they name that form.
    #[must_use]
    pub fn stored_bound(self, key: Bytes) -> Bytes {
        if self == KeyMode::Txn && !key.is_empty() { memcomparable::encode_key(&key) } else { key }
    }

    #[must_use]
    pub fn stored_range(self, range: KeyRange) -> KeyRange {
        KeyRange { start_key: self.stored_bound(range.start_key), end_key: self.stored_bound(range.end_key) }
    }

    /// Returns a stored bound as operators and applications name it.
    #[must_use]
    pub fn named_bound(self, mut key: Bytes) -> Bytes {
        if self == KeyMode::Txn {
            memcomparable::decode_in_place(&mut key);
        }
        key
    }

    #[must_use]
    pub fn named_range(self, range: KeyRange) -> KeyRange {
        KeyRange { start_key: self.named_bound(range.start_key), end_key: self.named_bound(range.end_key) }
    }

    #[must_use]
    pub fn named_region(self, region: Region) -> Region {
        Region { range: self.named_range(region.range), ..region }
    }

    /// Returns the stored keys that transactions may use; `None` if the cluster has no transactions.
    #[must_use]
    pub fn txn_range(self) -> Option<KeyRange> {
        let bound = |first: u8| memcomparable::encode_key(&[first]);
        match self {
            KeyMode::Raw => None,
            KeyMode::Txn => Some(KeyRange::ALL),
            KeyMode::Keyspaces => {
                Some(KeyRange::new(bound(KeyMode::TXN_PREFIX), bound(KeyMode::TXN_PREFIX + 1)))
            }
        }
    }
}

/// The settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Never zero.
    pub cluster_id: ClusterId,
    pub key_mode: KeyMode,
    /// Formats and messages of versions up to this one are in use.
    pub cluster_version: ClusterVersion,
    /// The version to which stores raise the format of their directories. It is above `cluster_version` while an upgrade is
    /// being finalized, and never below it.
    pub target_version: ClusterVersion,
    /// The time at which placement first had a leader.
    pub created: WallTime,
    /// The number of voters that a region of the client keyspace should have. It is odd.
    pub voter_count: u32,
    /// True from a lowering of `voter_count` until no region has more voters.
    pub is_trimming: bool,
    /// The split limit that suits the amount of data. Each store keeps it within its own bounds. Zero: the lower bound.
    pub auto_region_bytes: u64,
    /// Placement balances peers and leaders over the stores. Repair never stops.
    pub is_balancing: bool,
    pub balance_by: Balancing,
    /// `None`: the default. See [`ClusterSettings::scrub_every`].
    pub scrub_every: Option<Duration>,
    /// Placement replaces the peers of a store that is silent for this long, until the store returns.
    pub replace_after: Duration,
    /// A client's session expires after this time without a write.
    pub session_life: Duration,
    /// The zones whose stores should lead. Empty: all stores lead alike.
    pub leader_zones: Vec<String>,
    /// Placement merges small neighbours that no client has used for this long. Zero: it merges none by itself.
    pub merge_after: Duration,
    /// The age of the last backup at which operators are alerted. Zero: never.
    pub backup_max_age: Duration,
    pub last_backup: Option<LastBackup>,
    pub restore: Option<Box<OpenRestore>>,
    /// See [`Restores::revision`].
    pub restore_revision: u64,
    /// Those that were created, in order of their numbers.
    pub keyspaces: Vec<Keyspace>,
    /// `None`: the default. See [`ClusterSettings::version_life`].
    pub version_life: Option<Duration>,
    pub safe_points: Box<SafePoints>,
    pub feeds: Box<Feeds>,
    /// The time for which journals keep a change. `None`: [`Feeds::LIFE`].
    pub change_life: Option<Duration>,
    /// They grow only while there are feeds.
    pub undated: Undated,
    /// Rights by the name of a certificate. They replace those that the certificate itself names.
    pub grants: BTreeMap<String, Rights>,
    /// In order of their names. They are no part of `grants`, so that a limit never changes what a certificate may do.
    pub quotas: Vec<crate::Quota>,
    /// The filter for the log lines of all stores. Empty: each uses that of its configuration.
    pub log_filter: String,
    /// The number of changes so far.
    pub revision: u64,
    /// The author and the time of the last change of each setting.
    pub changed: BTreeMap<String, (String, WallTime)>,
}

/// The part that a store has in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StoreState {
    /// It serves, and placement may give it peers.
    #[default]
    Up,
    /// It serves. Placement gives it no further peers and moves those that it has.
    Draining,
    /// It never comes back under this id. TiKV's clients call it a tombstone.
    Removed,
}

/// A store as it registers, and as placement keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreRecord {
    /// Zero: the process asks for an id.
    pub id: StoreId,
    /// `host:port` of its listener, without a scheme, also for the public API. Empty: another store has taken the address, and
    /// this one has been silent since.
    pub address: String,
    /// `host:port` of its HTTP listener; may be empty.
    pub status_address: String,
    /// The version of its binary.
    pub version: String,
    /// The commit from which its binary was built; may be empty.
    pub commit: String,
    /// The lowest cluster version that its binary knows.
    pub cluster_version_min: ClusterVersion,
    /// The highest one.
    pub cluster_version_max: ClusterVersion,
    /// The format of its data directory. It never falls, and no binary that lacks this version opens the directory.
    pub data_format: ClusterVersion,
    /// Operators' labels: (key, value), in order of key.
    pub labels: Vec<(String, String)>,
    /// The last start that has registered.
    pub incarnation: Incarnation,
    /// The time of that start, by the store's own wall clock.
    pub started: WallTime,
    /// Placement decides it. Placement ignores what a store says of itself here.
    pub state: StoreState,
    /// A process without an id draws it at random, and keeps it until it has one. A registration that is repeated, because its
    /// answer was lost, gets the same id.
    pub registration_nonce: u64,
    /// The silent store whose address this one has taken; zero: none. Placement ignores what a store says of itself here.
    pub replaces: StoreId,
    /// The name in its certificate: only that certificate speaks for this id. Empty without TLS.
    pub certificate_name: String,
    /// Its last drain. Placement ignores what a store says of itself here.
    pub drain: Option<Box<Drain>>,
}

/// The drain of a store, which operators see as one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drain {
    pub operation_id: u64,
    /// The operator who asked for it.
    pub author: String,
    pub began: WallTime,
    /// The store's peers at that time.
    pub peer_count: u64,
    /// The peers that were still there when an operator undid the drain.
    pub kept_count: u64,
}

impl ClusterSettings {
    #[must_use]
    pub fn restores(&self) -> Restores {
        Restores { open: self.restore.as_deref().cloned(), revision: self.restore_revision }
    }

    /// The name under which `changed` has the time at which the cluster version became active.
    pub const VERSION_CHANGE: &str = "cluster_version";

    /// Returns the kinds of balancing that are at work. A slow store hands over whether placement balances or not.
    #[must_use]
    pub fn balancing(&self) -> Balancing {
        Balancing::of(|kind| self.balance_by.has(kind) && (self.is_balancing || kind == Balance::Speed))
    }

    /// Returns the time in which the replicas of all regions are compared once; `None` if they never are.
    #[must_use]
    pub fn scrub_every(&self) -> Option<Duration> {
        let time = self.scrub_every.unwrap_or(Duration::from_hours(7 * 24));
        Some(time).filter(|time| !time.is_zero())
    }

    /// Returns the time for which a region that was verified then has been waiting for the scrub.
    #[must_use]
    pub fn unverified_for(&self, verified: WallTime, now: WallTime) -> Duration {
        let enabled = self.changed.get(ClusterSettings::VERSION_CHANGE).map_or(self.created, |(_, at)| *at);
        Duration::from_millis(now.0.saturating_sub(verified.max(enabled).0))
    }

    /// Returns the time since which the scrub should have verified every region: two passes ago. Zero while it has had no time
    /// for two.
    #[must_use]
    pub fn scrub_due(&self, now: WallTime) -> WallTime {
        let set = self.changed.get("scrub_every").map(|(_, at)| *at).unwrap_or_default();
        let time =
            self.scrub_every().map(|every| 2 * every).filter(|time| self.unverified_for(set, now) > *time);
        time.map_or(WallTime(0), |time| WallTime(now.0.saturating_sub(time.as_secs() * 1_000)))
    }

    /// Returns the time for which transactions can read a version after it was replaced.
    #[must_use]
    pub fn version_life(&self) -> Duration {
        self.version_life.unwrap_or(Duration::from_hours(24))
    }

    /// Returns the safe point that `version_life` and the services allow, if it is a step ahead. Each step has every region with
    /// transactions look for locks, so a step is a sixteenth of the life.
    #[must_use]
    pub fn due_safe_point(&self, now: WallTime) -> Option<Timestamp> {
        self.due_safe_point_at(now, now)
    }

    /// Returns the same while timestamps show `time`, which may be ahead of the clock by which services expire.
    #[must_use]
    pub fn due_safe_point_at(&self, time: WallTime, now: WallTime) -> Option<Timestamp> {
        let life_ms = u64::try_from(self.version_life().as_millis()).unwrap_or(u64::MAX);
        let by_life = Timestamp::at(WallTime(time.0.saturating_sub(life_ms)));
        let allowed =
            self.safe_points.oldest_service(now).map_or(by_life, |(_, service)| service.ts.min(by_life));
        (allowed.time().0 >= self.safe_points.txn.time().max(self.created).0 + life_ms / 16)
            .then_some(allowed)
    }

    /// Returns the time by which the removal of old versions is behind `version_life`, beyond its usual step.
    #[must_use]
    pub fn safe_point_lag(&self, now: WallTime) -> Duration {
        let age = Duration::from_millis(now.0.saturating_sub(self.safe_points.gc.time().max(self.created).0));
        match self.key_mode {
            KeyMode::Raw => Duration::ZERO,
            KeyMode::Txn | KeyMode::Keyspaces => {
                age.saturating_sub(self.version_life() + self.version_life() / 16)
            }
        }
    }

    /// Returns the progress of this cluster as a standby, if it is one.
    #[must_use]
    pub fn standby(&self) -> Option<crate::Standby> {
        self.restore.as_ref()?.standby
    }

    /// Returns whether the last backup is older than `backup_max_age`, or missing although that is set. A standby takes none.
    #[must_use]
    pub fn is_backup_overdue(&self, now: WallTime) -> bool {
        let is_old = |last: &LastBackup| {
            Duration::from_millis(now.0.saturating_sub(last.taken_at.0)) > self.backup_max_age
        };
        !self.backup_max_age.is_zero()
            && self.standby().is_none()
            && self.last_backup.as_ref().is_none_or(is_old)
    }

    /// Returns whether a store is in a zone that should lead.
    #[must_use]
    pub fn prefers(&self, store: &StoreRecord) -> bool {
        let [zone, ..] = store.location();
        self.leader_zones.iter().any(|preferred| preferred == zone)
    }
}

impl StoreRecord {
    /// Returns the labels `zone`, `rack` and `host`. A missing zone or rack is empty, and a missing host is that of the address.
    #[must_use]
    pub fn location(&self) -> [&str; 3] {
        let [zone, rack, host] = ["zone", "rack", "host"].map(|level| {
            self.labels.iter().find(|(key, _)| key == level).map_or("", |(_, value)| value.as_str())
        });
        [zone, rack, if host.is_empty() { self.address_host() } else { host }]
    }

    /// Returns the host of the address. All loopback addresses are one machine.
    fn address_host(&self) -> &str {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
        if host.parse().is_ok_and(|ip: core::net::IpAddr| ip.is_loopback()) { "localhost" } else { host }
    }

    /// Returns whether the store's binary knows a cluster version.
    #[must_use]
    pub fn supports(&self, version: ClusterVersion) -> bool {
        (self.cluster_version_min..=self.cluster_version_max).contains(&version)
    }

    /// Returns this record after the store has registered again as `said`. What others have decided about it stays.
    #[must_use]
    pub fn refreshed(&self, said: &StoreRecord) -> StoreRecord {
        StoreRecord {
            state: self.state,
            registration_nonce: self.registration_nonce,
            replaces: self.replaces,
            drain: self.drain.clone(),
            ..said.clone()
        }
    }
}

/// A store's report of its load, once a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreLoad {
    /// Bytes of its device.
    pub capacity_bytes: u64,
    /// Bytes free on it.
    pub available_bytes: u64,
    /// The bytes that it keeps free by its setting, and for its flushes and compactions.
    pub reserve_bytes: u64,
    pub working_bytes: u64,
    /// Regions with a peer on it.
    pub region_count: u64,
    pub leader_count: u64,
    /// The store should lead nothing now: its disk is full or stuck, its clock is off, or it is about to stop.
    pub is_unfit: bool,
    /// Regions whose log there differs from their leader's: a disk or memory is faulty.
    pub diverged_region_count: u64,
    /// The size above which the store splits a region. Zero: it splits none.
    pub region_split_bytes: u64,
    /// The same for the number of keys.
    pub region_split_keys: u64,
    /// The parts of these two limits that come from the automatic region size.
    pub split_growth: crate::RegionSize,
    /// The bytes of snapshots that it has received since its start.
    pub snapshot_bytes: u64,
}

impl StoreLoad {
    /// Returns the free bytes beyond those below which the store refuses writes.
    #[must_use]
    pub fn room_bytes(&self) -> u64 {
        self.available_bytes.saturating_sub(self.reserve_bytes).saturating_sub(self.working_bytes)
    }
}

/// A store with its present condition, as placement knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    pub record: StoreRecord,
    /// Its last report; `None`: this placement leader has had none yet.
    pub load: Option<StoreLoad>,
    /// The time of the last report, by the placement leader's wall clock; zero: this one has had none yet.
    pub last_heard: WallTime,
    /// It has reported within ten seconds, or may have: to an earlier placement leader, or because it has registered since.
    pub is_live: bool,
    /// The reason, for people, why peers stay on a store that is being emptied. Empty: none stays, or it is not being emptied.
    pub obstacle: String,
    /// The load, for people, that overloads the store and that no split can divide. Empty: there is none.
    pub hot_spot: String,
    /// The stores with which it has no working link, by its last report.
    pub unreachable: Vec<StoreId>,
}
