//! Answers as text for people and as JSON for programs.

use std::{
    io::{self, BufWriter, Write, stdout},
    time::Duration,
};

use input::{escaped_json, escaped_lines};
use proto::admin::ClusterStatusResponse;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{signal::ctrl_c, time::sleep};

use crate::{
    Code, Context, Endpoints, Failure, Result,
    cluster::memory_remark,
    moment::Moment,
    print_error,
    table::{Shape, Table},
};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The bytes of one write to standard output: what a pipe holds.
const WRITE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// A sentence, a table, and the next command.
    Table,
    /// The same with all columns.
    Wide,
    /// One JSON object with a `schema`, on one line.
    Json,
    /// One JSON object for each row.
    Jsonl,
}

/// Flags of every command that only reads a cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Reading {
    #[command(flatten)]
    pub(crate) endpoints: Endpoints,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Flags that choose the form of an answer.
#[derive(Clone, Debug, clap::Args)]
pub struct Output {
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table, help_heading = "Output")]
    output: Format,
    /// Refresh every second, until Ctrl-C.
    #[arg(long, help_heading = "Output")]
    pub(crate) watch: bool,
    #[command(flatten)]
    shape: Shape,
}

/// The answer of a command that reads.
pub(crate) struct Answer {
    data: Value,
    /// The answer in a sentence.
    head: String,
    /// The table, with the field of `data` that has its rows.
    table: Option<(&'static str, Table)>,
    /// Remarks, and the next command.
    foot: Vec<String>,
    /// The remarks that say what the answer lacks. Bare rows have no place for them, so they go to standard error.
    gaps: Vec<String>,
    code: Code,
}

impl Reading {
    /// Asks the cluster, and prints the answer.
    pub(crate) async fn show(&self, call: impl AsyncFn(&Context) -> Result<Answer>) -> Result<Code> {
        let context = self.endpoints.context()?;
        self.output.show(async || call(&context).await).await
    }
}

impl Format {
    /// Prints the answer of a change.
    pub(crate) async fn show(self, answer: impl Fn() -> Answer) -> Result<Code> {
        Output { output: self, watch: false, shape: Shape::default() }.show(async || Ok(answer())).await
    }
}

impl Output {
    /// Prints an answer that needs no cluster: `data` for programs, or `text` for people.
    pub fn print(&self, schema: &str, data: &Value, text: &str) -> Result<Code> {
        crate::block_on(self.show(async || Ok(Answer::new(schema, data, text))))
    }

    pub(crate) async fn show(&self, call: impl AsyncFn() -> Result<Answer>) -> Result<Code> {
        if self.is_json() && self.shape.has_choice() {
            let failure = Failure::new(Code::Usage, "--columns and --sort apply to tables, not to JSON");
            return Err(failure.hint("leave them out, or take the bare rows with --no-header"));
        }
        let showing = async {
            let mut shown = Vec::new();
            loop {
                match call().await {
                    Ok(mut answer) => {
                        let gaps = std::mem::take(&mut answer.gaps);
                        let (code, text) = (answer.code, self.text_of(answer)?);
                        // The reader may have gone away (`| head`), which is no failure.
                        let is_read = text == shown || self.write(&text, !shown.is_empty()).is_ok();
                        if text != shown && (self.output == Format::Jsonl || self.shape.no_header) {
                            gaps.iter().for_each(|gap| print_error(gap));
                        }
                        if !self.watch || !is_read {
                            return Ok(code);
                        }
                        shown = text;
                    }
                    Err(failure) if self.watch && failure.may_pass() => print_error(&failure.to_string()),
                    Err(failure) => return Err(failure),
                }
                sleep(WATCH_INTERVAL).await;
            }
        };
        tokio::select! {
            ended = Box::pin(showing) => ended,
            _ = ctrl_c() => Ok(Code::Interrupted),
        }
    }

    pub(crate) fn is_json(&self) -> bool {
        matches!(self.output, Format::Json | Format::Jsonl)
    }

    fn text_of(&self, answer: Answer) -> Result<Vec<String>> {
        let rows = answer.table.as_ref().and_then(|(field, _)| answer.data[field].as_array());
        if let (Format::Jsonl, Some(rows)) = (self.output, rows) {
            let lines = rows.iter().cloned().map(|mut row| {
                row["schema"] = answer.data["schema"].clone();
                row.to_string()
            });
            return Ok(lines.collect());
        }
        if self.is_json() {
            return Ok(vec![answer.into_json().to_string()]);
        }
        let table = answer
            .table
            .map(|(_, table)| table.shaped(&self.shape, self.output == Format::Wide))
            .transpose()?;
        let [head, foot] = [answer.head, answer.foot.join("\n")]
            .map(|text| Vec::from_iter((!text.is_empty()).then_some(text)));
        if self.shape.no_header {
            return Ok(table.unwrap_or(head));
        }
        let parts = [head, table.unwrap_or_default(), foot].into_iter().filter(|part| !part.is_empty());
        Ok(parts.flat_map(|part| [vec![String::new()], part]).flatten().skip(1).collect())
    }

    fn write(&self, lines: &[String], follows_another: bool) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(WRITE_BYTES, stdout().lock());
        let escaped = if self.is_json() { escaped_json } else { escaped_lines };
        if follows_another && !self.is_json() {
            writeln!(out)?;
        }
        lines.iter().try_for_each(|line| writeln!(out, "{}", escaped(line)))?;
        out.flush()
    }
}

impl Answer {
    /// Makes an answer of `data`, which becomes a JSON object, and of its first line for people.
    pub(crate) fn new(schema: &str, data: impl Serialize, head: impl Into<String>) -> Answer {
        let mut data = json!(data);
        data["schema"] = schema.into();
        Answer { data, head: head.into(), table: None, foot: Vec::new(), gaps: Vec::new(), code: Code::Done }
    }

    /// Adds a field to the JSON.
    pub(crate) fn with(mut self, field: &str, value: impl Serialize) -> Answer {
        self.data[field] = json!(value);
        self
    }

    pub(crate) fn table(self, field: &'static str, table: Table) -> Answer {
        Answer { table: Some((field, table)), ..self }
    }

    pub(crate) fn foot(mut self, lines: impl IntoIterator<Item: Into<String>>) -> Answer {
        self.foot.extend(lines.into_iter().map(Into::into));
        self
    }

    /// Adds the remark that a part of the answer is missing, if it is.
    pub(crate) fn lacking(mut self, gap: Option<String>) -> Answer {
        self.gaps.extend(gap.clone());
        self.foot(gap)
    }

    /// Adds the age of the answer, if it comes from the memory of a store.
    pub(crate) fn dated(mut self, status: &ClusterStatusResponse) -> Answer {
        self.data["is_partial"] = status.is_from_memory.into();
        if let Some(remark) = memory_remark(status) {
            let at = status.placement_heard_at_millis;
            self.data["placement_heard_at"] = json!((at > 0).then_some(Moment(at)));
            self.gaps.push(remark.clone());
            self.foot.insert(0, remark);
        }
        self
    }

    /// Sets the exit code if `is_so`.
    pub(crate) fn code_if(self, is_so: bool, code: Code) -> Answer {
        if is_so { Answer { code, ..self } } else { self }
    }

    /// Returns the JSON for a page: with the first sentence, and with the remarks about its gaps.
    pub(crate) fn into_page(mut self) -> Value {
        (self.data["head"], self.data["gaps"]) = (json!(self.head), json!(self.gaps));
        self.into_json()
    }

    pub(crate) fn into_json(mut self) -> Value {
        self.data["as_of"] = json!(Moment::now());
        self.data
    }
}
