//! The budgets in `budgets.txt`: lines of Rust for each crate, and words for the docs. They make growth a decision.

use std::{collections::BTreeMap, path::Path};

use crate::{assert_none, files, read, relative, root};

const TABLE: &str = "tests/tests/tidy/budgets.txt";

/// Returns the most by which a budget may exceed its count. With more, the next change would use up what a deletion has gained.
fn slack_max(count: usize) -> usize {
    (count * 3 / 100).max(50)
}

/// Returns a budget that small changes in both directions keep.
fn fitting(count: usize) -> usize {
    (count + (count / 100).max(10)).next_multiple_of(10)
}

fn counts() -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for path in files(&[".rs"]) {
        let is_crate = |folder: &&Path| folder.join("Cargo.toml").exists();
        let folder = path.ancestors().find(is_crate).expect("the root has a manifest");
        *counts.entry(relative(folder)).or_default() += read(&path).lines().count();
    }
    let is_doc = |name: String| name.starts_with("docs/") || !name.contains('/');
    let pages = files(&[".md"]).into_iter().filter(|path| is_doc(relative(path)));
    counts.insert("docs".to_owned(), pages.map(|path| read(&path).split_whitespace().count()).sum());
    counts
}

#[test]
fn every_size_is_within_its_budget_and_near_it() {
    let table = read(&root().join(TABLE));
    let rows = table.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    let mut budgets: BTreeMap<_, usize> =
        rows.map(|(name, budget)| (name, budget.trim().parse().expect("a budget is a number"))).collect();
    let mut violations = Vec::new();
    for (name, count) in counts() {
        let budget = budgets.remove(name.as_str()).unwrap_or_default();
        if !(count..=count + slack_max(count)).contains(&budget) {
            violations
                .push(format!("{name:24}{:7}    has {count}, with a budget of {budget}", fitting(count)));
        }
    }
    violations.extend(budgets.keys().map(|name| format!("{name} does not exist")));
    assert_none(
        &format!(
            "budgets in {TABLE} that do not fit, each with one that does. Above a budget, delete something, or raise \
             the figure in a commit that says why. Far below it, lower the figure"
        ),
        &violations,
    );
}
