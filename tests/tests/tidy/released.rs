//! The promise that a name which the last release's reference shows stays, or has a step in the changelog's upgrade table.
//!
//! `tests/released/reference.txt` has these names, because an archive of the sources has no older commit.
//! `RELEASE_COMMIT=78068525 cargo tidy released` writes it from the pages of a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    process::Command,
};

use crate::{assert_none, read, root};

const PAGES: [&str; 4] = ["commands", "configuration", "metrics", "settings"];

/// The commands, exit codes, keys, metrics or settings of a page, each with its flags, values, variables, kind and labels.
type Names = BTreeMap<String, BTreeSet<String>>;

#[test]
fn each_released_name_stays_or_has_an_upgrade_step() {
    let list = root().join("tests/released/reference.txt");
    if let Ok(commit) = env::var("RELEASE_COMMIT") {
        fs::write(&list, list_of(&commit)).expect("the list is writable");
    }
    let page_of = |page| read(&root().join(format!("docs/reference/{page}.md")));
    let present = BTreeMap::from(PAGES.map(|page| (page, names_in(page, &page_of(page)))));
    let changelog = read(&root().join("CHANGELOG.md"));
    let steps = upgrade_steps(&changelog);

    let mut gone = Vec::new();
    for line in read(&list).lines() {
        let [page, name, parts] = Vec::from_iter(line.split('|'))[..] else { panic!("no name: {line}") };
        let Some(kept) = present[page].get(name) else {
            gone.extend((!steps.contains(name)).then(|| format!("{page}.md: `{name}`")));
            continue;
        };
        for part in parts.split_terminator(',').filter(|part| !kept.contains(*part)) {
            let whole = format!("{name} {part}");
            let has_step = steps.contains(part) || steps.contains(&*whole);
            gone.extend((!has_step).then(|| format!("{page}.md: `{whole}`")));
        }
    }
    assert_none("released names that are gone, and not in the first column of \"How to upgrade\"", &gone);
}

/// Returns a line `page|name|part,part` for each name in the pages of a commit.
fn list_of(commit: &str) -> String {
    let mut lines = Vec::new();
    for page in PAGES {
        let file = format!("{commit}:docs/reference/{page}.md");
        let shown = Command::new("git").current_dir(root()).args(["show", &file]).output().expect("git runs");
        assert!(shown.status.success(), "{}", String::from_utf8_lossy(&shown.stderr));
        for (name, parts) in names_in(page, str::from_utf8(&shown.stdout).expect("a page is text")) {
            lines.push(format!("{page}|{name}|{}\n", Vec::from_iter(parts).join(",")));
        }
    }
    lines.concat()
}

/// Returns the names in the first column of the newest upgrade table. The second column has their successors.
fn upgrade_steps(changelog: &str) -> BTreeSet<&str> {
    let (_, below) = changelog.split_once("## How to upgrade\n").expect("the changelog has the heading");
    let rows = below.lines().take_while(|line| !line.starts_with("##")).filter_map(|line| cells(line).next());
    rows.flat_map(quoted).map(|name| name.trim_start_matches("sheaf ")).collect()
}

fn names_in(page: &str, text: &str) -> Names {
    let mut names = commands_in(text);
    for line in text.lines() {
        let (name, parts) = match (page, &Vec::from_iter(cells(line))[..]) {
            ("commands", [code, _]) if code.parse::<u8>().is_ok() => (*code, Vec::new()),
            (_, [name, ..]) if !name.starts_with('`') => continue,
            ("configuration", [key, .., variable]) => (*key, quoted(variable).collect()),
            ("metrics", [metric, kind, labels, _]) => {
                (*metric, labels.split_terminator(',').map(str::trim).chain([*kind]).collect())
            }
            ("settings", [setting, ..]) => (*setting, Vec::new()),
            _ => continue,
        };
        names.insert(name.trim_matches('`').to_owned(), parts.into_iter().map(str::to_owned).collect());
    }
    names
}

/// Returns each command with all that it takes, wherever the page describes that.
fn commands_in(text: &str) -> Names {
    let (mut commands, mut takers) = (Names::new(), Vec::new());
    for line in text.lines().map(str::trim_start) {
        if let Some(usage) = line.strip_prefix("- **`sheaf ") {
            takers = Vec::from_iter(usage.split(['<', '[', '`']).next().map(|it| it.trim_end().to_owned()));
            commands.extend(takers.iter().map(|command| (command.clone(), BTreeSet::new())));
        } else if line.starts_with("Of `") {
            // A noun stands for all its commands.
            let is_named =
                |it: &&String| quoted(line).any(|name| format!("{it} ").starts_with(&format!("{name} ")));
            takers = commands.keys().filter(is_named).cloned().collect();
        } else if line.starts_with("- `") {
            for taker in &takers {
                commands.entry(taker.clone()).or_default().extend(spellings_in(line));
            }
        }
    }
    commands
}

/// Returns the flags in the line of an argument, its values behind the long flag, and its variable.
fn spellings_in(line: &str) -> Vec<String> {
    let head = line.split_inclusive("`:").take(1).flat_map(quoted);
    let flags = Vec::from_iter(head.filter_map(|it| it.split(' ').next()).filter(|it| it.starts_with('-')));
    let behind =
        |label| line.split(label).skip(1).filter_map(|it| it.split_inclusive("`.").next()).flat_map(quoted);
    let values = behind(" Values: ")
        .map(|value| flags.last().map_or_else(|| value.to_owned(), |flag| format!("{flag} {value}")));
    flags.iter().copied().chain(behind(" Variable: ")).map(str::to_owned).chain(values).collect()
}

/// Returns the cells of a row of a table, and none for any other line.
fn cells(line: &str) -> impl Iterator<Item = &str> {
    line.strip_prefix('|').into_iter().flat_map(|row| row.split_terminator('|')).map(str::trim)
}

/// Returns the texts in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
