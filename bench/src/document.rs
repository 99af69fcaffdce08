//! The file of a run or a sweep.

use std::{fs::File, io::Read, path::Path};

use ctl::{Code, Failure};
use serde::Serialize;
use serde_json::Value;

use crate::{
    limits::REPORT_BYTES_MAX,
    report::{self, Report, Status},
    sweep::{self, Sweep},
};

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Document {
    Run(Box<Report>),
    Sweep(Sweep),
}

/// A document with the name by which its user knows it.
pub(crate) struct Labelled {
    pub(crate) label: String,
    pub(crate) document: Document,
}

impl Document {
    pub(crate) fn runs(&self) -> Vec<&Report> {
        match self {
            Document::Run(report) => vec![report],
            Document::Sweep(sweep) => sweep.runs().collect(),
        }
    }

    pub(crate) fn status(&self) -> Status {
        match self {
            Document::Run(report) => report.verdict.status(),
            Document::Sweep(sweep) => sweep.status(),
        }
    }

    pub(crate) fn heading(&self) -> Vec<String> {
        match self {
            Document::Run(report) => report.heading(),
            Document::Sweep(sweep) => sweep.heading(),
        }
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Document::Run(report) => report.text(),
            Document::Sweep(sweep) => sweep.text(),
        }
    }

    fn parse(bytes: &[u8]) -> Result<Document, String> {
        let text = input::text(bytes).map_err(|error| error.to_string())?;
        let json: Value = serde_json::from_str(&text).map_err(|error| match error.is_eof() {
            true if text.trim().is_empty() => "it is empty".to_owned(),
            true => format!("it is truncated after {}", ctl::counted(bytes.len() as u64, "byte")),
            false => format!("it is not JSON: {error}"),
        })?;
        if let Some(number) = find_impossible(&json) {
            return Err(format!("no run has a figure of {number}"));
        }
        let document = match json["schema"].as_str() {
            Some(report::SCHEMA) => serde_json::from_value(json).map(Document::Run),
            Some(sweep::SCHEMA) => serde_json::from_value(json).map(Document::Sweep),
            Some(other) => {
                return Err(format!(
                    "its schema is {other}, and not {} or {}",
                    report::SCHEMA,
                    sweep::SCHEMA
                ));
            }
            None => return Err("it has no schema".to_owned()),
        };
        let document = document.map_err(|error| format!("it is corrupt: {error}"))?;
        if document.runs().is_empty() { Err("it has no run".to_owned()) } else { Ok(document) }
    }
}

impl Labelled {
    pub(crate) fn read(path: &Path) -> ctl::Result<Labelled> {
        let label = path.display().to_string();
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(REPORT_BYTES_MAX + 1).read_to_end(&mut bytes));
        let parsed = match read {
            Ok(len) if len as u64 > REPORT_BYTES_MAX => {
                Err(format!("it has more than {}", ctl::size(REPORT_BYTES_MAX)))
            }
            Ok(_) => Document::parse(&bytes),
            Err(error) => Err(error.to_string()),
        };
        let failure = |reason| {
            let failure = Failure::new(Code::Failed, format!("read the report {label}"))
                .because(&std::io::Error::other(reason));
            failure.hint("a load writes its report with --report FILE")
        };
        Ok(Labelled { document: parsed.map_err(failure)?, label })
    }

    pub(crate) fn sweep(&self) -> Option<(&str, &Sweep)> {
        match &self.document {
            Document::Sweep(sweep) => Some((&self.label, sweep)),
            Document::Run(_) => None,
        }
    }

    /// Returns each run, with a label that tells it from the others.
    pub(crate) fn runs(&self) -> Vec<(String, &Report)> {
        let Document::Sweep(sweep) = &self.document else {
            return vec![(self.label.clone(), self.document.runs()[0])];
        };
        let mut runs = Vec::new();
        for point in &sweep.points {
            let value = sweep
                .over
                .zip(point.value)
                .map(|(axis, value)| format!(", {}", axis.with(value)))
                .unwrap_or_default();
            for (number, run) in (1..).zip(&point.runs) {
                let number = if point.runs.len() > 1 { format!(", run {number}") } else { String::new() };
                runs.push((format!("{}{value}{number}", self.label), run));
            }
        }
        runs
    }
}

/// Returns a number that is negative, or too large for any arithmetic on it to stay finite.
fn find_impossible(json: &Value) -> Option<f64> {
    match json {
        Value::Number(number) => number.as_f64().filter(|number| !(0.0..1e20).contains(number)),
        Value::Array(items) => items.iter().find_map(find_impossible),
        Value::Object(fields) => fields.values().find_map(find_impossible),
        Value::Null | Value::Bool(_) | Value::String(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json() -> String {
        serde_json::to_string(&Report::of_seconds(&[(100, 2), (0, 0), (300, 9)])).unwrap()
    }

    #[test]
    fn a_report_is_read_as_it_was_written() {
        for mark in ["", "\u{feff}"] {
            let document = Document::parse(format!("{mark}{}\r\n", json()).as_bytes()).unwrap();
            assert_eq!(serde_json::to_string(&document).unwrap(), json());
        }
    }

    #[test]
    fn a_report_of_the_first_release_is_read() {
        let document = Document::parse(include_bytes!("../testdata/first_release.json")).unwrap();
        assert!(
            document.status() == Status::Ok && document.text().contains("put: 3 ops/s"),
            "{}",
            document.text()
        );
    }

    #[test]
    fn a_report_that_is_cut_off_anywhere_is_named_so() {
        let json = json();
        assert!(
            (1..json.len())
                .all(|len| Document::parse(&json.as_bytes()[..len]).unwrap_err().contains("truncated"))
        );
    }

    #[test]
    fn another_file_is_refused_with_its_cause() {
        for (text, cause) in [
            (" \n".to_owned(), "empty"),
            ("put: 5 ops/s".to_owned(), "not JSON"),
            ("[1]".to_owned(), "no schema"),
            (json().replace("run/v1", "run/v2"), "its schema is sheaf.bench.run/v2"),
            (json().replace("\"series\"", "\"other\""), "missing field `series`"),
            (json().replace("\"at_seconds\":1.0", "\"at_seconds\":-1.0"), "a figure of -1"),
        ] {
            assert!(Document::parse(text.as_bytes()).unwrap_err().contains(cause), "{cause}");
        }
    }
}
