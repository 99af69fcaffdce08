//! The repository of the first format, which is never written again. Beside it lie the keys that each of its backups has.

use serde_json::Value;

use super::*;

/// Returns the lines of an export, with only the year of each expiry: a restore rounds that to a second.
fn rows(export: &str) -> Result<Vec<(Value, Option<String>)>> {
    let row = |line| {
        let mut row: Value = serde_json::from_str(line)?;
        let expiry = row.as_object_mut().context("an object")?.remove("expires_at");
        Ok((row, expiry.map(|time| time.to_string()[1..5].to_owned())))
    };
    export.lines().map(row).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_backup_of_format_1_is_restored_whole() -> Result<()> {
    let cluster = start(1).await?;
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/backups-1.tar.gz");
    ensure!(
        Command::new("tar").arg("-xzf").arg(archive).current_dir(cluster.folder()).status().await?.success()
    );
    let repository = repository_of(&cluster);
    let verdict: Value =
        serde_json::from_str(&alone(&format!("backup verify {repository} -o json"), 0).await?.output)?;
    let ids: Vec<_> = verdict["sound"].as_array().context("ids")?.iter().filter_map(Value::as_str).collect();
    assert_eq!(ids.len(), 2, "the second one reuses chunks of the first");
    for id in ids {
        cluster.sheaf(&format!("backup restore {repository} --id {id} --replace --yes"), 0).await?;
        let wanted = rows(&fs::read_to_string(cluster.folder().join(format!("{id}.jsonl")))?)?;
        ensure!(
            wanted.len() > 100 && rows(&cluster.sheaf("key export", 0).await?.output)? == wanted,
            "backup {id}"
        );
    }
    Ok(())
}
