//! The curves of sweeps as one picture, for a document that cannot show a page.

use anyhow::{Result, ensure};
use chart::Chart;

use super::plots;
use crate::document::Labelled;

const CHART_SIZE: (u32, u32) = (420, 300);

pub(super) fn picture(documents: &[Labelled]) -> Result<Vec<u8>> {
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
