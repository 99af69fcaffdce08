//! A child process that can be killed, paused and started again.

use std::{
    cell::{Cell, RefCell},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use super::{Child, Launch, log_tail};
use crate::{host::Usage, limits::CLUSTER_WAIT_MAX, wait::poll_for};

/// Lines of the log that are shown if a process exits by itself.
const LOG_TAIL_LINES: usize = 10;

/// A program, over all its runs.
pub struct Process {
    command: RefCell<Command>,
    address: String,
    data_dir: PathBuf,
    /// Absent after a stop that was asked for.
    child: RefCell<Option<Child>>,
    /// True from the time that a fault begins to stop or pause it, until it runs again.
    is_held: Cell<bool>,
    /// The usage of its earlier runs, and the last known one of the present run.
    usages: Cell<(Usage, Usage)>,
}

impl Process {
    /// Starts the first run.
    pub fn new(Launch { command, address, data_dir }: Launch) -> Result<Process> {
        let process = Process {
            command: RefCell::new(command),
            address,
            data_dir,
            child: RefCell::new(None),
            is_held: Cell::new(false),
            usages: Cell::default(),
        };
        process.start()?;
        Ok(process)
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns false if it has ended, or a fault holds it.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_held.get() && !self.has_ended()
    }

    /// Returns the usage of all its runs.
    pub(crate) fn usage(&self) -> Usage {
        let (earlier, last) = self.usages.get();
        let present = self.pid().and_then(Usage::of).unwrap_or(last);
        self.usages.set((earlier, present));
        earlier.then(present)
    }

    /// Returns the threads of its present run.
    pub(crate) fn threads(&self) -> Vec<(u32, String, Duration)> {
        self.pid().map(crate::host::threads_of).unwrap_or_default()
    }

    /// Starts the program. It must not be running.
    pub fn start(&self) -> Result<()> {
        let child = Child::start(&mut self.command.borrow_mut(), &self.log())?;
        self.usages.set((self.usage(), Usage::default()));
        self.child.replace(Some(child));
        self.is_held.set(false);
        Ok(())
    }

    /// Sends a signal that ends the program, and waits for its end.
    pub async fn stop(&self, signal: Signal) -> Result<()> {
        self.usage();
        self.signal(signal)?;
        self.is_held.set(true);
        poll_for(CLUSTER_WAIT_MAX, async || {
            ensure!(self.has_ended(), "the store does not stop");
            Ok(())
        })
        .await?;
        self.child.take();
        Ok(())
    }

    pub fn set_paused(&self, is_paused: bool) -> Result<()> {
        self.signal(if is_paused { Signal::STOP } else { Signal::CONT })?;
        self.is_held.set(is_paused);
        Ok(())
    }

    /// Lets the program run, whatever has happened to it. One that is paused or stopping is killed first.
    pub(crate) async fn restore(&self) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        if !self.has_ended() {
            self.stop(Signal::KILL).await?;
        }
        self.start()
    }

    /// Returns the way in which the program has ended by itself, with the end of its log.
    pub fn find_exit(&self) -> Option<String> {
        let (status, tail) = (self.exit_status()?, log_tail(&self.log(), LOG_TAIL_LINES));
        Some(format!("the store at {} has exited ({status}); the end of its log:\n{tail}", self.address()))
    }

    /// Returns the exit status of a program that has ended without a call of [`Process::stop`].
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.child.borrow_mut().as_mut()?.try_wait().ok()?.filter(|_| !self.is_held.get())
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        self.child.borrow().as_ref().context("the store has exited")?.signal(signal)
    }

    fn has_ended(&self) -> bool {
        self.pid().is_none()
    }

    /// Returns the id of the process, as long as it cannot be that of another one.
    pub fn pid(&self) -> Option<u32> {
        let mut child = self.child.borrow_mut();
        let child = child.as_mut()?;
        matches!(child.try_wait(), Ok(None)).then(|| child.id())
    }

    /// Returns the file with the output of all its runs.
    pub fn log(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }
}
