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
