//! Imports between sibling modules of one crate, at every depth.
//!
//! # Caveats
//!
//! The reader follows paths that begin with `crate` or `super`. It does not see a call of a method that another module adds to
//! a type, and it leaves out the imports between a module and its own submodules.

use std::collections::{BTreeMap, BTreeSet};

use crate::{assert_none, sources::sources};

/// The source folders of the crates in which only files of one subfolder may import each other in a circle.
const WITHOUT_CIRCLES: &[&str] =
    &["bench/src", "components/ctl/src", "components/placement/src", "components/store/src", "server/src"];

/// Submodules that are a layer of their own, below their parent: the source folder, and the path in it.
const LOWER_LAYERS: &[(&str, [&str; 2])] =
    &[("components/store/src", ["health", "state"]), ("components/store/src", ["lease", "view"])];

/// The use of a module by a file of its sibling.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Import {
    /// The path below the source folder.
    file: String,
    from: String,
    to: String,
    /// True if both modules are files of one subfolder.
    is_local: bool,
}

/// Returns the imports of the crate with this source folder, without those of its tests. A name that a parent re-exports
/// counts for the module that it comes from.
fn imports(folder: &str) -> BTreeSet<Import> {
    let prefix = format!("{folder}/");
    let own = sources().filter_map(|(name, text)| Some((name.strip_prefix(&prefix)?.to_owned(), text)));
    let layers: Vec<_> = LOWER_LAYERS.iter().filter(|it| it.0 == folder).map(|it| it.1).collect();
    imports_of(&own.collect(), &layers)
}

fn imports_of(texts: &BTreeMap<String, String>, layers: &[[&str; 2]]) -> BTreeSet<Import> {
    let files = texts.iter().map(|(file, text)| (module_path(file), (file, tokens(text))));
    let modules: BTreeMap<_, _> = files.filter(|(own, _)| !own.contains(&"tests")).collect();
    let folders: BTreeSet<_> = modules.keys().filter_map(|own| Some(own.split_last()?.1)).collect();
    let mut origins = BTreeMap::new();
    for (own, (_, tokens)) in &modules {
        let uses = (0..tokens.len()).filter(|at| tokens[*at] == "use");
        for (path, name) in uses.flat_map(|at| read_tree(&mut &tokens[at + 1..])) {
            origins.insert(absolute(own, &[name]), absolute(own, &path));
        }
    }
    let mut imports = BTreeSet::new();
    for layer in layers {
        assert!(modules.contains_key(&layer[..]), "the layer {layer:?} does not exist");
        // A parent can use its submodule by a path that the reader does not follow.
        let (from, to) = (layer[0].to_owned(), layer.join("/"));
        imports.insert(Import { file: format!("{from}/mod.rs"), from, to, is_local: false });
    }
    let top_depth = |path: &[&str]| usize::from(layers.iter().any(|layer| path.starts_with(layer)));
    for (own, (file, tokens)) in &modules {
        imports.extend(outward_paths(tokens).iter().filter_map(|path| {
            let mut path = &absolute(own, path);
            for depth in 0..own.len() {
                if !modules.contains_key(path.get(..=depth)?) {
                    path = origins.get(&path[..=depth]).filter(|origin| origin.starts_with(&own[..depth]))?;
                }
                let (from, to) =
                    (&own[..=depth.max(top_depth(own))], path.get(..=depth.max(top_depth(path)))?);
                if from != to {
                    let is_local = depth > 0 && !folders.contains(from) && !folders.contains(to);
                    return Some(Import {
                        file: (*file).clone(),
                        from: from.join("/"),
                        to: to.join("/"),
                        is_local,
                    });
                }
            }
            None
        }));
    }
    imports
}

fn module_path(file: &str) -> Vec<&str> {
    file.trim_end_matches(".rs").split('/').filter(|part| !["lib", "mod"].contains(part)).collect()
}

/// Returns the path from the crate's root for one that the module `own` names.
fn absolute<'a>(own: &[&'a str], path: &[&'a str]) -> Vec<&'a str> {
    let mut parts = own.to_vec();
    for part in path {
        match *part {
            "crate" => parts.clear(),
            "super" => _ = parts.pop(),
            "self" => {}
            name => parts.push(name),
        }
    }
    parts
}

/// Returns the paths that begin with `crate` or `super`.
fn outward_paths<'a>(mut rest: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    while let Some(at) = rest.windows(2).position(|pair| matches!(pair, ["crate" | "super", ":"])) {
        rest = &rest[at..];
        paths.extend(read_tree(&mut rest).into_iter().map(|(path, _)| path));
    }
    paths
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

/// Returns the imports from which other imports lead back to their module, without the local ones.
fn in_circles(imports: &BTreeSet<Import>) -> Vec<String> {
    let leads_back = |import: &&Import| {
        let (mut reached, mut pending) = (BTreeSet::new(), vec![&import.to]);
        while let Some(module) = pending.pop() {
            if reached.insert(module) {
                pending.extend(imports.iter().filter(|next| next.from == *module).map(|next| &next.to));
            }
        }
        !import.is_local && reached.contains(&import.from)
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
fn a_circle_in_a_subfolder_counts_only_if_it_crosses_a_folder() {
    let texts = [
        ("lib.rs", "pub use a::One;"),
        ("a/mod.rs", "pub use self::b::One;"),
        ("a/b.rs", "use super::{c::inner, d};"),
        ("a/c/mod.rs", ""),
        ("a/c/inner.rs", "use crate::One;"),
        ("a/d.rs", "use super::One;"),
    ];
    let imports = imports_of(&texts.map(|(file, text)| (file.to_owned(), text.to_owned())).into(), &[]);
    assert_eq!(in_circles(&imports), ["a/b.rs imports a/c", "a/c/inner.rs imports a/b"]);
}

#[test]
fn a_lower_layer_may_be_imported_from_below_its_parent_and_imports_nothing_above() {
    let circles = |low, layers: &[[&str; 2]]| {
        let texts = [("a/mod.rs", "use crate::b;"), ("a/low.rs", low), ("b.rs", "use crate::a::low;")];
        in_circles(&imports_of(&texts.map(|(file, text)| (file.to_owned(), text.to_owned())).into(), layers))
    };
    let layers = [["a", "low"]];
    assert_eq!(circles("", &[]), ["a/mod.rs imports b", "b.rs imports a"]);
    assert!(circles("", &layers).is_empty());
    assert_eq!(circles("use crate::b;", &layers), ["a/low.rs imports b", "b.rs imports a/low"]);
    assert_eq!(circles("use super::One;", &layers)[0], "a/low.rs imports a");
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
    let imports = imports_of(&texts.map(|(file, text)| (file.to_owned(), text.to_owned())).into(), &[]);
    assert_eq!(in_circles(&imports), ["a.rs imports b", "b/inner.rs imports c", "c.rs imports a"]);
    let users: Vec<_> = imports.iter().filter(|it| it.to == "d").map(|it| it.file.as_str()).collect();
    assert_eq!(users, ["a.rs", "b/mod.rs"]);
}
