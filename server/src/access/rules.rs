//! The one table of the roles that may call each method. A method that it lacks is refused.

use types::AccessRole::{self, Client, Operator, Reader, Store};

/// The callers of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Anybody, also without a certificate.
    Open,
    /// These roles.
    For(&'static [AccessRole]),
    /// These roles, and each call goes into the audit trail.
    Change(&'static [AccessRole]),
}

const USE: Rule = Rule::For(&[Client, Operator]);
/// A store's lock resolver ends locks as a client does.
const CLEAN: Rule = Rule::For(&[Client, Operator, Store]);
/// Stores look at one another to answer readers.
const LOOK: Rule = Rule::For(&[Reader, Operator, Store]);
const READ: Rule = Rule::For(&[Reader, Client, Operator]);
const OPERATE: Rule = Rule::Change(&[Operator]);

/// The most bytes of a caller's path that an error repeats, because the error also goes into the log.
const NAME_BYTES_MAX: usize = 128;

const TIKV: &str = "/tikvpb.Tikv/";
const PD: &str = "/pdpb.PD/";
const ADMIN: &str = "/sheaf.admin.v1.Admin/";
const INSPECT: &str = "/sheaf.admin.v1.Inspect/";
const BACKUP: &str = "/sheaf.admin.v1.Backup/";
const RECOVERY: &str = "/sheaf.admin.v1.Recovery/";

/// Services with methods. `*` stands for any end of a name.
const RULES: &[(&str, &[&str], Rule)] = &[
    (TIKV, &["BatchCommands"], CLEAN),
    (TIKV, &["GetHealthFeedback", "Coprocessor", "BroadcastTxnStatus", "MvccGet*", "GetLockWaitInfo"], USE),
    (TIKV, &["Raw*", "Kv*", "KVPessimisticRollback", "GetStoreSafeTS"], USE),
    (TIKV, &["UnsafeDestroyRange"], Rule::Change(&[Client, Operator])),
    (TIKV, &["SplitRegion"], OPERATE),
    (PD, &["GetMembers", "GetStore", "Tso", "ScanRegions"], CLEAN),
    (PD, &["Get*", "BatchScanRegions", "QueryRegion"], USE),
    (
        PD,
        &["UpdateGCSafePoint", "UpdateServiceGCSafePoint", "AdvanceTxnSafePoint", "AdvanceGCSafePoint"],
        USE,
    ),
    ("/etcdserverpb.KV/", &["Range"], USE),
    ("/etcdserverpb.Cluster/", &["MemberList"], USE),
    (PD, &["SplitRegions", "ScatterRegion", "SplitAndScatterRegions"], OPERATE),
    ("/keyspacepb.Keyspace/", &["LoadKeyspace", "GetAllKeyspaces"], USE),
    ("/meta_storagepb.MetaStorage/", &["Get"], USE),
    ("/sheaf.raft.v1.StoreTransport/", &["Hello", "Lane"], Rule::For(&[Store])),
    (ADMIN, &["ClusterStatus", "ListStores", "ListRegions", "ListOperations", "WaitOperation"], LOOK),
    (ADMIN, &["TransferLeader", "AddPeer", "PromoteLearner", "RemovePeer", "MovePeers"], OPERATE),
    (ADMIN, &["SplitRegion", "MergeRegions", "PinRegions", "CompactRegion", "CancelOperation"], OPERATE),
    (ADMIN, &["Drain", "Resign", "ForgetStore", "SetBalancing", "ChangeSettings", "Rehearse"], OPERATE),
    (ADMIN, &["Introduce", "FinalizeUpgrade", "Reclaim", "ReleaseSafePoint"], OPERATE),
    (ADMIN, &["RecordDeletion"], USE),
    (ADMIN, &["AllocateIds", "VerifyRegion"], Rule::For(&[Operator])),
    // A store passes an operator's call on to the bootstrap store.
    (ADMIN, &["Init"], Rule::Change(&[Operator, Store])),
    (ADMIN, &["RegisterStore"], Rule::Change(&[Store])),
    (INSPECT, &["GetVitals", "GetHistory", "ListEvents", "ListLocalOperations"], LOOK),
    (INSPECT, &["ListAudit", "ListLocks"], Rule::For(&[Operator, Store])),
    (BACKUP, &["Hold", "Pin", "Unpin", "Fence"], OPERATE),
    // The line of `Pin` stands for all reads of that pin, which would else rotate every change out of the trail.
    (
        BACKUP,
        &["Look", "Confirm", "Release", "ReadPin", "GetRestores", "ReportSaved"],
        Rule::For(&[Operator]),
    ),
    ("/sheaf.changes.v1.Changes/", &["Watch"], USE),
    ("/sheaf.admin.v1.Journal/", &["Ask"], Rule::For(&[Store])),
    (RECOVERY, &["Plan", "Verify"], Rule::For(&[Operator])),
    (RECOVERY, &["Advance"], OPERATE),
    (RECOVERY, &["Survey"], Rule::For(&[Store])),
    (RECOVERY, &["Order"], Rule::Change(&[Store])),
    ("/grpc.reflection.v1.ServerReflection/", &["ServerReflectionInfo"], READ),
    ("/grpc.reflection.v1alpha.ServerReflection/", &["ServerReflectionInfo"], READ),
    ("/grpc.health.v1.Health/", &["Check", "Watch"], Rule::Open),
    ("/", &["livez", "readyz"], Rule::Open),
    ("/", &["", "console/*", "metrics", "config"], LOOK),
    ("/pd/api/v1/", &["version", "health", "members", "leader", "stores", "store/*"], READ),
    ("/pd/api/v1/", &["regions", "regions/*", "region/*"], READ),
];

impl Rule {
    /// Returns whether a store has a gRPC service with this full name.
    pub(crate) fn has_service(name: &str) -> bool {
        name.contains('.') && RULES.iter().any(|(service, ..)| service.trim_matches('/') == name)
    }

    /// Returns the answer to a call of a method or page that a store does not have.
    pub(crate) fn unsupported(name: &str) -> String {
        format!(
            "there is no such method or page: Sheaf does not support {}",
            &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
        )
    }

    pub(crate) fn of(path: &str) -> Option<Rule> {
        RULES.iter().find_map(|(service, methods, rule)| {
            let called = path.strip_prefix(service)?;
            let is_called = |method: &&str| {
                method.strip_suffix('*').map_or(*method == called, |start| called.starts_with(start))
            };
            methods.iter().any(is_called).then_some(*rule)
        })
    }
}
