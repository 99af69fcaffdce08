//! The command lines of the documents, run in the order in which a reader meets them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bench::Child;
use tests::{Cluster, Options, Verb, eventually};

use super::{DONE, END_TIMEOUT, run, samples::Page};

/// The documents whose examples need the cluster of the walk through all commands.
pub(crate) const GUIDES: [&str; 3] =
    ["docs/manual/balance.md", "docs/manual/security.md", "docs/manual/troubleshoot.md"];

/// The document whose examples start all their stores.
const README: [&str; 1] = ["README.md"];

/// The documents whose examples need three stores in the zones a, b and c.
const OTHERS: &[&str] = &[
    "docs/manual/monitor.md",
    "docs/manual/deploy.md",
    "docs/manual/upgrade.md",
    "docs/manual/measure.md",
    "docs/manual/keys.md",
    "docs/manual/watch.md",
    "docs/manual/backup.md",
    "docs/manual/transactions.md",
    "docs/manual/clients.md",
    "docs/manual/standby.md",
];

/// The documents in which stores die, so that each needs a cluster of its own.
const FAILURES: [&str; 2] = ["docs/manual/operate.md", "docs/manual/recover.md"];

/// The documents whose examples the tests in `deployments` run.
const DEPLOYMENTS: [&str; 3] = ["docs/manual/containers.md", "docs/manual/migrate.md", "docs/manual/tour.md"];

/// The flags that make a measurement long or large, and the ones that replace them.
const LONG_FLAGS: [&str; 9] =
    ["--duration", "--ops", "--warmup", "--keys", "--regions", "--active", "--rate", "--p99", "--values"];
const SHORT_FLAGS: &str = "--ops 200 --warmup 0s --keys 100";

/// Stores and other lasting commands that a document starts. They end with it.
#[derive(Default)]
pub(crate) struct Started(Vec<Child>);

impl Started {
    /// Runs `sheaf start` with these arguments in `folder`.
    pub(crate) fn start(&mut self, folder: &Path, arguments: &str) -> Result<()> {
        self.spawn(folder, &format!("start {arguments}"))
    }

    fn spawn(&mut self, folder: &Path, arguments: &str) -> Result<()> {
        let mut command = Verb::command()?.into_std();
        command.args(arguments.split_whitespace()).current_dir(folder);
        self.0.push(Child::start(&mut command, Path::new("/dev/null"))?);
        Ok(())
    }
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_of_the_readme_run() -> Result<()> {
    run_all(&mut Cluster::start(Options { stores: 1, ..Options::default() }).await?, &README).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_that_need_three_stores_run() -> Result<()> {
    let labels = vec!["zone=a", "zone=b", "zone=c"];
    run_all(&mut Cluster::start(Options { labels, ..Options::default() }).await?, OTHERS).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_in_which_stores_die_run() -> Result<()> {
    for document in FAILURES {
        let mut cluster = Cluster::start(Options::default()).await?;
        cluster.whole(3).await?;
        run_all(&mut cluster, &[document]).await?;
    }
    Ok(())
}

#[test]
fn no_document_has_an_example_that_no_test_runs() -> Result<()> {
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder))? {
            let name = folder.join(entry?.file_name());
            if root().join(&name).is_dir() && name.starts_with("docs") {
                folders.push(name);
            } else if name.extension().is_some_and(|extension| extension == "md") {
                let text = fs::read_to_string(root().join(&name))?;
                let is_listed = GUIDES
                    .iter()
                    .chain(&README)
                    .chain(OTHERS)
                    .chain(&FAILURES)
                    .chain(&DEPLOYMENTS)
                    .any(|listed| name == Path::new(listed));
                let is_run = |line: &str| is_listed && lines_of(&text).contains(&line);
                let is_example = |line: &str| line.trim_start_matches([' ', '$']).starts_with("sheaf ");
                let missed = text.lines().find(|line| is_example(line) && !is_run(line));
                ensure!(
                    missed.is_none(),
                    "{}: {missed:?} is in no `sh` block of a listed document",
                    name.display()
                );
            }
        }
    }
    Ok(())
}

/// Runs every line of a `sh` block that begins with `sheaf`, and checks the output that the page shows. The stores of `cluster`
/// are those that a line asks if it names none. A line must succeed, unless it ends in `# exits with CODE`.
pub(crate) async fn run_all(cluster: &mut Cluster, documents: &[&str]) -> Result<()> {
    for document in documents {
        let (mut page, folder) = (Page::read(root().join(document))?, tempfile::tempdir()?);
        let (mut started, mut addresses, mut join) = (Started::default(), BTreeMap::new(), String::new());
        let (steps, mut environment) = (page.steps(), String::new());
        ensure!(
            steps.iter().any(|step| step.line.starts_with("sheaf ")),
            "{document} has no examples any more"
        );
        if !steps.iter().any(|step| step.line.starts_with("sheaf start ")) {
            // Ids do not follow the order of the addresses, and an example may have retired a store with a higher one.
            for store_id in 1..=3 {
                let address = cluster.addresses().swap_remove(cluster.find_store(store_id).await?);
                addresses.insert(address_of(store_id), address);
            }
        }
        for step in steps {
            let line = shortened(&step.line).replace("/tmp/", "").replace("$JOIN", &join);
            let line = localized(&line, &mut addresses)?
                + if line.ends_with(SHORT_FLAGS) { " --allow-debug" } else { "" };
            if let Some(event) = line.strip_prefix("<!-- test: ") {
                cause(cluster, event.trim_end_matches(" -->"), &mut addresses).await?;
            } else if let Some(value) = line.strip_prefix("JOIN=") {
                value.clone_into(&mut join);
            } else if step.line == "export SHEAF_CLUSTER=$JOIN" {
                environment = format!("env SHEAF_CLUSTER={join} ");
            } else if let Some(arguments) = line.strip_prefix("sheaf start ") {
                started.start(folder.path(), arguments)?;
            } else if let Some(place) = line.strip_prefix("sheaf backup follow ") {
                started.spawn(
                    folder.path(),
                    &format!("backup follow {place} --addr {}", cluster.addresses().join(",")),
                )?;
            } else if let Some(arguments) = line.strip_prefix("sheaf ").filter(|it| it.contains(" --follow "))
            {
                started.spawn(folder.path(), arguments)?;
            } else if line.starts_with("sheaf ") {
                let code =
                    line.split_once("# exits with ").and_then(|(_, code)| code.parse::<i32>().ok()).or(DONE);
                // A reader is slower than a store's start, or the news of its death.
                eventually(&line, END_TIMEOUT, async || {
                    let ended = run(cluster, folder.path(), &format!("{environment}{line}")).await?;
                    ensure!(ended.code == code, "{document}: {line}: {ended:?}");
                    page.check(&step, &ended.output)
                })
                .await?;
            }
        }
        page.finish(&addresses)?;
    }
    Ok(())
}

/// Returns the address that the documents give to a store.
fn address_of(store_id: u64) -> String {
    format!("127.0.0.1:{}", 20_160 + store_id)
}

/// Causes an event that a page describes in prose: `add a store`, `kill store ID` or `status says TEXT`.
async fn cause(cluster: &mut Cluster, event: &str, addresses: &mut BTreeMap<String, String>) -> Result<()> {
    if event == "add a store" {
        let at = cluster.add_store()?;
        addresses.insert(address_of(cluster.store_id(at).await?), cluster.addresses().swap_remove(at));
        return Ok(());
    }
    if let Some(store_id) = event.strip_prefix("kill store ") {
        let address = addresses.get(&address_of(store_id.parse()?));
        let at = cluster.addresses().iter().position(|it| Some(it) == address).context("the store")?;
        return cluster.kill(at);
    }
    let text = event.strip_prefix("status says ").with_context(|| format!("unknown event: {event}"))?;
    eventually(event, END_TIMEOUT, async || {
        let status = run(cluster, cluster.folder(), "sheaf status").await?;
        ensure!(status.output.contains(text), "{status:?}");
        Ok(())
    })
    .await
}

/// Returns a measurement with a small load, and any other line as it is.
pub(crate) fn shortened(line: &str) -> String {
    if !["put", "get", "mixed", "load", "run", "sweep"]
        .iter()
        .any(|verb| line.starts_with(&format!("sheaf bench {verb} ")))
    {
        return line.to_owned();
    }
    let (mut words, mut kept) = (line.split(' ').take_while(|word| *word != "#"), Vec::new());
    while let Some(word) = words.next() {
        if LONG_FLAGS.contains(&word) {
            words.next();
        } else if word == "--runs" {
            words.next();
            kept.push("--runs 2");
        } else {
            kept.push(word);
        }
    }
    kept.extend(line.starts_with("sheaf bench sweep").then_some("--values 100"));
    format!("{} {SHORT_FLAGS}", kept.join(" "))
}

/// Returns the lines of all `sh` blocks.
pub(crate) fn lines_of(text: &str) -> Vec<&str> {
    let mut is_shell = false;
    let mut lines = Vec::new();
    for line in text.lines() {
        if line.starts_with("```") {
            is_shell = line == "```sh";
        } else if is_shell {
            lines.push(line);
        }
    }
    lines
}

/// Returns the line with a free address of this machine for each of the document's.
pub(crate) fn localized(line: &str, addresses: &mut BTreeMap<String, String>) -> Result<String> {
    let mut text = line.to_owned();
    for port in 20_160..20_170 {
        let address = format!("127.0.0.1:{port}");
        if text.contains(&address) {
            if !addresses.contains_key(&address) {
                addresses.insert(address.clone(), tests::free_address()?);
            }
            text = text.replace(&address, &addresses[&address]);
        }
    }
    Ok(text)
}
