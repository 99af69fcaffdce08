//! The pages of a cluster with one region.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests::{Cluster, Options};
use tokio::process::Command;

use super::browser::Browser;

/// A key and a zone that would add an element to the page if they were taken for markup.
const KEY: &str = r#"<img src=x>'"&\x00"#;
const ZONE: &str = "<u>a";

/// Runs the commands that the page names, as a reader would in a shell. Returns what they print.
async fn run_commands(cluster: &Cluster, browser: &mut Browser) -> Result<String> {
    browser.shows("main:not(:has(.command:empty))", "").await?;
    let commands =
        browser.evaluate("[...document.querySelectorAll('.command')].map((it) => it.textContent)").await?;
    let mut printed = String::new();
    for line in commands.as_array().context("commands")?.iter().filter_map(|line| line.as_str()) {
        let line = format!(r#""$0" {}"#, line.strip_prefix("sheaf ").context("a command")?);
        let mut shell = Command::new("sh");
        let ended = shell
            .args(["-c", &line])
            .arg(tests::binary()?)
            .env("SHEAF_CLUSTER", &cluster.addresses()[0])
            .output()
            .await?;
        ensure!(ended.status.success(), "{line}: {ended:?}");
        printed += &String::from_utf8(ended.stdout)?;
    }
    Ok(printed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_page_has_an_address_names_its_commands_and_needs_no_majority() -> Result<()> {
    let labels = vec!["zone=<u>a", "zone=b", "zone=c"];
    let mut cluster = Cluster::start(Options { labels, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.transfer_leader(2, 1).await?;
    cluster.transfer_leader(2, 0).await?;
    cluster.sheaf(&format!("backup create {}/vault", cluster.folder().display()), 0).await?;
    cluster.sheaf("region verify 2", 0).await?;
    cluster.sheaf("feed create orders --prefix o/ --yes", 0).await?;
    cluster.sheaf("role grant 127.0.0.1 --rate 900 --yes", 0).await?;
    let load = format!(
        "bench get --keys 1 --rate 5 --duration 1h --quiet --allow-debug --errors-max 1 --addr {}",
        cluster.addresses()[0]
    );
    let _load = tests::Verb::command()?.args(load.split(' ')).spawn()?;
    let (own, operation) =
        (cluster.store_id(0).await?, cluster.operations().await?.last().context("a transfer")?.id);
    let backup =
        cluster.json("status", 0).await?["last_backup"]["id"].as_str().context("a backup")?.to_owned();
    let transfer = format!("transfer the leader of region 2 to store {own}");
    let version = format!("Cluster version {}", types::ClusterVersion::LATEST);
    // Each address with a section, and with words that both it and the commands have.
    let pages = [
        ("first", "#/".to_owned(), "#map", "1 region"),
        ("store", format!("#/store/{own}"), "#store", ZONE),
        ("region", "#/region/2".to_owned(), "#region", "leader"),
        ("key", "#/key?key=-it's".to_owned(), "#region", "voter"),
        ("operation", format!("#/op/{operation}"), "#operation", &transfer),
        ("operations", "#/operations".to_owned(), "#operations", &transfer),
        ("pins", "#/pins".to_owned(), "#pins", "leader"),
        ("backups", "#/maintenance".to_owned(), "#backups", &backup),
        ("upgrade", "#/maintenance".to_owned(), "#upgrade", &version),
        ("feeds", "#/maintenance".to_owned(), "#feeds", "orders"),
        ("clients", "#/clients".to_owned(), "#clients", "900 requests/s"),
        ("slow", "#/clients".to_owned(), "#slow", "raw_get"),
        ("authors", "#/operations".to_owned(), "#operations", "placement"),
    ];
    let mut browser = Browser::open(&format!("http://{}/{}", cluster.addresses()[0], pages[1].1)).await?;
    browser.shows("h2", &format!("Store {own}")).await?;
    for (name, hash, section, words) in &pages {
        browser.go_to(hash).await?;
        browser.shows(section, words).await?;
        let printed = run_commands(&cluster, &mut browser).await?;
        ensure!(printed.contains(words), "{hash}: {printed}");
        browser.look(name).await?;
    }

    for (hash, words) in [
        ("#/maintenance", "1 of 1 region"),
        ("#/store/99", "there is no store 99"),
        ("#/region/0", "there is no region 0"),
        ("#/region/x", "There is no such page"),
        ("#/key?key=%5Cn", "a backslash is neither"),
        ("#/nowhere", "There is no such page"),
    ] {
        browser.go_to(hash).await?;
        browser.shows("main", words).await?;
    }

    (1..3).try_for_each(|at| cluster.kill(at))?;
    browser.shows("header.unavailable", "answers from memory").await?;
    for (hash, section, words) in [
        (&pages[1].1, "#store", "answers from memory"),
        (&pages[2].1, "#region", "no-majority"),
        (&pages[3].1, "#region", "no-majority"),
        (&pages[4].1, "#operation", "is not known now"),
        (&pages[7].1, "#backups", &backup),
        (&pages[8].1, "#upgrade", "unresponsive"),
        (&pages[0].1, "#map-cells .is-unavailable", ""),
    ] {
        browser.go_to(hash).await?;
        browser.shows(section, words).await?;
    }
    browser.look("first-unavailable").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyboard_finds_a_key_and_keys_and_labels_stay_text() -> Result<()> {
    let cluster =
        Cluster::start(Options { stores: 1, labels: vec!["zone=<u>a"], ..Options::default() }).await?;
    cluster.split_at(&["<img src=x>'\"&\0".to_owned()]).await?;
    let mut browser = Browser::at_console(&cluster).await?;
    let has_markup = "document.querySelector('img, u') !== null";
    browser.shows("#map .keys", KEY).await?;
    browser.shows("#map .rows", ZONE).await?;
    browser.shows("#charts .event", "is split").await?;
    assert_eq!(browser.evaluate(has_markup).await?, false);

    browser.tab_to("#key").await?;
    browser.call("Input.insertText", json!({ "text": KEY })).await?;
    browser.press(&["Enter"]).await?;
    browser.shows("#region dd", &format!(r#""{KEY}" to the end"#)).await?;
    ensure!(run_commands(&cluster, &mut browser).await?.contains(KEY));
    assert_eq!(browser.evaluate(has_markup).await?, false);
    browser.tab_to("#region td a").await?;
    browser.press(&["Enter"]).await?;
    browser.shows("#store dd", ZONE).await?;
    browser.tab_to(".choices a[href$='1d']").await?;
    browser.press(&["Enter"]).await?;
    browser.shows("#charts text", "hours ago").await?;
    assert_eq!(
        browser.evaluate("document.activeElement.textContent").await?,
        "1d",
        "a new answer keeps the focus"
    );
    assert_eq!(browser.evaluate(has_markup).await?, false);
    Ok(())
}
