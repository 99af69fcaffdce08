//! Lines for people and scripts. They may quote any user's text, so no control character but the line break passes.

use std::io::Write;

use input::escaped_lines;

/// Prints a line of the answer to standard output. The reader may have gone away (`| head`), which is no failure.
pub fn print_line(text: &str) {
    drop(writeln!(std::io::stdout().lock(), "{}", escaped_lines(text)));
}

/// Prints a line about the answer to standard error.
pub fn print_error(text: &str) {
    drop(writeln!(std::io::stderr().lock(), "{}", escaped_lines(text)));
}
