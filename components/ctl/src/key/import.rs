//! `sheaf key import`. The first pass over the file checks it, and the last one writes the last row of each key.

use std::{
    fs::File,
    hash::{BuildHasher, RandomState},
    io::{self, Seek},
    path::{Path, PathBuf},
};

use client::{Bytes, Client, KeyMode, Pair, core::Work};
use types::{KeyspacePart, WallTime, memcomparable::encode_key};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::file::{Format, RowReader};
use crate::{
    Changing, Code, Failure, Moment, Result, backup::records::Records, keyspace_args::KeyspaceArgs,
    lines::Flaw, print_line, request::patiently, units,
};

/// The bytes and the pairs at which a batch is full.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_PAIRS: usize = 8_192;

/// The bits of a row's number beside the hash of its key. The other 88 tell billions of keys apart.
const ROW_BITS: u32 = 40;

/// The flags of `key import`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The file, or `-` for standard input. It has the fields `key` and `value`, and optionally `expires_at`, `ttl` and
    /// `encoding`.
    file: PathBuf,
    /// The file format. Default: detected from the first lines.
    #[arg(long, value_enum)]
    format: Option<Format>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    changing: Changing,
}

/// The result of the first pass.
#[derive(Default)]
struct Survey {
    row_count: u64,
    size_bytes: u64,
    skipped_count: u64,
    /// The first row that a cluster of transactions, or the named keyspace, would refuse.
    refused: Option<Flaw>,
    /// The numbers of the rows whose keys come again, ascending.
    superseded: Vec<u64>,
}

pub(super) async fn run(Args { file, format, keyspace, changing }: Args) -> Result<Code> {
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    let unreadable = |error| Failure::new(Code::Usage, format!("could not read {name}")).because(&error);
    let flawed =
        |flaw: Flaw| Failure::new(Code::Usage, format!("{name}, line {}: {}", flaw.line, flaw.cause));
    let source = open(&file).map_err(unreadable)?;
    let survey = survey(&source, format, &keyspace)
        .map_err(|flaw| flawed(flaw).hint("nothing was written: correct the file, and repeat the command"))?;
    let context = changing.endpoints.context()?;
    let client = keyspace.client(&context).await?;
    if let Some(Flaw { line, cause }) = survey.refused.as_ref().filter(|_| client.key_mode() != KeyMode::Raw)
    {
        return Err(Failure::new(
            Code::Refused,
            format!("nothing was written: {name}, line {line}: {cause}"),
        ));
    }
    let Survey { row_count, size_bytes, skipped_count, superseded, .. } = survey;
    let (keys, size) = (units::counted(row_count - superseded.len() as u64, "key"), units::size(size_bytes));
    let mut consequences =
        format!("This sets {keys} ({size}) from {name}, and replaces the values of those that exist");
    if skipped_count > 0 {
        consequences += &format!("\nIt skips {} above the data", units::counted(skipped_count, "line"));
    }
    if !superseded.is_empty() {
        consequences += &format!(
            "\nIt skips {} whose key appears again later",
            units::counted(superseded.len() as u64, "row")
        );
    }
    // The role of a client may write keys, but not read the status.
    if let Some(open) = context.status().await.ok().and_then(|status| Records::of(&status).open_restore()) {
        consequences += &format!("\nWARNING: {open} It may delete imported keys there");
    }
    if !changing.is_agreed(&consequences)? {
        return Ok(Code::Done);
    }
    let mut rows = rows_of(&source, format).map_err(flawed)?;
    let (mut written_count, mut expired_count, mut is_done) = (0, 0, false);
    while !is_done {
        let (mut pairs, mut bytes, now) = (Vec::new(), 0, WallTime(Moment::now().0));
        while !is_done && bytes < BATCH_BYTES && pairs.len() < BATCH_PAIRS {
            match rows.read().map_err(flawed)?.map(|row| row.into_pair(now)) {
                Some(_) if superseded.binary_search(&rows.count).is_ok() => {}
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

/// Opens a file that can be read again. A stream goes to a temporary file.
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
    Ok(copy)
}

fn rows_of(mut source: &File, format: Option<Format>) -> std::result::Result<RowReader<&File>, Flaw> {
    source.rewind().map_err(|error| Flaw { line: 1, cause: error.to_string() })?;
    RowReader::new(source, format)
}

fn survey(
    source: &File,
    format: Option<Format>,
    keyspace: &KeyspaceArgs,
) -> std::result::Result<Survey, Flaw> {
    let is_txn = keyspace.is_txn() || !keyspace.is_named();
    let mut rows = rows_of(source, format)?;
    let mut survey = Survey { skipped_count: rows.skipped_count, ..Survey::default() };
    let (mut last_key, mut ascends) = (Bytes::new(), true);
    while let Some(row) = rows.read()? {
        survey.row_count += 1;
        survey.size_bytes += row.pair.size_bytes();
        // Only its length counts, which is the same in every keyspace.
        let stored_key = if keyspace.is_named() {
            KeyspacePart::raw(0).stored_key(&row.pair.key)
        } else {
            encode_key(&row.pair.key)
        };
        if survey.refused.is_none() {
            survey.refused =
                row.check(&stored_key, is_txn).err().map(|cause| Flaw { line: rows.line, cause });
        }
        ascends &= survey.row_count == 1 || last_key < row.pair.key;
        last_key = row.pair.key;
    }
    // The keys of an export ascend, so it needs no memory for each row.
    if !ascends {
        survey.superseded = find_superseded(rows_of(source, format)?)?;
    }
    Ok(survey)
}

fn find_superseded(mut rows: RowReader<&File>) -> std::result::Result<Vec<u64>, Flaw> {
    let (seed, mut marks) = (RandomState::new().hash_one(0), Vec::new());
    while let Some(row) = rows.read()? {
        marks.push(xxh3_128_with_seed(&row.pair.key, seed) << ROW_BITS | u128::from(rows.count));
    }
    marks.sort_unstable();
    let earlier = marks.windows(2).filter(|pair| pair[0] >> ROW_BITS == pair[1] >> ROW_BITS);
    let mut numbers: Vec<_> = earlier.flat_map(|pair| u64::try_from(pair[0] % (1 << ROW_BITS))).collect();
    numbers.sort_unstable();
    Ok(numbers)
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
