//! A child process that can be killed, paused and started again, and that does not outlive this one.

use std::{
    cell::{Cell, RefCell},
    fs::File,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::{host::Usage, limits::CLUSTER_WAIT_MAX, wait::poll_for};

/// Runs a program beside a shell that kills their process group when standard input ends. The kernel closes that when this
/// process dies, so even a paused program goes with it.
const WITH_WATCHER: &str = r#"exec 3<&0; (read -r _ <&3; kill -9 0) & exec "$@" 3<&- </dev/null"#;

/// Lines of the log that are shown if a process exits by itself.
const LOG_TAIL_LINES: usize = 10;

/// A command line, and the places of its process.
pub(super) struct Launch {
    pub(super) words: Vec<String>,
    pub(super) address: String,
    pub(super) data_dir: PathBuf,
}

pub(crate) struct Process {
    launch: Launch,
    /// Absent after a stop that was asked for.
    child: RefCell<Option<Child>>,
    /// True from the time that a fault begins to stop or pause it, until it runs again.
    is_held: Cell<bool>,
    /// The usage of its earlier runs, and the last known one of the present run.
    usages: Cell<(Usage, Usage)>,
}

impl Process {
    pub(super) fn new(launch: Launch) -> Result<Process> {
        let process =
            Process { launch, child: RefCell::new(None), is_held: Cell::new(false), usages: Cell::default() };
        process.start()?;
        Ok(process)
    }

    pub(crate) fn address(&self) -> &str {
        &self.launch.address
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.launch.data_dir
    }

    /// Returns false if it has ended, or a fault holds it.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_held.get() && !self.has_ended()
    }

    /// Returns the usage of all its runs.
    pub(crate) fn usage(&self) -> Usage {
        let (earlier, last) = self.usages.get();
        let present =
            self.pid().and_then(|pid| Usage::of(pid.as_raw_nonzero().get().cast_unsigned())).unwrap_or(last);
        self.usages.set((earlier, present));
        earlier.then(present)
    }

    /// Returns the threads of its present run.
    pub(crate) fn threads(&self) -> Vec<(u32, String, Duration)> {
        self.pid()
            .map(|pid| crate::host::threads_of(pid.as_raw_nonzero().get().cast_unsigned()))
            .unwrap_or_default()
    }

    /// Starts the program. It must not be running.
    pub(crate) fn start(&self) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .context("create a store's log file")?;
        let child = Command::new("sh")
            .args(["-c", WITH_WATCHER, "sh"])
            .args(&self.launch.words)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().context("share a store's log file")?)
            .stderr(log)
            // Only this process gets Ctrl-C, and it needs the stores for its report.
            .process_group(0)
            .spawn();
        self.usages.set((self.usage(), Usage::default()));
        self.child.replace(Some(child.context("start a store")?));
        self.is_held.set(false);
        Ok(())
    }

    /// Sends a signal that ends the program, and waits for its end.
    pub(crate) async fn stop(&self, signal: Signal) -> Result<()> {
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

    pub(crate) fn set_paused(&self, is_paused: bool) -> Result<()> {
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
    pub(crate) fn find_exit(&self) -> Option<String> {
        let status = self.child.borrow_mut().as_mut()?.try_wait().ok()?.filter(|_| !self.is_held.get())?;
        let log = std::fs::read(self.log()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        Some(format!("the store at {} has ended ({status}); the end of its log:\n{tail}", self.address()))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(self.pid().context("the store has ended")?, signal).context("signal a store")
    }

    fn has_ended(&self) -> bool {
        self.pid().is_none()
    }

    /// Returns the id of the process, as long as it cannot be that of another one.
    fn pid(&self) -> Option<Pid> {
        let mut child = self.child.borrow_mut();
        let child = child.as_mut()?;
        matches!(child.try_wait(), Ok(None)).then(|| Pid::from_child(child))
    }

    fn log(&self) -> PathBuf {
        self.launch.data_dir.with_extension("log")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Its files are removed next, so it must be gone by then.
        if let (Some(pid), Some(mut child)) = (self.pid(), self.child.take())
            && kill_process_group(pid, Signal::KILL).is_ok()
        {
            child.wait().map(drop).unwrap_or_default();
        }
    }
}
