//! Text that people type: one parser for each kind of value, one decoder for their files, and the escapes with which such text
//! is shown again.
//!
//! The configuration, the environment, the cluster's settings and all flags use these parsers, so a spelling that one of them
//! takes works in all. docs/reference/input.md has the grammars. The crate knows no setting and no range. An error is a
//! clause that names the cause; the caller puts the name of the setting and the text before it.
//!
//! Start with [`duration`], then [`escaped`].

mod amount;
mod escape;
mod list;
mod text;

pub use self::{
    amount::{count, duration, in_seconds, size},
    escape::{escaped, escaped_json, escaped_lines, is_control, unusual_characters},
    list::{Address, addresses, items},
    text::{TextReader, text},
};

/// Parses `true`, `on`, `yes` or `1`, and their opposites, in any case.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_lowercase().as_str() {
        "true" | "t" | "on" | "yes" | "y" | "1" => Ok(true),
        "false" | "f" | "off" | "no" | "n" | "0" => Ok(false),
        _ => Err("it is neither true nor false, on nor off, yes nor no".to_owned()),
    }
}

/// Returns whether two texts for one setting spell the same value, like `90s` and `1.5min`.
#[must_use]
pub fn is_same(one: &str, other: &str) -> bool {
    let pair = [one, other];
    one.trim().eq_ignore_ascii_case(other.trim())
        || matches!(pair.map(duration), [Ok(one), Ok(other)] if one == other)
        || matches!(pair.map(size), [Ok(one), Ok(other)] if one == other)
        || matches!(pair.map(boolean), [Ok(one), Ok(other)] if one == other)
}
