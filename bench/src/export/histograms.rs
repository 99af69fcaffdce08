//! The response times of each second, as an interval log of HdrHistogram.

use std::time::Duration;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use hdrhistogram::{
    Histogram,
    serialization::{
        Deserializer, V2DeflateSerializer,
        interval_log::{IntervalLogWriterBuilder, Tag},
    },
};

use crate::document::Labelled;

/// Returns the log. It leaves the warm-up out. Several runs have the tags `run1`, `run2` and so on.
pub(super) fn log(documents: &[Labelled]) -> Result<Vec<u8>> {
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
            let histogram = decode(encoded).with_context(|| format!("a histogram of {label} is corrupt"))?;
            let [began, length] = [run.since_warmup(second.began_seconds()), second.length_seconds]
                .map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
            log.write_histogram(&histogram, began, length, Tag::new(&tag).filter(|_| runs.len() > 1))?;
        }
    }
    Ok(bytes)
}

pub(super) fn decode(encoded: &str) -> Result<Histogram<u64>> {
    Ok(Deserializer::new().deserialize(&mut BASE64_STANDARD.decode(encoded)?.as_slice())?)
}
