//! JSON Lines. A pair that is not text has its key and its value in Base64. Import also takes lists, and objects of several lines.

use std::{
    fmt,
    io::{self, Read, Write},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, Visitor},
};
use serde_json::Value;
use types::StoredPair;

use super::{
    Fields, Flaw, expiry_text,
    fields::{NAMES, TTL, place_of},
    is_blank, is_comment,
};
use crate::{
    key_format::KeyFormat,
    lines::{Lines, ROW_BYTES_MAX},
};

/// The most lines of one object. It is parsed again with each of them.
const OBJECT_LINES_MAX: u64 = 32;

pub(super) struct JsonReader {
    /// The present line, and the place of its unread part.
    text: String,
    at: usize,
    is_in_list: bool,
}

/// The members of an object. A map would drop one whose name repeats.
struct Members(Vec<(String, Value)>);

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
        (Ok(""), _) => (String::new(), KeyFormat::Text.show(&pair.value), Some("escaped")),
        (Ok(key), Ok(value)) => (key.to_owned(), value.to_owned(), None),
        (Err(_), _) | (_, Err(_)) => {
            (STANDARD.encode(&pair.key), STANDARD.encode(&pair.value), Some("base64"))
        }
    };
    let line = serde_json::to_string(&Line { key, value, expires_at: expiry_text(pair), encoding })?;
    writeln!(sink, "{}", input::escaped_json(&line))
}

/// Returns whether a line begins an object, or a list of them.
pub(super) fn begins(line: &str) -> bool {
    let line = line.trim_matches(is_blank);
    line.starts_with('{')
        || line
            .strip_prefix('[')
            .is_some_and(|rest| rest.is_empty() || rest.trim_start().starts_with(['{', '[', ']', '"']))
}

impl JsonReader {
    pub(super) fn new(first_line: String) -> JsonReader {
        JsonReader { text: first_line, at: 0, is_in_list: false }
    }

    /// Returns the fields of the next object, with the number of its first line.
    pub(super) fn read(&mut self, lines: &mut Lines<impl Read>) -> Result<Option<(u64, Fields)>, Flaw> {
        loop {
            let (rest, line) = (
                self.text[self.at..].trim_start_matches(|letter| is_blank(letter) || letter == ','),
                lines.number,
            );
            self.at = self.text.len() - rest.len();
            if rest.starts_with(if self.is_in_list { ']' } else { '[' }) {
                (self.at, self.is_in_list) = (self.at + 1, !self.is_in_list);
            } else if !rest.is_empty() && !is_comment(rest) && !rest.starts_with("//") {
                return fields(self.object(lines)?)
                    .map(|fields| Some((line, fields)))
                    .map_err(|cause| Flaw { line, cause });
            } else if let Some(text) = lines.read()? {
                (self.text, self.at) = (text, 0);
            } else if self.is_in_list {
                return Err(Flaw {
                    line,
                    cause: "the list does not end, so the file is truncated".to_owned(),
                });
            } else {
                return Ok(None);
            }
        }
    }

    fn object(&mut self, lines: &mut Lines<impl Read>) -> Result<Members, Flaw> {
        let line = lines.number;
        loop {
            let mut objects = serde_json::Deserializer::from_str(&self.text[self.at..]).into_iter();
            let error = match objects.next().expect("the text is not blank") {
                Ok(members) => {
                    self.at += objects.byte_offset();
                    return Ok(members);
                }
                Err(error) => error,
            };
            self.text.drain(..std::mem::take(&mut self.at));
            let may_go_on =
                error.is_eof() && lines.number - line < OBJECT_LINES_MAX && self.text.len() < ROW_BYTES_MAX;
            let Some(more) = (if may_go_on { lines.read()? } else { None }) else {
                let text = error.to_string();
                let cause = text.rsplit_once(" at line ").map_or(&text[..], |(cause, _)| cause);
                return Err(Flaw { line, cause: format!("it is not a complete JSON object: {cause:.100}") });
            };
            self.text += &more;
        }
    }
}

fn fields(Members(members): Members) -> Result<Fields, String> {
    let (mut fields, mut is_seen) = (Fields::default(), [false; NAMES.len()]);
    for (name, value) in members {
        let place = place_of(&name).map_err(|cause| format!("the field {cause}"))?;
        if std::mem::replace(&mut is_seen[place], true) {
            return Err(format!("{} appears twice", NAMES[place]));
        }
        fields[place] = match value {
            Value::Null => None,
            Value::String(text) => Some(text),
            // JSON has no mark for thousands, so a fraction is one.
            Value::Number(seconds) if place == TTL => Some(
                seconds
                    .as_f64()
                    .filter(|_| seconds.is_f64())
                    .map_or_else(|| seconds.to_string(), |it| it.ceil().to_string()),
            ),
            // A number or an object has many spellings, and the stored bytes would be a guess.
            Value::Number(_) | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
                return Err(format!("{} is not a string: put it in quotes", NAMES[place]));
            }
        };
    }
    Ok(fields)
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Members;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with a key and a value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Members, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
