//! A child process that does not outlive this one.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::Path,
    process::{self, Command, ExitStatus, Stdio},
};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A script that kills its process group when standard input ends. The kernel closes that when this process dies. It then
/// also sends `SIGHUP` to a group with a paused program, which would end the shell too early.
const WATCHER: &str = "trap '' HUP; read -r _; kill -9 0";

/// One run of a program. The program ends when this value is dropped or this process dies, even if it is paused.
pub struct Child {
    program: process::Child,
    watcher: process::Child,
    /// True once the system may give the program's id to another process.
    is_reaped: bool,
}

impl Child {
    /// Starts a program, and appends its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Result<Child> {
        let log = File::options().create(true).append(true).open(log).context("create a store's log file")?;
        command.stdin(Stdio::null()).stdout(log.try_clone().context("share a store's log file")?).stderr(log);
        let watcher = Command::new("/bin/sh")
            .args(["-c", WATCHER])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Only this process gets Ctrl-C, because it may need the stores for a report.
            .process_group(0)
            .spawn()
            .context("start /bin/sh")?;
        let program = command.process_group(watcher.id().cast_signed()).spawn().context("start a store")?;
        Ok(Child { program, watcher, is_reaped: false })
    }

    #[must_use]
    pub fn id(&self) -> u32 {
        self.program.id()
    }

    /// Sends a signal to the program, unless it has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        if self.is_reaped {
            return Ok(());
        }
        kill_process(Pid::from_child(&self.program), signal).context("signal a store")
    }

    /// Returns the exit status of the program, if it has ended.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        let status = self.program.try_wait()?;
        self.is_reaped = status.is_some();
        Ok(status)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // The caller may remove the program's files next, so the program must be gone by then.
        if kill_process_group(Pid::from_child(&self.watcher), Signal::KILL).is_ok() {
            drop(self.program.wait());
            drop(self.watcher.wait());
        }
    }
}

/// Returns the last lines of a log file.
#[must_use]
pub fn log_tail(log: &Path, line_count: usize) -> String {
    let log = fs::read(log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(line_count)..].join("\n")
}
