//! Certificates that are wrong, foreign, or replaced while the cluster works.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Command,
};

use anyhow::{Result, ensure};
use tests::{Cluster, Load, Options, Verb, eventually};

use super::{TIMEOUT, noted, start};

/// Makes a certificate as a company would: by another tool, with RSA, and with the subject alone.
fn openssl(cluster: &Cluster, name: &str, subject: &str, signer: &str) -> Result<()> {
    fs::create_dir(cluster.certs(name))?;
    fs::copy(cluster.certs("ca.crt"), cluster.certs(name).join("ca.crt"))?;
    let line =
        format!("req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj {subject} {signer}");
    let made =
        Command::new("openssl").args(line.split_whitespace()).current_dir(cluster.certs(name)).output()?;
    ensure!(made.status.success(), "{made:?}");
    Ok(())
}

async fn fails_with(line: &str, code: i32, words: &str) -> Result<()> {
    let ended = Verb::run(&line.split(' ').collect::<Vec<_>>()).await?;
    ensure!(ended.code == Some(code) && format!("{ended:?}").contains(words), "{line}: {ended:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_name_the_flaw_of_a_connection() -> Result<()> {
    let cluster = start(1).await?;
    cluster.cert("operator expired --valid-for 0s")?;
    openssl(&cluster, "self-signed", "/CN=eve/OU=sheaf:operator", "")?;
    let by_company =
        "-CA ../self-signed/tls.crt -CAkey ../self-signed/tls.key -addext basicConstraints=CA:false";
    openssl(&cluster, "foreign", "/CN=bob/OU=sheaf:operator", by_company)?;
    for (name, reason, words) in [
        ("expired", "expired", "has expired: renew"),
        ("self-signed", "foreign", "self-signed"),
        ("foreign", "foreign", "of another CA"),
        ("nobody", "plaintext", "the store speaks TLS"),
    ] {
        eventually(name, TIMEOUT, async || {
            let refused = cluster.sheaf_as(name, "status", 5).await?;
            ensure!(refused.error.contains(words), "{refused:?}");
            Ok(())
        })
        .await?;
        noted(&cluster, reason, words).await?;
    }
    let status =
        |address: &str| format!("status --addr {address} --certs {}", cluster.certs("reader").display());
    fails_with(&status(&cluster.addresses()[0].replace("127.0.0.1", "localhost")), 3, "is for another host")
        .await?;
    noted(&cluster, "distrusted", "the other side refuses this certificate").await?;

    let plain = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    fails_with(&status(&plain.addresses()[0]), 3, "speaks no TLS").await?;
    noted(&plain, "unexpected_tls", "the caller speaks TLS").await?;

    // Once the store trusts the company's CA, its certificates work: with a role in the subject, or with a granted one.
    let cas = [cluster.certs("ca.crt"), cluster.certs("self-signed/tls.crt")].map(fs::read_to_string);
    fs::write(cluster.certs("store-1/ca.crt"), cas.into_iter().collect::<Result<String, _>>()?)?;
    eventually("the new CA", TIMEOUT, async || cluster.sheaf_as("foreign", "status", 0).await.map(drop))
        .await?;
    openssl(&cluster, "carol", "/CN=carol", by_company)?;
    assert!(cluster.sheaf_as("carol", "status", 5).await?.error.contains("has no role"));
    cluster.sheaf_as("foreign", "role grant carol reader --yes", 0).await?;
    cluster.sheaf_as("carol", "status", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_leaves_loopback_only_with_insecure_and_status_says_so() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let start = format!("start --single --data-dir {} --addr 0.0.0.0:0", folder.path().display());
    fails_with(&format!("{start} --advertise-addr 127.0.0.1:9"), 5, "is not a loopback address").await?;
    // With the flag, the store passes that check. It ends at the next one, so it never serves on an open address.
    fails_with(&format!("{start} --insecure"), 2, "name one with --advertise-addr").await?;

    for is_insecure in [false, true] {
        let configuration = format!("insecure = {is_insecure}");
        let cluster = Cluster::start(Options { stores: 1, configuration, ..Options::default() }).await?;
        let status = cluster.sheaf("status", 0).await?.output;
        assert_eq!(status.lines().take(2).any(|line| line.starts_with("INSECURE")), is_insecure, "{status}");
        cluster.sheaf("check --only security", if is_insecure { 11 } else { 0 }).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_files_start_no_store_and_stop_no_running_one() -> Result<()> {
    let cluster = start(1).await?;
    let start =
        |name: &str| format!("start --single --data-dir {0}/data --certs {0}", cluster.certs(name).display());
    fails_with(&start("client"), 2, "does not name the role store").await?;
    fails_with(&(start("store-1") + " --addr localhost:0"), 2, "is for another host").await?;
    let key = cluster.certs("store-1/tls.key");
    fs::set_permissions(&key, Permissions::from_mode(0o644))?;
    fails_with(&start("store-1"), 2, "chmod 600").await?;
    fs::copy(cluster.certs("client/tls.key"), &key)?;
    fails_with(&start("store-1"), 2, "does not fit").await?;
    let is_kept = async |words: &str| {
        eventually("the running store to refuse the files", TIMEOUT, async || {
            ensure!(cluster.sheaf("events", 0).await?.output.contains(words), "no event says {words:?}");
            ensure!(
                cluster.get(0, "/metrics").await?.contains("sheaf_tls_reloads_total{result=\"refused\"}")
            );
            Ok(())
        })
        .await
    };
    is_kept("does not fit").await?;
    cluster.cert("client store-1 --renew")?;
    is_kept("does not name the role store").await?;
    cluster.cert("store store-1 --renew --hosts elsewhere.example.com")?;
    is_kept("is for another host").await?;

    cluster.sheaf("check --only security", 0).await?;
    cluster.cert("store store-1 --renew --hosts 127.0.0.1 --valid-for 29d")?;
    fails_with(&format!("cert check --dir {}", cluster.certs("").display()), 11, "expires soon").await?;
    eventually("the warning", TIMEOUT, async || cluster.sheaf("check --only security", 11).await.map(drop))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_earliest_expiry_of_a_companys_chain_is_reported() -> Result<()> {
    for (root_days, intermediate_days, code) in [(900, 900, 0), (900, 20, 11), (20, 900, 11)] {
        let mut cluster = start(1).await?;
        let by = |ca: &str| format!("-CA ../{ca}/tls.crt -CAkey ../{ca}/tls.key");
        openssl(&cluster, "root", "/CN=root", &format!("-days {root_days}"))?;
        // Neither CA has issued anything here, and one has the name of the root.
        openssl(&cluster, "next", "/CN=root", "-days 5000")?;
        openssl(&cluster, "earlier", "/CN=earlier", "-days 1")?;
        openssl(&cluster, "team", "/CN=team", &format!("{} -days {intermediate_days}", by("root")))?;
        let claims = "-days 365 -addext basicConstraints=CA:false -addext subjectAltName=IP:127.0.0.1";
        openssl(&cluster, "issued", "/CN=store-1/OU=sheaf:store", &format!("{} {claims}", by("team")))?;
        openssl(&cluster, "ada", "/CN=ada/OU=sheaf:operator", &format!("{} {claims}", by("team")))?;

        cluster.kill(0)?;
        let joined = |names: &[&str]| -> Result<String> {
            names.iter().map(|name| Ok(fs::read_to_string(cluster.certs(name).join("tls.crt"))?)).collect()
        };
        fs::copy(cluster.certs("issued/tls.key"), cluster.certs("store-1/tls.key"))?;
        for (holder, own) in [("store-1", "issued"), ("ada", "ada")] {
            fs::write(cluster.certs(holder).join("tls.crt"), joined(&[own, "team"])?)?;
            fs::write(cluster.certs(holder).join("ca.crt"), joined(&["next", "root", "earlier"])?)?;
        }
        cluster.spawn(0)?;
        eventually("the store to serve", TIMEOUT, async || {
            cluster.sheaf_as("ada", "key put a 1 --yes", 0).await?;
            cluster.sheaf_as("ada", "check --only security", code).await.map(drop)
        })
        .await?;
        let folder = cluster.certs("store-1").display().to_string();
        let checked = Verb::run(&["cert", "check", "--dir", &folder]).await?;
        assert_eq!(checked.output.contains("a CA of its chain expires soon"), code == 11, "{checked:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_operation_fails_while_the_ca_and_all_certificates_are_replaced() -> Result<()> {
    let cluster = start(3).await?;
    let load = Load::start(cluster.client_as("client").await?, 4, 64);
    let answers_everywhere = async |name, status: u16| {
        eventually("all stores to read their files", TIMEOUT, async || {
            for at in 0..3 {
                ensure!(cluster.get_as(name, at, "/config").await?.status == status);
            }
            Ok(())
        })
        .await?;
        load.run_for(300).await
    };
    cluster.cert("ca --rotate")?;
    cluster.cert("operator operator --renew")?;
    answers_everywhere("operator", 200).await?;
    for holder in ["store store-1", "store store-2", "store store-3", "client client"] {
        cluster.cert(&format!("{holder} --renew"))?;
    }
    answers_everywhere("reader", 200).await?;
    assert!(cluster.cert("ca --retire").is_err(), "the reader still has an old certificate");
    fs::rename(cluster.certs("reader"), cluster.certs("../old"))?;
    cluster.cert("ca --retire")?;
    answers_everywhere("../old", 403).await?;
    let tally = load.finish().await?;
    assert_eq!((tally.failed, tally.undetermined), (0, 0), "{tally:?}");
    Ok(())
}
