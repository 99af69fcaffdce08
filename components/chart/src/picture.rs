//! Several charts as one SVG file.

use anyhow::{Context, Result};
use maud::html;

use crate::{Chart, colour};

const COLUMN_COUNT: u32 = 3;
const LABEL_HEIGHT: u32 = 22;

/// Returns charts of one size side by side, above the label of each colour.
pub fn picture(charts: &[Chart], labels: &[String]) -> Result<String> {
    let drawn = charts.iter().filter_map(|chart| chart.draw().transpose()).collect::<Result<Vec<_>>>()?;
    let (width, height) = charts.first().filter(|_| !drawn.is_empty()).context("no chart has a point")?.size;
    let labels_top = height * u32::try_from(drawn.len())?.div_ceil(COLUMN_COUNT) + LABEL_HEIGHT;
    let bottom = labels_top + LABEL_HEIGHT * u32::try_from(labels.len())?;
    let picture = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (width * COLUMN_COUNT) " " (bottom) } font-family="sans-serif" {
            rect width="100%" height="100%" fill="white" {}
            @for (at, chart) in (0..).zip(drawn) {
                svg x=(at % COLUMN_COUNT * width) y=(at / COLUMN_COUNT * height) width=(width) height=(height) { (chart) }
            }
            @for (at, label) in (0..).zip(labels) {
                text x="76" y=(labels_top + at * LABEL_HEIGHT) fill=(colour(at as usize)) { "● " (label) }
            }
        }
    };
    Ok(picture.0)
}
