//! The command lines of the documents, run in the order in which a reader meets them.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Result, ensure};
use tests::{Cluster, eventually};

use crate::{DONE, END_TIMEOUT, run};

const DOCUMENTS: [&str; 5] =
    ["README.md", "docs/security.md", "docs/troubleshooting.md", "docs/recovery.md", "docs/operations.md"];

/// Stores that a document starts. They end with it.
#[derive(Default)]
struct Started(Vec<Child>);

impl Drop for Started {
    fn drop(&mut self) {
        for child in &mut self.0 {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// Runs every line of a `sh` block that begins with `sheaf`. The stores of `cluster` are those that a line asks if it names none.
pub(crate) async fn run_all(cluster: &Cluster) -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for document in DOCUMENTS {
        let text = fs::read_to_string(root.join(document))?;
        let folder = tempfile::tempdir()?;
        let (mut started, mut addresses, mut join) = (Started::default(), BTreeMap::new(), String::new());
        let lines = lines_of(&text);
        ensure!(lines.iter().any(|line| line.starts_with("sheaf ")), "{document} has no examples any more");
        for line in lines {
            let line = line.replace("/tmp/", "").replace("$JOIN", &join);
            let line = localized(&line, &mut addresses)?;
            if let Some(value) = line.strip_prefix("JOIN=") {
                value.clone_into(&mut join);
            } else if let Some(arguments) = line.strip_prefix("sheaf start ") {
                let mut command = Command::new(tests::binary()?);
                command.arg("start").args(arguments.split_whitespace()).current_dir(&folder);
                started
                    .0
                    .push(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
            } else if line.starts_with("sheaf ") {
                // The stores that a reader has just started need a moment.
                eventually(&line, END_TIMEOUT, async || {
                    let ended = run(cluster, folder.path(), &line).await?;
                    ensure!(ended.code == DONE, "{document}: {line}: {ended:?}");
                    Ok(())
                })
                .await?;
            }
        }
    }
    Ok(())
}

fn lines_of(text: &str) -> Vec<&str> {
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
