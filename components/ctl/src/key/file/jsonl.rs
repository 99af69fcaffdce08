//! JSON Lines. A pair that is not text has its key and its value in Base64.

use std::io::{self, Read, Write};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Serialize;
use serde_json::Value;
use types::StoredPair;

use super::{Fields, Flaw, NAMES, expiry_text, lines::Lines, place_of};

#[derive(Serialize)]
struct Line {
    key: String,
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
}

pub(super) fn write(sink: &mut impl Write, pair: &StoredPair) -> io::Result<()> {
    let (key, value, encoding) = match (str::from_utf8(&pair.key), str::from_utf8(&pair.value)) {
        (Ok(key), Ok(value)) => (key.to_owned(), value.to_owned(), None),
        (Err(_), _) | (_, Err(_)) => {
            (STANDARD.encode(&pair.key), STANDARD.encode(&pair.value), Some("base64"))
        }
    };
    let line = serde_json::to_string(&Line { key, value, expires_at: expiry_text(pair), encoding })?;
    writeln!(sink, "{}", input::escaped_json(&line))
}

/// Returns the fields of the next line, with its number.
pub(super) fn read(lines: &mut Lines<impl Read>) -> Result<Option<(u64, Fields)>, Flaw> {
    let Some(text) = lines.read_filled()? else { return Ok(None) };
    let line = lines.number;
    parse(text.trim()).map(|fields| Some((line, fields))).map_err(|cause| Flaw { line, cause })
}

fn parse(text: &str) -> Result<Fields, String> {
    if text.starts_with('[') {
        return Err(
            "it begins a list, and JSON Lines has one object on each line: convert the file with jq -c '.[]'"
                .to_owned(),
        );
    }
    let object: serde_json::Map<String, Value> = serde_json::from_str(text)
        .map_err(|error| format!("it is no whole JSON object: {error}").replace("line 1 ", ""))?;
    let mut fields = Fields::default();
    for (name, value) in object {
        let place = place_of(&name).map_err(|cause| format!("the field {cause}"))?;
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text,
            Value::Number(seconds) if NAMES[place] == "ttl" => seconds.to_string(),
            // A number or an object has many spellings, and the stored bytes would be a guess.
            Value::Number(_) | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
                return Err(format!("{} is no string: put it in quotes", NAMES[place]));
            }
        };
        if fields[place].replace(text).is_some() {
            return Err(format!("{} is there twice", NAMES[place]));
        }
    }
    Ok(fields)
}
