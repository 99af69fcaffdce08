//! The roles of callers.

use bytes::Bytes;

/// The part that the holder of a certificate has in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessRole {
    /// It replicates with other stores.
    Store,
    /// It reads and writes keys.
    Client,
    /// It changes the cluster, and may do all that clients and readers do.
    Operator,
    /// It looks at status, metrics and the console.
    Reader,
}

/// The rights of a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// `None`: the caller may do nothing.
    pub role: Option<AccessRole>,
    /// The beginnings of the keys that a client may use. Empty: all keys.
    pub prefixes: Vec<Bytes>,
}

/// The limits of one caller on each store. `None`: there is no such limit, or in a change, it stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The name in the caller's certificate, or without TLS its IP address.
    pub name: String,
    pub requests_per_second: Option<u64>,
    /// The bytes of keys and values, written and read.
    pub bytes_per_second: Option<u64>,
}

impl Quota {
    /// Makes this change in a list that is sorted by name. Zero removes a limit.
    pub fn change_in(self, quotas: &mut Vec<Quota>) {
        let at = quotas.partition_point(|it| it.name < self.name);
        let is_known = quotas.get(at).is_some_and(|it| it.name == self.name);
        let old = if is_known { quotas.remove(at) } else { Quota::default() };
        let requests_per_second = self.requests_per_second.or(old.requests_per_second).filter(|it| *it > 0);
        let bytes_per_second = self.bytes_per_second.or(old.bytes_per_second).filter(|it| *it > 0);
        if requests_per_second.or(bytes_per_second).is_some() {
            quotas.insert(at, Quota { requests_per_second, bytes_per_second, ..self });
        }
    }
}

impl AccessRole {
    pub const ALL: [AccessRole; 4] =
        [AccessRole::Store, AccessRole::Client, AccessRole::Operator, AccessRole::Reader];

    /// Returns the word for the role in certificates, commands and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AccessRole::Store => "store",
            AccessRole::Client => "client",
            AccessRole::Operator => "operator",
            AccessRole::Reader => "reader",
        }
    }

    #[must_use]
    pub fn named(name: &str) -> Option<AccessRole> {
        AccessRole::ALL.into_iter().find(|role| role.name() == name)
    }
}
