//! Tables, and the flags that choose their columns and order.

use std::{fmt, iter::repeat_n, time::Duration};

use crate::{Code, Failure, Result, moment::Moment, units};

/// Rows below a header, with columns as wide as their widest cell.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Cell>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Column {
    /// Words and ids.
    Left(&'static str),
    /// Amounts.
    Right(&'static str),
    /// Details, which only `-o wide` and `--columns` show.
    Wide(&'static str),
}

/// A text, with the number by which it is sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    number: Option<u128>,
    text: String,
}

/// The flags that shape a table.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Shape {
    /// Only these columns of the table, in this order.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', help_heading = "Output")]
    columns: Vec<String>,
    /// Sort the table by a column; with `-` before its name, in descending order.
    #[arg(long, value_name = "NAME", allow_hyphen_values = true, help_heading = "Output")]
    sort: Option<String>,
    /// Print the rows of the table and nothing else.
    #[arg(long, help_heading = "Output")]
    pub(crate) no_header: bool,
}

impl Shape {
    pub(crate) fn has_choice(&self) -> bool {
        self.sort.is_some() || !self.columns.is_empty()
    }
}

impl Table {
    pub fn new<const N: usize>(columns: [Column; N], rows: impl IntoIterator<Item = [Cell; N]>) -> Table {
        Table { columns: columns.into(), rows: rows.into_iter().map(Vec::from).collect() }
    }

    /// Shows a column of details also without `-o wide`.
    pub(crate) fn showing(mut self, name: &'static str) -> Table {
        for column in self.columns.iter_mut().filter(|it| matches!(it, Column::Wide(own) if *own == name)) {
            *column = Column::Left(name);
        }
        self
    }

    /// Returns the lines of the table; none if it has no rows.
    pub(crate) fn shaped(mut self, shape: &Shape, is_wide: bool) -> Result<Vec<String>> {
        if let Some(name) = &shape.sort {
            let at = self.find(name.trim_start_matches('-'))?;
            self.rows.sort_by(|one, other| one[at].cmp(&other[at]));
            if name.starts_with('-') {
                self.rows.reverse();
            }
        }
        let chosen = shape.columns.iter().flat_map(|name| input::items(name));
        let mut places = chosen.map(|name| self.find(name)).collect::<Result<Vec<_>>>()?;
        if places.is_empty() {
            places = self.usual_places(is_wide);
        }
        Ok(self.lines(&places, !shape.no_header))
    }

    fn find(&self, name: &str) -> Result<usize> {
        let names: Vec<_> =
            self.columns.iter().map(|column| column.name().to_lowercase().replace(' ', "-")).collect();
        let wanted = name.to_lowercase();
        names.iter().position(|known| *known == wanted).ok_or_else(|| {
            Failure::new(Code::Usage, format!("there is no column {name}"))
                .hint(format!("the columns are: {}", names.join(", ")))
        })
    }

    fn usual_places(&self, is_wide: bool) -> Vec<usize> {
        (0..self.columns.len())
            .filter(|at| is_wide || !matches!(self.columns[*at], Column::Wide(_)))
            .collect()
    }

    /// Each line takes the memory of its row, for a scan may have millions.
    fn lines(self, places: &[usize], has_header: bool) -> Vec<String> {
        let Table { columns, mut rows } = self;
        if has_header && !rows.is_empty() {
            rows.insert(0, columns.iter().map(|column| column.name().into()).collect());
        }
        let widths: Vec<usize> = places
            .iter()
            .filter_map(|at| rows.iter().map(|row| row[*at].text.chars().count().max(1)).max())
            .collect();
        let mut lines = Vec::with_capacity(rows.len());
        let mut line = String::new();
        for row in rows {
            line.clear();
            // The spaces before the next text. Those behind the last one are left out.
            let mut gap_len = 0;
            for (at, width) in places.iter().zip(&widths) {
                // A script counts the fields of a line, so only the last one may be blank, and one of a column without a name.
                let may_be_blank = places.last() == Some(at) || columns[*at].name().is_empty();
                let is_gap = row[*at].text.is_empty() && !may_be_blank;
                let text = if is_gap { "-" } else { &row[*at].text };
                let padding = width - text.chars().count();
                let before = if matches!(columns[*at], Column::Right(_)) { padding } else { 0 };
                line.extend(repeat_n(' ', gap_len + before));
                line += text;
                gap_len = padding - before + 2;
            }
            lines.push(line.trim_end().to_owned());
        }
        lines
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clone().lines(&self.usual_places(false), true).join("\n"))
    }
}

impl Column {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Column::Left(name) | Column::Right(name) | Column::Wide(name) => name,
        }
    }
}

impl Cell {
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn new(number: impl Into<u128>, text: String) -> Cell {
        Cell { number: Some(number.into()), text }
    }

    pub(crate) fn id(id: u64) -> Cell {
        Cell::new(id, id.to_string())
    }

    pub(crate) fn count(count: u64) -> Cell {
        Cell::new(count, units::count(count))
    }

    #[expect(clippy::cast_possible_truncation, reason = "thousandths are fine enough for an order")]
    pub(crate) fn rate(per_second: f64) -> Cell {
        Cell::new((per_second * 1e3) as u64, units::rate(per_second))
    }

    pub(crate) fn size(bytes: u64) -> Cell {
        Cell::new(bytes, units::size(bytes))
    }

    pub(crate) fn estimated(self) -> Cell {
        Cell { text: units::estimated(&self.text), ..self }
    }

    pub(crate) fn percent(percent: u64) -> Cell {
        Cell::new(percent, format!("{percent} %"))
    }

    pub(crate) fn seconds(seconds: u64) -> Cell {
        Cell::new(seconds, units::about(Duration::from_secs(seconds)))
    }

    pub(crate) fn moment(moment: Moment) -> Cell {
        Cell::new(moment.0, moment.to_string())
    }

    pub(crate) fn latency(seconds: f64) -> Cell {
        Cell::new(
            Duration::try_from_secs_f64(seconds).unwrap_or_default().as_micros(),
            units::latency(seconds),
        )
    }
}

impl From<&str> for Cell {
    /// Strangers choose some texts, such as names in the audit trail, and must not forge a row with a line break.
    fn from(text: &str) -> Cell {
        Cell { number: None, text: input::escaped(text) }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        text.as_str().into()
    }
}

impl From<Option<Cell>> for Cell {
    fn from(known: Option<Cell>) -> Cell {
        known.unwrap_or_else(|| "-".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let columns =
            [Column::Left("STORE"), Column::Right("SIZE"), Column::Left("ZONE"), Column::Wide("VERSION")];
        Table::new(
            columns,
            [(9, 900), (10, 7_864_320)]
                .map(|(id, bytes)| [Cell::id(id), Cell::size(bytes), "".into(), "0.1".into()]),
        )
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_empty_ones_keep_their_place() {
        assert_eq!(table().to_string(), "STORE     SIZE  ZONE\n9        900 B\n10     7.5 MiB");
        let bare = Shape { no_header: true, ..Shape::default() };
        assert_eq!(
            table().shaped(&bare, true).expect("no choice").join("\n"),
            "9     900 B  -  0.1\n10  7.5 MiB  -  0.1"
        );
    }

    #[test]
    fn flags_choose_columns_and_sort_by_amount() {
        let shape = Shape {
            columns: vec!["version".into(), "STORE".into()],
            sort: Some("-size".into()),
            no_header: true,
        };
        assert_eq!(table().shaped(&shape, false).expect("known columns"), ["0.1  10", "0.1  9"]);
        assert!(table().shaped(&Shape { sort: Some("age".into()), ..shape }, false).is_err());
    }
}
