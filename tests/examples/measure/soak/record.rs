//! The figures of a soak over time: their picture, and the check of their bounds.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use chart::{Chart, Line, Scale};
use serde::Serialize;
use tests::check_growth;

/// The files of eight flushes and a round of garbage collection, by which their number swings.
const FILES_SWING: f64 = 32.0;
/// The most bytes on a disk for each byte of its data, and those of its log and of level 0.
const DISK_FACTOR_MAX: f64 = 2.0;
const DISK_SPARE_BYTES: f64 = 1e9;

#[derive(Serialize)]
pub(super) struct Point {
    pub(super) minute: f64,
    /// `None`: the load has ended.
    pub(super) per_second: Option<f64>,
    pub(super) p99_millis: Option<f64>,
    /// The age of the watch's position.
    pub(super) watch_lag_seconds: f64,
    /// The age of the last restorable time.
    pub(super) backup_lag_seconds: f64,
    /// `None`: the store is down.
    pub(super) stores: Vec<Option<Usage>>,
}

#[derive(Clone, Copy, Serialize)]
pub(super) struct Usage {
    pub(super) memory_bytes: f64,
    pub(super) open_files: f64,
    pub(super) disk_bytes: f64,
}

/// Returns the highest value of each figure on any store.
pub(super) fn peak(points: &[Point]) -> Usage {
    let of = |figure: fn(&Usage) -> f64| {
        points.iter().flat_map(|point| point.stores.iter().flatten()).map(figure).fold(0.0, f64::max)
    };
    Usage {
        memory_bytes: of(|it| it.memory_bytes),
        open_files: of(|it| it.open_files),
        disk_bytes: of(|it| it.disk_bytes),
    }
}

/// Fails if a figure has passed its limit, or still grows on the store that is never killed.
pub(super) fn check(points: &[Point], peak: Usage, memory_bytes_max: f64, data_bytes: f64) -> Result<()> {
    let Usage { memory_bytes, disk_bytes, .. } = peak;
    ensure!(memory_bytes <= memory_bytes_max, "a store has taken {memory_bytes} bytes of memory");
    ensure!(
        disk_bytes <= DISK_FACTOR_MAX * data_bytes + DISK_SPARE_BYTES,
        "a disk has held {disk_bytes} bytes"
    );
    let samples = |is_loaded: bool| -> (Vec<_>, Vec<_>) {
        let usages = points.iter().filter(|it| it.per_second.is_some() == is_loaded);
        usages.filter_map(|it| it.stores[0]).map(|it| (it.memory_bytes, it.open_files)).unzip()
    };
    let ((memory, files), (_, idle_files)) = (samples(true), samples(false));
    // A queue that grows under load is empty afterwards, so the memory of the idle time proves nothing.
    check_growth("the memory", &memory, &[], 0.0)?;
    check_growth("the number of open files", &files, &idle_files, FILES_SWING)
}

pub(super) fn draw(points: &[Point], path: &Path) -> Result<()> {
    let labels: Vec<_> =
        (1..=points.first().map_or(0, |it| it.stores.len())).map(|it| format!("store {it}")).collect();
    let line = |colour: usize, worst, height: &dyn Fn(&Point) -> Option<f64>| Line {
        label: labels.get(colour).map_or("clients", String::as_str).to_owned(),
        colour,
        is_faint: false,
        points: points.iter().map(|point| (point.minute, height(point))).collect(),
        worst,
    };
    let of_stores = |figure: fn(Usage) -> f64| {
        (0..labels.len()).map(|at| line(at, f64::max, &|point| point.stores[at].map(figure))).collect()
    };
    let charts = [
        ("requests a second", vec![line(labels.len(), f64::min, &|point| point.per_second)]),
        ("p99, ms", vec![line(labels.len(), f64::max, &|point| point.p99_millis)]),
        ("lag of the watch, s", vec![line(labels.len(), f64::max, &|point| Some(point.watch_lag_seconds))]),
        ("memory, MB", of_stores(|it| it.memory_bytes / 1e6)),
        ("open files", of_stores(|it| it.open_files)),
        ("disk, MB", of_stores(|it| it.disk_bytes / 1e6)),
    ];
    let scale = |name| Scale { name, is_logarithmic: false, format: |value| format!("{value:.0}") };
    let charts = charts.map(|(name, lines)| Chart {
        size: (560, 260),
        x: scale("minutes"),
        x_range: None,
        y: scale(name),
        lines,
        marks: Vec::new(),
        shaded_until: None,
    });
    Ok(fs::write(path, chart::picture(&charts, &labels)?)?)
}
