//! A repository on `rclone serve s3`, which `make s3` installs.

use std::env;

use tempfile::TempDir;
use tokio::net::TcpStream;

use super::*;

const KEY_ID: &str = "the-id-of-the-test";
const SECRET: &str = "the-secret-of-the-test";

/// A server on loopback that keeps the bucket `vault` in a folder. It has a private CA.
struct Server {
    folder: TempDir,
    address: String,
    process: Option<Child>,
    /// The folder of a CA, and of the certificate `bucket`.
    certs: TempDir,
}

impl Server {
    async fn new() -> Result<Server> {
        let mut server = Server {
            folder: TempDir::new()?,
            address: tests::free_address()?,
            process: None,
            certs: TempDir::new()?,
        };
        for line in ["ca", "store bucket --hosts 127.0.0.1"] {
            alone(&format!("cert {line} --dir {}", server.certs.path().display()), 0).await?;
        }
        fs::create_dir(server.folder.path().join("vault"))?;
        server.start().await?;
        Ok(server)
    }

    async fn start(&mut self) -> Result<()> {
        let mut command = Command::new(env::var_os("RCLONE").context("`make s3` runs this test")?);
        command.args([
            "serve",
            "s3",
            "--config",
            "",
            "--addr",
            &self.address,
            "--auth-key",
            &format!("{KEY_ID},{SECRET}"),
        ]);
        command.current_dir(self.certs.path().join("bucket")).args(["--cert", "tls.crt", "--key", "tls.key"]);
        self.process =
            Some(command.arg(self.folder.path()).stderr(Stdio::null()).kill_on_drop(true).spawn()?);
        eventually("the server", TIMEOUT, async || Ok(TcpStream::connect(&self.address).await.map(drop)?))
            .await
    }

    async fn kill(&mut self) -> Result<()> {
        Ok(self.process.take().context("it runs")?.kill().await?)
    }

    fn spawn(&self, cluster: &Cluster, line: &str, secret: &str) -> Result<Child> {
        let [addresses] = cluster_variable(cluster);
        let keys = [("AWS_ACCESS_KEY_ID", KEY_ID.to_owned()), ("AWS_SECRET_ACCESS_KEY", secret.to_owned())];
        let line = format!("backup {line} s3://vault/prod/a --s3-endpoint https://{}", self.address);
        spawn(
            &line,
            &[&keys[..], &[addresses, ("AWS_CA_BUNDLE", format!("{}/ca.crt", self.certs.path().display()))]]
                .concat(),
        )
    }

    async fn run(&self, cluster: &Cluster, line: &str, code: i32) -> Result<Verb> {
        end(self.spawn(cluster, line, SECRET)?, code).await
    }

    fn repository(&self) -> PathBuf {
        self.folder.path().join("vault/prod/a")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_takes_every_verb_and_no_secret_leaves_the_command() -> Result<()> {
    let (mut server, source, target) = (Server::new().await?, filled(3).await?, start(1).await?);
    let refused = end(server.spawn(&source, "create", "a-wrong-secret")?, 1).await?;
    ensure!(refused.error.contains("403") && !refused.error.contains("a-wrong-secret"), "{refused:?}");
    server.run(&source, "create", 0).await?;
    source.client().await?.put(key(7), "changed").await?;
    server.run(&source, "create", 0).await?;
    ensure!(server.run(&source, "list", 0).await?.output.starts_with("2 backups"));
    let before = chunks(server.repository()).len();
    server.run(&source, "prune --keep-last 1 --yes", 0).await?;
    ensure!(chunks(server.repository()).len() < before);
    server.run(&source, "verify", 0).await?;
    server.run(&target, "restore --yes", 0).await?;
    assert_eq!(sum(&target).await?, sum(&source).await?);

    let follower = server.spawn(&source, "follow", SECRET)?;
    eventually("a time to restore", TIMEOUT, async || {
        ensure!(server.run(&source, "list", 0).await?.output.contains("Any time from"));
        Ok(())
    })
    .await?;
    source.client().await?.put("late", "in no backup").await?;
    eventually("the change to be restored", TIMEOUT, async || {
        server.run(&target, "restore --at latest --prefix late --yes", 0).await?;
        ensure!(sum(&target).await? == sum(&source).await?);
        Ok(())
    })
    .await?;
    drop(follower);

    let bundle = source.folder().join("bundle.json");
    end(
        spawn(
            &format!("debug bundle --out {} --yes", bundle.display()),
            &[&cluster_variable(&source)[..], &[("AWS_SECRET_ACCESS_KEY", SECRET.to_owned())]].concat(),
        )?,
        0,
    )
    .await?;
    let shown = server.run(&source, "show -o json", 0).await?.output;
    for text in (0..3).map(|at| source.log(at)).chain([shown, fs::read_to_string(bundle)?]) {
        ensure!(!text.is_empty() && !text.contains(SECRET) && !text.contains(KEY_ID));
    }
    server.kill().await?;
    fs::remove_file(&chunks(server.repository())[0])?;
    server.start().await?;
    ensure!(server.run(&source, "verify", 1).await?.output.contains("is missing"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_resumes_after_the_death_of_its_server_and_outlives_a_restart() -> Result<()> {
    let (mut server, source, target) = (Server::new().await?, filled(1).await?, start(1).await?);
    let failing = server.spawn(&source, "create --rate 1MiB --s3-retry-for 2s", SECRET)?;
    await_chunk(server.repository()).await?;
    server.kill().await?;
    ensure!(end(failing, 1).await?.error.contains("could not write chunks/"));

    server.start().await?;
    let kept_count = chunks(server.repository()).len();
    let resumed = server.spawn(&source, "create --rate 2MiB", SECRET)?;
    eventually("a further chunk", TIMEOUT, async || {
        chunks(server.repository()).get(kept_count).map(drop).context("none")
    })
    .await?;
    server.kill().await?;
    server.start().await?;
    ensure!(end(resumed, 0).await?.output.contains("resumed"));
    server.run(&target, "restore --yes", 0).await?;
    assert_eq!(sum(&target).await?, sum(&source).await?);
    Ok(())
}
