//! The beginning of a connection, which shows its caller.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use net::{Accepted, Chain, Credentials, Flaw, Stream};
use telemetry::names;
use tokio::{
    io::{self, AsyncWriteExt},
    net::TcpStream,
    runtime::Handle,
    task::JoinSet,
};

use crate::{
    access::{Caller, Proof, prove_local_user},
    state::State,
};

/// The first byte of a TLS handshake. No request of HTTP begins with it.
const TLS_FIRST_BYTE: u8 = 0x16;

/// The life of a connection without a role: enough for a health check, or to learn why it is refused.
const STRANGER_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct Greeted {
    pub(super) stream: Box<dyn Stream>,
    pub(super) caller: Arc<Caller>,
    pub(super) chain: Chain,
}

/// Finds out who calls. `None`: the connection is of no use. TLS handshakes run on `handshakes`, so that a thousand of them
/// delay no established connection.
pub(super) async fn greet(
    state: &State,
    handshakes: &Handle,
    mut stream: TcpStream,
    address: SocketAddr,
) -> Option<Greeted> {
    let caller = |proof| {
        let caller = Caller::new(Arc::clone(&state.access), address, proof);
        caller.certificate().into_iter().for_each(|certificate| state.access.note(certificate));
        Arc::new(caller)
    };
    let refuse = |flaw: Flaw| caller(Proof::Lacking(flaw.clone())).refuse("handshake", flaw.kind, flaw.text);
    let plain = |stream, proof| {
        Some(Greeted { stream: Box::new(stream), caller: caller(proof), chain: Chain::default() })
    };
    let mut first = [0];
    net::limit_buffering(&stream).ok()?;
    stream.peek(&mut first).await.ok()?;
    let tls = match (state.credentials.tls(), first == [TLS_FIRST_BYTE]) {
        (Some(tls), true) => Arc::clone(tls),
        (None, false) if matches!(state.credentials, Credentials::Insecure) => {
            return plain(stream, Proof::NotNeeded);
        }
        (None, false) => {
            let proof = prove_local_user(&(&stream).into())?;
            return plain(stream, proof);
        }
        (Some(_), false) => {
            let text = "the store speaks TLS, and the caller plaintext: connect with a certificate (--certs)";
            return plain(stream, Proof::Lacking(Flaw::new("plaintext", text)));
        }
        (None, true) => {
            refuse(Flaw::new(
                "unexpected_tls",
                "the caller speaks TLS, and the store plaintext: start it with --certs",
            ));
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.ok()?;
            // To close with unread bytes would reset the connection before the caller has the answer.
            drop(io::copy(&mut stream, &mut io::sink()).await);
            return None;
        }
    };
    // Dropping the set cancels the handshake.
    let mut task = JoinSet::new();
    task.spawn_on(
        async move { tls.accept(stream).await.map(|accepted| (tls.verify(&accepted.chain), accepted)) },
        handshakes,
    );
    let accepted = task.join_next().await?.ok()?;
    let (verified, Accepted { stream, chain, is_resumed }) =
        accepted.map_err(|error| Flaw::of_handshake(&error).map(refuse)).ok()?;
    metrics::counter!(names::TLS_HANDSHAKES, "kind" => if is_resumed { "resumed" } else { "full" })
        .increment(1);
    Some(Greeted { stream, caller: caller(verified.map_or_else(Proof::Lacking, Proof::Verified)), chain })
}

/// Returns when a caller is no longer entitled to its connection.
pub(super) async fn lapsed(state: &State, caller: &Caller, chain: &Chain) {
    let unwelcome = async {
        match state.credentials.tls() {
            _ if !caller.is_welcome() => tokio::time::sleep(STRANGER_TIME_MAX).await,
            Some(tls) => tls.distrusted(chain).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = caller.rights_changed(), if caller.certificate().is_some() => {}
        () = unwelcome => {}
    }
}
