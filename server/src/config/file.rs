//! The configuration file.

use std::{error::Error, fs, path::Path};

use toml::Value;

use super::keys::KEYS;
use crate::failure::{Code, Failure, Result};

/// Returns the keys of a file, each with the text that the command line takes for its value.
pub(super) fn read(path: &Path) -> Result<Vec<(String, String)>> {
    let failure = || Failure::new(Code::Usage, format!("read configuration {}", path.display()));
    let failed = |error: &(dyn Error + 'static)| failure().because(error);
    let text = fs::read(path).and_then(|bytes| input::text(&bytes)).map_err(|error| failed(&error))?;
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        // The parser quotes the line, in which such a character looks like a space, or like nothing.
        let line =
            error.span().and_then(|span| text.split('\n').nth(text.get(..span.start)?.matches('\n').count()));
        let is_odd = |letter: &char| letter.is_whitespace() && !letter.is_ascii() || *letter == '\u{200b}';
        match line.and_then(|line| line.chars().find(is_odd)) {
            Some(odd) => failed(&error)
                .hint(format!("the line has U+{:04X}, which is not a plain space", u32::from(odd))),
            None => failed(&error),
        }
    })?;
    let convert = |(name, value): (String, Value)| {
        let text = match value.as_table() {
            Some(labels) if name == "labels" => text_of_labels(labels),
            Some(_) | None => text_of(&value).ok_or_else(|| {
                "is not one value: a setting is a text, a number, true or false, or a list of texts"
                    .to_owned()
            }),
        };
        let refused = |reason| Failure::new(Code::Usage, format!("{name} in {} {reason}", path.display()));
        Ok((name.clone(), text.map_err(refused)?))
    };
    table.into_iter().map(convert).collect()
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(boolean) => Some(boolean.to_string()),
        Value::Array(values) => Some(values.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Datetime(_) | Value::Table(_) => None,
    }
}

fn text_of_labels(labels: &toml::Table) -> std::result::Result<String, String> {
    let label = |(key, value): (&String, &Value)| {
        // TOML puts every key below `[labels]` into that table.
        if KEYS.iter().any(|known| known.name == key) {
            return Err(format!("has the setting {key}: move it above [labels]"));
        }
        let value = text_of(value).filter(|_| !value.is_float());
        let value = value.ok_or_else(|| format!("has no text for {key:?}: put its value in quotes"))?;
        if key.contains([',', '=']) || value.contains(',') {
            return Err(format!("has a comma in the label {key:?}, or an equals sign in its key"));
        }
        Ok(format!("{key}={value}"))
    };
    Ok(labels.iter().map(label).collect::<std::result::Result<Vec<_>, _>>()?.join(","))
}
