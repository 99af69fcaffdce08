//! JSON Lines. A pair that is not text has its key and its value in Base64. Import also takes lists, objects of several lines,
//! and the answers of etcd, which have their list in the member `kvs`.

use std::{
    fmt,
    io::{self, Read, Write},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, MapAccess, Visitor},
};
use serde_json::Value;
use types::StoredPair;

use super::{
    Fields, Flaw, expiry_text,
    fields::{ENCODING, EXPIRES_AT, NAMES, TTL, VALUE, is_of_database, place_of, unix_time},
    foreign::Foreign,
    is_blank, is_comment, quoted,
};
use crate::{
    key_format::KeyFormat,
    lines::{Lines, ROW_BYTES_MAX},
};

/// The most lines of one object. It is parsed again with each of them.
const OBJECT_LINES_MAX: u64 = 32;

/// The members of an answer of etcd.
const ANSWER_MEMBERS: [&str; 4] = ["header", "kvs", "more", "count"];

pub(super) struct JsonReader {
    /// The present line, and the place of its unread part.
    text: String,
    at: usize,
    is_in_answer: bool,
    is_in_list: bool,
    foreign: Foreign,
}

/// The members of an object. A map would drop one whose name repeats.
pub(super) struct Members(pub(super) Vec<(String, Value)>);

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
        (Ok(key), Ok(value)) => {
            (key.to_owned(), value.to_owned(), [key, value].into_iter().any(is_of_database).then_some("text"))
        }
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
        JsonReader {
            text: first_line,
            at: 0,
            is_in_answer: false,
            is_in_list: false,
            foreign: Foreign::default(),
        }
    }

    /// Returns the fields of the next object, with the number of its first line.
    pub(super) fn read(&mut self, lines: &mut Lines<impl Read>) -> Result<Option<(u64, Fields)>, Flaw> {
        loop {
            let (next, line) = self.peek(lines)?;
            let flaw = |cause: &str| Flaw { line, cause: cause.to_owned() };
            match (next, self.is_in_list, self.is_in_answer) {
                (None, false, false) => return self.foreign.check_complete().map(|()| None).map_err(flaw),
                (None, ..) => return Err(flaw("the list does not end, so the file is truncated")),
                (Some('['), false, _) | (Some(']'), true, _) => {
                    (self.at, self.is_in_list) = (self.at + 1, !self.is_in_list);
                }
                (Some('}'), false, true) => {
                    (self.at, self.is_in_answer) = (self.at + 1, false);
                    self.foreign.end_answer().map_err(flaw)?;
                }
                (Some(_), false, true) => self.read_answer_member(lines)?,
                (Some('{'), false, false) if self.begins_answer(lines)? => {
                    (self.at, self.is_in_answer) = (self.at + 1, true);
                }
                (Some(_), ..) => {
                    let mut object = Ok(self.parse(lines)?);
                    if self.is_in_list {
                        object = object.and_then(|object| self.foreign.translate(object, self.is_in_answer));
                    }
                    let fields = object.and_then(fields);
                    return fields.map(|fields| Some((line, fields))).map_err(|cause| flaw(&cause));
                }
            }
        }
    }

    /// Skips blanks, commas and comments. Returns the next character, or `None` at the end, and its line.
    fn peek(&mut self, lines: &mut Lines<impl Read>) -> Result<(Option<char>, u64), Flaw> {
        loop {
            let rest = self.text[self.at..].trim_start_matches(|letter| is_blank(letter) || letter == ',');
            let line = lines.number;
            self.at = self.text.len() - rest.len();
            if !rest.is_empty() && !is_comment(rest) && !rest.starts_with("//") {
                return Ok((rest.chars().next(), line));
            }
            let Some(text) = lines.read_part()? else { return Ok((None, line)) };
            (self.text, self.at) = (text, 0);
        }
    }

    /// Returns whether the next object is an answer of etcd. It may have gigabytes, so it is read member by member.
    fn begins_answer(&mut self, lines: &mut Lines<impl Read>) -> Result<bool, Flaw> {
        if self.text[self.at + 1..].trim_start().is_empty() {
            self.text.drain(..std::mem::take(&mut self.at));
            self.text.extend(lines.read_part()?);
        }
        let name =
            self.text[self.at + 1..].trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
        Ok(name.is_some_and(|(name, _)| ANSWER_MEMBERS.contains(&name)))
    }

    /// Reads a member of an answer, but only the name of its list of pairs.
    fn read_answer_member(&mut self, lines: &mut Lines<impl Read>) -> Result<(), Flaw> {
        let name: String = self.parse(lines)?;
        let (next, line) = self.peek(lines)?;
        if next != Some(':') || !ANSWER_MEMBERS.contains(&&*name) {
            let cause = format!("{} begins no member that `etcdctl get -w json` writes", quoted(&name));
            return Err(Flaw { line, cause });
        }
        self.at += 1;
        if name != "kvs" {
            let value: Value = self.parse(lines)?;
            self.foreign.answer.has_more |= name == "more" && value == true;
            if name == "count" {
                self.foreign.answer.count = value.to_string().trim_matches('"').parse().unwrap_or(0);
            }
        }
        self.foreign.has_list |= name == "kvs";
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&mut self, lines: &mut Lines<impl Read>) -> Result<T, Flaw> {
        let line = lines.number;
        loop {
            let mut values = serde_json::Deserializer::from_str(&self.text[self.at..]).into_iter();
            let (is_cut, text) = match values.next() {
                Some(Ok(value)) => {
                    self.at += values.byte_offset();
                    return Ok(value);
                }
                Some(Err(error)) => (error.is_eof(), error.to_string()),
                None => (true, "a value is missing".to_owned()),
            };
            self.text.drain(..std::mem::take(&mut self.at));
            let may_go_on =
                is_cut && lines.number - line < OBJECT_LINES_MAX && self.text.len() < ROW_BYTES_MAX;
            let Some(more) = (if may_go_on { lines.read_part()? } else { None }) else {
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
            Value::Number(number) if place == EXPIRES_AT => {
                let text = number.to_string();
                Some(text.split('.').next().and_then(|whole| unix_time(whole.parse().ok()?)).unwrap_or(text))
            }
            Value::Object(rows) if rows.contains_key("0") => {
                return Err(format!(
                    "{} is not a string: put it in quotes, or if it is a column of pandas, write orient=\"records\"",
                    NAMES[place]
                ));
            }
            // A number or an object has many spellings, and the stored bytes would be a guess.
            Value::Number(_) | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
                return Err(format!("{} is not a string: put it in quotes", NAMES[place]));
            }
        };
    }
    match fields[..=VALUE].iter().flatten().find(|text| is_of_database(text)) {
        Some(text) if fields[ENCODING].is_none() => Err(format!(
            "{} may be bytes as a database prints them: add an encoding, such as hex or text",
            quoted(text)
        )),
        Some(_) | None => Ok(fields),
    }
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
