//! A proxy in front of one store that can lose a write, or serve a stale read.
//!
//! It replaces bytes in the frames of HTTP/2 by as many others, so it needs to know no message. It puts its own address in the
//! place of the store's, so that all connections of a client pass through it.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of the stamp with which `--verify` begins each value, such as `@5f3a9c-00000042`.
const STAMP_BYTES: usize = 16;

/// The number of the write that is lost, and the least number of a value in whose place a stale one is served.
const VICTIM: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    None,
    /// One put goes to a key outside of the prefix, and its acknowledgement to the client.
    LosesWrite,
    /// One get is answered with the first value that any get has found.
    ServesStaleRead,
}

struct State {
    /// It becomes `None` when it has struck.
    defect: Defect,
    first_found: Option<Vec<u8>>,
    store: String,
    own: String,
}

/// Starts a proxy, and returns its address. It ends with the set of tasks.
pub(super) async fn start(store: &str, defect: Defect, tasks: &mut JoinSet<Result<()>>) -> Result<String> {
    let own = tests::free_address()?;
    ensure!(own.len() == store.len(), "{own} cannot replace {store}");
    let (listener, store) = (TcpListener::bind(&own).await?, store.to_owned());
    let state =
        Arc::new(Mutex::new(State { defect, first_found: None, store: store.clone(), own: own.clone() }));
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (client, _) = listener.accept().await?;
            connections.spawn(relay(client, TcpStream::connect(&store).await?, state.clone()));
        }
    });
    Ok(own)
}

async fn relay(mut client: TcpStream, mut store: TcpStream, state: Arc<Mutex<State>>) -> Result<()> {
    [&client, &store].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    let mut first = [0; PREFACE.len()];
    client.read_exact(&mut first).await?;
    store.write_all(&first).await?;
    if first != *PREFACE {
        return Ok(tokio::io::copy_bidirectional(&mut client, &mut store).await.map(drop)?);
    }
    let ((from_client, to_client), (from_store, to_store)) = (client.split(), store.split());
    let requests =
        pass(from_client, to_store, |frame| state.lock().expect("no task panics").on_request(frame));
    let answers = pass(from_store, to_client, |frame| state.lock().expect("no task panics").on_answer(frame));
    tokio::try_join!(requests, answers).map(drop)
}

async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    change: impl Fn(&mut [u8]),
) -> Result<()> {
    loop {
        let mut frame = vec![0; 9];
        from.read_exact(&mut frame).await?;
        frame.resize(9 + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
        from.read_exact(&mut frame[9..]).await?;
        change(&mut frame[9..]);
        to.write_all(&frame).await?;
    }
}

impl State {
    fn on_request(&mut self, frame: &mut [u8]) {
        if self.defect == Defect::LosesWrite && find_stamp(frame).is_some_and(|(_, number)| number == VICTIM)
        {
            replace(frame, b"bench/", b"ditch/");
            self.defect = Defect::None;
        }
    }

    fn on_answer(&mut self, frame: &mut [u8]) {
        replace(frame, self.store.as_bytes(), self.own.as_bytes());
        if let Some((at, number)) = find_stamp(frame).filter(|_| self.defect == Defect::ServesStaleRead) {
            let stamp = &mut frame[at..at + STAMP_BYTES];
            let first = self.first_found.get_or_insert_with(|| stamp.to_vec());
            if number >= VICTIM {
                stamp.copy_from_slice(first);
                self.defect = Defect::None;
            }
        }
    }
}

/// Returns the place and the number of the first stamp.
fn find_stamp(frame: &[u8]) -> Option<(usize, u32)> {
    frame.windows(STAMP_BYTES).enumerate().find_map(|(at, bytes)| {
        let (_, number) = str::from_utf8(bytes)
            .ok()?
            .strip_prefix('@')?
            .split_once('-')
            .filter(|(mark, _)| mark.len() == 6)?;
        Some((at, number.parse().ok()?))
    })
}

fn replace(frame: &mut [u8], old: &[u8], new: &[u8]) {
    while let Some(at) = frame.windows(old.len()).position(|bytes| bytes == old) {
        frame[at..at + new.len()].copy_from_slice(new);
    }
}
