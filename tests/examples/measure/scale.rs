//! The table of large stores and many stores: two binaries take turns at each measurement.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};

use crate::{
    figures::Summary,
    systems::{self, PAGE, header},
};

/// The arguments of each measurement, with `true` if the reference takes part.
const LINES: [(&str, bool); 6] = [
    ("moving", true),
    ("steady --keys 300000 --rounds 3", true),
    ("steady", true),
    ("backup", true),
    ("stores --stores 18 --plain", true),
    ("stores", false),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The binary beside which the one under test is measured.
    reference: PathBuf,
    /// The directory for the output of each measurement. One whose output is there is not repeated.
    #[arg(long, default_value = "sheaf-bench-scale")]
    outputs: PathBuf,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    tests::results::check_place(PAGE.as_ref(), "scale")?;
    fs::create_dir_all(&options.outputs)?;
    let mut table = header("arguments | figure | reference | candidate");
    for (place, (line, is_compared)) in LINES.into_iter().enumerate() {
        let run = |name, binary: &Path| {
            kept_summary(&options.outputs.join(format!("{place}-{name}.txt")), binary, line)
        };
        let old = if is_compared { run("reference", &options.reference)? } else { Summary::default() };
        let (mut old, mut arguments) = (old.0.into_iter(), format!("`{line}`"));
        for (figure, result) in run("candidate", &tests::binary()?)?.0 {
            table.push(vec![
                std::mem::take(&mut arguments),
                figure,
                old.next().unwrap_or_default().1,
                result,
            ]);
        }
    }
    let origin = systems::own_origin("measure scale REFERENCE".to_owned()).await?;
    systems::publish(PAGE.as_ref(), "scale", &origin, &table)
}

fn kept_summary(path: &Path, binary: &Path, line: &str) -> Result<Summary> {
    if !path.exists() {
        let ended =
            Command::new(env::current_exe()?).args(line.split(' ')).env("SHEAF_BIN", binary).output()?;
        ensure!(ended.status.success(), "{line}: {}", String::from_utf8_lossy(&ended.stderr));
        fs::write(path, ended.stdout)?;
    }
    Ok(Summary::parse(&fs::read_to_string(path)?))
}
