//! Imports between the top-level modules of one crate.
//!
//! # Caveats
//!
//! The reader follows paths that begin with `crate` or `super`. It does not see a call of a method that another module adds to
//! a type, and it leaves out the items that `lib.rs` itself defines.

use std::collections::{BTreeMap, BTreeSet};

use crate::{assert_none, sources::sources};

/// The source folders of the crates whose modules import each other in no circle.
const WITHOUT_CIRCLES: &[&str] = &["bench/src", "components/ctl/src"];

/// The files at the bottom of `store`, each with the modules that it imports besides `limits`. The view and the codec reach no
/// operation as long as every item that they take from these modules is in a file of this table.
const BELOW_OPERATIONS: &[(&str, &[&str])] = &[
    ("view.rs", &["admission", "lease", "merge_part", "time"]),
    ("disk/codec.rs", &["merge_part", "size"]),
    ("admission/policy.rs", &[]),
    ("merge_part.rs", &[]),
    ("size/estimate.rs", &[]),
    ("time.rs", &["view"]),
];

/// The use of a top-level module by a file of another one.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Import {
    /// The path below the source folder.
    pub(crate) file: String,
    pub(crate) from: String,
    pub(crate) to: String,
}

/// Returns the imports of the crate with this source folder, without those of its tests. A name that `lib.rs` re-exports
/// counts for the module that it comes from.
pub(crate) fn imports(folder: &str) -> BTreeSet<Import> {
    let prefix = format!("{folder}/");
    let own = sources().filter_map(|(name, text)| Some((name.strip_prefix(&prefix)?.to_owned(), text)));
    imports_of(&own.collect())
}

fn imports_of(texts: &BTreeMap<String, String>) -> BTreeSet<Import> {
    let modules: BTreeSet<_> = texts.keys().map(|file| module_path(file)[0]).collect();
    let mut origins: BTreeMap<_, _> = modules.iter().map(|module| (*module, *module)).collect();
    let root = tokens(&texts["lib.rs"]);
    for at in (0..root.len()).filter(|at| root[*at] == "use") {
        for (path, name) in read_tree(&mut &root[at + 1..]) {
            let first = path.into_iter().find(|part| !["self", "crate"].contains(part));
            if let Some(module) = first.filter(|first| modules.contains(first)) {
                origins.entry(name).or_insert(module);
            }
        }
    }
    let mut imports = BTreeSet::new();
    for (file, text) in texts {
        let own = module_path(file);
        if file == "lib.rs" || own.contains(&"tests") {
            continue;
        }
        let used = names_in_root(text, own.len()).into_iter().filter_map(|name| origins.get(name));
        imports.extend(used.filter(|to| **to != own[0]).map(|to| Import {
            file: file.clone(),
            from: own[0].to_owned(),
            to: (*to).to_owned(),
        }));
    }
    imports
}

fn module_path(file: &str) -> Vec<&str> {
    file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect()
}

/// Returns the names of the crate's root that a module at this depth uses.
fn names_in_root(text: &str, depth: usize) -> Vec<&str> {
    let tokens = tokens(text);
    let (mut rest, mut names) = (tokens.as_slice(), Vec::new());
    while let Some(at) = rest.windows(2).position(|pair| matches!(pair, ["crate" | "super", ":"])) {
        rest = &rest[at..];
        for (path, _) in read_tree(&mut rest) {
            let climbed = path.iter().take_while(|part| ["crate", "super"].contains(part)).count();
            if path[0] == "crate" || climbed == depth {
                names.extend(path.get(climbed));
            }
        }
    }
    names
}

/// Takes a path, or a tree such as `a::{b, c as d}`, from the tokens. Returns each path with the name that it binds.
fn read_tree<'a>(rest: &mut &[&'a str]) -> Vec<(Vec<&'a str>, &'a str)> {
    let mut paths = Vec::new();
    match **rest {
        ["{", ..] => {
            while rest.split_off_first().is_some_and(|token| *token != "}") {
                paths.extend(read_tree(rest));
            }
        }
        [] | ["}", ..] => {}
        [first, ":", ":", ..] => {
            *rest = &rest[3..];
            paths = read_tree(rest);
            for (path, _) in &mut paths {
                path.insert(0, first);
            }
        }
        [last, "as", name, ..] => {
            *rest = &rest[3..];
            paths.push((vec![last], name));
        }
        [last, ..] => {
            *rest = &rest[1..];
            paths.push((vec![last], last));
        }
    }
    paths
}

/// Returns the words and signs of a file, without its lines of comment and its module of tests, which stands last.
fn tokens(text: &str) -> Vec<&str> {
    let code = text.split_once("mod tests {\n").map_or(text, |(code, _)| code);
    let is_sign = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let pieces = lines.flat_map(|line| line.split_inclusive(is_sign));
    let tokens =
        pieces.flat_map(|piece| <[&str; 2]>::from(piece.split_at(piece.trim_end_matches(is_sign).len())));
    tokens.filter(|token| !token.trim().is_empty()).collect()
}

/// Returns the imports from which other imports lead back to their module.
fn in_circles(imports: &BTreeSet<Import>) -> Vec<String> {
    let leads_back = |import: &&Import| {
        let (mut reached, mut pending) = (BTreeSet::new(), vec![&import.to]);
        while let Some(module) = pending.pop() {
            if reached.insert(module) {
                pending.extend(imports.iter().filter(|next| next.from == *module).map(|next| &next.to));
            }
        }
        reached.contains(&import.from)
    };
    imports.iter().filter(leads_back).map(|import| format!("{} imports {}", import.file, import.to)).collect()
}

#[test]
fn modules_import_each_other_in_no_circle() {
    for folder in WITHOUT_CIRCLES {
        assert_none(&format!("circles in {folder}"), &in_circles(&imports(folder)));
    }
}

#[test]
fn the_view_and_the_codec_of_a_store_import_no_operation() {
    let imports = imports("components/store/src");
    for (file, listed) in BELOW_OPERATIONS {
        let of_file = imports.iter().filter(|import| import.file == *file && import.to != "limits");
        let found: Vec<_> = of_file.map(|import| import.to.as_str()).collect();
        assert_eq!(found, *listed, "the imports of {file}");
    }
}

#[test]
fn a_circle_is_found_through_re_exports_and_not_through_tests() {
    let texts = [
        ("lib.rs", "pub use self::{a::{One, Two as Second}};\npub use b::Three;"),
        ("a.rs", "use crate::{\n    Three,\n    d::{c, e},\n};"),
        ("b/mod.rs", "use super::d;"),
        ("b/inner.rs", "use super::d;\nfn f() { super::super::c::g::<u8>() }"),
        ("c.rs", "pub(crate) fn g() -> crate::Second {}"),
        ("d/mod.rs", "/// See [`crate::a`].\n#[cfg(test)]\nmod tests {\n    use crate::a;\n}"),
        ("d/tests.rs", "use crate::a;"),
    ];
    let imports = imports_of(&texts.map(|(file, text)| (file.to_owned(), text.to_owned())).into());
    assert_eq!(in_circles(&imports), ["a.rs imports b", "b/inner.rs imports c", "c.rs imports a"]);
    let users: Vec<_> = imports.iter().filter(|it| it.to == "d").map(|it| it.file.as_str()).collect();
    assert_eq!(users, ["a.rs", "b/mod.rs"]);
}
