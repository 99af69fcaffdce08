//! The kinds of requests, and the workloads that have a name.

use clap::ValueEnum;

use super::Distribution;

/// The kinds of requests, which are measured separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Put,
    BatchPut,
    Get,
    Scan,
    Delete,
    /// A get, and then a put of the same key.
    Update,
    /// A get, and then a compare-and-swap that expects its value.
    Swap,
    /// A scan for the first key of all, and then a delete of the oldest key that no other request deletes.
    Pop,
    /// A transaction that reads two accounts, and moves money between them.
    Transfer,
    /// The same with pessimistic locks.
    LockingTransfer,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Put => "put",
            Kind::BatchPut => "batch_put",
            Kind::Get => "get",
            Kind::Scan => "scan",
            Kind::Delete => "delete",
            Kind::Update => "update",
            Kind::Swap => "cas",
            Kind::Pop => "pop",
            Kind::Transfer => "transfer",
            Kind::LockingTransfer => "locking_transfer",
        }
    }

    pub(crate) fn is_transfer(self) -> bool {
        matches!(self, Kind::Transfer | Kind::LockingTransfer)
    }
}

/// The share of reads among all requests, and the kinds of reads and writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    pub(crate) read_fraction: f64,
    pub(crate) read: Kind,
    pub(crate) write: Kind,
}

impl Mix {
    /// Returns a mix of gets and puts.
    pub(crate) fn plain(read_fraction: f64) -> Mix {
        Mix { read_fraction, read: Kind::Get, write: Kind::Put }
    }

    /// Returns whether the requests need keys that were written before the run.
    pub(crate) fn needs_keys(self) -> bool {
        self.read_fraction > 0.0 || self.write == Kind::Delete
    }
}

/// A workload that has a name. The letters are those of YCSB; the number of keys is fixed here, so its inserts overwrite keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Named {
    /// Half gets, half puts.
    A,
    /// 95 % gets.
    B,
    /// Only gets.
    C,
    /// 95 % gets, mostly of the newest keys.
    D,
    /// 95 % scans.
    E,
    /// Half gets, half a get followed by a put.
    F,
    /// Only puts.
    Put,
    /// Only gets.
    Get,
    /// Half gets, half puts.
    Mixed,
    /// Puts of --batch keys at once.
    BatchPut,
    /// Scans of up to --scan-len keys.
    Scan,
    /// Deletes of one key after the other.
    Delete,
    /// A get followed by a compare-and-swap.
    Cas,
    /// Puts that expire after --ttl, or after ten seconds.
    Ttl,
    /// Puts of ascending keys.
    Ascending,
    /// A queue of --keys entries: a put at its end, then a scan and a delete at its head.
    Queue,
    /// Transactions that move money between two of --keys accounts.
    Bank,
    /// The same with pessimistic locks.
    BankLocking,
}

impl Named {
    pub(crate) fn mix(self) -> Mix {
        let writes = |write| Mix { write, ..Mix::plain(0.0) };
        match self {
            Named::A | Named::Mixed => Mix::plain(0.5),
            Named::B | Named::D => Mix::plain(0.95),
            Named::C | Named::Get => Mix::plain(1.0),
            Named::E => Mix { read: Kind::Scan, ..Mix::plain(0.95) },
            Named::F => Mix { write: Kind::Update, ..Mix::plain(0.5) },
            Named::Put | Named::Ttl | Named::Ascending => writes(Kind::Put),
            Named::BatchPut => writes(Kind::BatchPut),
            Named::Scan => Mix { read: Kind::Scan, ..Mix::plain(1.0) },
            Named::Delete => writes(Kind::Delete),
            Named::Cas => writes(Kind::Swap),
            Named::Bank => writes(Kind::Transfer),
            Named::BankLocking => writes(Kind::LockingTransfer),
            Named::Queue => Mix { read: Kind::Pop, ..Mix::plain(0.5) },
        }
    }

    pub(crate) fn distribution(self) -> Distribution {
        match self {
            Named::A | Named::B | Named::C | Named::E | Named::F => Distribution::Zipfian { theta: 0.99 },
            Named::D => Distribution::Latest,
            Named::Put
            | Named::Get
            | Named::Mixed
            | Named::BatchPut
            | Named::Scan
            | Named::Cas
            | Named::Bank
            | Named::BankLocking
            | Named::Ttl => Distribution::Uniform,
            Named::Delete => Distribution::Sequential,
            Named::Ascending | Named::Queue => Distribution::Ascending,
        }
    }

    pub(crate) fn is_of_ycsb(self) -> bool {
        matches!(self, Named::A | Named::B | Named::C | Named::D | Named::E | Named::F)
    }
}
