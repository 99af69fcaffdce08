//! The files, outputs and tables of the manual, beside real stores.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, Verb, eventually, items};

use super::{
    DONE, END_TIMEOUT,
    documents::{Started, lines_of, root},
};

/// Returns the first block of a page that is in this language.
fn block<'a>(page: &'a str, language: &str) -> Result<&'a str> {
    let (_, rest) = page.split_once(&format!("```{language}\n")).context("the page has the block")?;
    Ok(rest.split_once("```").context("the block ends")?.0)
}

async fn succeed(line: &str) -> Result<String> {
    let ended = Verb::run(&line.split_whitespace().collect::<Vec<_>>()).await?;
    ensure!(ended.code == DONE, "{line}: {ended:?}");
    Ok(ended.output)
}

/// Returns the configuration of the machine `db1` as that of another one, with its files in `folder`.
fn configuration_of(first: &str, name: &str, zone: &str, folder: &Path) -> String {
    let own = |line: &str| if line.starts_with("join") { line.to_owned() } else { line.replace("db1", name) };
    let lines: Vec<_> = first.lines().map(own).collect();
    (lines.join("\n").replace("zone = \"a\"", &format!("zone = \"{zone}\"")))
        .replace("/var/lib/sheaf", &format!("{}/{name}", folder.display()))
        .replace("/etc/sheaf/certs", &format!("{}/certs/{name}", folder.display()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deployment_of_the_manual_makes_a_healthy_cluster() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/manual/deploy.md"))?;
    let folder = tempfile::tempdir()?;
    let (file, certs) = (|name| folder.path().join(format!("{name}.toml")), folder.path().join("certs"));
    for line in lines_of(&page).iter().filter_map(|line| line.strip_prefix("sheaf cert ")) {
        let line = line.replace("--hosts ", "--hosts 127.0.0.1,");
        succeed(&format!("cert {line} --dir {}", certs.display())).await?;
    }

    let addresses = [tests::free_address()?, tests::free_address()?, tests::free_address()?];
    let mut started = Started::default();
    for ((name, zone), address) in [("db1", "a"), ("db2", "b"), ("db3", "c")].into_iter().zip(&addresses) {
        // A check opens no connection, so it can have the page's addresses.
        let mut text = configuration_of(block(&page, "toml")?, name, zone, folder.path());
        fs::write(file(name), &text)?;
        succeed(&format!("start --config {} --check", file(name).display())).await?;

        for (number, address) in (1..).zip(&addresses) {
            text = text.replace(&format!("db{number}.example.com:20160"), address);
        }
        text = text.replace("0.0.0.0:20160", address);
        ensure!(!text.contains("example.com") && !text.contains("0.0.0.0"), "not on loopback: {text}");
        fs::write(file(name), text)?;
        started.start(folder.path(), &format!("--config {name}.toml"))?;
    }

    let cluster = format!("--addr {} --certs {}/ada", addresses.join(","), certs.display());
    eventually("a healthy cluster", END_TIMEOUT, async || {
        succeed(&format!("init --wait-for 3 {cluster}")).await?;
        let status = succeed(&format!("status {cluster}")).await?;
        ensure!(status.starts_with("Healthy") && status.contains("Any one zone may fail"), "{status}");
        Ok(())
    })
    .await
}

/// Returns the cells of a line of a table.
fn cells(line: &str) -> Vec<&str> {
    line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

/// Returns an output without the parts that differ between clusters: numbers, and the contents of rows.
fn shape(output: &str) -> Vec<String> {
    let of_line = |line: &str| {
        if line.starts_with(|first: char| first.is_ascii_digit()) && line.contains("  ") {
            format!("a row of {} cells", cells(line).len())
        } else {
            cells(line).join("  ").replace(|letter: char| letter.is_ascii_digit(), "")
        }
    };
    output.lines().map(of_line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_shows_the_status_and_explains_each_column() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/manual/monitor.md"))?;
    let labels = vec!["zone=a", "zone=b", "zone=c"];
    let cluster = Cluster::start(Options { labels, ..Options::default() }).await?;
    eventually("the status of the manual", END_TIMEOUT, async || {
        let status = cluster.sheaf("status", 0).await?.output;
        // The other tests may keep this machine short of processors and fsyncs, which adds a hint.
        let problems = cluster.json("status", 0).await?["problems"].take();
        let is_shortage = |code| ["processor", "slow-disk", "slow-store"].contains(&code);
        ensure!(items(&problems).iter().all(|it| it["code"].as_str().is_some_and(is_shortage)), "{problems}");
        let status = status.trim_end_matches("Next: sheaf check\n");
        ensure!(shape(status) == shape(block(&page, "text")?), "{status}");
        Ok(())
    })
    .await?;
    let wide = cluster.sheaf("status -o wide", 0).await?.output;
    for column in cells(wide.lines().find(|line| line.starts_with("STORE")).context("a header")?) {
        ensure!(page.contains(&format!("`{column}`")), "the page does not explain {column}");
    }
    Ok(())
}

/// Returns a duration such as `5min`, multiplied by `factor`.
fn scaled(duration: &str, factor: f64) -> Result<String> {
    let (number, unit) = duration.split_at(duration.find(char::is_alphabetic).context("a unit")?);
    Ok(format!("{:.2}{unit}", number.parse::<f64>()? * factor))
}

/// The defaults are those of a new cluster, and the cluster confirms the range that the help names for each time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documentation_has_every_setting_with_its_default_and_range() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let (listed, help) = (cluster.json("setting list", 0).await?, succeed("setting set --help").await?);
    let mut rows = vec!["| setting | default | meaning and range |\n| --- | --- | --- |".to_owned()];
    for setting in listed["settings"].as_array().context("settings")? {
        let stored_name = setting["name"].as_str().context("a name")?;
        let name = if stored_name == "copies" { "replicas" } else { stored_name };
        let default = setting["default"].as_str().context("a default")?;
        ensure!(setting["value"] == default, "{setting}");
        let meaning = help.lines().find_map(|line| line.trim().strip_prefix(&format!("- {name}:")));
        let meaning = meaning.context("a help")?.trim();
        rows.push(format!("| `{name}` | `{default}` | {meaning}. |"));
        if name != stored_name {
            rows.push(format!(
                "| `{stored_name}` | `{default}` | An alias of `{name}`, and its name in JSON. |"
            ));
        }

        if meaning.contains(", from ") {
            let range = meaning.split_once(", from ").and_then(|(_, rest)| rest.split([',', '.']).next());
            let (min, max) = range.and_then(|range| range.split_once(" to ")).context("a range")?;
            for (bound, factor, code) in [(min, 0.99, 5), (min, 1.0, 0), (max, 1.0, 0), (max, 1.01, 5)] {
                cluster
                    .sheaf(&format!("setting set {name} {} --dry-run", scaled(bound, factor)?), code)
                    .await?;
            }
        }
    }
    script::assert_generated("settings.md", &rows.join("\n"));
    Ok(())
}
