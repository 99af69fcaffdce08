//! The central types of the store, and the one folder that may know the fields of each.
//!
//! A method that another module adds to a type needs no import, so the check for circles cannot see its callers.

use crate::{assert_none, sources::sources};

const STORE: &str = "components/store/src/";
const OWNERS: &[(&str, &str)] = &[("Peer", "peer/"), ("RaftWorker", "round/")];

/// Returns the type to which a line begins to add methods, without its path.
fn implemented(line: &str) -> Option<&str> {
    let header = line.trim_start().strip_prefix("impl").filter(|rest| rest.starts_with([' ', '<']))?;
    header.split('{').next()?.trim_end().rsplit([' ', ':']).next()
}

/// Returns the lines of a file that add methods to a type outside its folder, or that make one of its fields visible.
fn breaches<'a>(file: &str, source: &'a str, (name, folder): (&str, &str)) -> Vec<&'a str> {
    let foreign = source.lines().filter(|line| !file.starts_with(folder) && implemented(line) == Some(name));
    let body = source.split_once(&format!("struct {name} {{")).map_or("", |(_, body)| body);
    let fields = body.lines().take_while(|line| *line != "}").map(str::trim);
    foreign.chain(fields.filter(|line| line.starts_with("pub ") || line.starts_with("pub("))).collect()
}

#[test]
fn peers_and_raft_workers_are_private_to_their_folders() {
    let (mut violations, mut missing) = (Vec::new(), OWNERS.to_vec());
    for (path, source) in sources() {
        let Some(file) = path.strip_prefix(STORE) else { continue };
        missing.retain(|(name, folder)| {
            !(file.starts_with(folder) && source.contains(&format!("struct {name} {{")))
        });
        let lines = OWNERS.iter().flat_map(|owner| breaches(file, &source, *owner));
        violations.extend(lines.map(|line| format!("{path}: {line}")));
    }
    assert!(missing.is_empty(), "these types are not in their folders: {missing:?}");
    assert_none("methods outside the folder of their type, and fields that are not private", &violations);
}

#[test]
fn a_foreign_method_and_a_visible_field_are_found() {
    let methods = "impl Peer {\n}\nimpl<T> From<T> for crate::peer::Peer {}\nimpl AwakePeer {}\nimpl From<Peer> for Id {}";
    assert_eq!(
        breaches("lease/mod.rs", methods, OWNERS[0]),
        ["impl Peer {", "impl<T> From<T> for crate::peer::Peer {}"]
    );
    assert!(breaches("peer/ready.rs", methods, OWNERS[0]).is_empty());
    let fields = "struct Peer {\n    published: u8,\n    pub(super) me: u8,\n}\npub struct Other;";
    assert_eq!(breaches("peer/mod.rs", fields, OWNERS[0]), ["pub(super) me: u8,"]);
}
