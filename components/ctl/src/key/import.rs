//! `sheaf key import`. The first pass over the file checks and counts it, and the second one writes.

use std::{
    fs::File,
    io::{self, Seek},
    path::{Path, PathBuf},
};

use client::{Client, KeyMode, Pair, core::Work};
use types::WallTime;

use super::file::{Flaw, Format, RowReader};
use crate::{Changing, Code, Failure, Moment, Result, print_line, request::patiently, units};

/// The bytes and the pairs at which a batch is full. Batches go one after the other, so the last line of a key wins.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_PAIRS: usize = 8_192;

/// The flags of `key import`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The file, or `-` for standard input. It names `key` and `value`, and perhaps `expires_at`, `ttl` and `encoding`.
    file: PathBuf,
    /// The form of the file. Default: as its first line shows.
    #[arg(long, value_enum)]
    format: Option<Format>,
    #[command(flatten)]
    changing: Changing,
}

pub(super) async fn run(Args { file, format, changing }: Args) -> Result<Code> {
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    let unreadable = |error| Failure::new(Code::Usage, format!("could not read {name}")).because(&error);
    let flawed =
        |flaw: Flaw| Failure::new(Code::Usage, format!("{name}, line {}: {}", flaw.line, flaw.cause));
    let mut source = open(&file).map_err(unreadable)?;
    let (count, bytes, has_ttl) = count(&source, format)
        .map_err(|flaw| flawed(flaw).hint("nothing was written: correct the file, and repeat the command"))?;
    let client = changing.endpoints.context()?.client().await?;
    if has_ttl && client.key_mode() == KeyMode::Txn {
        let text =
            format!("nothing was written: {name} has values that expire, and those of transactions cannot");
        return Err(Failure::new(Code::Refused, text).hint("remove `expires_at` and `ttl` from the file"));
    }
    let (keys, size) = (units::counted(count, "key"), units::size(bytes));
    if !changing.is_agreed(&format!(
        "This sets {keys} ({size}) from {name}, and replaces the values of those that exist"
    ))? {
        return Ok(Code::Done);
    }
    source.rewind().map_err(unreadable)?;
    let mut rows = RowReader::new(&source, format).map_err(flawed)?;
    let (mut written_count, mut expired_count, mut is_done) = (0, 0, false);
    while !is_done {
        let (mut pairs, mut bytes, now) = (Vec::new(), 0, WallTime(Moment::now().0));
        while !is_done && bytes < BATCH_BYTES && pairs.len() < BATCH_PAIRS {
            match rows.read().map_err(flawed)?.map(|row| row.into_pair(now)) {
                Some(Some(pair)) => {
                    bytes += pair.key.len() + pair.value.len();
                    pairs.push(pair);
                }
                Some(None) => expired_count += 1,
                None => is_done = true,
            }
        }
        written_count += write(&client, pairs, written_count).await?;
    }
    let expired = if expired_count == 0 {
        String::new()
    } else {
        format!(", and skipped {} that had expired", units::count(expired_count))
    };
    print_line(&format!("Imported {}{expired}.", units::counted(written_count, "key")));
    Ok(Code::Done)
}

/// Opens a file that can be read twice. A stream goes to a temporary file.
fn open(path: &Path) -> io::Result<File> {
    let mut stream: Box<dyn io::Read> = if path == "-" {
        Box::new(io::stdin())
    } else if path.is_file() {
        return File::open(path);
    } else {
        Box::new(File::open(path)?)
    };
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut stream, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// Returns the number of rows, the bytes of their keys and values, and whether a value expires.
fn count(source: &File, format: Option<Format>) -> std::result::Result<(u64, u64, bool), Flaw> {
    let (mut rows, mut sums) = (RowReader::new(source, format)?, (0, 0, false));
    while let Some(row) = rows.read()? {
        let (bytes, pair) = (row.pair.size_bytes(), row.into_pair(WallTime(0)));
        sums = (sums.0 + 1, sums.1 + bytes, sums.2 || pair.is_none_or(|pair| pair.ttl_seconds > 0));
    }
    Ok(sums)
}

async fn write(client: &Client, pairs: Vec<Pair>, written_count: u64) -> Result<u64> {
    let (count, work) = (pairs.len() as u64, Work::BatchPut { pairs });
    let written = patiently("write the keys", async || client.run(work.clone()).await).await;
    let hint = || {
        format!(
            "the first {} and perhaps some more are written: repeat the command",
            units::counted(written_count, "key")
        )
    };
    written.map(|_| count).map_err(|failure| failure.hint(hint()))
}
