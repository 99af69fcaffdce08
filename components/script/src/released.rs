//! The lists in `tests/released`. Each line is a part of an interface on which programs may rely.

use std::{collections::BTreeSet, env, fs, path::Path};

/// Fails unless a list has exactly the present lines. So no name goes, and none comes without the list's protection.
#[track_caller]
pub fn assert_released(list: &str, present: impl IntoIterator<Item = String>) {
    let present = present.into_iter().collect();
    if let Some(difference) = describe_difference(&read(list, &present), &present) {
        panic!("tests/released/{list}.txt: {difference}");
    }
}

/// Returns the lines of a list that are not present any more.
pub fn find_missing(list: &str, present: &BTreeSet<String>) -> Vec<String> {
    read(list, present).difference(present).cloned().collect()
}

/// Returns the lines of a list. With `RELEASE=1` it first adds the present ones.
fn read(list: &str, present: &BTreeSet<String>) -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/released/{list}.txt"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut listed: BTreeSet<String> = text.lines().map(str::to_owned).collect();
    if env::var_os("RELEASE").is_some() {
        listed.extend(present.iter().cloned());
        let lines: Vec<_> = listed.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(&path, lines.concat()).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    assert!(!listed.is_empty(), "{} is empty", path.display());
    listed
}

fn describe_difference(listed: &BTreeSet<String>, present: &BTreeSet<String>) -> Option<String> {
    let kinds = [
        ("interfaces only grow, and these are gone", listed - present),
        ("these are new; run this test with RELEASE=1 to promise them", present - listed),
    ];
    let (text, lines) = kinds.into_iter().find(|(_, lines)| !lines.is_empty())?;
    Some(format!("{text}:\n  {}", Vec::from_iter(lines).join("\n  ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_gone_or_not_listed_is_a_difference() {
        let [one, two] = ["a", "a b"].map(|text| text.split(' ').map(str::to_owned).collect());
        assert_eq!(describe_difference(&two, &two), None);
        assert!(describe_difference(&two, &one).unwrap().ends_with("are gone:\n  b"));
        assert!(describe_difference(&one, &two).unwrap().ends_with("promise them:\n  b"));
    }
}
