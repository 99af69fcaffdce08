//! The command that stands for a batch put, or a commit in one phase, whose pairs have come as a file, and the rows of that file.

use bytes::Bytes;
use engine::KvEngine;
use types::{KeyRange, Load, Outcome, Pair, RegionSize, WallTime, txn::Timestamp};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{
    Result, Round, keys, txn,
    value::{self, Expiry, Header},
};

pub(super) struct Ingest<'a>(pub(super) &'a Load);

impl<'a> Handler<'a> for Ingest<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        Ok(())
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::of_range(&self.0.range)
    }

    /// A batch cannot hold a file, so the store ingests it, once it sees that no fence or session has stopped the command.
    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        if !self.0.start_ts.is_zero() {
            txn::load::check_age(self.0, scope, engine, round)?;
        }
        round.has_load = true;
        Ok(Outcome::Done)
    }
}

/// Returns the range, the size and the earliest expiry of pairs that are written at `now`; `None` unless their keys ascend.
#[must_use]
pub fn describe(pairs: &[Pair], now: WallTime) -> Option<(KeyRange, RegionSize, WallTime)> {
    let keys = Bounds::Keys { first_key: &pairs.first()?.key, last_key: &pairs.last()?.key };
    let size_bytes = pairs.iter().map(|pair| row_bytes(pair, now) as u64).sum();
    let first_expiry = pairs.iter().filter_map(|pair| expiry_of(pair, now)).min().unwrap_or_default();
    let size = RegionSize { size_bytes, key_count: pairs.len() as u64 };
    pairs.is_sorted_by(|left, right| left.key < right.key).then_some((keys.span()?, size, first_expiry))
}

/// The kind of the rows in a file. Kinds lie far apart in the engine, so a file with two would overlap those of other regions.
#[derive(Clone, Copy)]
pub enum Form {
    /// With the time from which the values live.
    Raw(WallTime),
    Versions {
        start_ts: Timestamp,
        commit_ts: Timestamp,
    },
    /// For the pairs whose values [lie apart](txn::load::is_apart).
    Values {
        start_ts: Timestamp,
    },
}

impl Form {
    /// Returns the engine's keys and values for these pairs.
    #[must_use]
    pub fn rows(self, pairs: &[Pair]) -> Vec<(Bytes, Bytes)> {
        match self {
            Form::Raw(now) => raw_rows(pairs, now),
            Form::Versions { start_ts, commit_ts } => {
                pairs.iter().map(|pair| txn::load::version_row(pair, start_ts, commit_ts)).collect()
            }
            Form::Values { start_ts } => {
                pairs.iter().map(|pair| txn::load::value_row(pair, start_ts)).collect()
            }
        }
    }
}

fn raw_rows(pairs: &[Pair], now: WallTime) -> Vec<(Bytes, Bytes)> {
    let mut buffer = Vec::with_capacity(pairs.iter().map(|pair| row_bytes(pair, now)).sum());
    for pair in pairs {
        let [kind, key] = keys::user_key(&pair.key);
        [kind, key, header_of(pair, now).as_slice(), &pair.value]
            .iter()
            .for_each(|part| buffer.extend_from_slice(part));
    }
    let mut rest = Bytes::from(buffer);
    let row = |pair: &Pair| {
        let mut value = rest.split_to(row_bytes(pair, now));
        (value.split_to(key_bytes(pair)), value)
    };
    pairs.iter().map(row).collect()
}

fn expiry_of(pair: &Pair, now: WallTime) -> Option<WallTime> {
    super::end_after(now, pair.ttl_seconds)
}

fn header_of(pair: &Pair, now: WallTime) -> Header {
    value::header(expiry_of(pair, now).map(Expiry::ByPresentTime))
}

fn key_bytes(pair: &Pair) -> usize {
    keys::user_key(&pair.key).iter().map(|part| part.len()).sum()
}

fn row_bytes(pair: &Pair, now: WallTime) -> usize {
    key_bytes(pair) + header_of(pair, now).as_slice().len() + pair.value.len()
}
