//! The chain of waits in a deadlock: between stores, and in the public protocol.

use farmhash::fingerprint64;
use types::txn::{KeyWait, WaitVerdict};

use crate::{kvrpcpb, placement};

messages! {
    KeyWait => placement::KeyWait { waiter, holder, key }
    WaitVerdict => placement::ReportWaitResponse { is_deadlock, chain }
}

/// Adds the chain to an error, and names the key that the refused transaction holds in it. client-go looks for the hash of that
/// key among the keys of its statement: if it is there, a retry of the statement alone ends the deadlock.
pub(super) fn add_chain(deadlock: &mut kvrpcpb::Deadlock, chain: Vec<KeyWait>) {
    if let [.., held, refused] = chain.as_slice()
        && held.holder == refused.waiter
    {
        deadlock.deadlock_key_hash = fingerprint64(&held.key);
        deadlock.deadlock_key = held.key.clone();
    }
    let entry = |KeyWait { waiter, holder, key }| kvrpcpb::WaitForEntry {
        txn: waiter.0,
        wait_for_txn: holder.0,
        key_hash: fingerprint64(&key),
        key,
    };
    deadlock.wait_chain = chain.into_iter().map(entry).collect();
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::txn::Timestamp;

    use super::*;

    /// Returns the error of transaction 2, while transaction 1 waits for this key.
    fn deadlock(holder: u64, key: Bytes) -> kvrpcpb::Deadlock {
        let wait =
            |waiter, holder, key| KeyWait { waiter: Timestamp(waiter), holder: Timestamp(holder), key };
        let mut deadlock = kvrpcpb::Deadlock::default();
        add_chain(&mut deadlock, vec![wait(1, holder, key), wait(2, 1, "z".into())]);
        deadlock
    }

    #[test]
    fn the_hash_is_the_fingerprint_of_the_key_that_the_refused_transaction_holds() {
        assert_eq!(deadlock(2, "a".into()).deadlock_key_hash, 0xb345_4265_b6df_75e3);
        assert_eq!(deadlock(3, "a".into()).deadlock_key_hash, 0, "the chain lacks that key");
    }

    #[test]
    fn keys_of_any_length_and_alignment_have_a_hash() {
        let bytes = Bytes::from(vec![0xff; 300]);
        assert!((0..=bytes.len()).all(|at| deadlock(2, bytes.slice(at..)).deadlock_key_hash != 0));
    }
}
