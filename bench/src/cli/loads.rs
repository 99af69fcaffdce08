//! The verbs that put load on a cluster: the checks before it, its runs, and the output after it.

use anyhow::{Context, Result, bail};
use ctl::Code;

use super::flags::{Options, Output};
use crate::{
    cluster::{Cluster, Description},
    document::{Document, Labelled},
    export::{self, Export},
    run::{Plan, measure},
    sweep::{Course, sweep},
    wait::Interrupts,
    workload::Mix,
};

/// The work of one command line.
pub(super) struct Job {
    pub(super) mix: Mix,
    pub(super) options: Options,
    pub(super) course: Course,
    pub(super) commit: Option<&'static str>,
}

impl Job {
    pub(super) fn run(&self) -> Result<Code> {
        let options = &self.options;
        if cfg!(debug_assertions) && !options.allow_debug && !options.dry_run {
            bail!("the results of a debug build are meaningless: run `make build`, or pass --allow-debug");
        }
        let plans = self.course.values.iter().map(|value| self.plan(*value)).collect::<Result<Vec<_>>>()?;
        let (plan, description, files) = (&plans[0], options.cluster()?, self.files());
        export::check(&files, &[])?;
        // The generator has one thread. It takes CPU from the stores on the same machine, and a second thread would cost
        // more in kernel wake-ups than it brings.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("start the runtime")?;
        if options.dry_run {
            ctl::print_dry_run(&runtime.block_on(consequences(plan, &description, &files))?);
            return Ok(Code::Done);
        }
        if let Some(remains) = plan.remains(options.system).filter(|_| description.spawn().is_none()) {
            runtime.block_on(Cluster::open(&description))?;
            // `bench clean` takes the keys away, but no command takes back all splits.
            ctl::ask_consent(&remains, options.yes || !plan.has_split)?;
        }
        let document = runtime.block_on(self.measure(plan, &description))?;
        let label = options
            .report
            .as_ref()
            .map_or_else(|| options.system.to_string(), |path| path.display().to_string());
        let documents = [Labelled { label, document }];
        // The report is printed even if a file cannot be written, so that the run is not lost.
        let written = export::write(&files, &documents);
        ctl::print_line(&match options.output {
            Output::Text => documents[0].document.text(),
            Output::Json => String::from_utf8(json(&documents)?)?.trim_end().to_owned(),
        });
        let code = documents[0].document.status().code(options.strict);
        match written {
            Err(error) if code == Code::Violation => ctl::print_error(&format!("error: {error:#}")),
            written => written?,
        }
        Ok(code)
    }

    fn plan(&self, value: u64) -> Result<Plan> {
        self.options.with(self.course.axis, value).plan(self.mix, self.commit)
    }

    fn files(&self) -> Vec<Export<'_>> {
        let report = self.options.report.as_deref().map(|path| (path, json as _));
        report.into_iter().chain(self.options.exports.files()).collect()
    }

    async fn measure(&self, first: &Plan, description: &Description) -> Result<Document> {
        let (mut interrupts, Course { axis, run_count, .. }) = (Interrupts::listen()?, self.course.clone());
        if axis.is_none() && run_count == 1 {
            return Ok(Document::Run(Box::new(measure(first, description, &mut interrupts).await?)));
        }
        let run = async |value, number| {
            if !self.options.quiet {
                let setting = axis.map(|axis| axis.with(value) + ", ").unwrap_or_default();
                ctl::print_error(&format!("{setting}run {number} of {run_count}"));
            }
            measure(&self.plan(value)?, description, &mut interrupts).await
        };
        Ok(Document::Sweep(sweep(&self.course, run).await?))
    }
}

fn json(documents: &[Labelled]) -> Result<Vec<u8>> {
    Ok((input::escaped_json(&serde_json::to_string_pretty(&documents[0].document)?) + "\n").into_bytes())
}

/// Returns the answer of a dry run. It connects to a given cluster, and starts none.
async fn consequences(plan: &Plan, description: &Description, files: &[Export<'_>]) -> Result<String> {
    let mut lines = match description.spawn() {
        Some(spawn) => vec![format!(
            "this run starts stores of its own ({}), and removes them with their data",
            spawn.count
        )],
        None => vec![
            format!(
                "this run puts load on the stores at {}",
                Cluster::open(description).await?.addresses().join(", ")
            ),
            plan.remains(description.system).unwrap_or_else(|| "this run only reads keys".to_owned()),
        ],
    };
    lines.extend(plan.faults.iter().map(|fault| format!("its stores get the fault '{fault}'")));
    lines.extend(files.iter().map(|(path, _)| format!("its report goes to {}", path.display())));
    Ok(lines.join("\n"))
}
