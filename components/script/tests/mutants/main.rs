//! Deliberate faults, and a check that the tests find them.
//!
//! Without arguments, this program checks that every fault in `mutations.txt` still fits the sources, and that
//! the `README.md` beside it lists them all (`REWRITE=1` writes that page). With `--run`, and names to
//! select some, it copies the workspace out of the tree, makes one fault at a time there, and demands that each named test
//! fails: `make mutants`.
//!
//! A fault whose lines have the word `FAULT` is behind a switch: the word is true only while that fault is tried. All of these are
//! compiled once, together. Those that share a line keep it.
#![allow(clippy::print_stdout, reason = "it tells how far it is")]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// A deliberate fault.
struct Mutation {
    name: String,
    /// The effect of the fault, as a clause.
    what: String,
    /// The package, the test target and the name of each test that finds it.
    found: Vec<[String; 3]>,
    edits: Vec<Edit>,
}

/// Lines to replace.
struct Edit {
    /// The path of the file, relative to `components`.
    file: String,
    old: Vec<String>,
    new: Vec<String>,
}

/// The word of a switch, and the environment variable that names the fault in force.
const SWITCH: &str = "FAULT";

/// Seconds after which a test is ended. That finds no fault, because a starved machine could be the cause.
const SECONDS_MAX: &str = "1800";

/// The exit code of `timeout` then.
const TIMED_OUT: i32 = 124;

fn main() -> ExitCode {
    let mutations = parse(include_str!("mutations.txt"));
    let args: Vec<String> = env::args().skip(1).collect();
    let is_meant = |mutation: &&Mutation| args.len() <= 1 || args.contains(&mutation.name);
    let (count, failures) = if args.iter().any(|arg| arg == "--run") {
        let meant: Vec<_> = mutations.iter().filter(is_meant).collect();
        (meant.len(), run(&meant))
    } else {
        (mutations.len(), check(&mutations))
    };
    for failure in &failures {
        println!("mutants: {failure}");
    }
    println!("mutants: {} of {count} in order", count.saturating_sub(failures.len()));
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn crate_folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn root() -> PathBuf {
    crate_folder().join("../..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

fn parse(text: &str) -> Vec<Mutation> {
    text.split("\n= ").skip(1).map(parse_one).collect()
}

fn parse_one(block: &str) -> Mutation {
    let (name, rest) = block.split_once('\n').expect("a fault has more than a name");
    let fields = |key: &'static str| rest.lines().filter_map(move |line| line.strip_prefix(key));
    let test = |line: &str| {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        words.try_into().expect("a test has a package, a target and a name")
    };
    Mutation {
        name: name.to_owned(),
        what: fields("what: ")
            .next()
            .unwrap_or_else(|| panic!("{name} does not say what it does"))
            .to_owned(),
        found: fields("found: ").map(test).collect(),
        edits: rest.split("\nin: ").skip(1).map(parse_edit).collect(),
    }
}

fn parse_edit(text: &str) -> Edit {
    let lines = |sign: char| {
        let lines = text.lines().filter_map(|line| line.strip_prefix(sign));
        lines.map(|line| line.strip_prefix(' ').unwrap_or(line).to_owned()).collect()
    };
    Edit { file: text.lines().next().unwrap_or_default().to_owned(), old: lines('-'), new: lines('+') }
}

impl Mutation {
    fn has_switch(&self) -> bool {
        self.edits.iter().flat_map(|edit| &edit.new).any(|line| line.contains(SWITCH))
    }

    /// Returns a file's text with an edit in it. Fails unless the lines to replace occur exactly once.
    fn apply(&self, edit: &Edit, workspace: &Path) -> Result<String, String> {
        let text = read(&edit.path(workspace));
        let lines: Vec<&str> = text.lines().collect();
        let matches = |at: &usize| {
            let window = lines.get(*at..*at + edit.old.len()).unwrap_or_default();
            window.len() == edit.old.len()
                && window.iter().zip(&edit.old).all(|(line, old)| line.trim() == old.trim())
        };
        let places: Vec<usize> = (0..lines.len()).filter(matches).collect();
        let [at] = places[..] else {
            return Err(format!("{}: its lines are {} times in {}", self.name, places.len(), edit.file));
        };
        let is_on = format!("std::env::var_os({SWITCH:?}).is_some_and(|name| name == {:?})", self.name);
        let new = edit.new.join("\n").replace(SWITCH, &is_on);
        Ok([&lines[..at], &[new.as_str()], &lines[at + edit.old.len()..]].concat().join("\n") + "\n")
    }

    fn make(&self, workspace: &Path) -> Result<(), String> {
        self.edits
            .iter()
            .try_for_each(|edit| self.apply(edit, workspace).map(|text| write(&edit.path(workspace), &text)))
    }
}

impl Edit {
    fn path(&self, workspace: &Path) -> PathBuf {
        workspace.join("components").join(&self.file)
    }
}

/// Checks that all faults fit the sources and the documentation page. Returns the problems.
fn check(mutations: &[Mutation]) -> Vec<String> {
    let misfits =
        |mutation: &Mutation| mutation.edits.iter().find_map(|edit| mutation.apply(edit, &root()).err());
    let mut failures: Vec<String> = mutations.iter().filter_map(misfits).collect();
    let page = crate_folder().join("tests/mutants/README.md");
    let expected = document(mutations);
    if env::var_os("REWRITE").is_some() {
        write(&page, &expected);
    } else if fs::read_to_string(&page).ok().as_deref() != Some(expected.as_str()) {
        failures.push(format!("{} is not what REWRITE=1 would write", page.display()));
    }
    failures
}

fn document(mutations: &[Mutation]) -> String {
    let mut page = format!(
        "# Faults that the tests of Raft and of transactions find\n\n\
         {} deliberate faults, each made alone in a copy of the workspace, and the tests \
         that fail then.\n`make mutants` makes them all and runs those tests. The lines are in\n\
         [`mutations.txt`](mutations.txt), from which this page is written; \
         `cargo test -p script --test mutants`\nchecks that both are up to date.\n\n\
         Tests called `model::…` are the model check; most faults that it finds are found by others too.\n\
         Those called `scenarios::…` are runs of the simulator, with the seeds of the full tier.\n\n\
         | fault | what is wrong then | where | found by |\n| --- | --- | --- | --- |\n",
        mutations.len()
    );
    for Mutation { name, what, found, edits } in mutations {
        let (file, tests) =
            (&edits[0].file, found.iter().map(|[.., test]| format!("`{test}`")).collect::<Vec<_>>());
        page += &format!("| {name} | {what} | [`{file}`](../../../{file}) | {} |\n", tests.join(", "));
    }
    page
}

/// Makes one fault after the other in a copy of the workspace, and demands that its test fails. Returns the problems.
fn run(mutations: &[&Mutation]) -> Vec<String> {
    let folder = env::temp_dir().join(format!("sheaf-mutants-{}", std::process::id()));
    copy_workspace(&folder);
    let try_all =
        |mutation: &Mutation| mutation.found.iter().try_for_each(|test| try_one(&folder, mutation, test));
    let (switched, others): (Vec<&Mutation>, Vec<_>) =
        mutations.iter().partition(|mutation| mutation.has_switch());
    let mut failures = Vec::new();
    for mutation in others {
        failures.extend(mutation.make(&folder).and_then(|()| try_all(mutation)).err());
        mutation.edits.iter().for_each(|edit| write(&edit.path(&folder), &read(&edit.path(&root()))));
    }
    failures.extend(switched.iter().filter_map(|mutation| mutation.make(&folder).err()));
    failures.extend(switched.iter().filter_map(|mutation| try_all(mutation).err()));
    fs::remove_dir_all(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    failures
}

fn copy_workspace(folder: &Path) {
    for name in ["bench", "components", "proto", "server", "tests"] {
        copy(&root().join(name), &folder.join(name));
    }
    for name in ["Cargo.lock", "Cargo.toml", "rust-toolchain.toml"] {
        write(&folder.join(name), &read(&root().join(name)));
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap_or_else(|error| panic!("{}: {error}", to.display()));
    for entry in fs::read_dir(from).expect("a folder of this workspace is readable") {
        let entry = entry.expect("a folder of this workspace is readable");
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if !path.is_dir() {
            fs::copy(&path, &to).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        } else if !["target", "fuzz"].iter().any(|name| entry.file_name() == *name) {
            copy(&path, &to);
        }
    }
}

fn try_one(folder: &Path, mutation: &Mutation, [package, target, test]: &[String; 3]) -> Result<(), String> {
    let cargo = |seconds_max: &str, rest: &[&str]| {
        let mut command = Command::new("timeout");
        command.args([seconds_max, env!("CARGO"), "test", "--quiet", "--offline", "--package", package]);
        match target.as_str() {
            "lib" => command.arg("--lib"),
            other => command.args(["--test", other]),
        };
        let target_folder = env::var_os("CARGO_TARGET_DIR").map(|folder| Path::new(&folder).join("mutants"));
        command.env("CARGO_TARGET_DIR", target_folder.unwrap_or_else(|| folder.join("target")));
        command.env(SWITCH, &mutation.name).envs((package == "sim").then_some(("TEST_TIER", "full")));
        command.args(rest).current_dir(folder).output().expect("cargo runs")
    };
    // Zero sets no limit: a slow machine may take long to compile.
    let built = cargo("0", &["--no-run"]);
    if !built.status.success() {
        return Err(format!(
            "{} does not compile:\n{}",
            mutation.name,
            String::from_utf8_lossy(&built.stderr)
        ));
    }
    let tested = cargo(SECONDS_MAX, &["--", "--exact", test]);
    let said = String::from_utf8_lossy(&tested.stdout);
    if said.contains("0 passed; 0 failed") {
        return Err(format!("{}: there is no test {test}", mutation.name));
    }
    if tested.status.code() == Some(TIMED_OUT) {
        return Err(format!("{}: {test} has not ended in {SECONDS_MAX} s", mutation.name));
    }
    // A test that ends its process has found the fault, too.
    if tested.status.success() {
        return Err(format!("{} is not found by {test}", mutation.name));
    }
    println!("{}: found by {test}", mutation.name);
    Ok(())
}
