//! The combination of the replies to a request's calls.

use bytes::Bytes;
use types::{Answer, KeyRange, Outcome};

use super::{Reply, Work};
use crate::Cause;

/// The replies of a request so far.
#[derive(Debug)]
pub(super) enum Gather {
    /// A single call answers the request.
    One(Option<Reply>),
    /// Every call answers "done".
    Done,
    /// The calls return pairs.
    Pairs {
        pairs: Vec<(Bytes, Bytes)>,
        /// True if the pairs arrive in the order of the keys. Those of a scan do; the calls of a batch end in any
        /// order.
        is_ordered: bool,
    },
    /// The calls return checksums.
    Checksum { checksum: u64, total_pairs: u64, total_bytes: u64 },
    /// The caller combines the replies.
    Parts(Vec<(KeyRange, Reply)>),
}

impl Gather {
    pub(super) fn new(work: &Work) -> Gather {
        match work {
            Work::Get { .. } | Work::KeyTtl { .. } | Work::CompareAndSwap(_) => Gather::One(None),
            Work::BatchGet { .. } => Gather::Pairs { pairs: Vec::new(), is_ordered: false },
            Work::Txn(_) => Gather::Parts(Vec::new()),
            Work::Scan(_) => Gather::Pairs { pairs: Vec::new(), is_ordered: true },
            Work::Checksum { .. } => Gather::Checksum { checksum: 0, total_pairs: 0, total_bytes: 0 },
            Work::Put(_)
            | Work::BatchPut { .. }
            | Work::Delete { .. }
            | Work::BatchDelete { .. }
            | Work::DeleteRange { .. } => Gather::Done,
        }
    }

    /// Adds the reply to a call. Fails if the reply is of the wrong kind.
    pub(super) fn add(&mut self, work: &Work, region: &KeyRange, reply: Reply) -> Result<(), Cause> {
        if !fits(work, &reply) {
            return Err(Cause::Malformed("it is of another kind"));
        }
        match (self, reply) {
            (Gather::One(slot), reply) => *slot = Some(reply),
            (Gather::Parts(parts), reply) => parts.push((region.clone(), reply)),
            (Gather::Pairs { pairs, .. }, Reply::Read(Answer::Pairs(more))) => pairs.extend(more),
            (
                Gather::Checksum { checksum, total_pairs, total_bytes },
                Reply::Read(Answer::Checksum {
                    checksum: more,
                    total_pairs: more_pairs,
                    total_bytes: more_bytes,
                }),
            ) => {
                *checksum ^= more;
                *total_pairs += more_pairs;
                *total_bytes += more_bytes;
            }
            (Gather::Done | Gather::Pairs { .. } | Gather::Checksum { .. }, _) => {}
        }
        Ok(())
    }

    /// Returns the answer to the request.
    pub(super) fn finish(&mut self) -> Result<Reply, Cause> {
        match self {
            Gather::One(reply) => reply.take().ok_or(Cause::Malformed("there is none")),
            Gather::Parts(parts) => Ok(Reply::Parts(std::mem::take(parts))),
            Gather::Done => Ok(Reply::Written(Outcome::Done)),
            Gather::Pairs { pairs, is_ordered } => {
                let mut pairs = std::mem::take(pairs);
                if !*is_ordered {
                    pairs.sort_unstable();
                }
                Ok(Reply::Read(Answer::Pairs(pairs)))
            }
            Gather::Checksum { checksum, total_pairs, total_bytes } => Ok(Reply::Read(Answer::Checksum {
                checksum: *checksum,
                total_pairs: *total_pairs,
                total_bytes: *total_bytes,
            })),
        }
    }
}

/// Returns whether a reply is of the kind that the work expects.
fn fits(work: &Work, reply: &Reply) -> bool {
    match work {
        Work::Get { .. } => matches!(reply, Reply::Read(Answer::Value(_))),
        Work::BatchGet { .. } | Work::Scan(_) => matches!(reply, Reply::Read(Answer::Pairs(_))),
        Work::Txn(_) => matches!(reply, Reply::Read(Answer::Txn(_)) | Reply::Written(Outcome::Txn(_))),
        Work::KeyTtl { .. } => matches!(reply, Reply::Read(Answer::Ttl(_))),
        Work::Checksum { .. } => matches!(reply, Reply::Read(Answer::Checksum { .. })),
        Work::CompareAndSwap(_) => matches!(reply, Reply::Written(Outcome::Swapped { .. })),
        Work::Put(_)
        | Work::BatchPut { .. }
        | Work::Delete { .. }
        | Work::BatchDelete { .. }
        | Work::DeleteRange { .. } => matches!(reply, Reply::Written(Outcome::Done)),
    }
}
