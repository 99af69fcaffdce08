//! `sheaf key` with real values and files.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{KeyRange, Ttl};
use serde_json::{Value, json};
use tests::{Cluster, Options, Verb, eventually};

use super::run;
use crate::disks::{key, value};

/// The largest value of a key with three bytes.
const LARGEST_BYTES: usize = (6 << 20) - 19;

/// Runs a line of the shell in the cluster's folder. It must exit with `code`.
async fn shell(cluster: &Cluster, line: &str, code: i32) -> Result<Verb> {
    let ended = run(cluster, cluster.folder(), line).await?;
    ensure!(ended.code == Some(code), "{line} should exit with {code}: {ended:?}");
    Ok(ended)
}

async fn alone() -> Result<Cluster> {
    Cluster::start(Options { stores: 1, ..Options::default() }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_read_back_gives_the_same_keys() -> Result<()> {
    let cluster = alone().await?;
    let client = cluster.client().await?;
    client
        .batch_put(
            (0..10_000)
                .map(|number| (key(number), value(number, 8 * usize::from(number.to_le_bytes()[0] % 20)))),
        )
        .await?;
    client.batch_put([("=1+1", "-2"), ("a,\"b\";c", "one\r\ntwo"), ("grün", r"C:\new")]).await?;
    client.put("big", vec![0; LARGEST_BYTES]).await?;
    client.put_with_ttl(&b"\xff\0"[..], "mortal", Duration::from_hours(1)).await?;
    cluster.split_at(&["key-003000".to_owned(), "key-003000x".to_owned(), "key-003001".to_owned()]).await?;
    let sum = client.checksum(KeyRange::ALL).await?;
    for (export, import) in [
        ("--out all.jsonl", "all.jsonl"),
        ("--out all.CSV", "all.CSV"),
        ("--format csv > piped", "- < piped"),
    ] {
        shell(&cluster, &format!("sheaf key export {export}"), 0).await?;
        client.delete_range(KeyRange::ALL).await?;
        assert_eq!(
            shell(&cluster, &format!("sheaf key import --yes {import}"), 0).await?.output,
            "Imported 10,005 keys.\n"
        );
        assert_eq!(client.checksum(KeyRange::ALL).await?, sum, "{export}");
        let ttl = client.ttl(&b"\xff\0"[..]).await?;
        ensure!(matches!(ttl, Ttl::Left(left) if left.as_secs().abs_diff(3_300) < 360), "{ttl:?}");
    }
    ensure!(shell(&cluster, "sheaf key export --out all.jsonl", 5).await?.error.contains("exists"));
    ensure!(shell(&cluster, "sheaf key export > /dev/full", 1).await?.error.contains("No space"));
    assert_eq!(
        shell(&cluster, "sheaf key export --prefix gr", 0).await?.output,
        "{\"key\":\"grün\",\"value\":\"C:\\\\new\"}\n"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn printed_pairs_are_imported_exactly_or_refused() -> Result<()> {
    let cluster = alone().await?;
    let (client, file) = (cluster.client().await?, cluster.folder().join("printed"));
    let (key, value) = (&b"a\\\xff"[..], &b"{\"say\":\"\\\"hi\\\"\"}\n\0"[..]);
    shell(&cluster, "sheaf feed create all --prefix a --yes", 0).await?;
    client.put(key, value).await?;
    let sum = client.checksum(KeyRange::ALL).await?;
    for (command, pointer) in [
        (r"get 'a\\\xff' -o json", Some("")),
        ("get 615cff --key-format hex -o jsonl", Some("")),
        ("scan", None),
        ("scan -o wide --no-header", None),
        ("scan -o json", Some("/pairs/0")),
        ("scan -o jsonl --key-format hex", Some("")),
        ("watch --prefix a --scan --exit-after 2s", Some("")),
        ("watch --prefix 61 --scan --exit-after 2s --key-format hex", Some("")),
    ] {
        eventually("a pair", Duration::from_secs(60), async || {
            shell(&cluster, &format!("sheaf key {command} > printed && test -s printed"), 0).await.map(drop)
        })
        .await?;
        let printed = fs::read_to_string(&file)?;
        shell(&cluster, "sheaf key import printed --yes", 2).await?;
        let Some(pointer) = pointer else { continue };
        let first: Value = serde_json::from_str(printed.lines().next().context("a line")?)?;
        let pair = first.pointer(pointer).context("a pair")?;
        let row = json!({ "key": pair["key"], "value": pair["value"], "encoding": pair["encoding"] });
        fs::write(&file, row.to_string())?;
        client.delete(key).await?;
        shell(&cluster, "sheaf key import printed --yes", 0).await?;
        assert_eq!(client.checksum(KeyRange::ALL).await?, sum, "{command}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_last_line_keeps_all_others_out_and_the_last_value_of_a_key_wins() -> Result<()> {
    let cluster = alone().await?;
    let (client, file) = (cluster.client().await?, cluster.folder().join("keys.csv"));
    let rows: String = (0..20_000).map(|number| format!("{number};k{};\r\n", number % 7)).collect();
    let sound = format!("\u{feff}Value;Key;Expires at\r\n{rows}\r\nold;gone;2001-01-01T00:00:00Z\r\n");
    fs::write(&file, format!("{sound}v;k;tomorrow\r\n"))?;
    let error = shell(&cluster, "sheaf key import keys.csv --yes", 2).await?.error;
    ensure!(error.contains("keys.csv, line 20004: expires_at is \"tomorrow\""), "{error}");
    assert_eq!(client.checksum(KeyRange::ALL).await?.total_pairs, 0);
    fs::write(&file, sound)?;
    ensure!(shell(&cluster, "sheaf key import keys.csv --yes", 0).await?.output.contains("skipped 1"));
    assert_eq!(client.batch_get(["gone", "k0"]).await?, [("k0".into(), "19999".into())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_come_from_files_expire_and_change_on_conditions() -> Result<()> {
    let cluster = alone().await?;
    let (client, file) = (cluster.client().await?, |name: &str| Path::join(cluster.folder(), name));
    fs::write(file("photo"), &value(1, 7 << 20)[..LARGEST_BYTES])?;
    for source in ["photo", "- < photo"] {
        client.delete("big").await?;
        shell(&cluster, &format!("sheaf key put big --yes --file {source}"), 0).await?;
        shell(&cluster, "sheaf key get big --raw > copy", 0).await?;
        ensure!(fs::read(file("copy"))? == fs::read(file("photo"))?);
    }
    ensure!(shell(&cluster, "sheaf key put bigger --file photo --yes", 5).await?.error.contains("at most"));
    for (line, code, held) in [
        ("put k a --expect a", 5, None),
        ("put k a --if-absent --ttl 1h", 0, Some("a")),
        ("put k b --if-absent", 5, Some("a")),
        ("put k b --expect c", 5, Some("a")),
        ("put k b --expect a --ttl 90min", 0, Some("b")),
        ("put k c --ttl 60", 2, Some("b")),
        ("delete k --expect a", 5, Some("b")),
    ] {
        shell(&cluster, &format!("sheaf key {line} --yes"), code).await?;
        assert_eq!(client.get("k").await?, held.map(Into::into), "{line}");
    }
    ensure!(cluster.json("key get k", 0).await?["ttl_seconds"].as_u64().is_some_and(|left| left > 3_600));
    shell(&cluster, "sheaf key delete k --expect b --yes", 0).await?;

    client.batch_put([("bi", "1"), ("bj", "2")]).await?;
    ensure!(shell(&cluster, "sheaf key delete --prefix bi", 5).await?.error.contains("This deletes 2 keys"));
    shell(&cluster, "sheaf key delete --prefix '' --yes", 2).await?;
    shell(&cluster, "sheaf key delete --prefix bi --yes", 0).await?;
    assert_eq!(client.scan_keys(KeyRange::ALL, 9).await?, ["bj"]);
    Ok(())
}
