//! The result files of the benchmarks, and the tables that a page shows of them.
//!
//! A file has a JSON value in each line: its [`Origin`], the names of its columns, and then its rows. It lies in the folder
//! `results` beside the page, which names it in a marker.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

const START: &str = "<!-- A program writes this table from results/";
const START_TAIL: &str = ".jsonl. -->\n";
const END: &str = "<!-- The table ends. -->\n";

/// The longest cell that counts as a figure, and not as a sentence.
const FIGURE_LEN_MAX: usize = 20;

/// The circumstances of a measurement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    pub command: String,
    pub versions: String,
    /// The commit of Sheaf's binary; empty if it is unknown.
    #[serde(default)]
    pub commit: String,
    pub date: String,
    pub machine: String,
    pub run_count: u32,
}

/// Rows of cells. The first row names the columns.
pub type Table = Vec<Vec<String>>;

/// Fails unless [`publish`] can put the table with this name into the page. A measurement asks first, because it may take hours.
pub fn check_place(page: &Path, name: &str) -> Result<()> {
    ensure!(read(page)?.contains(&[START, name, START_TAIL].concat()), "the page has no place for {name}");
    let folder = page.with_file_name("results");
    ensure!(folder.is_dir(), "the folder {} is missing", folder.display());
    fill(page, |other| if other == name { Ok(Default::default()) } else { load(page, other) }).map(drop)
}

/// Replaces a result file, and writes the tables of its page again.
pub fn publish(page: &Path, name: &str, origin: &Origin, table: &Table) -> Result<()> {
    let mut text = serde_json::to_string(origin)? + "\n";
    for row in table {
        text += &(serde_json::to_string(row)? + "\n");
    }
    fs::write(page.with_file_name(format!("results/{name}.jsonl")), text)?;
    Ok(fs::write(page, with_tables(page)?)?)
}

/// Reads a result file of a page.
pub fn load(page: &Path, name: &str) -> Result<(Origin, Table)> {
    let text = read(&page.with_file_name(format!("results/{name}.jsonl")))?;
    let (origin, rows) = text.split_once('\n').unwrap_or_default();
    let parse = || {
        anyhow::Ok((
            serde_json::from_str(origin)?,
            rows.lines().map(serde_json::from_str).collect::<Result<_, _>>()?,
        ))
    };
    parse().with_context(|| format!("read the results {name}"))
}

/// Returns the text of a page with the tables of its result files. Fails if the page has any other table.
pub fn with_tables(page: &Path) -> Result<String> {
    fill(page, |name| load(page, name))
}

fn fill(page: &Path, results: impl Fn(&str) -> Result<(Origin, Table)>) -> Result<String> {
    let (mut text, mut last) = (String::new(), Origin::default());
    for part in read(page)?.split_inclusive(END) {
        let (prose, marked) = part.split_once(START).unwrap_or((part, ""));
        ensure!(!prose.lines().any(|line| line.starts_with('|')), "a table has no result file:\n{prose}");
        text += prose;
        if marked.is_empty() {
            continue;
        }
        let (name, old) = marked.split_once(START_TAIL).context("a marker is cut off")?;
        ensure!(old.ends_with(END) && !old.contains(START), "the table {name} has no end");
        let (origin, table) = results(name)?;
        let caption = if origin == last { String::new() } else { origin.caption() };
        text += &format!("{START}{name}{START_TAIL}\n{caption}{}\n{END}", markdown(&table));
        last = origin;
    }
    Ok(text)
}

/// Formats a table. Columns of figures are aligned to the right.
#[must_use]
pub fn markdown(table: &Table) -> String {
    let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | ")).replace("  |", " |");
    let Some((columns, rows)) = table.split_first() else { return String::new() };
    let is_figure = |cell: &String| {
        cell.len() <= FIGURE_LEN_MAX && cell.chars().next().is_none_or(|first| first.is_ascii_digit())
    };
    let is_text = |at: usize| !rows.iter().filter_map(|row| row.get(at)).all(is_figure);
    let rule = (0..columns.len()).map(|at| if is_text(at) { "---" } else { "---:" }.to_owned()).collect();
    [columns, &rule].into_iter().chain(rows).map(line).collect()
}

impl Origin {
    fn caption(&self) -> String {
        let Origin { command, versions, date, machine, run_count, .. } = self;
        let runs =
            if *run_count == 1 { "One run".to_owned() } else { format!("Medians of {run_count} runs") };
        format!("{versions}, on {date}: {machine}. {runs} of\n`{command}`.\n\n")
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_table_of_the_benchmarks_is_that_of_its_result_file() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/benchmarks.md");
        assert!(with_tables(&page).unwrap() == read(&page).unwrap(), "`measure page` writes the tables");
    }

    #[test]
    fn a_page_that_cannot_be_written_again_is_refused_ahead_of_the_measurement() {
        let folder = tempfile::tempdir().unwrap();
        let page = folder.path().join("page.md");
        let check_in = |text: String| {
            fs::write(&page, text)?;
            check_place(&page, "new")
        };
        let refusal = |text| check_in(text).unwrap_err().to_string();
        let [new, old] = ["new", "old"].map(|name| [START, name, START_TAIL, END].concat());
        assert!(refusal(new.clone()).ends_with("results is missing"));
        fs::create_dir(folder.path().join("results")).unwrap();
        check_in(new.clone()).unwrap();
        assert!(refusal(format!("{new}{old}")).ends_with("old.jsonl"));
        assert!(refusal(format!("{new}| typed |\n")).starts_with("a table has no result file"));
    }

    #[test]
    fn results_replace_only_their_table_and_a_typed_table_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("results")).unwrap();
        let publish_in = |text: String| {
            let page = folder.path().join("page.md");
            fs::write(&page, text)?;
            publish(&page, "a", &Origin::default(), &vec![vec!["rate".into()], vec!["7".into()]])?;
            read(&page)
        };
        let head = format!("Above.\n{START}a{START_TAIL}");
        let text = publish_in(format!("{head}| old |\n{END}Below.\n")).unwrap();
        assert_eq!(text, format!("{head}\n| rate |\n| ---: |\n| 7 |\n\n{END}Below.\n"));
        assert!(publish_in(text + "| typed |\n").unwrap_err().to_string().contains("no result file"));
        assert!(publish_in(head + "Below.\n").unwrap_err().to_string().contains("no end"));
    }
}
