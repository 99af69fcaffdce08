//! The reader of the tables that tests compare with the code.

/// Returns the cells of the row in a section of docs/reference/health.md whose first cell has this word.
pub(crate) fn documented(heading: &str, word: &str) -> Vec<&'static str> {
    let mut sections = include_str!("../../docs/reference/health.md").split("\n## ");
    let section = sections.find(|section| section.starts_with(heading)).expect("the heading is there");
    let rows = section.lines().filter_map(|line| line.strip_prefix("| "));
    let mut rows = rows.map(|row| row.trim_end_matches(" |").split(" | ").collect::<Vec<_>>());
    rows.find(|cells| cells[0].contains(&format!("`{word}`")))
        .unwrap_or_else(|| panic!("docs/reference/health.md has no row for {word}"))
}
