//! The order of the configuration's sources: the command line, the environment, the file, and the defaults of a unit or an image.

use std::path::Path;

use super::{Given, KEYS, Origin, at_file, file, find_key, name_of};
use crate::{data_dir::DataDir, failure::Result};

/// The keys for which a unit or an image can give a default, with their variables.
pub(super) const DEFAULTS: [(&str, &str); 2] =
    [("data_dir", "SHEAF_DEFAULT_DATA_DIR"), ("addr", "SHEAF_DEFAULT_LISTEN_ADDR")];

/// Returns the values in force, and a sentence for each value of the file that is not.
pub(super) fn merge(
    flags: Vec<(String, String)>,
    file: Option<&Path>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<(Given, Vec<String>)> {
    let from_environment = |key, name: &str| Some((key, (variable(name)?, Origin::Environment)));
    let defaults: Given =
        DEFAULTS.into_iter().filter_map(|(key, name)| from_environment(key, name)).collect();
    let mut in_file = Given::new();
    if let Some(path) = file {
        for (name, value) in file::read(path)? {
            let key = find_key(&name).map_err(|failure| at_file(failure, path))?;
            in_file.insert(key, (value, Origin::File(path.to_owned())));
        }
    }
    let mut given = defaults.clone();
    given.extend(in_file.clone());
    // An empty directory in its place would make the store a stranger to its cluster.
    given.extend(
        defaults.into_iter().filter(|(key, (path, _))| *key == "data_dir" && DataDir::exists(path.as_ref())),
    );
    given.extend(KEYS.iter().filter_map(|key| from_environment(key.name, &key.environment())));
    for (name, value) in flags {
        given.insert(find_key(&name)?, (value, Origin::Flag));
    }
    let overruled = in_file.iter().filter_map(|(key, (text, place))| {
        let (used, origin) = given.get(key).filter(|(used, _)| used != text)?;
        let advice =
            if *key == "data_dir" { "; to move the data, stop the store and move its directory" } else { "" };
        Some(format!("{key} = {used:?} {} overrules {text:?} {}{advice}", name_of(origin), name_of(place)))
    });
    let overruled = overruled.collect();
    Ok((given, overruled))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_file_beats_the_default_of_a_unit_unless_the_data_lies_there() {
        let folder = tempfile::tempdir().unwrap();
        let (file, root_disk) = (folder.path().join("sheaf.toml"), folder.path().join("root-disk"));
        let default = root_disk.display().to_string();
        let data_dir = |text: &str| {
            fs::write(&file, text).unwrap();
            let variable = |name: &str| (name == "SHEAF_DEFAULT_DATA_DIR").then(|| default.clone());
            let (given, overruled) = merge(Vec::new(), Some(&file), variable).unwrap();
            (given["data_dir"].0.clone(), overruled.concat())
        };
        assert_eq!(data_dir(""), (default.clone(), String::new()));
        assert_eq!(data_dir("data_dir = '/ssd'"), ("/ssd".to_owned(), String::new()));
        drop(DataDir::open(&root_disk).unwrap());
        let (used, warning) = data_dir("data_dir = '/ssd'");
        assert_eq!(used, default);
        assert!(warning.contains(&default) && warning.contains(r#"overrules "/ssd" in"#), "{warning}");
    }
}
