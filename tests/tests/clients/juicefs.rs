//! JuiceFS with its metadata in Sheaf. `make juicefs` runs these tests, with the `juicefs` on the `PATH`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tests::{Cluster, eventually};
use tokio::{process::Command, task::spawn_blocking, time::timeout};

use crate::transactions::start;

const TIMEOUT: Duration = Duration::from_secs(300);

/// A file system `vol` with its objects in a folder.
struct Volume {
    cluster: Cluster,
    url: String,
}

impl Volume {
    async fn format() -> Result<Volume> {
        Command::new("juicefs").arg("version").output().await.context("juicefs is not on the PATH")?;
        let cluster = start(3).await?;
        let volume = Volume { url: format!("tikv://{}/vol", cluster.addresses().join(",")), cluster };
        volume.run("format --storage file --bucket {}/objects --trash-days 0 URL vol").await?;
        Ok(volume)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.folder().join(name)
    }

    /// In `line`, `URL` stands for the metadata, and `{}` for the test's folder.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("URL", &self.url).replace("{}", &self.cluster.folder().display().to_string());
        let mut command = Command::new("juicefs");
        command
            .arg("--no-agent")
            .args(line.split(' '))
            .env("vol", &self.url)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str) -> Result<String> {
        let ended = timeout(TIMEOUT, self.command(line).output()).await.context(line.to_owned())??;
        ensure!(ended.status.success(), "{line}: {}", String::from_utf8_lossy(&ended.stderr));
        Ok(String::from_utf8(ended.stdout)?)
    }

    async fn split(&self) -> Result<()> {
        self.cluster.sheaf("region split 2 --parts 8 --yes", 0).await.map(drop)
    }
}

fn write_files(folder: &Path) -> Result<()> {
    for at in 0..60 {
        fs::create_dir_all(folder.join(format!("{}", at % 6)))?;
        fs::write(folder.join(format!("{}/{at}", at % 6)), at.to_string().repeat(100 * at))?;
    }
    Ok(())
}

fn compare_files(folder: &Path) -> Result<()> {
    for at in 0..60 {
        ensure!(
            fs::read_to_string(folder.join(format!("{}/{at}", at % 6)))? == at.to_string().repeat(100 * at)
        );
    }
    Ok(())
}

fn count_inodes(dump: &Path) -> Result<usize> {
    Ok(fs::read_to_string(dump)?.matches("\"attr\"").count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_commands_work_over_split_regions() -> Result<()> {
    let volume = Volume::format().await?;
    write_files(&volume.path("in"))?;
    volume.run("sync {}/in/ jfs://vol/files/").await?;
    volume.split().await?;
    volume.run("dump URL {}/before.json").await?;
    volume.run("mdtest URL /test --threads 4 --dirs 2 --depth 1 --files 50").await?;
    volume.run("sync jfs://vol/files/ {}/out/").await?;
    compare_files(&volume.path("out"))?;
    for line in [
        "fsck URL",
        "gc --delete URL",
        "dump URL {}/after.json",
        "load URL2 {}/after.json",
        "dump URL2 {}/copy.json",
    ] {
        volume.run(line).await?;
    }
    let [before, after, copy] =
        ["before", "after", "copy"].map(|name| count_inodes(&volume.path(&format!("{name}.json"))));
    // Four threads write 50 files into each of three folders, which lie in two more.
    let after = after?;
    assert_eq!((after - before?, copy?), (4 * 50 * 3 + 3 + 2, after));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mount_survives_the_kill_of_each_store() -> Result<()> {
    let mut volume = Volume::format().await?;
    let point = volume.path("mount");
    let line = "mount URL {}/mount --no-usage-report --cache-dir memory --metrics 127.0.0.1:0 --attr-cache 0 --entry-cache 0";
    let mut mount = volume.command(line).stderr(Stdio::null()).spawn()?;
    let worked = async {
        eventually("the mount", TIMEOUT, async || Ok(fs::metadata(point.join(".config")).map(drop)?)).await?;
        for at in 0..3 {
            let folder = point.join(at.to_string());
            let writing = spawn_blocking(move || write_files(&folder));
            volume.cluster.kill(at)?;
            writing.await??;
            volume.cluster.spawn(at)?;
            if at == 0 {
                volume.split().await?;
            }
            volume.cluster.whole(3).await?;
        }
        (0..3).try_for_each(|at| compare_files(&point.join(at.to_string())))
    };
    let worked = Box::pin(worked).await;
    volume.run("umount --force {}/mount").await?;
    timeout(TIMEOUT, mount.wait()).await??;
    worked?;
    volume.run("fsck URL").await.map(drop)
}
