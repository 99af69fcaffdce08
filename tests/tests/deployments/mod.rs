//! The generated files for containers, gRPC's reflection and a move from etcd, with the programs that they are for.
//! `make deployments` installs these.

mod compose;
mod engine;
mod grpcurl;
mod kubelet;
mod kubernetes;
mod migration;

use std::{env, fs, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::items;

const TIMEOUT: Duration = Duration::from_secs(180);

/// Returns the first block for a shell behind a heading of the manual.
fn block(page: &str, heading: &str) -> Result<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/manual").join(page))?;
    let (_, section) = page.split_once(&format!("# {heading}\n")).context("the heading")?;
    let (_, rest) = section.split_once("```sh\n").context("a block")?;
    Ok(rest.split_once("```").context("its end")?.0.to_owned())
}

/// Runs lines of a shell in a folder, which is also its home. Returns all that they print.
fn shell(folder: &Path, lines: &str) -> Result<String> {
    let binary = tests::binary()?.canonicalize()?;
    let mut command = Command::new("bash");
    command
        .args(["-e", "-o", "pipefail", "-c", &format!("sheaf() {{ \"$0\" \"$@\"; }}\n{lines}")])
        .arg(binary);
    let ended = command.current_dir(folder).env("HOME", folder).env_remove("KUBECONFIG").output()?;
    let printed = String::from_utf8([ended.stdout, ended.stderr].concat())?;
    ensure!(ended.status.success(), "{lines}\n{printed}");
    Ok(printed)
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
