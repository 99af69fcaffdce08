#![allow(clippy::disallowed_methods, reason = "only tests use this crate, and their scripts are files")]
//! The reader of test scripts. Each crate defines its own commands; the form of the file is the same for all.
//!
//! ```text
//! # A comment.
//! put a=1
//! get a
//! ----
//! done
//! 1
//! ```
//!
//! An empty line ends a block. With `REWRITE=1` a test writes its present output into the file, and the author reviews
//! the diff.
//!
//! [`by_tier`] chooses the size of a test, [`assert_released`] compares an interface with that of the releases, and
//! [`assert_generated`] compares the code with its reference page.

#[cfg(feature = "proptest")]
mod corruption;
mod released;
mod tier;

use std::{env, fs, path::Path};

#[cfg(feature = "proptest")]
pub use corruption::corrupted;
pub use released::{assert_released, find_missing};
pub use tier::by_tier;

const SEPARATOR: &str = "----";

/// The line that ends the part of a reference page that people write.
const GENERATED: &str = "<!-- A test generates the rest of this page from the code. -->";

/// The lines of a script above one separator.
#[derive(Debug)]
pub struct Block<'a> {
    lines: Vec<&'a str>,
}

impl Block<'_> {
    /// Returns the lines that are no comments.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().copied().filter(|line| !line.starts_with('#'))
    }

    /// Returns whether a comment introduces the block.
    #[must_use]
    pub fn has_title(&self) -> bool {
        self.lines.first().is_some_and(|line| line.starts_with('#'))
    }
}

/// Runs every script in a crate's `testdata`. `begin` returns the state for one file, and `run` the output of a block.
///
/// # Panics
///
/// If a script holds another output.
pub fn check_all<S>(crate_folder: &str, begin: impl Fn() -> S, run: impl Fn(&mut S, &Block<'_>) -> String) {
    check_folder(&Path::new(crate_folder).join("testdata"), begin, run);
}

/// Runs the scripts of one folder, like [`check_all`]. It skips subfolders, whose scripts have other commands.
///
/// # Panics
///
/// If a script holds another output.
pub fn check_folder<S>(folder: &Path, begin: impl Fn() -> S, run: impl Fn(&mut S, &Block<'_>) -> String) {
    let files = fs::read_dir(folder).expect("the crate has scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("the folder is readable").path()).collect();
    paths.retain(|path| path.is_file());
    paths.sort();
    assert!(!paths.is_empty(), "the crate has scripts");
    for path in paths {
        let script = fs::read_to_string(&path).expect("a script is text");
        let mut state = begin();
        check_file(&path, &with_outputs(&script, |block| run(&mut state, block)));
    }
}

/// Compares the generated part of a page in `docs/reference` with `text`.
///
/// # Panics
///
/// If the page holds another text.
pub fn assert_generated(page: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(page);
    let written = fs::read_to_string(&path).expect("the page is there");
    let (head, _) = written.split_once(GENERATED).expect("the page marks its generated part");
    check_file(&path, &format!("{head}{GENERATED}\n\n{}\n", text.trim()));
}

fn with_outputs(script: &str, mut run: impl FnMut(&Block<'_>) -> String) -> String {
    let blocks = script.split("\n\n").map(str::trim).filter(|text| !text.is_empty()).map(|text| {
        let block = Block { lines: text.lines().take_while(|line| *line != SEPARATOR).collect() };
        let input = block.lines.join("\n");
        match block.commands().next() {
            None => input,
            Some(_) => format!("{input}\n{SEPARATOR}\n{}", run(&block)).trim_end().to_owned(),
        }
    });
    blocks.collect::<Vec<_>>().join("\n\n") + "\n"
}

fn check_file(path: &Path, actual: &str) {
    if env::var_os("REWRITE").is_some() {
        return fs::write(path, actual).expect("the script is writable");
    }
    let written = fs::read_to_string(path).expect("a script is text");
    let written = written.trim_end();
    let at = written.lines().zip(actual.lines()).take_while(|(written, actual)| written == actual).count();
    assert_eq!(
        written.lines().nth(at),
        actual.lines().nth(at),
        "{}:{}: the output has changed; REWRITE=1 accepts it",
        path.display(),
        at + 1
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_are_replaced_and_comments_stay() {
        let script = "# Alone.\n\n# Title.\na\nb\n----\nold\n\nc\n";
        let output = with_outputs(script, |block| block.commands().collect());
        assert_eq!(output, "# Alone.\n\n# Title.\na\nb\n----\nab\n\nc\n----\nc\n");
    }
}
