//! The JSON of commands and pages keeps every field that a release had, with its type. A field shows only in some states of a
//! cluster, so the test goes through several.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Load, Options, Verb, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);

const QUESTIONS: [&str; 21] = [
    "status",
    "status --local",
    "check",
    "top --once",
    "events",
    "events --audit",
    "store list",
    "store show 1",
    "region list",
    "region top",
    "region pins",
    "keyspace list",
    "region show 2",
    "region find key-1",
    "op list --ended",
    "setting list",
    "setting get replace_after",
    "role list",
    "recover verify",
    "upgrade status",
    "store ok-to-stop 1",
];

/// Objects whose keys are data. Other tests guard the keys of the configuration.
const MAPS: [&str; 4] = [".configuration", ".fields", ".servers.stores", ".servers.cpu_seconds"];

/// Fields, as `schema .path` and `schema .path: type`.
#[derive(Default)]
struct Fields {
    shown: BTreeSet<String>,
    /// Those that had shown when the last list was complete.
    listed: BTreeSet<String>,
}

impl Fields {
    fn add(&mut self, path: &str, value: &Value) {
        let kind = match value {
            Value::Null => None,
            Value::Bool(_) => Some("boolean"),
            Value::Number(number) => Some(if number.is_f64() { "number" } else { "integer" }),
            Value::String(_) => Some("string"),
            Value::Array(items) => {
                items.iter().for_each(|item| self.add(&format!("{path}[]"), item));
                Some("array")
            }
            Value::Object(fields) => {
                let is_map = MAPS.iter().any(|map| path.ends_with(map));
                for (name, field) in fields {
                    self.add(&format!("{path}.{}", if is_map { "*" } else { name }), field);
                }
                Some("object")
            }
        };
        self.shown.extend(kind.map(|kind| format!("{path}: {kind}")).into_iter().chain([path.to_owned()]));
    }

    /// Takes an answer with a schema. A command that fails prints none.
    fn add_answer(&mut self, text: &str) {
        let answer: Value = serde_json::from_str(text).unwrap_or_default();
        if let Some(schema) = answer["schema"].as_str() {
            self.add(&format!("{schema} "), &answer);
        }
    }

    async fn run(&mut self, line: &str) -> Result<()> {
        self.add_answer(&Verb::run(&format!("{line} -o json").split(' ').collect::<Vec<_>>()).await?.output);
        Ok(())
    }

    /// Asks the first store all questions, until the fields of a list have shown.
    async fn check_commands(&mut self, cluster: &Cluster, more: &[&str], list: &str) -> Result<()> {
        let flags =
            format!("--addr {} --certs {}", cluster.addresses()[0], cluster.certs("operator").display());
        let bundle = cluster.folder().join("bundle.json");
        eventually("every released field", TIMEOUT, async || {
            for question in QUESTIONS.iter().chain(more) {
                self.run(&format!("{question} {flags}")).await?;
            }
            cluster.sheaf(&format!("debug bundle --yes --out {}", bundle.display()), 0).await.ok();
            self.add_answer(&fs::read_to_string(&bundle)?);
            for page in ["/console/overview", "/config", "/pd/api/v1/regions"] {
                let body = serde_json::from_str(&cluster.get_as("operator", 0, page).await?.body)?;
                self.add(&format!("{page} "), &body);
            }
            // A release adds to a list only what the lists before it lack.
            let is_release = std::env::var_os("RELEASE").is_some();
            let present = if is_release { &self.shown - &self.listed } else { self.shown.clone() };
            let mut missing = script::find_missing(list, &present);
            missing.retain(|line| !self.shown.contains(line));
            ensure!(missing.is_empty(), "released fields only grow, and these are gone: {missing:#?}");
            self.listed.clone_from(&self.shown);
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_keeps_its_fields_and_their_types() -> Result<()> {
    let labels = vec!["zone=a", "zone=b", "zone=c"];
    let mut cluster = Cluster::start(Options { has_tls: true, labels, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.cert("client shop --prefix shop/")?;
    let (mut fields, folder) = (Fields::default(), cluster.folder().display().to_string());
    let load = Load::start(cluster.client().await?, 2, 4);
    for change in
        ["region split 2 --at key-2", "setting set replace_after 2h", "role grant shop client --prefix shop/"]
    {
        cluster.sheaf(&format!("{change} --yes"), 0).await?;
    }
    cluster.transfer_leader(2, 1).await?;
    cluster.transfer_leader(2, 0).await?;
    let lasting = Duration::from_secs(3_600);
    cluster.client().await?.put_with_ttl("lasting", "value", lasting).await?;
    let report = format!("{folder}/report.json");
    let bench = "bench mixed --spawn 1 --keys 100 --rate 400 --warmup 0s --duration 4s --quiet --allow-debug";
    for line in [
        "version",
        "explain",
        "explain down",
        &format!("cert list --dir {folder}/certs"),
        &format!("cert check --dir {folder}/certs"),
        &format!("{bench} --report {report}"),
        &format!("bench compare {report} {report}"),
    ] {
        fields.run(line).await?;
    }
    let show = format!("op show {}", cluster.operations().await?.last().context("an operation")?.id);
    fields
        .check_commands(&cluster, &["key get lasting", "key scan", "key count", &show], "json-healthy")
        .await?;
    load.finish().await?;

    let lost_id = cluster.store_id(2).await?;
    cluster.transfer_leader(1, 0).await?;
    cluster.sheaf(&format!("store drain {lost_id} --yes --detach"), 0).await?;
    cluster.kill(2)?;
    fields.check_commands(&cluster, &[&format!("store show {lost_id}")], "json-degraded").await?;

    cluster.kill(1)?;
    let plan = format!("recover plan --out {folder}/plan.json");
    eventually("a plan", TIMEOUT, async || cluster.sheaf(&plan, 0).await.map(drop)).await?;
    fields.run(&format!("recover show {folder}/plan.json")).await?;
    fields.check_commands(&cluster, &[], "json-lost").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_json_of_transactions_backups_and_charts_keeps_its_fields_and_their_types() -> Result<()> {
    let (cluster, mut fields) = (crate::transactions::start(1).await?, Fields::default());
    let (client, folder) = (cluster.client().await?, cluster.folder().display().to_string());
    client.put("key", "value").await?;
    cluster.sheaf(&format!("backup create {folder}/backups"), 0).await?;
    for verb in ["list", "show", "verify"] {
        fields.run(&format!("backup {verb} {folder}/backups")).await?;
    }
    let bench = format!("--keys 100 --ops 1000 --quiet --allow-debug --report {folder}/report.json");
    fields.run(&format!("bench sweep --over regions --values 1 --spawn 1 {bench}")).await?;
    fields.run(&format!("bench report {folder}/report.json")).await?;
    let mut txn = client.begin_transaction(client::TxnOptions::default()).await?;
    txn.get_for_update("key").await?;
    eventually("every released field", TIMEOUT, async || {
        client.put("other", "value").await?;
        for question in ["lock list", "region verify 2", "region map", "region heat", "history", "status"] {
            fields.run(&format!("{question} --addr {}", cluster.addresses()[0])).await?;
        }
        let missing = script::find_missing("json-transactions", &fields.shown);
        ensure!(missing.is_empty(), "released fields only grow, and these are gone: {missing:#?}");
        Ok(())
    })
    .await
}
