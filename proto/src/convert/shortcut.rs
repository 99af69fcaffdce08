//! A shortcut for the entries that hold only puts, prewrites and commits.
//!
//! Three replicas decode an entry five times: each follower when it arrives, and every replica to apply it. Prost's general
//! decoder, and the conversion behind it, cost more than a put. This decoder reads the same format, but expects the fields in the
//! order in which prost writes them, and returns `None` for anything else.
//!
//! **Invariant:** if it returns a command, the general decoder returns the same one.

use bytes::Bytes;
use prost::encoding::{WireType, decode_varint};
use types::{
    ClusterVersion, Command, LogCommand, Pair, Request, SessionStamp, WallTime,
    txn::{Commit, Mutation, Prewrite, Timestamp, TxnCommand},
};

use super::Field;

/// The fields of a message that are still to be read. `command.proto` has their numbers.
struct Fields<'a>(&'a [u8]);

pub(super) fn decode(payload: &Bytes) -> Option<LogCommand> {
    read::<true>(payload, &|part: &[u8]| payload.slice_ref(part))
}

/// Returns whether [`decode`] succeeds. It keeps no request, and takes no reference to the payload.
pub(super) fn accepts(payload: &[u8]) -> bool {
    read::<false>(payload, &|_: &[u8]| Bytes::new()).is_some()
}

/// Reads an entry. `slice` turns a part of the payload into a key or a value.
fn read<const KEEPS_REQUESTS: bool>(payload: &[u8], slice: &impl Fn(&[u8]) -> Bytes) -> Option<LogCommand> {
    let mut fields = Fields(payload);
    let version = Some(ClusterVersion(fields.number(1)?.try_into().ok()?)).filter(|it| it.is_known())?;
    let (wall, mut session) = (WallTime(fields.number(2)?), None);
    let mut requests = Vec::with_capacity(if KEEPS_REQUESTS { fields.count(3) } else { 0 });
    while let Some(mut request) = fields.message(3) {
        let own_stamp = request.message(1);
        let command = match request.message(2) {
            Some(fields) => Command::Put(pair(fields, slice)?),
            None => step(request.message(12)?, slice)?,
        };
        let (sequence_step, mark_step) = (request.signed(9)?, request.signed(10)?);
        session = match (own_stamp, sequence_step) {
            (Some(fields), 0) => Some(stamp(fields)?),
            (Some(_), _) => return None,
            (None, 0) => None,
            (None, _) => Some(stamp_behind(session?, sequence_step, mark_step)),
        };
        request.end()?;
        if KEEPS_REQUESTS {
            requests.push(Request { session, owner: 0, command });
        }
    }
    let (session_horizon, min_commit_ts) = (WallTime(fields.number(4)?), Timestamp(fields.number(6)?));
    fields.end()?;
    Some(LogCommand { version, wall, session_horizon, forgotten_reset: None, min_commit_ts, requests })
}

/// Returns the stamp that two steps stand for.
pub(super) fn stamp_behind(previous: SessionStamp, sequence_step: i32, mark_step: i32) -> SessionStamp {
    SessionStamp {
        client_id: previous.client_id,
        sequence: previous.sequence.wrapping_add_signed(sequence_step.into()),
        low_water_mark: previous.low_water_mark.wrapping_add_signed(mark_step.into()),
        is_part: false,
        holder: previous.holder,
    }
}

fn pair(mut fields: Fields<'_>, slice: &impl Fn(&[u8]) -> Bytes) -> Option<Pair> {
    let (key, value, ttl_seconds) = (fields.bytes(1), fields.bytes(2), fields.number(3)?);
    fields.end().map(|()| Pair { key: slice(key), value: slice(value), ttl_seconds })
}

fn step(mut fields: Fields<'_>, slice: &impl Fn(&[u8]) -> Bytes) -> Option<Command> {
    let command = match fields.message(1) {
        Some(fields) => Command::from(TxnCommand::Prewrite(prewrite(fields, slice)?)),
        None => Command::from(TxnCommand::Commit(commit(fields.message(2)?, slice)?)),
    };
    fields.end().map(|()| command)
}

fn prewrite(mut fields: Fields<'_>, slice: &impl Fn(&[u8]) -> Bytes) -> Option<Prewrite> {
    let prewrite = Prewrite {
        mutations: fields.repeated(1, |fields| mutation(fields, slice))?,
        primary: slice(fields.bytes(2)),
        start_ts: Timestamp(fields.number(3)?),
        ttl_ms: fields.number(4)?,
        txn_size: fields.number(5)?,
        for_update_ts: Timestamp(fields.number(6)?),
        min_commit_ts: Timestamp(fields.number(7)?),
        max_commit_ts: Timestamp(fields.number(8)?),
        is_async: fields.number(9)? != 0,
        secondaries: fields.repeated(10, |Fields(key)| Some(slice(key)))?,
        is_one_phase: fields.number(11)? != 0,
    };
    fields.end()?;
    Some(prewrite)
}

fn mutation(mut fields: Fields<'_>, slice: &impl Fn(&[u8]) -> Bytes) -> Option<Mutation> {
    let mutation = Mutation {
        kind: fields.variant(1)?,
        key: slice(fields.bytes(2)),
        value: slice(fields.bytes(3)),
        assertion: fields.variant(4)?,
        guard: fields.variant(5)?,
        locked_at: Timestamp(fields.number(6)?),
    };
    fields.end()?;
    Some(mutation)
}

fn commit(mut fields: Fields<'_>, slice: &impl Fn(&[u8]) -> Bytes) -> Option<Commit> {
    let keys = fields.repeated(1, |Fields(key)| Some(slice(key)))?;
    let (start_ts, commit_ts) = (Timestamp(fields.number(2)?), Timestamp(fields.number(3)?));
    fields.end().map(|()| Commit { keys, start_ts, commit_ts })
}

fn stamp(mut fields: Fields<'_>) -> Option<SessionStamp> {
    let (client_id, sequence, low_water_mark) = (fields.number(1)?, fields.number(2)?, fields.number(3)?);
    fields.end().map(|()| SessionStamp { client_id, sequence, low_water_mark, is_part: false, holder: 0 })
}

// Inlined, each key is a constant and each result stays in registers.
impl<'a> Fields<'a> {
    /// Takes a number, which is zero if its field does not come next.
    #[inline(always)]
    fn number(&mut self, field: u8) -> Option<u64> {
        let Some(rest) = self.behind_key(field, WireType::Varint) else { return Some(0) };
        self.0 = rest;
        decode_varint(&mut self.0).ok()
    }

    #[inline(always)]
    fn signed(&mut self, field: u8) -> Option<i32> {
        let zigzag = u32::try_from(self.number(field)?).ok()?;
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    /// Takes a message or bytes. A malformed field stays, so that [`Fields::end`] fails.
    #[inline(always)]
    fn message(&mut self, field: u8) -> Option<Fields<'a>> {
        let mut rest = self.behind_key(field, WireType::LengthDelimited)?;
        let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
        let (value, rest) = rest.split_at_checked(len)?;
        self.0 = rest;
        Some(Fields(value))
    }

    #[inline(always)]
    fn bytes(&mut self, field: u8) -> &'a [u8] {
        self.message(field).unwrap_or(Fields(&[])).0
    }

    /// Takes an enum. The general decoder names an unknown number in its error.
    #[inline(always)]
    fn variant<T: Field<i32>>(&mut self, field: u8) -> Option<T> {
        T::from_wire(i32::try_from(self.number(field)?).ok()?, "", "").ok()
    }

    #[inline(always)]
    fn repeated<T>(&mut self, field: u8, read: impl Fn(Fields<'a>) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::with_capacity(self.count(field));
        while let Some(item) = self.message(field) {
            items.push(read(item)?);
        }
        Some(items)
    }

    /// Returns the number of times that a field comes next.
    #[inline(always)]
    fn count(&self, field: u8) -> usize {
        let mut ahead = Fields(self.0);
        std::iter::from_fn(|| ahead.message(field)).count()
    }

    fn behind_key(&self, field: u8, kind: WireType) -> Option<&'a [u8]> {
        self.0.strip_prefix(&[field << 3 | kind as u8])
    }

    fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*, sample::select};
    use prost::Message;
    use types::txn::{Assertion, Guard, MutationKind};

    use super::*;
    use crate::{command as wire, convert::encode_command};

    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![Just(0_u64), 0..300_u64, any::<u64>()]
    }

    fn bytes() -> impl Strategy<Value = Bytes> {
        vec(any::<u8>(), 0..4).prop_map(Bytes::from)
    }

    fn prewrites() -> impl Strategy<Value = Prewrite> {
        let kind = select(vec![MutationKind::Put, MutationKind::Delete, MutationKind::CheckAbsent]);
        let assertion = select(vec![Assertion::None, Assertion::Exists, Assertion::Absent]);
        let guard = select(vec![Guard::Optimistic, Guard::Locked, Guard::Blind]);
        let mutation = (kind, bytes(), bytes(), assertion, guard, number()).prop_map(
            |(kind, key, value, assertion, guard, ts)| Mutation {
                kind,
                key,
                value,
                assertion,
                guard,
                locked_at: Timestamp(ts),
            },
        );
        (vec(mutation, 0..3), bytes(), vec(bytes(), 0..3), vec(number(), 6), any::<(bool, bool)>()).prop_map(
            |(mutations, primary, secondaries, numbers, (is_async, is_one_phase))| Prewrite {
                mutations,
                primary,
                start_ts: Timestamp(numbers[0]),
                ttl_ms: numbers[1],
                txn_size: numbers[2],
                for_update_ts: Timestamp(numbers[3]),
                min_commit_ts: Timestamp(numbers[4]),
                max_commit_ts: Timestamp(numbers[5]),
                is_async,
                secondaries,
                is_one_phase,
            },
        )
    }

    fn commands() -> impl Strategy<Value = Command> {
        let ts = || number().prop_map(Timestamp);
        let put = (bytes(), bytes(), 0..2_u64)
            .prop_map(|(key, value, ttl_seconds)| Command::Put(Pair { key, value, ttl_seconds }));
        let commit = (vec(bytes(), 0..3), ts(), ts()).prop_map(|(keys, start_ts, commit_ts)| {
            Command::from(TxnCommand::Commit(Commit { keys, start_ts, commit_ts }))
        });
        prop_oneof![put, commit, prewrites().prop_map(|it| Command::from(TxnCommand::Prewrite(it)))]
    }

    fn entries() -> impl Strategy<Value = LogCommand> {
        let stamp = (1..3_u64, number(), number()).prop_map(|(client_id, sequence, low_water_mark)| {
            SessionStamp { client_id, sequence, low_water_mark, is_part: false, holder: 0 }
        });
        let request = (option::weighted(0.8, stamp), commands()).prop_map(|(session, command)| Request {
            session,
            owner: 0,
            command,
        });
        (vec(request, 1..5), number(), number(), number()).prop_map(|(requests, wall, horizon, ts)| {
            LogCommand {
                version: ClusterVersion::LATEST,
                wall: WallTime(wall),
                session_horizon: WallTime(horizon),
                forgotten_reset: None,
                min_commit_ts: Timestamp(ts),
                requests,
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]

        #[test]
        fn common_commands_take_the_shortcut(command in entries()) {
            prop_assert_eq!(decode(&encode_command(command.clone())), Some(command));
        }

        #[test]
        fn the_general_decoder_agrees_on_any_bytes(bytes in script::corrupted(entries().prop_map(|it| encode_command(it).into()))) {
            let general = wire::LogCommand::decode(&bytes[..]).ok().and_then(|it| LogCommand::try_from(it).ok());
            let (is_accepted, short) = (accepts(&bytes), decode(&bytes.into()));
            prop_assert_eq!(is_accepted, short.is_some());
            prop_assert!(short.is_none() || short == general, "{short:?} is not {general:?}");
        }
    }
}
