//! The calls that placement answers. The type of a request names the type of its answer.
//!
//! A new call is a struct, one line in a table below, a line in each table of `codec`, and its handler: in `agent` for a
//! local call, in `leader/calls.rs` for one that travels.

use std::time::Duration;

use bytes::Bytes;
use types::{
    Balancing, ClusterSettings, ClusterVersion, Epoch, KeyRange, Keyspace, LastBackup, OpenRestore, PinKind,
    PinTime, Region, RegionId, RegionRoute, Rights, StoreId, StoreRecord, StoreState, StoreStatus, WallTime,
    feed::{Feed, FeedsChange},
    txn::{self, SafePoints},
};

use super::{
    ChangeRequest, ClusterStatus, Error, OperationStatus, Result, ScatterRequest, SplitRequest, Timestamp,
};

/// A request to placement. Every store takes every one of them.
pub trait PlacementRequest: Into<Call> {
    type Answer: 'static;

    /// Wraps an answer for a mailbox or a message, which take answers to any request.
    fn wrap(answer: Self::Answer) -> Answer;

    /// Unwraps an answer. It fails if the answer belongs to another request.
    fn unwrap(answer: Answer) -> Result<Self::Answer>;
}

/// Any request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// One that the agent of the asking store works on.
    Local(LocalCall),
    /// One that the placement leader answers.
    Leader(LeaderCall),
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Local(LocalAnswer),
    Leader(LeaderAnswer),
}

/// A change that a store has asked for, for the audit trail. Only that store has seen the certificate of the author.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayedChange {
    pub store_id: StoreId,
    pub call: Call,
    /// The reason for refusing the store. `None`: the change is under way.
    pub refusal: Option<String>,
}

impl RelayedChange {
    pub(crate) fn begun(store_id: StoreId, call: impl Into<Call>) -> Box<RelayedChange> {
        Box::new(RelayedChange { store_id, call: call.into(), refusal: None })
    }

    /// Returns the refusal of a store that is no member, and the error for it. The error allows a retry: the store may be
    /// so new that the address book lacks it, or repeat the very request that has removed it.
    pub(crate) fn refused(store_id: StoreId, call: Call) -> (Box<RelayedChange>, Error) {
        let reason = format!("store {store_id} is not a member of the cluster: ask another store");
        let change = RelayedChange { store_id, call, refusal: Some(reason.clone()) };
        (Box::new(change), Error::Unavailable { reason })
    }
}

/// Declares calls: `Variant(Request) => Answer`.
macro_rules! calls {
    ($place:ident: $calls:ident, $answers:ident { $($call:ident($request:ty) => $answer:ty,)* }) => {
        #[doc = concat!("A request to the ", stringify!($place), " side of placement.")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $calls { $($call($request),)* }

        #[doc = concat!("The answer to a [`", stringify!($calls), "`].")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $answers { $($call($answer),)* }

        $(
            impl From<$request> for $calls {
                fn from(request: $request) -> $calls {
                    $calls::$call(request)
                }
            }

            impl From<$request> for Call {
                fn from(request: $request) -> Call {
                    Call::$place(request.into())
                }
            }

            impl PlacementRequest for $request {
                type Answer = $answer;

                fn wrap(answer: $answer) -> Answer {
                    Answer::$place($answers::$call(answer))
                }

                fn unwrap(answer: Answer) -> Result<$answer> {
                    match answer {
                        Answer::$place($answers::$call(answer)) => Ok(answer),
                        Answer::Local(_) | Answer::Leader(_) => Err(mixed_up()),
                    }
                }
            }
        )*
    };
}

calls! {
    Local: LocalCall, LocalAnswer {
        GetCluster(GetCluster) => ClusterStatus,
        FindRegion(FindRegion) => Option<RegionRoute>,
        ScanRegions(ScanRegions) => Vec<RegionRoute>,
        SplitRegion(SplitRequest) => SplitRegions,
    }
}

calls! {
    Leader: LeaderCall, LeaderAnswer {
        AllocateTimestamps(AllocateTimestamps) => Timestamp,
        AllocateIds(AllocateIds) => u64,
        LookUp(LookUp) => Box<RouteAnswer>,
        ScanPage(ScanPage) => Vec<RegionRoute>,
        GetStore(GetStore) => Option<StoreStatus>,
        GetAllStores(GetAllStores) => Vec<StoreStatus>,
        RegisterStore(RegisterStore) => Registered,
        ChangeRegion(ChangeRequest) => u64,
        PinRegions(PinRegions) => (),
        ScatterRegions(ScatterRequest) => Scattered,
        SetStoreState(SetStoreState) => (),
        RetireLostStore(RetireLostStore) => (),
        ChangeSettings(ChangeSettings) => (),
        GetRestores(GetRestores) => Box<Records>,
        FinalizeUpgrade(FinalizeUpgrade) => (),
        Rehearse(Rehearse) => (),
        CancelOperation(CancelOperation) => (),
        ListOperations(ListOperations) => Vec<OperationStatus>,
        MoveSafePoints(MoveSafePoints) => SafePoints,
        ReportWait(ReportWait) => txn::WaitVerdict,
        VerifyRegion(VerifyRegion) => Verification,
    }
}

impl LeaderCall {
    /// Returns whether only a member of the cluster may make the call.
    pub(crate) fn is_change(&self) -> bool {
        match self {
            LeaderCall::AllocateTimestamps(_)
            | LeaderCall::LookUp(_)
            | LeaderCall::ScanPage(_)
            | LeaderCall::GetStore(_)
            | LeaderCall::GetAllStores(_)
            | LeaderCall::GetRestores(_)
            | LeaderCall::Rehearse(_)
            | LeaderCall::ReportWait(_)
            | LeaderCall::ListOperations(_) => false,
            LeaderCall::AllocateIds(_)
            | LeaderCall::RegisterStore(_)
            | LeaderCall::ChangeRegion(_)
            | LeaderCall::PinRegions(_)
            | LeaderCall::ScatterRegions(_)
            | LeaderCall::SetStoreState(_)
            | LeaderCall::RetireLostStore(_)
            | LeaderCall::ChangeSettings(_)
            | LeaderCall::FinalizeUpgrade(_)
            | LeaderCall::MoveSafePoints(_)
            | LeaderCall::VerifyRegion(_)
            | LeaderCall::CancelOperation(_) => true,
        }
    }
}

/// Asks for what this store knows of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GetCluster;

/// Asks for one region of the client keyspace; never for the placement group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FindRegion {
    /// The region that holds a key. There always is one.
    ByKey(Bytes),
    /// The region before the one that holds a key.
    BeforeKey(Bytes),
    ById(RegionId),
    /// A region by its id. The placement leader delays the answer until it knows a leader and this epoch or a newer one,
    /// for at most [`crate::limits::REGION_AWAITED_MAX`].
    Awaited {
        region_id: RegionId,
        epoch: Option<Epoch>,
    },
}

/// Asks for the regions that hold keys of any of these ranges, each region once, ascending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanRegions {
    /// At most [`crate::limits::SCAN_RANGES_MAX`], ascending, without overlaps.
    pub ranges: Vec<KeyRange>,
    /// The most regions to return. Zero stands for [`crate::limits::SCAN_REGIONS_MAX`], which is also the upper bound.
    pub limit: u32,
}

impl ScanRegions {
    /// Returns a scan of one range without a limit.
    #[must_use]
    pub fn of(range: KeyRange) -> ScanRegions {
        ScanRegions { ranges: vec![range], limit: 0 }
    }
}

/// The regions that a split has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitRegions {
    /// The id under which a caller can ask for the same split again.
    pub change_id: u64,
    /// The region that was split, followed by those that begin at the split keys, as far as they still exist.
    pub regions: Vec<Region>,
}

/// Asks for timestamps above every one that placement gave out before. The answer is the last of the batch; those before it
/// have the same physical part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocateTimestamps {
    /// From 1 to [`crate::limits::TSO_BATCH_MAX`].
    pub count: u32,
}

/// Asks for consecutive ids that nothing else has or will have. The answer is the first of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocateIds {
    /// From 1 to [`crate::limits::IDS_PER_CALL_MAX`].
    pub count: u64,
}

/// An agent's question to the placement leader for one region. The agent replaces what its own store knows better.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookUp(pub FindRegion);

/// The answer to a [`LookUp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteAnswer {
    pub route: Option<RegionRoute>,
    /// The region that holds the key, if the question was for the one before it.
    pub next: Option<RegionRoute>,
}

/// An agent's question to the placement leader for one page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    pub range: KeyRange,
    /// Zero stands for [`crate::limits::SCAN_PAGE_REGIONS`].
    pub limit: u32,
}

/// Asks for one store; the answer is `None` if no store ever had this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GetStore {
    pub store_id: StoreId,
}

/// Asks for every store, in order of id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GetAllStores {
    /// True if the answer includes the stores that were removed.
    pub has_removed: bool,
}

/// A request for the record of restores, and the settings. It passes through the log, so a deposed leader cannot answer it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GetRestores {}

/// The record of restores as in [`types::Restores`], and the settings of the same moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    pub open: Option<OpenRestore>,
    pub revision: u64,
    /// `None` from a leader below version 5.
    pub settings: Option<ClusterSettings>,
}

impl From<ClusterSettings> for Records {
    fn from(settings: ClusterSettings) -> Records {
        let types::Restores { open, revision } = settings.restores();
        Records { open, revision, settings: Some(settings) }
    }
}

impl GetAllStores {
    pub(crate) fn includes(self, record: &StoreRecord) -> bool {
        self.has_removed || record.state != StoreState::Removed
    }
}

/// Asks for a store id for a process that has none, which its record shows by the id zero. Repeated with the same nonce it
/// returns the same id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterStore {
    pub record: StoreRecord,
}

/// The identity of a new store, with what it needs to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    pub store_id: StoreId,
    pub settings: ClusterSettings,
    /// The address book, the new store included.
    pub stores: Vec<StoreRecord>,
}

/// The regions of a [`ScatterRequest`] that are settled. The others could not move now: the caller asks again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scattered {
    /// Regions that are well placed already, or have a running operation.
    pub begun: Vec<RegionId>,
    /// Regions that do not exist.
    pub missing: Vec<RegionId>,
}

/// Pins regions as they are, or releases them with [`PinTime::NONE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinRegions {
    /// From 1 to [`crate::limits::SPLIT_KEYS_MAX`].
    pub region_ids: Vec<RegionId>,
    /// Empty: all.
    pub kinds: Vec<PinKind>,
    pub time: PinTime,
    pub author: String,
}

/// Drains a store, takes it back into use, or retires its id for good. Placement refuses to retire a store that a region
/// still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetStoreState {
    pub store_id: StoreId,
    pub state: StoreState,
    pub author: String,
}

/// Retires the id of a store that a recovery has fenced, although regions have too few replicas without it. Placement waits
/// until every region has a majority on other stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetireLostStore {
    pub store_id: StoreId,
}

/// Changes settings of the cluster; `None` leaves one as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSettings {
    /// True if placement balances peers and leaders. Repair never stops.
    pub is_balancing: Option<bool>,
    /// Placement replaces the peers of a store that has been silent for this long.
    pub replace_after: Option<Duration>,
    /// A client's session expires after this time without a write.
    pub session_life: Option<Duration>,
    /// The zones whose stores should lead.
    pub leader_zones: Option<Vec<String>>,
    /// Placement merges small neighbours that no client has used for this long; zero: never.
    pub merge_after: Option<Duration>,
    /// The age of the last backup at which operators are alerted; zero: never.
    pub backup_max_age: Option<Duration>,
    /// A backup that has just become complete.
    pub last_backup: Option<Box<LastBackup>>,
    /// With `seen_restore_revision` it replaces the open restore, by [`types::Restores::compare_and_set`].
    pub begun_restore: Option<Box<OpenRestore>>,
    /// The restore that ends, for the audit trail.
    pub ended_restore: Option<Box<OpenRestore>>,
    pub seen_restore_revision: Option<u64>,
    pub new_keyspace: Option<Keyspace>,
    pub feeds: Option<Box<FeedsChange>>,
    /// The time for which journals keep a change.
    pub change_life: Option<Duration>,
    /// The time for which transactions can read a version after it was replaced.
    pub version_life: Option<Duration>,
    /// The number of voters of a region.
    pub voter_count: Option<u32>,
    pub balance_by: Option<Balancing>,
    /// The time in which the replicas of all regions are compared once; zero: never.
    pub scrub_every: Option<Duration>,
    /// The new rights of a certificate's name.
    pub grant: Option<Box<(String, Rights)>>,
    pub quota: Option<Box<types::Quota>>,
    /// Empty: each store uses the filter of its configuration.
    pub log_filter: Option<String>,
    /// Placement refuses the change if the settings have another revision.
    pub expected_revision: Option<u64>,
    pub author: String,
}

impl ChangeSettings {
    #[must_use]
    pub fn of_feeds(change: FeedsChange) -> ChangeSettings {
        ChangeSettings { feeds: Some(Box::new(change)), ..ChangeSettings::default() }
    }

    /// Returns the report of a continuous backup.
    #[must_use]
    pub fn of_saved(saved: Feed) -> ChangeSettings {
        ChangeSettings::of_feeds(FeedsChange { saved: Some(saved), ..FeedsChange::default() })
    }

    pub(crate) fn is_only_saved(&self) -> bool {
        self.feeds
            .as_ref()
            .and_then(|it| it.saved.clone())
            .is_some_and(|saved| *self == ChangeSettings::of_saved(saved))
    }
}

/// Raises the safe points as far as they may go, and returns them. Zero leaves one as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoveSafePoints {
    /// It stops at the oldest service.
    pub txn: txn::Timestamp,
    /// It stops at `txn`. Only the GC coordinator names it, once it has ended the locks up to it.
    pub gc: txn::Timestamp,
    /// Not empty: the service whose safe point is set first, unless that is below `txn`.
    pub service: String,
    pub service_ts: txn::Timestamp,
    /// Zero removes the service.
    pub service_life: Duration,
}

/// Reports the beginning or the end of a wait for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportWait {
    pub waiter: txn::Timestamp,
    pub holder: txn::Timestamp,
    /// Empty at the end of a wait.
    pub key: Bytes,
    pub is_over: bool,
}

/// Compares the replicas of a region. The caller repeats the request until the answer has a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyRegion {
    pub region_id: RegionId,
    /// Zero in the first request, and then that of the answer.
    pub since: WallTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// The verdict is that of a comparison that began then or later.
    pub since: WallTime,
    pub verdict: Verdict,
    /// The verdict in words.
    pub text: String,
}

/// The result of a comparison of replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Pending,
    Sound,
    /// A replica is corrupt, and is being replaced.
    Corrupt,
    /// Replicas differ or are corrupt, and no sound majority is known.
    Disputed,
    /// Not all replicas could be compared.
    Unknown,
}

/// Begins to make a cluster version the active one. The answer comes before the stores have raised their formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalizeUpgrade {
    pub version: ClusterVersion,
    pub author: String,
}

impl FinalizeUpgrade {
    /// Names the first store whose binary is not known to support the version.
    pub(crate) fn check_support<'a>(
        &self,
        stores: impl IntoIterator<Item = &'a StoreRecord>,
    ) -> std::result::Result<(), String> {
        match stores.into_iter().find(|store| !store.supports(self.version)) {
            None => Ok(()),
            Some(store) => Err(format!(
                "placement has no report that store {} supports version {}: restart every store with the new binary",
                store.id, self.version
            )),
        }
    }
}

/// Makes the checks of a change, and changes nothing. A dry run thus gets the refusal that the change would get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rehearse {
    ChangeRegion(ChangeRequest),
    PinRegions(PinRegions),
    SetStoreState(SetStoreState),
    ChangeSettings(ChangeSettings),
}

/// Cancels a running operation. Steps that are done stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelOperation {
    pub operation_id: u64,
}

/// Asks for the running operations and those that ended last, in order of id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListOperations {
    /// Restricts the answer to the last operation on this region.
    pub region_id: Option<RegionId>,
}

fn mixed_up() -> Error {
    let reason = "placement sent the answer to another request: do all stores run the same version?";
    Error::Unavailable { reason: reason.to_owned() }
}
