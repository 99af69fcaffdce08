//! Machines in network namespaces, with links that a test can break one by one.
//!
//! The test runs itself once more in namespaces of its own, so it needs no privileges and changes nothing outside. It needs
//! Linux with user namespaces, iproute2 and util-linux.

use std::{env, process::Command, thread};

use anyhow::{Context, Result, ensure};

use crate::Options;

/// The variable that tells a test that it runs in its namespaces.
const INSIDE: &str = "TEST_IN_NAMESPACES";
const PORT: u16 = 20160;

/// One machine for each store, all on one bridge. The test reaches each of them at all times.
pub struct Machines {
    count: usize,
}

impl Machines {
    /// Runs `test` with `count` machines. The caller is the thread of a test, and does nothing else.
    pub fn run(count: usize, test: impl AsyncFnOnce(Machines) -> Result<()>) -> Result<()> {
        if env::var_os(INSIDE).is_some() {
            let machines = Machines::build(count)?;
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            return runtime.block_on(test(machines));
        }
        let name = thread::current().name().context("a test has a name")?.to_owned();
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net", "--mount"]).arg(env::current_exe()?);
        let ended = command
            .args(["--exact", &name, "--nocapture", "--quiet"])
            .env(INSIDE, "1")
            .output()
            .context("run unshare")?;
        let [output, error] = [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.contains("test result: ok. 1 passed"), "in its namespaces:\n{output}{error}");
        // CI adds up the results, and must not count this test twice.
        output.lines().filter(|line| !line.starts_with("test result")).for_each(|line| println!("{line}"));
        Ok(())
    }

    fn build(count: usize) -> Result<Machines> {
        shell("mount -t tmpfs none /run && ip link set lo up && ip link add name hub type bridge")?;
        shell("ip address add 10.77.0.254/24 dev hub && ip link set hub up")?;
        for number in 1..=count {
            let name = format!("store-{number}");
            shell(&format!(
                "ip netns add {name} && ip link add name {name} type veth peer name wire netns {name}"
            ))?;
            shell(&format!("ip link set {name} master hub up"))?;
            for words in [
                "link set lo up",
                &format!("address add {}/24 dev wire", host(number - 1)),
                "link set wire up",
            ] {
                ip(number - 1, words)?;
            }
        }
        Ok(Machines { count })
    }

    /// Returns the options of a cluster with a store on each machine.
    #[must_use]
    pub fn options(&self) -> Options {
        let enter = r#"exec nsenter --net="/run/netns/$(basename "$DATA_DIR")" "$@""#;
        Options {
            stores: self.count,
            addresses: (0..self.count).map(|at| format!("{}:{PORT}", host(at))).collect(),
            launcher: ["sh", "-c", enter, "sh"].map(String::from).into(),
            configuration: "insecure = true\n".to_owned(),
            ..Options::default()
        }
    }

    /// Returns the IP address of a machine.
    #[must_use]
    pub fn host(&self, at: usize) -> String {
        host(at)
    }

    /// Returns a command that runs its arguments on a machine.
    #[must_use]
    pub fn enter(&self, at: usize) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/store-{}", at + 1));
        command
    }

    /// Takes a machine off the network, so that it does not even refuse a connection.
    pub fn unplug(&self, at: usize) -> Result<()> {
        ip(at, "link set wire down")
    }

    /// Lets a machine's port drop packets above 1,400 bytes without a word. The test's own packets become small enough.
    pub fn drop_large_packets(&self, at: usize) -> Result<()> {
        // Otherwise the system passes whole runs of packets as one, whatever their size.
        (0..self.count).try_for_each(|at| ip(at, "link set wire gso_max_segs 1"))?;
        shell(&format!("ip link set store-{} mtu 1400", at + 1))
    }

    /// Keeps the test's connections, from now on, clear of a later [`Machines::drop_large_packets`].
    pub fn keep_own_packets_small(&self) -> Result<()> {
        shell("ip link set hub mtu 1400")
    }

    /// Limits the bytes that a machine receives.
    pub fn narrow(&self, at: usize, megabits: u32) -> Result<()> {
        shell(&shaping(&format!("store-{}", at + 1), megabits))
    }

    /// Limits the bytes that a machine sends.
    pub fn narrow_uplink(&self, at: usize, megabits: u32) -> Result<()> {
        shell_on(at, &shaping("wire", megabits))
    }

    /// Limits the bytes between the test and its commands.
    pub fn narrow_loopback(&self, megabits: u32) -> Result<()> {
        shell(&format!("ip link set lo mtu 1500 && {}", shaping("lo", megabits)))
    }

    /// Returns the bytes that a machine has received and sent.
    pub fn traffic(&self, at: usize) -> Result<[u64; 2]> {
        let table = String::from_utf8(self.enter(at).args(["cat", "/proc/net/dev"]).output()?.stdout)?;
        let counts: Vec<_> = table.split_once("wire:").context("no wire")?.1.split_whitespace().collect();
        Ok([counts[0].parse()?, counts[8].parse()?])
    }

    /// Lets the test and its processes ask only a name server on its own loopback interface.
    pub fn use_own_name_server(&self) -> Result<()> {
        shell(
            "echo 'nameserver 127.0.0.1' >/run/resolv.conf && echo 'hosts: files dns' >/run/nsswitch.conf",
        )?;
        shell(
            "mount --bind /run/resolv.conf /etc/resolv.conf && mount --bind /run/nsswitch.conf /etc/nsswitch.conf",
        )
    }

    /// Drops the packets that one machine sends to the store on another one, or lets them pass again. Connections that the
    /// other store opens go on working, as behind a firewall.
    pub fn set_blocked(&self, from: usize, to: usize, is_blocked: bool) -> Result<()> {
        let verb = if is_blocked { "add" } else { "delete" };
        // TCP goes by its number, because a bare system has no /etc/protocols.
        ip(from, &format!("rule {verb} to {} ipproto 6 dport {PORT} blackhole", host(to)))
    }
}

fn host(at: usize) -> String {
    format!("10.77.0.{}", at + 1)
}

fn ip(at: usize, words: &str) -> Result<()> {
    shell_on(at, &format!("ip {words}"))
}

fn shaping(device: &str, megabits: u32) -> String {
    format!("tc qdisc replace dev {device} root tbf rate {megabits}mbit burst 32k latency 50ms")
}

fn shell_on(at: usize, line: &str) -> Result<()> {
    shell(&format!("nsenter --net=/run/netns/store-{} {line}", at + 1))
}

fn shell(line: &str) -> Result<()> {
    // Only root has `ip` in its path on some systems.
    let ended = Command::new("sh").args(["-c", &format!("PATH=$PATH:/usr/sbin:/sbin; {line}")]).output()?;
    ensure!(ended.status.success(), "{line}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(())
}
