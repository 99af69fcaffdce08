//! `sheaf key get`, `put` and `delete`.

use std::{
    fs::File,
    io::{IsTerminal, Read, Write, stdin, stdout},
    path::{Path, PathBuf},
    time::Duration,
};

use client::{
    Bytes, CompareAndSwap, Outcome, Ttl,
    core::{Reply, Work},
};
use serde_json::json;

use super::delete_below;
use crate::{
    Changing, Code, Context, Failure, Result,
    key_format::KeyFormat,
    keyspace_args::KeyspaceArgs,
    output::{Answer, Reading},
    print_line,
    request::failure,
    units,
};

/// The flags of `key get`.
#[derive(Debug, clap::Args)]
pub struct GetArgs {
    /// The key.
    key: String,
    /// Print the bytes of the value as they are, without a line break.
    #[arg(long, conflicts_with_all = ["output", "watch"])]
    raw: bool,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys and values.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    reading: Reading,
}

/// The flags of `key put`.
#[derive(Debug, clap::Args)]
pub struct PutArgs {
    /// The key.
    key: String,
    /// Its new value.
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Take the bytes of this file as the value; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The TTL of the value, such as 90s or 7d.
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<u64>,
    /// Set the key only if it has this value.
    #[arg(long, value_name = "OLD", conflicts_with = "if_absent")]
    expect: Option<String>,
    /// Set the key only if it does not exist.
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys and values.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    changing: Changing,
}

/// The flags of `key delete`.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The key.
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,
    /// Delete all keys with this prefix. The confirmation prompt shows how many there are.
    #[arg(long, value_name = "KEY")]
    prefix: Option<String>,
    /// Delete the key only if it has this value.
    #[arg(long, value_name = "OLD", conflicts_with = "prefix")]
    expect: Option<String>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// The format of keys and values.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    changing: Changing,
}

/// The change of one key.
struct Change {
    key: Bytes,
    /// `None` deletes the key.
    value: Option<Bytes>,
    ttl_seconds: u64,
    /// The value that the key must have, or its absence; `None` without a condition.
    expected: Option<Option<Bytes>>,
}

pub(super) async fn get(GetArgs { key: text, raw, keyspace, key_format, reading }: GetArgs) -> Result<Code> {
    let (key, text) = (key_of(&text, key_format)?, input::escaped(&text));
    let read = async |context: &Context| {
        let client = keyspace.client(context).await?;
        let value = client.get(key.clone()).await.map_err(|error| failure("read the key", &error))?;
        let value =
            value.ok_or_else(|| Failure::new(Code::NotFound, format!("there is no key \"{text}\"")))?;
        Ok::<_, Failure>((client, value))
    };
    if raw {
        return print_raw(&read(&reading.endpoints.context()?).await?.1);
    }
    let answer = async |context: &Context| {
        let (client, value) = read(context).await?;
        let ttl = client.ttl(key.clone()).await.map_err(|error| failure("read the key", &error))?;
        let ttl_seconds = if let Ttl::Left(left) = ttl { Some(left.as_secs()) } else { None };
        let value = key_format.show(&value);
        Ok(Answer::new(
            "sheaf.key/v1",
            json!({ "key": text, "value": value, "encoding": key_format.encoding(), "ttl_seconds": ttl_seconds }),
            &value,
        ))
    };
    reading.show(answer).await
}

pub(super) async fn put(args: PutArgs) -> Result<Code> {
    let key = key_of(&args.key, args.key_format)?;
    let value = match &args.file {
        Some(path) => read_value(path, types::size::value_bytes_max(&key))?,
        None => bytes_of(&args.value.unwrap_or_default(), args.key_format)?,
    };
    let expected = expected(args.expect, args.key_format)?.or_else(|| args.if_absent.then_some(None));
    let change = Change { key, value: Some(value), ttl_seconds: args.ttl.unwrap_or(0), expected };
    write(&args.changing, &args.keyspace, &args.key, change).await
}

pub(super) async fn delete(
    DeleteArgs { key, prefix, expect, keyspace, key_format, changing }: DeleteArgs,
) -> Result<Code> {
    if let Some(prefix) = prefix {
        return delete_below(&changing, &keyspace, &key_of(&prefix, key_format)?).await;
    }
    let text = key.unwrap_or_default();
    let change = Change {
        key: key_of(&text, key_format)?,
        value: None,
        ttl_seconds: 0,
        expected: expected(expect, key_format)?,
    };
    write(&changing, &keyspace, &text, change).await
}

async fn write(changing: &Changing, keyspace: &KeyspaceArgs, text: &str, change: Change) -> Result<Code> {
    let (Change { key, value, ttl_seconds, expected }, text) = (change, input::escaped(text));
    let client = keyspace.client(&changing.endpoints.context()?).await?;
    let old = client.get(key.clone()).await.map_err(|error| failure("read the key", &error))?;
    let unexpected = |found: Option<&Bytes>| {
        let state = match (found, &expected) {
            (None, _) => "does not exist",
            (Some(_), Some(None)) => "exists",
            (Some(_), Some(Some(_)) | None) => "has a different value",
        };
        Failure::new(Code::Refused, format!("nothing was done: key \"{text}\" {state}"))
    };
    if expected.as_ref().is_some_and(|expected| *expected != old) {
        return Err(unexpected(old.as_ref()));
    }
    if !changing
        .is_agreed(&format!("key \"{text}\" {}", consequences(old.as_ref(), value.as_ref(), ttl_seconds)))?
    {
        return Ok(Code::Done);
    }
    let done = if value.is_some() {
        "is set"
    } else if old.is_some() {
        "is deleted"
    } else {
        "does not exist"
    };
    // A client may have written the key while the operator read the question.
    let work = match (expected.clone(), value) {
        (Some(expected), replacement) => {
            Work::CompareAndSwap(CompareAndSwap { key, expected, replacement, ttl_seconds })
        }
        (None, Some(value)) => Work::Put(client::Pair { key, value, ttl_seconds }),
        (None, None) => Work::Delete { key },
    };
    let reply = client.run(work).await.map_err(|error| failure("write the key", &error))?;
    if let Reply::Written(Outcome::Swapped { is_swapped: false, previous }) = reply {
        return Err(unexpected(previous.as_ref()));
    }
    print_line(&format!("key \"{text}\" {done}"));
    Ok(Code::Done)
}

fn consequences(old: Option<&Bytes>, new: Option<&Bytes>, ttl_seconds: u64) -> String {
    let life = if ttl_seconds == 0 {
        String::new()
    } else {
        format!(" for {}", units::exactly(Duration::from_secs(ttl_seconds)))
    };
    match [old, new].map(|value| value.map(|value| units::size(value.len() as u64))) {
        [None, None] => "does not exist, so there is nothing to delete".to_owned(),
        [None, Some(new)] => format!("is new, and will get a value of {new}{life}"),
        [Some(old), None] => format!("will be deleted, with its value of {old}"),
        [Some(old), Some(new)] => format!("has a value of {old}, and will get one of {new}{life}"),
    }
}

fn print_raw(value: &[u8]) -> Result<Code> {
    let is_text = str::from_utf8(value).is_ok_and(|text| input::escaped_lines(text) == text);
    if !is_text && stdout().is_terminal() {
        return Err(Failure::new(
            Code::Refused,
            "the value has control characters that could affect this terminal",
        )
        .hint("send it to a file or a pipe, or leave --raw out"));
    }
    match stdout().write_all(value).and_then(|()| stdout().flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Code::Failed, "could not write the value").because(&error))
        }
        Ok(()) | Err(_) => Ok(Code::Done),
    }
}

fn read_value(path: &Path, bytes_max: usize) -> Result<Bytes> {
    let unreadable =
        |error| Failure::new(Code::Usage, format!("could not read {}", path.display())).because(&error);
    let source: Box<dyn Read> =
        if path == "-" { Box::new(stdin()) } else { Box::new(File::open(path).map_err(unreadable)?) };
    let mut value = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut value).map_err(unreadable)?;
    if value.len() > bytes_max {
        let text = format!(
            "nothing was done: with this key a value has at most {} bytes",
            units::count(bytes_max as u64)
        );
        return Err(Failure::new(Code::Refused, text));
    }
    Ok(value.into())
}

fn expected(text: Option<String>, format: KeyFormat) -> Result<Option<Option<Bytes>>> {
    text.map(|text| bytes_of(&text, format).map(Some)).transpose()
}

fn bytes_of(text: &str, format: KeyFormat) -> Result<Bytes> {
    format.parse(text).map(Bytes::from).map_err(|reason| Failure::new(Code::Usage, reason))
}

fn key_of(text: &str, format: KeyFormat) -> Result<Bytes> {
    let key = Some(bytes_of(text, format)?).filter(|key| !key.is_empty());
    key.ok_or_else(|| Failure::new(Code::Usage, "the key is empty: a key has at least one byte"))
}

/// Reads a time to live, rounded up to seconds. Zero means that the value never expires.
pub(super) fn parse_ttl(text: &str) -> std::result::Result<u64, String> {
    input::duration(text).map(|ttl| ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0)))
}
