//! The sizes of files.

use crate::{assert_none, files, read, relative};

/// The most lines of a source file, without its tests.
const LINES_MAX: usize = 900;

/// Returns the number of lines before the tests at the end of a file.
fn lines_without_tests(source: &str) -> usize {
    let end = source.find("#[cfg(test)]\nmod tests {").unwrap_or(source.len());
    source[..end].lines().count()
}

fn is_test(path: &str) -> bool {
    path.contains("/tests/")
        || path.ends_with("/tests.rs")
        || path.contains("/benches/")
        || path.contains("/examples/")
}

#[test]
fn no_file_is_too_long() {
    let mut violations = Vec::new();
    for path in files(&[".rs"]) {
        let name = relative(&path);
        if is_test(&name) {
            continue;
        }
        let lines = lines_without_tests(&read(&path));
        if lines > LINES_MAX {
            violations.push(format!("{name}: {lines} lines"));
        }
    }
    assert_none(&format!("files of more than {LINES_MAX} lines without tests"), &violations);
}
