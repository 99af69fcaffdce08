//! A chart of lines as SVG. Its points and annotations name their values when the pointer is on them, without a script.
//!
//! The reports of the load generator and the console draw with it. It must not know the meaning of the values. Start with
//! [`Chart`].

use std::ops::Range;

use anyhow::{Context, Result};
use maud::{Markup, PreEscaped, html};
use plotters::{
    coord::{
        ranged1d::{DefaultFormatting, KeyPointHint},
        types::RangedCoordf64,
    },
    prelude::*,
};

/// The most points of a line: about one for every two pixels.
const POINTS_MAX: usize = 300;

/// The most points of a line that are all shown as dots.
const DOTS_MAX: usize = 12;

/// The charts in a row of a picture, and the height of each label below them.
const COLUMN_COUNT: u32 = 3;
const LABEL_HEIGHT: u32 = 22;

/// The colours of the lines. Each can be told from the others on a light and on a dark page.
const COLOURS: [u32; 10] = [
    0x2f_76d0, 0xe0_7b18, 0x24_9c62, 0xb0_4fc8, 0xd6_3f68, 0x17_a2b0, 0x9a_8a14, 0x8a_6a52, 0x6a_6ae6,
    0x7d_8790,
];

pub struct Chart {
    /// The width and the height in pixels, beside letters of 15.
    pub size: (u32, u32),
    pub x: Scale,
    /// The values of the horizontal axis. Absent: those of the points and annotations.
    pub x_range: Option<Range<f64>>,
    pub y: Scale,
    pub lines: Vec<Line>,
    pub marks: Vec<Annotation>,
    /// The part of the horizontal axis that is shaded, from its beginning.
    pub shaded_until: Option<f64>,
}

#[derive(Clone, Copy)]
pub struct Scale {
    pub name: &'static str,
    pub is_logarithmic: bool,
    pub format: fn(f64) -> String,
}

pub struct Line {
    pub label: String,
    /// The number of its colour.
    pub colour: usize,
    pub is_faint: bool,
    pub points: Vec<Spot>,
    /// The function that chooses among the heights of points that lie too close together.
    pub worst: fn(f64, f64) -> f64,
}

/// A point of a line. One without a height breaks the line.
pub type Spot = (f64, Option<f64>);

/// A moment on the horizontal axis.
pub struct Annotation {
    pub x: f64,
    pub colour: usize,
    /// The text at the top of a line through the whole chart. Absent: a tick above the chart, where it covers nothing.
    pub flag: Option<String>,
    pub text: String,
}

/// The values that an axis spans.
#[derive(Clone)]
struct Span {
    range: Range<f64>,
    is_logarithmic: bool,
}

/// Returns a colour for each number. No two are the same, so a style can pick the lines of one run.
pub fn colour(number: usize) -> String {
    let RGBColor(red, green, blue) = rgb(number);
    format!("#{red:02X}{green:02X}{blue:02X}")
}

fn rgb(number: usize) -> RGBColor {
    let [_, red, green, blue] = COLOURS[number % COLOURS.len()].to_be_bytes();
    RGBColor(red, green, blue.wrapping_add((number / COLOURS.len()).to_le_bytes()[0]))
}

impl Chart {
    /// Returns the chart, or nothing if it has no point.
    pub fn draw(&self) -> Result<Option<Markup>> {
        let lines: Vec<_> = self.lines.iter().map(|line| (line, line.pieces(self))).collect();
        let points = || lines.iter().flat_map(|(_, pieces)| pieces.iter().flatten());
        let xs = points().map(|(x, _)| *x).chain(self.marks.iter().map(|annotation| annotation.x));
        let given = self.x_range.clone().map(|range| Span { range, is_logarithmic: self.x.is_logarithmic });
        let x = given.or_else(|| Span::around(xs, self.x, 1.0));
        let Some((x, y)) = x.zip(Span::around(points().map(|(_, y)| *y), self.y, 1.08)) else {
            return Ok(None);
        };
        let (mut drawing, (width, height)) = (String::new(), self.size);
        let area = SVGBackend::with_string(&mut drawing, self.size).into_drawing_area();
        let mut builder = ChartBuilder::on(&area);
        builder.margin_top(26).margin_right(26).x_label_area_size(42).y_label_area_size(76);
        let mut chart = builder.build_cartesian_2d(x.clone(), y.clone())?;
        let (x_format, y_format) = (|x: &f64| (self.x.format)(*x), |y: &f64| (self.y.format)(*y));
        let mut mesh = chart.configure_mesh();
        mesh.x_desc(self.x.name).y_desc(self.y.name).label_style(("sans-serif", 15));
        mesh.x_labels(width as usize / 70).y_labels(height as usize / 35);
        mesh.x_label_formatter(&x_format).y_label_formatter(&y_format);
        mesh.light_line_style(TRANSPARENT)
            .bold_line_style(BLACK.mix(0.1))
            .axis_style(BLACK.mix(0.4))
            .draw()?;
        for (line, pieces) in &lines {
            let style = if line.is_faint {
                rgb(line.colour).mix(0.55).stroke_width(1)
            } else {
                rgb(line.colour).stroke_width(2)
            };
            for piece in pieces {
                chart.draw_series(LineSeries::new(piece.iter().copied(), style))?;
            }
        }
        let ((left, top), (_, bottom)) = (
            chart.backend_coord(&(x.range.start, y.range.end)),
            chart.backend_coord(&(x.range.start, y.range.start)),
        );
        let across = |value: f64| chart.backend_coord(&(value, y.range.start)).0;
        let above = html! {
            @if let Some(until) = self.shaded_until.filter(|until| *until > x.range.start) {
                rect.shade x=(left) y=(top) width=(across(until) - left) height=(bottom - top) { title { "warm-up" } }
            }
            @for annotation in &self.marks { (annotation.draw(across(annotation.x), top, bottom)) }
            @for (line, pieces) in &lines {
                @for piece in pieces {
                    @let has_dots = (line.points.len() <= DOTS_MAX || piece.len() == 1) && !line.is_faint;
                    g.points.shown[has_dots] stroke=(colour(line.colour)) fill=(colour(line.colour)) {
                        @for (x, y) in piece {
                            @let (across, down) = chart.backend_coord(&(*x, *y));
                            circle cx=(across) cy=(down) r="3" {
                                title { (line.label) ": " (y_format(y)) " at " (x_format(x)) }
                            }
                        }
                    }
                }
            }
        };
        area.present()?;
        drop((chart, area));
        // The library escapes the texts of the drawing.
        Ok(Some(html! {
            svg viewBox={ "0 0 " (width) " " (height) } role="img" aria-label={ (self.y.name) " by " (self.x.name) } {
                (PreEscaped(drawing))
                (above)
            }
        }))
    }
}

impl Line {
    /// Returns the unbroken pieces, with few enough points.
    fn pieces(&self, chart: &Chart) -> Vec<Vec<(f64, f64)>> {
        let fits = |value: f64, scale: Scale| !scale.is_logarithmic || value > 0.0;
        let join = |close: &[Spot]| {
            let (x, heights) = (close[close.len() - 1].0, close.iter().filter_map(|(_, y)| *y));
            heights.reduce(self.worst).filter(|y| fits(x, chart.x) && fits(*y, chart.y)).map(|y| (x, y))
        };
        let points: Vec<_> =
            self.points.chunks(self.points.len().div_ceil(POINTS_MAX).max(1)).map(join).collect();
        let pieces = points.split(Option::is_none).filter(|piece| !piece.is_empty());
        pieces.map(|piece| piece.iter().flatten().copied().collect()).collect()
    }
}

impl Annotation {
    fn draw(&self, across: i32, top: i32, bottom: i32) -> Markup {
        html! {
            g.(if self.flag.is_some() { "fault" } else { "event" }) stroke=(colour(self.colour)) {
                title { (self.text) }
                line x1=(across) x2=(across) y1=(top - 12) y2=(if self.flag.is_some() { bottom } else { top - 3 }) {}
                @if let Some(flag) = &self.flag { text x=(across) y=(top - 14) { (flag) } }
            }
        }
    }
}

impl Span {
    /// Returns a span that holds the values, with room above them by a factor. A linear one holds zero too.
    fn around(values: impl Iterator<Item = f64>, scale: Scale, room: f64) -> Option<Span> {
        let (min, max) = values
            .map(|value| (value, value))
            .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))?;
        let range = match scale.is_logarithmic {
            true => min / room.powi(4)..(max * room.powi(4)).max(min * 3.0),
            false => min.min(0.0)..(max * room).max(1.0),
        };
        Some(Span { range, is_logarithmic: scale.is_logarithmic })
    }

    fn scaled(&self, value: f64) -> f64 {
        if self.is_logarithmic { value.ln() } else { value }
    }
}

impl Ranged for Span {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        RangedCoordf64::from(self.scaled(self.range.start)..self.scaled(self.range.end))
            .map(&self.scaled(*value), limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        if !self.is_logarithmic {
            return RangedCoordf64::from(self.range.clone()).key_points(hint);
        }
        let steps = |steps: &[f64]| -> Vec<f64> {
            let values = (-9..21).flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)));
            values.filter(|value| self.range.contains(value)).collect()
        };
        Some(steps(&[1.0, 2.0, 5.0]))
            .filter(|fine| fine.len() <= hint.max_num_points())
            .unwrap_or_else(|| steps(&[1.0]))
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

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
