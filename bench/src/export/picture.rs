//! The curves of sweeps as one picture, for a document that cannot show a page.

use anyhow::{Result, ensure};
use chart::Chart;
use maud::html;

use super::plots;
use crate::document::Labelled;

const CHART_SIZE: (u32, u32) = (420, 300);
const COLUMN_COUNT: u32 = 3;
const LABEL_HEIGHT: u32 = 22;

pub(super) fn picture(documents: &[Labelled]) -> Result<Vec<u8>> {
    let sweeps: Vec<_> = documents.iter().filter_map(Labelled::sweep).collect();
    let mut charts = Vec::new();
    for (.., chart) in plots::by_setting(&sweeps, 0) {
        charts.extend(Chart { size: CHART_SIZE, ..chart }.draw()?);
    }
    ensure!(!charts.is_empty(), "a picture shows sweeps, and there is none");
    let (width, height) = CHART_SIZE;
    let labels_top = height * u32::try_from(charts.len())?.div_ceil(COLUMN_COUNT) + LABEL_HEIGHT;
    let bottom = labels_top + LABEL_HEIGHT * u32::try_from(sweeps.len())?;
    let picture = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (width * COLUMN_COUNT) " " (bottom) } font-family="sans-serif" {
            rect width="100%" height="100%" fill="white" {}
            @for (at, chart) in (0..).zip(charts) {
                svg x=(at % COLUMN_COUNT * width) y=(at / COLUMN_COUNT * height) width=(width) height=(height) { (chart) }
            }
            @for (at, (label, _)) in (0..).zip(sweeps) {
                text x="76" y=(labels_top + at * LABEL_HEIGHT) fill=(chart::colour(at as usize)) { "● " (label) }
            }
        }
    };
    // A label may have control characters, which XML forbids.
    let lines: Vec<_> = picture.0.lines().map(|line| input::escaped(line).to_string() + "\n").collect();
    Ok(lines.concat().into_bytes())
}
