//! The payloads of log entries: `sheaf.command.v1`. The leader encodes a payload once, when it proposes the entry.
//! Keys and values of a decoded command are slices of the payload.

use bytes::Bytes;
use prost::Message;
use types::{
    ClusterVersion, Command, CompareAndSwap, Condition, Index, Load, LogCommand, Pair, PlacementTxn,
    RegionSize, Request, SessionStamp, Term, WallTime,
    txn::{Timestamp, TxnCommand},
};

use super::{Error, Result, error::required, shortcut};
use crate::{
    command as wire,
    fields::{Value, next_field},
};

/// Returns the payload of a command entry.
#[must_use]
pub fn encode_command(command: LogCommand) -> Bytes {
    wire::LogCommand::from(command).encode_to_vec().into()
}

/// Parses the payload of a command entry.
pub fn decode_command(payload: Bytes) -> Result<LogCommand> {
    match shortcut::decode(&payload) {
        Some(command) => Ok(command),
        None => wire::LogCommand::decode(payload)?.try_into(),
    }
}

/// Fails as [`decode_command`] does, but costs less.
pub fn check_command(payload: &Bytes) -> Result<()> {
    if shortcut::accepts(payload) {
        return Ok(());
    }
    LogCommand::try_from(wire::LogCommand::decode(payload.clone())?).map(drop)
}

/// Returns whether the first request in the payload of a command entry is a load. It decodes no key.
#[must_use]
pub fn begins_with_load(mut payload: &[u8]) -> bool {
    const REQUESTS: u32 = 3;
    const LOAD: u32 = 16;
    let first = std::iter::from_fn(|| next_field(&mut payload)).find(|(number, _)| *number == REQUESTS);
    let Some((_, Value::Bytes(mut request))) = first else { return false };
    std::iter::from_fn(|| next_field(&mut request)).any(|(number, _)| number == LOAD)
}

impl From<LogCommand> for wire::LogCommand {
    fn from(command: LogCommand) -> wire::LogCommand {
        let mut last = None;
        let encode = |request: Request| {
            let previous = std::mem::replace(&mut last, request.session);
            encode_request(request, previous)
        };
        wire::LogCommand {
            version: command.version.0,
            wall_millis: command.wall.0,
            session_horizon_millis: command.session_horizon.0,
            forgotten_reset: command
                .forgotten_reset
                .map(|(wrong_id, new_id)| wire::ForgottenReset { wrong_id, new_id }),
            min_commit_ts: command.min_commit_ts.0,
            requests: command.requests.into_iter().map(encode).collect(),
        }
    }
}

impl TryFrom<wire::LogCommand> for LogCommand {
    type Error = Error;

    fn try_from(command: wire::LogCommand) -> Result<LogCommand> {
        let version = ClusterVersion(command.version);
        if !version.is_known() {
            let number = command.version.into();
            return Err(Error::UnknownNumber { message: "LogCommand", field: "version", number });
        }
        let mut requests: Vec<Request> = Vec::with_capacity(command.requests.len());
        for request in command.requests {
            requests.push(decode_request(request, requests.last().and_then(|previous| previous.session))?);
        }
        Ok(LogCommand {
            version,
            wall: WallTime(command.wall_millis),
            session_horizon: WallTime(command.session_horizon_millis),
            forgotten_reset: command
                .forgotten_reset
                .map(|wire::ForgottenReset { wrong_id, new_id }| (wrong_id, new_id)),
            min_commit_ts: Timestamp(command.min_commit_ts),
            requests,
        })
    }
}

/// Converts a request. A client's writes mostly follow one another, and then four bytes replace a stamp of twenty.
fn encode_request(request: Request, previous: Option<SessionStamp>) -> wire::Request {
    let steps = previous.zip(request.session).and_then(|(previous, stamp)| steps_between(previous, stamp));
    let session = request.session.filter(|_| steps.is_none()).map(Into::into);
    let (sequence_step, mark_step) = steps.unwrap_or_default();
    wire::Request {
        session,
        sequence_step,
        mark_step,
        owner: request.owner,
        command: Some(request.command.into()),
    }
}

/// Returns the steps of sequence number and low-water mark, if they can stand for `stamp`.
fn steps_between(previous: SessionStamp, stamp: SessionStamp) -> Option<(i32, i32)> {
    let step = |from: u64, to: u64| i32::try_from(to.checked_signed_diff(from)?).ok();
    let steps =
        (step(previous.sequence, stamp.sequence)?, step(previous.low_water_mark, stamp.low_water_mark)?);
    ((stamp.client_id, stamp.holder) == (previous.client_id, previous.holder)
        && !stamp.is_part
        && steps.0 != 0)
        .then_some(steps)
}

fn decode_request(request: wire::Request, previous: Option<SessionStamp>) -> Result<Request> {
    let command = required(request.command, "Request", "a known command")?.try_into()?;
    if request.sequence_step == 0 {
        return Ok(Request { session: request.session.map(Into::into), owner: request.owner, command });
    }
    let previous = required(previous, "Request", "a stamp before its step")?;
    let stamp = shortcut::stamp_behind(previous, request.sequence_step, request.mark_step);
    Ok(Request { session: Some(stamp), owner: request.owner, command })
}

impl From<Command> for wire::request::Command {
    fn from(command: Command) -> wire::request::Command {
        use wire::request::Command as Wire;
        match command {
            Command::Put(pair) => Wire::Put(pair.into()),
            Command::BatchPut { pairs } => {
                Wire::BatchPut(wire::BatchPut { pairs: pairs.into_iter().map(Into::into).collect() })
            }
            Command::Delete { key } => Wire::Delete(wire::Delete { key }),
            Command::BatchDelete { keys } => Wire::BatchDelete(wire::BatchDelete { keys }),
            Command::DeleteRange { range } => Wire::DeleteRange(range.into()),
            Command::CompareAndSwap(swap) => Wire::CompareAndSwap(swap.into()),
            Command::Txn(command) => Wire::Txn(Box::new((*command).into())),
            Command::Fence { range, least_owner, closed } => Wire::Fence(wire::Fence {
                range: Some(range.into()),
                least_owner,
                closed: closed.map(|it| (*it).into()),
            }),
            Command::Feeds(feeds) => Wire::Feeds(feeds.into()),
            Command::Load(load) => Wire::Load(wire::Load {
                term: load.term.0,
                index: load.index.0,
                ids: load.ids,
                start_ts: load.start_ts.0,
                size_bytes: load.size.size_bytes,
                key_count: load.size.key_count,
                first_expiry_millis: load.first_expiry.0,
                range: Some(load.range.into()),
            }),
            Command::Placement(txn) => Wire::Placement(txn.into()),
            Command::RemoveExpired { range, expired_by } => Wire::RemoveExpired(wire::RemoveExpired {
                range: Some(range.into()),
                expired_by_millis: expired_by.0,
            }),
        }
    }
}

impl TryFrom<wire::request::Command> for Command {
    type Error = Error;

    fn try_from(command: wire::request::Command) -> Result<Command> {
        use wire::request::Command as Wire;
        Ok(match command {
            Wire::Put(pair) => Command::Put(pair.into()),
            Wire::BatchPut(batch) => {
                Command::BatchPut { pairs: batch.pairs.into_iter().map(Into::into).collect() }
            }
            Wire::Delete(delete) => Command::Delete { key: delete.key },
            Wire::BatchDelete(batch) => Command::BatchDelete { keys: batch.keys },
            Wire::DeleteRange(range) => Command::DeleteRange { range: range.into() },
            Wire::CompareAndSwap(swap) => Command::CompareAndSwap(swap.into()),
            Wire::Txn(command) => TxnCommand::try_from(*command)?.into(),
            Wire::Fence(wire::Fence { range, least_owner, closed }) => Command::Fence {
                range: required(range, "Fence", "range")?.into(),
                least_owner,
                closed: closed.map(|it| Box::new(it.into())),
            },
            Wire::Feeds(feeds) => Command::Feeds(feeds.try_into()?),
            Wire::Load(load) => Command::Load(Box::new(Load {
                range: required(load.range, "Load", "range")?.into(),
                term: Term(load.term),
                index: Index(load.index),
                ids: load.ids,
                start_ts: Timestamp(load.start_ts),
                size: RegionSize { size_bytes: load.size_bytes, key_count: load.key_count },
                first_expiry: WallTime(load.first_expiry_millis),
            })),
            Wire::Placement(txn) => Command::Placement(txn.try_into()?),
            Wire::RemoveExpired(removal) => Command::RemoveExpired {
                range: required(removal.range, "RemoveExpired", "range")?.into(),
                expired_by: WallTime(removal.expired_by_millis),
            },
        })
    }
}

same_fields! {
    SessionStamp { client_id, sequence, low_water_mark, is_part, holder }
    Pair { key, value, ttl_seconds }
    CompareAndSwap { key, expected, replacement, ttl_seconds }
}

impl From<PlacementTxn> for wire::PlacementTxn {
    fn from(txn: PlacementTxn) -> wire::PlacementTxn {
        wire::PlacementTxn {
            term: txn.term.0,
            conditions: txn.conditions.into_iter().map(Into::into).collect(),
            writes: txn.writes.into_iter().map(|(key, value)| wire::RowWrite { key, value }).collect(),
        }
    }
}

impl TryFrom<wire::PlacementTxn> for PlacementTxn {
    type Error = Error;

    fn try_from(txn: wire::PlacementTxn) -> Result<PlacementTxn> {
        Ok(PlacementTxn {
            term: Term(txn.term),
            conditions: txn.conditions.into_iter().map(Condition::try_from).collect::<Result<_>>()?,
            writes: txn.writes.into_iter().map(|write| (write.key, write.value)).collect(),
        })
    }
}

impl From<Condition> for wire::Condition {
    fn from(condition: Condition) -> wire::Condition {
        use wire::condition::Must;
        let (key, must) = match condition {
            Condition::Absent { key } => (key, Must::BeAbsent(wire::Absent {})),
            Condition::Equals { key, value } => (key, Must::Equal(value)),
            Condition::AtMost { key, number } => (key, Must::BeAtMost(number)),
        };
        wire::Condition { key, must: Some(must) }
    }
}

impl TryFrom<wire::Condition> for Condition {
    type Error = Error;

    fn try_from(condition: wire::Condition) -> Result<Condition> {
        use wire::condition::Must;
        let key = condition.key;
        Ok(match required(condition.must, "Condition", "a known kind")? {
            Must::BeAbsent(wire::Absent {}) => Condition::Absent { key },
            Must::Equal(value) => Condition::Equals { key, value },
            Must::BeAtMost(number) => Condition::AtMost { key, number },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::KeyRange;

    fn every_command() -> LogCommand {
        let pair =
            |key: &'static str, ttl_seconds| Pair { key: key.into(), value: "value".into(), ttl_seconds };
        let swap = |expected: Option<&'static str>, replacement: Option<&'static str>| {
            let (expected, replacement) = (expected.map(Bytes::from), replacement.map(Bytes::from));
            Command::CompareAndSwap(CompareAndSwap { key: "k".into(), expected, replacement, ttl_seconds: 3 })
        };
        let commands = vec![
            Command::Put(pair("a", 0)),
            Command::BatchPut { pairs: vec![pair("a", 1), pair("", 0)] },
            Command::Delete { key: "d".into() },
            Command::BatchDelete { keys: vec!["d".into(), Bytes::new()] },
            Command::DeleteRange { range: KeyRange::new("a", "") },
            Command::RemoveExpired { range: KeyRange::new("a", "b"), expired_by: WallTime(7) },
            Command::Load(Box::new(Load {
                range: KeyRange::new("a", "b"),
                term: Term(1),
                index: Index(2),
                ids: vec![3, 4],
                start_ts: Timestamp(7),
                size: RegionSize { size_bytes: 4, key_count: 5 },
                first_expiry: WallTime(6),
            })),
            Command::Fence { range: KeyRange::new("a", "b"), least_owner: 8, closed: None },
            Command::Fence {
                range: KeyRange::new("a", "b"),
                least_owner: 8,
                closed: Some(Box::new(KeyRange::ALL)),
            },
            Command::Feeds(types::feed::Feeds { revision: 9, list: vec![types::feed::Feed::default()] }),
            // The conversion must not confuse an empty value with a missing one.
            swap(None, Some("")),
            swap(Some(""), None),
            swap(Some("x"), Some("y")),
            Command::Placement(PlacementTxn {
                term: Term(7),
                conditions: vec![
                    Condition::Absent { key: "1".into() },
                    Condition::Equals { key: "2".into(), value: Bytes::new() },
                    Condition::AtMost { key: "3".into(), number: 0 },
                ],
                writes: vec![("1".into(), Some(Bytes::new())), ("2".into(), None)],
            }),
        ];
        let session = Some(SessionStamp {
            client_id: 1,
            sequence: u64::MAX,
            low_water_mark: 0,
            is_part: false,
            holder: 0,
        });
        let requests = commands.into_iter().enumerate();
        let requests = requests
            .map(|(at, command)| Request {
                session: session.filter(|_| at % 2 == 0),
                owner: at as u64,
                command,
            })
            .collect();
        LogCommand {
            version: ClusterVersion::LATEST,
            wall: WallTime(1_700_000_000_000),
            session_horizon: WallTime(1_600_000_000_000),
            forgotten_reset: Some((9, 8)),
            min_commit_ts: types::txn::Timestamp(7),
            requests,
        }
    }

    #[test]
    fn every_command_round_trips() {
        let command = every_command();
        assert_eq!(decode_command(encode_command(command.clone())), Ok(command));
        let empty = LogCommand {
            version: ClusterVersion::OLDEST_STORED,
            wall: WallTime(0),
            session_horizon: WallTime(0),
            forgotten_reset: None,
            min_commit_ts: types::txn::Timestamp::ZERO,
            requests: Vec::new(),
        };
        assert_eq!(decode_command(encode_command(empty.clone())), Ok(empty));
    }

    fn deletions(stamps: impl IntoIterator<Item = Option<SessionStamp>>) -> LogCommand {
        let delete = |session| Request { session, owner: 0, command: Command::Delete { key: "k".into() } };
        let requests = stamps.into_iter().map(delete).collect();
        LogCommand {
            version: ClusterVersion::OLDEST_STORED,
            wall: WallTime(0),
            session_horizon: WallTime(0),
            forgotten_reset: None,
            min_commit_ts: types::txn::Timestamp::ZERO,
            requests,
        }
    }

    #[test]
    fn any_stamp_may_follow_any_other() {
        let numbers = [0, 1, 2, 1 << 31, (1 << 31) + 1, u64::MAX];
        let mut stamps = vec![None];
        for (sequence, low_water_mark) in numbers.iter().flat_map(|a| numbers.map(|b| (*a, b))) {
            for (client_id, is_part, holder) in [(1, false, 0), (1, true, 0), (2, false, 0), (2, false, 7)] {
                stamps.push(Some(SessionStamp { client_id, sequence, low_water_mark, is_part, holder }));
            }
        }
        let command = deletions(stamps.iter().flat_map(|a| stamps.iter().flat_map(|b| [*a, *b])));
        assert_eq!(decode_command(encode_command(command.clone())), Ok(command));
    }

    #[test]
    fn the_next_write_of_a_session_adds_four_bytes() {
        let stamp = |sequence| {
            Some(SessionStamp {
                client_id: 9,
                sequence,
                low_water_mark: sequence - 2,
                is_part: false,
                holder: 0,
            })
        };
        let first = encode_command(deletions([stamp(5)]));
        let both = encode_command(deletions([stamp(5), stamp(6)]));
        assert_eq!(both[first.len()..], [0x1a, 9, 0x22, 3, 0x0a, 1, b'k', 0x48, 2, 0x50, 2]);
        let alone = Bytes::from([&[0x08, 1], &both[first.len()..]].concat());
        assert!(matches!(decode_command(alone), Err(Error::Missing { message: "Request", .. })));
    }

    /// Compares with the bytes that existing logs hold. If they change, the version must change.
    #[test]
    fn bytes_of_version_1() {
        let put = Command::Put(Pair { key: "k".into(), value: "v".into(), ttl_seconds: 5 });
        let session =
            Some(SessionStamp { client_id: 9, sequence: 2, low_water_mark: 1, is_part: false, holder: 0 });
        let requests = vec![Request { session, owner: 0, command: put }];
        let command = LogCommand {
            version: ClusterVersion::OLDEST_STORED,
            wall: WallTime(300),
            session_horizon: WallTime(0),
            forgotten_reset: None,
            min_commit_ts: types::txn::Timestamp::ZERO,
            requests,
        };
        let expected = [
            &[0x08, 1][..],
            &[0x10, 0xac, 0x02],
            &[0x1a, 18],
            &[0x0a, 6, 0x08, 9, 0x10, 2, 0x18, 1],
            &[0x12, 8, 0x0a, 1, b'k', 0x12, 1, b'v', 0x18, 5],
        ];
        assert_eq!(encode_command(command), expected.concat());
    }

    #[test]
    fn keys_and_values_are_slices_of_the_payload() {
        let payload = encode_command(every_command());
        let within = payload.as_ptr_range();
        let command = decode_command(payload).unwrap();
        let Command::Put(pair) = &command.requests[0].command else { panic!("{command:?}") };
        assert!(within.contains(&pair.key.as_ptr()));
        assert!(within.contains(&pair.value.as_ptr()));
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        let version = |version| wire::LogCommand { version, ..wire::LogCommand::default() };
        for number in [0, ClusterVersion::LATEST.0 + 1] {
            let refused =
                Error::UnknownNumber { message: "LogCommand", field: "version", number: number.into() };
            assert_eq!(LogCommand::try_from(version(number)), Err(refused));
        }
        // The only field of this request has an unknown number.
        let unknown = Bytes::from_static(&[0x08, 1, 0x1a, 3, 0xfa, 0x06, 0]);
        assert!(matches!(decode_command(unknown), Err(Error::Missing { message: "Request", .. })));
        let payload = encode_command(every_command());
        let cut = decode_command(payload.slice(..payload.len() - 1));
        assert!(matches!(cut, Err(Error::Undecodable(_))), "{cut:?}");
    }
}
