//! Standard output for a command that must be able to end while its reader does not read. A thread of its own does the waiting.

use std::{
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    sync::mpsc,
};

use futures::channel::oneshot;
use serde_json::Value;

use crate::{Code, Failure, Result};

/// The bytes that a pipe takes whole or not at all, so that the end of the process cuts no line of up to this length.
const PIPE_WRITE_BYTES_MAX: usize = 4_096;

type Job = (Vec<String>, oneshot::Sender<io::Result<()>>);

pub(super) struct Printer {
    jobs: mpsc::Sender<Job>,
    last: Option<oneshot::Receiver<io::Result<()>>>,
}

impl Printer {
    pub(super) fn start() -> Result<Printer> {
        // A descriptor of its own, because a thread that waits with the lock of `Stdout` would hold up the exit.
        let mut out = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(|error| failure(&error))?);
        let (jobs, queue) = mpsc::channel::<Job>();
        let work =
            move || queue.into_iter().for_each(|(lines, done)| drop(done.send(write(&mut out, &lines))));
        std::thread::Builder::new().spawn(work).map_err(|error| failure(&error))?;
        Ok(Printer { jobs, last: None })
    }

    /// Prints lines, and waits like [`Printer::finish`]. They are printed even if the future is dropped.
    pub(super) async fn print(&mut self, lines: impl Iterator<Item = Value>) -> Result<bool> {
        let (done, last) = oneshot::channel();
        self.jobs.send((lines.map(|line| format!("{line}\n")).collect(), done)).expect("the thread waits");
        self.last = Some(last);
        self.finish().await
    }

    /// Waits for the last lines. Returns false if the reader has gone away (`| head`), which is no failure.
    pub(super) async fn finish(&mut self) -> Result<bool> {
        let Some(last) = &mut self.last else { return Ok(true) };
        let written = last.await.expect("the thread answers every job");
        self.last = None;
        match written {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(failure(&error)),
            written => Ok(written.is_ok()),
        }
    }
}

fn write(out: &mut File, lines: &[String]) -> io::Result<()> {
    // It writes its buffer before a line that does not fit, and a longer line directly.
    let mut out = io::BufWriter::with_capacity(PIPE_WRITE_BYTES_MAX, out);
    lines.iter().try_for_each(|line| out.write_all(line.as_bytes()))?;
    out.flush()
}

fn failure(error: &io::Error) -> Failure {
    Failure::new(Code::Failed, "could not print the changes").because(error)
}
