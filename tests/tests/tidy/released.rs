//! The promised names that only the sources show in full. The layout of rustfmt lets lines stand for declarations.

use script::assert_released;

use crate::{files, read, relative, root, sources::sources};

/// Returns the sources below some folders, without their tests.
fn product(folders: &[&str]) -> Vec<String> {
    let is_wanted = |name: &str| folders.iter().any(|it| name.starts_with(it)) && !name.contains("/tests");
    let before_tests = |source: String| source.split("#[cfg(test)]\nmod tests").take(1).collect();
    sources().filter(|(name, _)| is_wanted(name)).map(|(_, source)| before_tests(source)).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Returns the name that a line declares, or the type of an `impl`.
fn name_in(line: &str) -> &str {
    const KEYWORDS: &str = "pub crate super const async fn struct enum trait type mod static impl";
    let line = line.strip_prefix("impl<").and_then(|rest| rest.split_once("> ")).map_or(line, |it| it.1);
    words(line).find(|word| !words(KEYWORDS).any(|it| it == *word)).unwrap_or_default()
}

/// Returns each line that begins an item or a member of one, behind the first line of the item.
fn declarations(source: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut item = "";
    source.lines().filter_map(move |line| {
        if line.starts_with(char::is_alphabetic) {
            item = line;
        }
        let line = line.strip_prefix("    ").unwrap_or(line);
        line.starts_with(char::is_alphabetic).then_some((item, line))
    })
}

/// The lint `unreachable_pub` makes sure that other crates can reach each `pub`.
#[test]
fn the_crates_client_and_raft_keep_their_names() {
    for name in ["client", "raft"] {
        let mut lines = Vec::new();
        for source in product(&[&format!("components/{name}/src")]) {
            for list in source.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
                let names = list.split(',').filter_map(|path| words(path).last());
                lines.extend(names.map(str::to_owned));
            }
            for (item, line) in declarations(&source).filter(|(item, _)| !item.starts_with("pub use ")) {
                let is_public = line.starts_with("pub ")
                    || item.starts_with("pub enum ")
                    || item.starts_with("pub trait ");
                let owner = if item == line { String::new() } else { format!("{}::", name_in(item)) };
                lines.extend(is_public.then(|| owner + name_in(line)));
            }
        }
        assert_released(&format!("api-{name}"), lines);
    }
}

/// A running cluster shows only some fields. `tests/tests/released.rs` checks the paths and types of those.
#[test]
fn json_keeps_its_schemas_and_the_names_of_its_fields() {
    let mut lines = Vec::new();
    for source in product(&["components/ctl/src", "components/backup/src", "bench/src", "server/src"]) {
        let parts: Vec<_> = source.split('"').collect();
        for (text, after) in parts.iter().zip(&parts[1..]) {
            if text.starts_with("sheaf.") && text.contains("/v") {
                lines.push(format!("schema {text}"));
            } else if words(text).eq([*text]) && (after.starts_with(": ") || after.starts_with("] = ")) {
                lines.push(format!("field {text}"));
            }
        }
        let derived = source.split("\n#[derive(").skip(1).filter_map(|rest| rest.split_once('\n'));
        for (_, rest) in derived.filter(|(traits, _)| traits.contains("Serialize")) {
            let members = declarations(rest).skip(1).take_while(|(item, line)| item != line);
            let fields = members.filter(|(item, _)| item.contains("struct "));
            lines.extend(fields.map(|(_, line)| format!("field {}", name_in(line))));
        }
    }
    assert_released("json-names", lines);
}

/// Tests generate the two pages from the code.
#[test]
fn settings_exit_codes_paths_and_packages_keep_their_names() {
    let behind = |text: &str, start: &str, end: char| -> Vec<String> {
        text.split(start).skip(1).filter_map(|rest| rest.split(end).next()).map(str::to_owned).collect()
    };
    let page = |name: &str| read(&root().join("docs/reference").join(name));
    let mut codes = behind(&page("commands.md"), "\n| ", ' ');
    codes.retain(|cell| cell.parse::<u8>().is_ok());
    let manifests =
        files(&["Cargo.toml"]).into_iter().filter(|path| !relative(path).starts_with("tests/released"));
    let kinds = [
        ("setting", behind(&page("settings.md"), "\n| `", '`')),
        ("exit code", codes),
        ("path", behind(&product(&["server/src"]).concat(), ".route(\"", '"')),
        (
            "package",
            behind(&manifests.map(|path| read(&path)).collect::<String>(), "[package]\nname = \"", '"'),
        ),
    ];
    assert_released(
        "names",
        kinds.iter().flat_map(|(kind, names)| names.iter().map(move |it| format!("{kind} {it}"))),
    );
}
