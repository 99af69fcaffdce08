//! A stand-in for a container engine. A container has a network namespace, a root of its own that it cannot write, and a user
//! without privileges. Its image is `sheaf` beside the programs of this machine.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tests::{Machines, eventually};

use super::{TIMEOUT, shell};

/// The machines that a test needs. Each start of a server takes another one, and so another address.
pub(super) const MACHINE_COUNT: usize = 10;

/// Builds the root in a new mount namespace. Its arguments are the root, the binary, the file of names, and each volume's source,
/// target and mode. `--` and the command follow.
const ENTER: &str = r#"
root=$1
mount -t tmpfs none "$root"
for name in usr bin lib lib64 proc dev sys; do
    if [ -e "/$name" ]; then mkdir "$root/$name" && mount --rbind "/$name" "$root/$name"; fi
done
mkdir "$root/etc" "$root/image"
touch "$root/image/sheaf" "$root/etc/hosts"
mount --bind "$2" "$root/image/sheaf"
mount --bind "$3" "$root/etc/hosts"
echo 'hosts: files' >"$root/etc/nsswitch.conf"
shift 3
while [ "$1" != -- ]; do
    mkdir -p "$root$2"
    mount --bind "$1" "$root$2"
    mount -o "remount,bind,$3" "$root$2"
    shift 3
done
shift
mount -o remount,bind,ro "$root"
exec "$@"
"#;

#[derive(Clone, Debug, Default)]
pub(super) struct Spec {
    pub(super) command: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
    /// The source, the target, and true if it is read-only.
    pub(super) volumes: Vec<(PathBuf, String, bool)>,
    pub(super) user: String,
    pub(super) working_dir: Option<String>,
}

pub(super) struct Engine {
    machines: Machines,
    folder: TempDir,
    /// The machines that servers have had. Jobs run on the first one.
    used_count: usize,
    /// The address of each name.
    names: BTreeMap<String, String>,
}

/// A running container. It ends with this.
pub(super) struct Container {
    spec: Spec,
    machine: usize,
    child: Child,
    log: PathBuf,
}

impl Engine {
    pub(super) fn new(machines: Machines) -> Result<Engine> {
        let engine = Engine { machines, folder: TempDir::new()?, used_count: 1, names: BTreeMap::new() };
        // The test is in a mount namespace of its own, and resolves the same names as the containers.
        shell(engine.folder(), "mkdir root && touch hosts && mount --bind hosts /etc/hosts")?;
        Ok(engine)
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the volume with this name. It is empty at first.
    pub(super) fn volume(&self, name: &str) -> Result<PathBuf> {
        let path = self.folder().join("volumes").join(name);
        fs::create_dir_all(&path)?;
        Ok(path)
    }

    /// Returns a volume that no other container has had.
    pub(super) fn empty_volume(&self) -> Result<PathBuf> {
        Ok(TempDir::new_in(self.folder())?.keep())
    }

    /// Starts a container at a new address.
    pub(super) fn start(&mut self, spec: Spec) -> Result<Container> {
        let (machine, log) = (self.used_count, self.folder().join(format!("{}.log", self.used_count)));
        self.used_count += 1;
        let file = File::create(&log)?;
        let child =
            self.command(&spec, machine, &spec.command)?.stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Container { spec, machine, child, log })
    }

    pub(super) fn host(&self, container: &Container) -> String {
        self.machines.host(container.machine)
    }

    /// Lets a name lead to a container, or nowhere.
    pub(super) fn set_name(&mut self, name: &str, container: Option<&Container>) -> Result<()> {
        match container {
            Some(container) => self.names.insert(name.to_owned(), self.host(container)),
            None => self.names.remove(name),
        };
        let lines: String = self.names.iter().map(|(name, host)| format!("{host} {name}\n")).collect();
        // One write of one length, so that no reader finds the file empty.
        let file = File::options().write(true).open(self.folder().join("hosts"))?;
        Ok(file.write_all_at(format!("{lines:\n<2048}").as_bytes(), 0)?)
    }

    /// Runs a container again and again, until it succeeds. Returns what it has printed.
    pub(super) async fn complete(&self, spec: &Spec) -> Result<String> {
        let mut printed = String::new();
        eventually("a job to complete", TIMEOUT, async || {
            printed = run(self.command(spec, 0, &spec.command)?).await?;
            Ok(())
        })
        .await?;
        Ok(printed)
    }

    /// Runs a further command in a container.
    pub(super) async fn exec(&self, container: &Container, command: &[String]) -> Result<String> {
        run(self.command(&container.spec, container.machine, command)?).await.with_context(|| container.log())
    }

    /// Returns a script that runs its arguments in a container.
    pub(super) fn exec_script(&self, container: &Container) -> Result<String> {
        let command = self.command(&container.spec, container.machine, &[])?;
        let words = [command.get_program()].into_iter().chain(command.get_args());
        let quoted = words.map(|word| format!("'{}' ", word.to_string_lossy().replace('\'', r"'\''")));
        Ok(format!("exec {}\"$@\"", String::from_iter(quoted)))
    }

    /// Asks a container to end, and fails unless it does so with success.
    pub(super) async fn stop(&self, mut container: Container) -> Result<()> {
        kill_process(Pid::from_child(&container.child), Signal::TERM)?;
        eventually("a container to end", TIMEOUT, async || {
            container.child.try_wait()?.map(drop).context("it runs")
        })
        .await?;
        ensure!(container.child.wait()?.success(), "{}", container.log());
        self.machines.unplug(container.machine)
    }

    /// Ends a container as the loss of its machine would.
    pub(super) fn lose(&self, container: Container) -> Result<()> {
        self.machines.unplug(container.machine)
    }

    fn command(&self, spec: &Spec, machine: usize, words: &[String]) -> Result<Command> {
        ensure!(spec.user.parse::<u32>()? != 0, "the container runs as root");
        let (mut command, root) = (self.machines.enter(machine), self.folder().join("root"));
        command.args(["unshare", "--mount", "sh", "-ec", ENTER, "sh"]);
        command.args([root.clone(), tests::binary()?.canonicalize()?, self.folder().join("hosts")]);
        for (source, target, is_read_only) in &spec.volumes {
            command.arg(source).args([target.as_str(), if *is_read_only { "ro" } else { "rw" }]);
        }
        command
            .args(["--", "unshare", "--map-user", &spec.user, "--map-group", &spec.user, "--root"])
            .arg(root);
        command.args([
            "--wd",
            spec.working_dir.as_deref().unwrap_or("/"),
            "env",
            "-i",
            "PATH=/image:/usr/bin:/bin",
        ]);
        command.args(spec.environment.iter().map(|(name, value)| format!("{name}={value}")));
        command.args(words).stdin(Stdio::null());
        Ok(command)
    }
}

async fn run(command: Command) -> Result<String> {
    let ended =
        tokio::time::timeout(TIMEOUT, tokio::process::Command::from(command).kill_on_drop(true).output())
            .await??;
    ensure!(ended.status.success(), "{ended:?}");
    Ok(String::from_utf8(ended.stdout)?)
}

impl Container {
    /// Returns the name of the program that its first process runs.
    pub(super) fn command_name(&self) -> Result<String> {
        Ok(fs::read_to_string(format!("/proc/{}/comm", self.child.id()))?.trim().to_owned())
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
