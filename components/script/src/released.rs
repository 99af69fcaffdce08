//! The lists in `tests/released`. Each line is a part of an interface that a release had, and that programs may rely on.

use std::{collections::BTreeSet, env, fs, path::Path};

/// Returns the lines of a list that are not present any more. With `RELEASE=1` it first adds the present ones to the list.
pub fn find_missing(list: &str, present: &BTreeSet<String>) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/released/{list}.txt"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut released: BTreeSet<&str> = text.lines().collect();
    if env::var_os("RELEASE").is_some() {
        released.extend(present.iter().map(String::as_str));
        let lines: Vec<_> = released.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(&path, lines.concat()).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    assert!(!released.is_empty(), "{} is empty", path.display());
    released.into_iter().filter(|line| !present.contains(*line)).map(str::to_owned).collect()
}

/// Fails unless every line of a list is still present.
#[track_caller]
pub fn assert_released(list: &str, present: impl IntoIterator<Item = String>) {
    let missing = find_missing(list, &present.into_iter().collect());
    assert!(
        missing.is_empty(),
        "released interfaces only grow, and these are gone:\n  {}",
        missing.join("\n  ")
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_gone_or_changed_is_missing() {
        let mut present: BTreeSet<_> = find_missing("metrics", &BTreeSet::new()).into_iter().collect();
        assert!(present.remove("sheaf_log_fsyncs_total: Counter"));
        assert_eq!(find_missing("metrics", &present), ["sheaf_log_fsyncs_total: Counter"]);
    }
}
