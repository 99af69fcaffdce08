//! The addresses of names. A lookup takes the resolver's own time, and outlives its caller. Meanwhile the last answer serves: an
//! address proves no identity, so an outdated one costs only an attempt.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// The wait for a new answer if there is an earlier one. A sound resolver needs less.
const FRESH_WAIT: Duration = Duration::from_millis(100);

/// The time from which a lookup is worth a warning.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The most names that are remembered: more than a cluster has.
const NAMES_MAX: usize = 4_096;

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Name {
    known: Option<Vec<SocketAddr>>,
    /// The last lookup. All callers share it while it runs.
    lookup: Option<watch::Receiver<Option<Answer>>>,
    /// True if the log has named a slow or failed lookup, and no good one has followed.
    is_troubled: bool,
}

/// Returns the addresses of `host:port`. Time limits belong behind this call.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => resolve_by(address, |name| Ok(name.to_socket_addrs()?.collect())).await,
    }
}

async fn resolve_by(
    address: &str,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let (known, mut lookup) = {
        let mut names = NAMES.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        let name = names.entry(address.to_owned()).or_default();
        name.lookup.take_if(|lookup| lookup.borrow().is_some() || lookup.has_changed().is_err());
        (name.known.clone(), name.lookup.get_or_insert_with(|| begin(address.to_owned(), look_up)).clone())
    };
    let answer = async {
        let answer = lookup.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
        let failed = |error: Arc<io::Error>| io::Error::new(error.kind(), error);
        answer.expect("the wait has ended with an answer").map_err(failed)
    };
    match known {
        Some(known) => Ok(timeout(FRESH_WAIT, answer).await.ok().and_then(Result::ok).unwrap_or(known)),
        None => answer.await,
    }
}

fn begin(
    address: String,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> watch::Receiver<Option<Answer>> {
    let (sender, receiver) = watch::channel(None);
    spawn_blocking(move || {
        let began = Instant::now();
        let answer = look_up(&address).map_err(Arc::new);
        let trouble = match &answer {
            Ok(_) if began.elapsed() < SLOW_AFTER => None,
            Ok(_) => Some(format!("takes {:.1} s", began.elapsed().as_secs_f64())),
            Err(error) => Some(format!("fails: {error}")),
        };
        let was_troubled = NAMES.lock().get_mut(&address).is_none_or(|name| {
            name.known = answer.clone().ok().or_else(|| name.known.take());
            std::mem::replace(&mut name.is_troubled, trouble.is_some())
        });
        if let Some(trouble) = trouble.filter(|_| !was_troubled) {
            tracing::warn!(address, "the lookup of a name {trouble}");
        }
        sender.send_replace(Some(answer));
    });
    receiver
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn at(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    #[tokio::test]
    async fn a_late_answer_is_kept_and_serves_while_the_resolver_is_silent_or_fails() {
        const NAME: &str = "late.test:1";
        let held = || {
            let (answer, asked) = mpsc::channel();
            (answer, move |_: &str| asked.recv().unwrap())
        };
        let (answer, first) = held();
        assert!(timeout(2 * FRESH_WAIT, resolve_by(NAME, first)).await.is_err(), "nothing is known yet");
        let joined = resolve_by(NAME, |_| panic!("a lookup runs already"));
        let (joined, _) = tokio::join!(biased; joined, async { answer.send(Ok(at(1))) });
        assert_eq!(joined.unwrap(), at(1));

        let (answer, second) = held();
        assert_eq!(resolve_by(NAME, second).await.unwrap(), at(1));
        answer.send(Err(io::ErrorKind::TimedOut.into())).unwrap();
        assert_eq!(resolve_by(NAME, |_| Err(io::ErrorKind::NotFound.into())).await.unwrap(), at(1));
    }

    #[tokio::test]
    async fn a_name_that_never_had_an_address_fails_with_the_cause() {
        let error = resolve_by("none.test:1", |_| Err(io::Error::other("no such name"))).await.unwrap_err();
        assert_eq!(error.to_string(), "no such name");
    }
}
