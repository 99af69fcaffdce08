//! A client that sends any well-formed step with any timestamp: an old one, a made-up one, zero, or the largest.
//!
//! It locks accounts too, but puts values only into keys of its own. What a read has shown there must stay true.
//!
//! # Caveats
//!
//! A start timestamp is all the name that a transaction has, so no store can tell a forged commit or rollback from the owner's.
//! Under the names of others this client therefore only asks, with any key as their primary.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use client::core::txn::Cluster;
use types::{
    memcomparable::encode_key,
    txn::{
        Archive, CheckSecondaries, CheckStatus, Commit, Guard, Heartbeat, KeyState, LockKeys, Mutation,
        MutationKind, Prewrite, ReadAt, Resolve, Rollback, Targets, Timestamp, TxnAnswer, TxnCommand,
        TxnQuery, TxnStatus, Unlock,
    },
};

use super::{Shared, bank::sized, client::SimClient};
use crate::clients::key;

/// The number of steps and reads of one transaction.
const STEP_COUNT: usize = 8;

/// Far more timestamps than placement gives out in one millisecond of a run.
const UNUSED: u64 = 100_000;
const MILLISECOND: u64 = 1 << 18;

struct Faulty<'a> {
    shared: &'a Shared,
    start_ts: Timestamp,
    now: Timestamp,
    /// Two keys of its own, and an account.
    keys: [Bytes; 3],
}

pub(super) async fn work(shared: Rc<Shared>) {
    let (cache, is_present) = (Rc::default(), shared.happens(500));
    while is_present && !shared.is_stopping.get() {
        transact(&SimClient::new(&shared, &cache, u64::MAX).0, &shared).await;
        shared.port.pass(shared.skewed(Duration::from_secs(2))).await;
    }
    shared.working_count.update(|count| count - 1);
}

async fn transact(client: &SimClient, shared: &Shared) -> Option<()> {
    let now = client.timestamp().await.ok()?;
    let start_ts =
        Timestamp(shared.pick(&[now.0, now.0, now.0 + UNUSED - 2_000 * MILLISECOND, now.0 + UNUSED]));
    shared.book.borrow_mut().faulty.insert(start_ts);
    let keys = ["/faulty", "/flawed", ""].map(|end| {
        encode_key(&[&key(shared.rng.borrow_mut().below(shared.key_count))[..], end.as_bytes()].concat())
    });
    let (mut faulty, mut reads) = (Faulty { shared, start_ts, now, keys }, Vec::new());
    for _ in 0..STEP_COUNT {
        faulty.now = client.timestamp().await.ok().filter(|_| !shared.is_stopping.get())?;
        let (key, ts) = (faulty.key(), faulty.ts());
        reads.extend(
            read(client, &key, ts).await.filter(|_| ts != Timestamp::MAX).map(|value| (key, ts, value)),
        );
        client.send(faulty.step()).await;
    }
    for (key, ts, before) in reads {
        if let Some(after) = read(client, &key, ts).await.filter(|after| *after != before) {
            shared.book.borrow_mut().fail(format!("T15: at {ts}, {key:?} had {before:?}, and has {after:?}"));
        }
    }
    Some(())
}

/// Returns the value of a key, unless it is locked or the read fails.
async fn read(client: &SimClient, key: &Bytes, ts: Timestamp) -> Option<Option<Bytes>> {
    let query = TxnQuery::Get { at: ReadAt { ts, ..ReadAt::default() }, keys: vec![key.clone()] };
    let TxnAnswer::Pairs(mut pairs) = client.query(query).await? else { return None };
    match pairs.pop() {
        Some((_, KeyState::Value { value, .. })) => Some(Some(value)),
        Some((_, KeyState::Locked(_))) => None,
        None => Some(None),
    }
}

impl Faulty<'_> {
    fn step(&self) -> TxnCommand {
        let (shared, start_ts, primary, keys) = (self.shared, self.start_ts, self.key(), self.some_keys());
        let (flag, ttl_ms) = (|| shared.happens(300), shared.pick(&[0, 0, 100, 100, 3_000, u64::MAX]));
        let or_zero = || if flag() { self.ts() } else { Timestamp::ZERO };
        let other_ts = shared.book.borrow().records.last().map_or(start_ts, |record| record.start_ts);
        let asked_ts = shared.pick(&[start_ts, other_ts]);
        let mutations = keys.iter().map(|key| self.mutation(key)).collect();
        let kind = shared.rng.borrow_mut().below(15);
        match kind {
            0..=3 => TxnCommand::Prewrite(
                Prewrite {
                    mutations,
                    primary,
                    start_ts,
                    ttl_ms,
                    txn_size: 1,
                    for_update_ts: or_zero(),
                    min_commit_ts: or_zero(),
                    max_commit_ts: self.ts(),
                    is_async: flag(),
                    secondaries: self.some_keys(),
                    is_one_phase: flag(),
                }
                .normalized(),
            ),
            4..=6 => TxnCommand::Commit(Commit { keys, start_ts, commit_ts: self.ts() }),
            7 => TxnCommand::Rollback(Rollback { keys, start_ts }),
            8 => TxnCommand::LockKeys(LockKeys {
                mutations,
                primary,
                start_ts,
                ttl_ms,
                for_update_ts: self.ts(),
                min_commit_ts: or_zero(),
                wait: Duration::from_millis(ttl_ms),
                is_first: flag(),
                wants_values: flag(),
                wants_existence: flag(),
                skips_absent: flag(),
                is_forced: flag(),
            }),
            9 => TxnCommand::Unlock(Unlock {
                targets: Targets::Keys(keys),
                start_ts,
                for_update_ts: self.ts(),
            }),
            10 => TxnCommand::Heartbeat(Heartbeat { primary, start_ts: asked_ts, ttl_ms }),
            11 => TxnCommand::CheckStatus(CheckStatus {
                primary,
                start_ts: asked_ts,
                reader_ts: self.ts(),
                current_ts: self.ts(),
                rolls_back_absent: flag(),
                is_not_async: asked_ts == start_ts && flag(),
                has_met_pessimistic: flag(),
                verifies_primary: flag(),
            }),
            12 => TxnCommand::CheckSecondaries(CheckSecondaries { keys, start_ts: asked_ts }),
            13 => TxnCommand::Resolve(Resolve {
                targets: Targets::Keys(keys),
                fates: vec![TxnStatus { start_ts, commit_ts: self.ts() }],
            }),
            // This is a step of stores, for which no run has enough deletions.
            _ => TxnCommand::Archive(Archive { keys: vec![self.keys[2].clone()], up_to: self.now }),
        }
    }

    fn mutation(&self, key: &Bytes) -> Mutation {
        use MutationKind::{CheckAbsent, Delete, Insert, Keep, Put};
        Mutation {
            kind: self.shared.pick(if *key == self.keys[2] {
                &[Keep, CheckAbsent]
            } else {
                &[Put, Put, Put, Insert, Delete, Keep, CheckAbsent]
            }),
            key: key.clone(),
            value: sized(self.shared, format!("0 by {}", self.now)).into(),
            guard: self.shared.pick(&[Guard::Optimistic, Guard::Locked, Guard::Blind]),
            ..Mutation::default()
        }
    }

    fn key(&self) -> Bytes {
        self.keys[self.shared.pick(&[0, 0, 0, 1, 1, 2])].clone()
    }

    fn some_keys(&self) -> Vec<Bytes> {
        (0..self.shared.pick(&[1, 1, 2, 3])).map(|_| self.key()).collect()
    }

    fn ts(&self) -> Timestamp {
        let (start, now) = (self.start_ts.0, self.now.0);
        Timestamp(self.shared.pick(&[
            0,
            start,
            start + 1,
            start + 1,
            now,
            now,
            now,
            now + 2,
            now + UNUSED,
            now + 200 * MILLISECOND,
            u64::MAX,
        ]))
    }
}
