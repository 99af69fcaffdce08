//! The time for which a client waits. A long request is answered with its progress before its client times out.

use std::time::Duration;

use store::Responder;
use tokio::sync::oneshot;
use tonic::metadata::MetadataMap;
use types::Token;

/// An answer with the state of the region that it shows.
type Answered<T> = (store::Result<T>, Option<Token>);

/// Returns a responder for a call, and the receiver of its answer. When the client leaves, the receiver is dropped with the call,
/// and the store notices it by that.
pub(crate) fn responder<T: Send + 'static>() -> (Responder<T>, oneshot::Receiver<Answered<T>>) {
    let (sender, receiver) = oneshot::channel();
    let answer = |sender: oneshot::Sender<_>, result, token| drop(sender.send((result, token)));
    (Responder::for_client(sender, oneshot::Sender::is_closed, answer), receiver)
}

/// Returns the time after which the client cancels the call, if it names one.
pub(crate) fn timeout_of(metadata: &MetadataMap) -> Option<Duration> {
    metadata.get("grpc-timeout").and_then(|value| value.to_str().ok()).and_then(timeout_from)
}

/// Returns the time after which an answer should leave: three quarters of the client's timeout, at most `longest`.
pub(crate) fn time_of(metadata: &MetadataMap, longest: Duration) -> Duration {
    timeout_of(metadata).map_or(longest, |time| longest.min(time / 4 * 3))
}

/// Parses the value of gRPC's header: up to eight digits and a unit.
fn timeout_from(text: &str) -> Option<Duration> {
    let (at, unit) = text.char_indices().next_back()?;
    let digits = &text[..at];
    let is_number = (1..=8).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse().ok().filter(|_| is_number)?;
    match unit {
        'H' => Some(Duration::from_secs(number * 3_600)),
        'M' => Some(Duration::from_secs(number * 60)),
        'S' => Some(Duration::from_secs(number)),
        'm' => Some(Duration::from_millis(number)),
        'u' => Some(Duration::from_micros(number)),
        'n' => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_secs(60);

    fn time(text: &str) -> Duration {
        let mut metadata = MetadataMap::new();
        if let Ok(value) = text.parse() {
            metadata.insert("grpc-timeout", value);
        }
        time_of(&metadata, LONGEST)
    }

    #[test]
    fn a_client_is_answered_while_it_waits() {
        assert_eq!(time_of(&MetadataMap::new(), LONGEST), LONGEST);
        let cases = [("3S", 2_250), ("400m", 300), ("2999999u", 2_249), ("99999999n", 74), ("4M", 60_000)];
        for (text, millis) in cases {
            assert_eq!(time(text).as_millis(), millis, "{text}");
        }
        for nonsense in ["", "S", "3", "3X", "-3S", "+3S", "123456789S", "3.5S", "3ü"] {
            assert_eq!(time(nonsense), LONGEST, "{nonsense}");
        }
    }
}
