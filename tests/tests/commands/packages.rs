//! The scripts behind `make install` and `make release`.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::help::commands;

const COMPLETIONS: [&str; 5] = [
    "share/bash-completion/completions/sheaf",
    "share/zsh/site-functions/_sheaf",
    "share/fish/vendor_completions.d/sheaf.fish",
    "share/sheaf/sheaf.elv",
    "share/sheaf/sheaf.ps1",
];

/// Runs a line of the shell in `folder`, and returns its output.
async fn shell(folder: &Path, line: &str) -> Result<String> {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    let ended =
        Command::new("sh").args(["-c", line]).env("SCRIPTS", scripts).current_dir(folder).output().await?;
    ensure!(ended.status.success(), "{line}: {ended:?}");
    Ok(String::from_utf8(ended.stdout)?)
}

/// Checks the files in `root`, which are for use below `prefix`.
async fn check_files(root: &Path, prefix: &str) -> Result<()> {
    let read = |name: &str| fs::read_to_string(root.join(name)).with_context(|| name.to_owned());
    ensure!(shell(root, "bin/sheaf version").await?.starts_with("sheaf "));
    for name in COMPLETIONS {
        ensure!(read(name)?.contains("leaders-only"), "{name} lacks a flag");
    }
    for command in commands().await? {
        let name = format!("sheaf-{}", command.path.join("-"));
        ensure!(read(&format!("share/man/man1/{name}.1"))?.contains(".SH SYNOPSIS"), "{name}");
    }
    let unit = read("lib/systemd/system/sheaf.service")?;
    ensure!(unit.contains("RequiresMountsFor=/var/lib/sheaf\n"), "{unit}");
    ensure!(unit.contains(&format!("ExecStart={prefix}/bin/sheaf start")), "{unit}");
    Ok(())
}

#[tokio::test]
async fn an_installation_and_an_archive_have_the_program_and_its_files() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    symlink(tests::binary()?.canonicalize()?, folder.join("sheaf"))?;
    shell(folder, r#""$SCRIPTS/install.sh" ./sheaf staged /opt/sheaf"#).await?;
    check_files(&folder.join("staged"), "/opt/sheaf").await?;

    let archive = shell(folder, r#""$SCRIPTS/release.sh" ./sheaf ./dist"#).await?;
    let name = archive.trim().strip_prefix("./dist/").and_then(|name| name.strip_suffix(".tar.gz"));
    let (name, dist) = (name.with_context(|| archive.clone())?, folder.join("dist"));
    shell(&dist, &format!("sha256sum --check {name}.tar.gz.sha256 && tar --extract --file {name}.tar.gz"))
        .await?;
    check_files(&dist.join(name), "/usr/local").await
}

#[tokio::test]
async fn only_causes_that_need_an_operator_end_the_restarts_of_the_unit() -> Result<()> {
    let unit = tests::Verb::run(&["generate", "systemd"]).await?.output;
    for line in ["StartLimitIntervalSec=0", "Restart=on-failure", "RestartPreventExitStatus=2 5"] {
        ensure!(unit.lines().any(|it| it == line), "{unit}");
    }
    ensure!(!unit.contains("--data-dir"), "a flag would overrule the file");
    Ok(())
}

#[tokio::test]
async fn no_flag_can_break_a_generated_manifest() -> Result<()> {
    for (flag, value, words) in [
        ("--name", "My_Store", "lowercase letters"),
        ("--namespace", "a\nb", "lowercase letters"),
        ("--image", "a\" b", "an image has only"),
        ("--stores", "2", "3..=200"),
        ("--memory", "4MiB", "at least 512MiB"),
    ] {
        let ended = tests::Verb::run(&["generate", "kubernetes", flag, value]).await?;
        ensure!(ended.code == Some(2) && ended.error.contains(words) && ended.output.is_empty(), "{ended:?}");
    }
    Ok(())
}

#[test]
fn the_image_names_its_user_by_number() -> Result<()> {
    let recipe = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../Dockerfile"))?;
    let id: u32 = recipe.lines().find_map(|line| line.strip_prefix("USER ")).context("a user")?.parse()?;
    ensure!(id != 0 && recipe.contains(&format!("--uid {id} ")));
    Ok(())
}
