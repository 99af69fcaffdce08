//! Values as people type them, files as editors save them, and users' texts with control characters.

use std::fs;

use anyhow::{Result, ensure};
use tests::{Cluster, Options, Verb, eventually};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::END_TIMEOUT;

/// A text that colours a terminal, forges a line, and reverses what follows.
const RAW: &str = "x\x1b[31m\nFAKE\u{9b}\u{202e}";
/// The beginning of [`RAW`] in an answer. Tables of regions shorten their keys.
const ESCAPED: &str = r"x\x1b[31m\x0aFAKE\xc2";

/// A label with as many bytes as [`RAW`].
const STAND_IN: &str = "QQQQQQQQQQQQQQQQ";

/// Runs the words of `line`, followed by arguments that may have spaces. Fails unless the command exits with `code`.
async fn sheaf(line: &str, more: &[&str], code: i32) -> Result<Verb> {
    let ended = Verb::run(&line.split(' ').chain(more.iter().copied()).collect::<Vec<_>>()).await?;
    ensure!(ended.code == Some(code), "{line} {more:?} should exit with {code}: {ended:?}");
    Ok(ended)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_takes_the_same_spellings() -> Result<()> {
    let configuration =
        "memory_limit = '1.5 gi'\ndrain_timeout = '1min30s'\nlabels = { zone = 'a' }".to_owned();
    let cluster = Cluster::start(Options { stores: 1, configuration, ..Options::default() }).await?;
    let address = cluster.addresses().remove(0);
    let list = format!("http://{address}/ {address}, ");
    for (name, typed, shown) in [
        ("balancing", "False", "off"),
        ("replace_after", "1h30m", "90min"),
        ("merge_after", "1.5 h", "90min"),
        ("leader_zones", " a, ", "a"),
    ] {
        sheaf("setting set --yes", &[name, typed, "--addr", &list], 0).await?;
        assert_eq!(cluster.json(&format!("setting get {name}"), 0).await?["value"], shown);
    }
    sheaf("events --since 1h30m --addr", &[&list], 0).await?;
    let listed = sheaf("region list --problem", &["large, few-copies,", "--addr", &list], 0).await?;
    assert!(listed.output.starts_with("1 region,"), "{listed:?}");
    let checked = sheaf("check --only", &[" security, regions ,", "--addr", &list], 11).await?;
    assert!(checked.output.contains("fewer replicas"), "{checked:?}");
    let bench = "bench put --keys 10 --rate 20 --warmup 0 --allow-debug --quiet -o json --errors-max 1";
    let report = sheaf(bench, &["--duration", "0.2 s", "--value-size", "1 kib", "--addr", &list], 0).await?;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&report.output)?["meta"]["value_bytes"], 1_024);

    for (line, cause) in [
        ("status --addr localhost", "it has no port"),
        ("bench put --allow-debug --addr localhost", "it has no port"),
        ("start --check --join localhost", "it has no port"),
        ("recover plan --out plan.json --lost ,", "names no store"),
        ("recover plan --out plan.json --lost 2,x,", "invalid value 'x'"),
        ("events --since 1h30", "has no unit"),
        ("bench put --duration 1h30", "has no unit"),
        ("demo --exit-after 1h30", "has no unit"),
        ("start --check --set drain_timeout=1m30", "has no unit"),
        ("bench put --value-size 1,5KiB", "has a comma"),
        ("start --check --set memory_limit=1,5GiB", "has a comma"),
    ] {
        let refused = sheaf(line, &[], 2).await?;
        assert!(refused.error.contains(cause), "{line}: {refused:?}");
    }
    let refused = cluster.sheaf("setting set replace_after 1h30 --yes", 2).await?;
    assert!(refused.error.contains("has no unit"), "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn certificates_work_after_an_editor_of_windows_has_saved_them() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path().display().to_string();
    let resave = |name: &str| {
        let path = folder.path().join(name);
        fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path)?.replace('\n', "\r\n")))
    };
    sheaf("cert ca --dir", &[&dir], 0).await?;
    sheaf("cert ca --rotate --dir", &[&dir], 0).await?;
    ["ca.crt", "ca.key"].into_iter().try_for_each(resave)?;
    sheaf("cert store north --dir", &[&dir, "--hosts", "localhost, 127.0.0.1,"], 0).await?;
    sheaf("cert ca --retire --dir", &[&dir], 0).await?;
    assert_eq!(fs::read_to_string(folder.path().join("ca.crt"))?.matches("BEGIN").count(), 1);

    ["north/ca.crt", "north/tls.crt", "north/tls.key"].into_iter().try_for_each(resave)?;
    let (data, certs, address) = (format!("{dir}/data"), format!("{dir}/north"), tests::free_address()?);
    sheaf("start --check --single --data-dir", &[&data, "--certs", &certs, "--addr", &address], 0).await?;
    Ok(())
}

/// Returns an address that leads to a store, and at which [`STAND_IN`] reads as [`RAW`]: a cluster that has stored a label which
/// stores now refuse.
async fn relabelled(store: String) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let relay = async |mut caller: TcpStream, store: String| {
        let mut store = TcpStream::connect(store).await?;
        let ((mut questions, mut to_caller), (mut answers, mut to_store)) = (caller.split(), store.split());
        let answer = async {
            let mut buffer = vec![0; 1 << 20];
            while let count @ 1.. = answers.read(&mut buffer).await? {
                while let Some(at) =
                    buffer[..count].windows(RAW.len()).position(|it| it == STAND_IN.as_bytes())
                {
                    buffer[at..][..RAW.len()].copy_from_slice(RAW.as_bytes());
                }
                to_caller.write_all(&buffer[..count]).await?;
            }
            io::Result::Ok(())
        };
        tokio::select! {
            ended = io::copy(&mut questions, &mut to_store) => ended.map(drop),
            ended = answer => ended,
        }
    };
    tokio::spawn(async move {
        while let Ok((caller, _)) = listener.accept().await {
            tokio::spawn(relay(caller, store.clone()));
        }
    });
    Ok(address)
}

fn assert_harmless(what: &str, text: &str) {
    let has_control = text.contains(['\x1b', '\u{9b}', '\u{202e}']);
    assert!(!has_control && !text.contains("\nFAKE"), "{what}: {text:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_characters_reach_no_terminal_and_no_console() -> Result<()> {
    let configuration = format!("labels = 'zone={STAND_IN}'");
    let cluster = Cluster::start(Options { stores: 1, configuration, ..Options::default() }).await?;
    cluster.sheaf(&format!("setting set leader_zones {STAND_IN} --yes"), 0).await?;
    let address = relabelled(cluster.addresses().remove(0)).await?;
    // Each command with whether it shows the text. `$` stands for it.
    for (line, is_shown) in [
        ("key put $ $ --yes", true),
        ("key get $", true),
        ("key scan", true),
        ("region split 2 --at $ --yes", true),
        ("region list", true),
        ("role revoke $ --yes", true),
        ("role list", true),
        ("store list -o wide", true),
        ("store show 1", true),
        ("status", true),
        ("setting get leader_zones", true),
        ("setting list", true),
        ("store show 1 -o json", false),
        ("role list -o jsonl", false),
        ("check", false),
        ("events", false),
        ("events --audit", false),
        ("store show $", true),
        ("setting unset leader_zones --yes", true),
    ] {
        let words = line.split(' ').map(|word| if word == "$" { RAW } else { word });
        let ended = Verb::run(&words.chain(["--addr", &address]).collect::<Vec<_>>()).await?;
        let text = ended.output + &ended.error;
        assert_harmless(line, &text);
        assert!(text.contains(ESCAPED) || !is_shown, "{line}: {text}");
    }
    assert_eq!(cluster.json("role list", 0).await?["grants"][0]["name"], RAW, "JSON keeps the value");
    eventually("the key on the console", END_TIMEOUT, async || {
        let page = cluster.get(0, "/console/overview").await?;
        assert_harmless("the console", &page);
        ensure!(page.contains(&ESCAPED.replace('\\', r"\\")), "{page}");
        Ok(())
    })
    .await?;

    for (line, more, code) in [
        ("start --check --labels", &[&*format!("zone={RAW}")][..], 2),
        ("setting set leader_zones --yes", &[RAW, "--addr", &address], 2),
        ("role grant --yes", &[RAW, "reader", "--addr", &address], 5),
    ] {
        let refused = sheaf(line, more, code).await?;
        assert_harmless(line, &refused.error);
        assert!(refused.error.contains("control character"), "{line}: {refused:?}");
    }
    Ok(())
}
