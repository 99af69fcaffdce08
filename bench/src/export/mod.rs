//! The files that are made of reports: a page and a picture for people, and CSV and logs of histograms for other tools.

mod csv;
mod page;
mod plots;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use chart::Chart;
use ctl::{Code, Failure};
use hdrhistogram::{
    Histogram,
    serialization::{
        Deserializer, V2DeflateSerializer,
        interval_log::{IntervalLogWriterBuilder, Tag},
    },
};

use crate::document::Labelled;

const CHART_SIZE: (u32, u32) = (420, 300);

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
            (&self.svg, picture),
            (&self.csv, csv::seconds),
            (&self.csv_runs, csv::runs),
            (&self.hdr, histogram_log),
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

/// Returns the response times of each second behind the warm-up, as an interval log of HdrHistogram. Several runs have the tags
/// `run1`, `run2` and so on.
fn histogram_log(documents: &[Labelled]) -> Result<Vec<u8>> {
    let runs: Vec<_> = documents.iter().flat_map(Labelled::runs).collect();
    let (mut bytes, mut serializer, mut builder) =
        (Vec::new(), V2DeflateSerializer::new(), IntervalLogWriterBuilder::new());
    builder.add_comment("Response times in microseconds; the maximum of each interval in milliseconds");
    let mut log = builder.with_max_value_divisor(1e3).begin_log_with(&mut bytes, &mut serializer)?;
    for (number, (label, run)) in (1..).zip(&runs) {
        let tag = format!("run{number}");
        log.write_comment(&format!("{tag}: {}", input::escaped(label)))?;
        for second in run.series.iter().filter(|second| !second.is_warmup) {
            let encoded =
                second.histogram.as_ref().with_context(|| format!("{label} has no per-second histograms"))?;
            let histogram =
                decode_histogram(encoded).with_context(|| format!("a histogram of {label} is corrupt"))?;
            let [began, length] = [run.since_warmup(second.began_seconds()), second.length_seconds]
                .map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
            log.write_histogram(&histogram, began, length, Tag::new(&tag).filter(|_| runs.len() > 1))?;
        }
    }
    Ok(bytes)
}

fn decode_histogram(encoded: &str) -> Result<Histogram<u64>> {
    Ok(Deserializer::new().deserialize(&mut BASE64_STANDARD.decode(encoded)?.as_slice())?)
}

/// Returns the curves of sweeps as one picture, for a document that cannot show a page.
fn picture(documents: &[Labelled]) -> Result<Vec<u8>> {
    let sweeps: Vec<_> = documents.iter().filter_map(Labelled::sweep).collect();
    ensure!(!sweeps.is_empty(), "--svg needs a sweep, and no report has one");
    let charts =
        plots::by_setting(&sweeps, 0).into_iter().map(|(.., chart)| Chart { size: CHART_SIZE, ..chart });
    let labels: Vec<_> = sweeps.iter().map(|(label, _)| label.to_string()).collect();
    let picture = chart::picture(&Vec::from_iter(charts), &labels)?;
    // A label may have control characters, which XML forbids.
    let lines: Vec<_> = picture.lines().map(|line| input::escaped(line).to_string() + "\n").collect();
    Ok(lines.concat().into_bytes())
}

#[cfg(test)]
mod tests;
