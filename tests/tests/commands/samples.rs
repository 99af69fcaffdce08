//! The samples of output in the manual.
//!
//! A `text` block directly after a `sh` block shows the standard output of that block's last command. Each of its lines must be
//! one that the command prints, apart from figures and spacing. Other lines and their order do not count: a page may show an
//! excerpt, any store may lead, and a busy machine adds hints. `REWRITE=1` fills each block that is empty or differs.

use std::{collections::BTreeMap, env, fs, ops::Range, path::PathBuf};

use anyhow::{Result, ensure};

/// The line that marks a gap in an excerpt.
const GAP: &str = "...";

/// Words that change with a figure: its units, and the mark of a missing one.
const UNITS: &[&str] = &["-", "%", "B", "KiB", "MiB", "GiB", "TiB", "µs", "ms", "s", "min", "h"];

/// A line of a `sh` block, or a comment `<!-- test: … -->` that tells the test what happens to the reader's cluster.
pub(crate) struct Step {
    pub(crate) line: String,
    /// The lines of the page that show its output.
    sample: Option<Range<usize>>,
}

/// A page with commands.
pub(crate) struct Page {
    path: PathBuf,
    lines: Vec<String>,
    /// The new samples in the order of the page, if they are to be written.
    rewritten: Option<Vec<(Range<usize>, String)>>,
}

impl Page {
    pub(crate) fn read(path: PathBuf) -> Result<Page> {
        let lines = fs::read_to_string(&path)?.lines().map(str::to_owned).collect();
        Ok(Page { path, lines, rewritten: env::var_os("REWRITE").map(|_| Vec::new()) })
    }

    pub(crate) fn steps(&self) -> Vec<Step> {
        let (mut steps, mut is_shell) = (Vec::new(), false);
        for (at, line) in self.lines.iter().enumerate() {
            if line.starts_with("```") {
                is_shell = line == "```sh";
            } else if is_shell || line.starts_with("<!-- test: ") {
                steps.push(Step { line: line.clone(), sample: self.find_sample(at + 1) });
            }
        }
        steps
    }

    fn find_sample(&self, at: usize) -> Option<Range<usize>> {
        let start = at + 3;
        let is_sample = self.lines.get(at..start)?.join("\n") == "```\n\n```text";
        let len = self.lines[start..].iter().position(|line| line == "```")?;
        is_sample.then_some(start..start + len)
    }

    /// Fails if the page shows other output for this step.
    pub(crate) fn check(&mut self, step: &Step, output: &str) -> Result<()> {
        let Some(sample) = step.sample.clone() else { return Ok(()) };
        let printed: Vec<_> = output.lines().map(masked).collect();
        let shown: Vec<&str> = self.lines[sample.clone()].iter().map(String::as_str).collect();
        let shown: Vec<&str> = shown.into_iter().filter(|line| !["", GAP].contains(line)).collect();
        let missing = shown.iter().find(|line| !printed.contains(&masked(line)));
        let is_current = !shown.is_empty() && missing.is_none();
        if let Some(rewritten) = &mut self.rewritten {
            rewritten.extend((!is_current).then(|| (sample, output.to_owned())));
            return Ok(());
        }
        let place = format!("{}:{}", self.path.display(), sample.start);
        ensure!(is_current, "{place}: {missing:?} is not in this output; REWRITE=1 accepts it\n{output}");
        Ok(())
    }

    /// Writes the new samples, if any. `addresses` has the real address for each of the page's.
    pub(crate) fn finish(mut self, addresses: &BTreeMap<String, String>) -> Result<()> {
        let Some(rewritten) = self.rewritten.filter(|samples| !samples.is_empty()) else { return Ok(()) };
        for (sample, mut output) in rewritten.into_iter().rev() {
            for (shown, real) in addresses {
                output = output.replace(real.as_str(), shown);
            }
            self.lines.splice(sample, output.trim_end().lines().map(str::to_owned));
        }
        Ok(fs::write(self.path, self.lines.join("\n") + "\n")?)
    }
}

/// Returns the words of a line in the singular, with one `#` for each run of ids, times, counts and sizes.
fn masked(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for word in line.split_whitespace() {
        let word = word.trim_matches(['(', ')', ',', '.', ':', ';']);
        if !word.contains(char::is_numeric) && !UNITS.contains(&word) {
            words.push(word.trim_end_matches('s'));
        } else if words.last() != Some(&"#") {
            words.push("#");
        }
    }
    words
}

#[test]
fn a_sample_may_differ_in_figures_but_not_in_words() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let text = |sample: &str| format!("```sh\nfirst\nsecond\n```\n\n```text\n{sample}```\n");
    fs::write(&file, text("1 store\n...\n1  up  ~0 B  -\n"))?;
    let mut page = Page { rewritten: None, ..Page::read(file.path().to_owned())? };
    let steps = page.steps();
    page.check(&steps[0], "anything")?;
    page.check(&steps[1], "2 stores\n7   up   ~55 KiB  13 ms\na hint")?;
    for output in ["", "1 store", "1 store\n1  down  ~0 B  -", "1 region\n1  up  ~0 B  -"] {
        ensure!(page.check(&steps[1], output).is_err(), "{output}");
    }

    page.rewritten = Some(Vec::new());
    page.check(&steps[1], "at real\n")?;
    page.finish(&BTreeMap::from([("shown".to_owned(), "real".to_owned())]))?;
    assert_eq!(fs::read_to_string(&file)?, text("at shown\n"));
    Ok(())
}
