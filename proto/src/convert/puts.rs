//! A shortcut for the entries that hold only puts.
//!
//! Three replicas decode an entry five times: each follower when it arrives, and every replica to apply it. Prost's general
//! decoder, and the conversion behind it, cost more than the put. This decoder reads the same format, but expects the fields in the
//! order in which prost writes them, and returns `None` for anything else.
//!
//! **Invariant:** if it returns a command, the general decoder returns the same one.

use bytes::Bytes;
use prost::encoding::{WireType, decode_varint};
use types::{ClusterVersion, Command, LogCommand, Pair, Request, SessionStamp, WallTime, txn::Timestamp};

/// The fields of a message that are still to be read. `command.proto` has their numbers.
struct Fields<'a>(&'a [u8]);

pub(super) fn decode(payload: &Bytes) -> Option<LogCommand> {
    let mut fields = Fields(payload);
    let version = Some(ClusterVersion(fields.number(1)?.try_into().ok()?)).filter(|it| it.is_known())?;
    let (wall, mut requests, mut session) = (WallTime(fields.number(2)?), Vec::new(), None);
    while let Some(mut request) = fields.message(3) {
        let own_stamp = request.message(1);
        let pair = pair(request.message(2)?, payload)?;
        let (sequence_step, mark_step) = (request.signed(9)?, request.signed(10)?);
        session = match (own_stamp, sequence_step) {
            (Some(fields), 0) => Some(stamp(fields)?),
            (Some(_), _) => return None,
            (None, 0) => None,
            (None, _) => Some(stamp_behind(session?, sequence_step, mark_step)),
        };
        request.end()?;
        requests.push(Request { session, owner: 0, command: Command::Put(pair) });
    }
    let session_horizon = WallTime(fields.number(4)?);
    fields.end()?;
    Some(LogCommand {
        version,
        wall,
        session_horizon,
        forgotten_reset: None,
        min_commit_ts: Timestamp::ZERO,
        requests,
    })
}

/// Returns the stamp that two steps stand for.
pub(super) fn stamp_behind(previous: SessionStamp, sequence_step: i32, mark_step: i32) -> SessionStamp {
    SessionStamp {
        client_id: previous.client_id,
        sequence: previous.sequence.wrapping_add_signed(sequence_step.into()),
        low_water_mark: previous.low_water_mark.wrapping_add_signed(mark_step.into()),
        is_part: false,
    }
}

fn pair(mut fields: Fields<'_>, payload: &Bytes) -> Option<Pair> {
    let (Fields(key), Fields(value), ttl_seconds) =
        (fields.message(1)?, fields.message(2)?, fields.number(3)?);
    fields.end().map(|()| Pair { key: payload.slice_ref(key), value: payload.slice_ref(value), ttl_seconds })
}

fn stamp(mut fields: Fields<'_>) -> Option<SessionStamp> {
    let (client_id, sequence, low_water_mark) = (fields.number(1)?, fields.number(2)?, fields.number(3)?);
    fields.end().map(|()| SessionStamp { client_id, sequence, low_water_mark, is_part: false })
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

    fn behind_key(&self, field: u8, kind: WireType) -> Option<&'a [u8]> {
        self.0.strip_prefix(&[field << 3 | kind as u8])
    }

    fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use prost::Message;

    use super::*;
    use crate::{command as wire, convert::encode_command};

    fn puts() -> impl Strategy<Value = LogCommand> {
        let number = || prop_oneof![0..300_u64, any::<u64>()];
        let bytes = || vec(any::<u8>(), 1..4).prop_map(Bytes::from);
        let stamp = (1..3_u64, number(), number()).prop_map(|(client_id, sequence, low_water_mark)| {
            SessionStamp { client_id, sequence, low_water_mark, is_part: false }
        });
        let put = (option::weighted(0.8, stamp), bytes(), bytes(), 0..2_u64).prop_map(
            |(session, key, value, ttl_seconds)| Request {
                session,
                owner: 0,
                command: Command::Put(Pair { key, value, ttl_seconds }),
            },
        );
        (vec(put, 1..5), number(), number()).prop_map(|(requests, wall, horizon)| LogCommand {
            version: ClusterVersion::LATEST,
            wall: WallTime(wall),
            session_horizon: WallTime(horizon),
            forgotten_reset: None,
            min_commit_ts: Timestamp::ZERO,
            requests,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]

        #[test]
        fn puts_take_the_shortcut(command in puts()) {
            prop_assert_eq!(decode(&encode_command(command.clone())), Some(command));
        }

        #[test]
        fn the_general_decoder_agrees_on_any_bytes(bytes in script::damaged(puts().prop_map(|it| encode_command(it).into()))) {
            let general = wire::LogCommand::decode(&bytes[..]).ok().and_then(|it| LogCommand::try_from(it).ok());
            let short = decode(&bytes.into());
            prop_assert!(short.is_none() || short == general, "{short:?} is not {general:?}");
        }
    }
}
