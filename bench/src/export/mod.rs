//! The files that are made of reports: a page and a picture for people, and CSV and logs of histograms for other tools.

mod csv;
mod histograms;
mod page;
mod picture;
mod plots;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use ctl::{Code, Failure};

use crate::document::Labelled;

/// Flags that name the files.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Exports {
    /// Write a self-contained HTML page with charts.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write a chart of a sweep: throughput, and CPU time and messages per request.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Write CSV with a row for each second.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Write CSV with a row for each run.
    #[arg(long, value_name = "FILE")]
    csv_runs: Option<PathBuf>,
    /// Write the response times of each second as an interval log of HdrHistogram.
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
}

/// A file, and the function that makes its content.
pub(crate) type Export<'a> = (&'a Path, Content);

type Content = fn(&[Labelled]) -> Result<Vec<u8>>;

impl Exports {
    pub(crate) fn files(&self) -> Vec<Export<'_>> {
        let all: [(_, Content); 5] = [
            (&self.html, page::page),
            (&self.svg, picture::picture),
            (&self.csv, csv::seconds),
            (&self.csv_runs, csv::runs),
            (&self.hdr, histograms::log),
        ];
        all.into_iter().filter_map(|(path, content)| Some((path.as_deref()?, content))).collect()
    }
}

/// Fails unless each file can be written, and is neither another one of them nor one of `inputs`. It changes no file.
pub(crate) fn check(files: &[Export<'_>], inputs: &[PathBuf]) -> ctl::Result<()> {
    let mut taken: Vec<_> = inputs.iter().flat_map(fs::canonicalize).collect();
    for (path, _) in files {
        let failure = |text: &str| Failure::new(Code::Usage, format!("{} {text}", path.display()));
        // To open a pipe and close it would end its reader.
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir()) {
            continue;
        }
        let existed = path.exists();
        let real = File::options().append(true).create(true).open(path).and_then(|_| fs::canonicalize(path));
        let real =
            real.and_then(|real| if existed { Ok(real) } else { fs::remove_file(&real).map(|()| real) });
        let real = real.map_err(|error| failure("cannot be written").because(&error))?;
        if taken.contains(&real) {
            return Err(failure("is named twice, and one use would overwrite the other"));
        }
        taken.push(real);
    }
    Ok(())
}

/// Writes every file that can be written, and returns the first error.
pub(crate) fn write(files: &[Export<'_>], documents: &[Labelled]) -> Result<()> {
    let write = |(path, content): &Export<'_>| {
        content(documents)
            .and_then(|bytes| Ok(fs::write(path, bytes)?))
            .with_context(|| format!("write {}", path.display()))
    };
    files.iter().map(write).fold(Ok(()), Result::and)
}

#[cfg(test)]
mod tests;
