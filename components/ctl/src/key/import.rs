//! `sheaf key import`. The first pass over the file checks it, and the last one writes the last row of each key.

use std::{
    fs::File,
    hash::{BuildHasher, RandomState},
    io::{self, Seek},
    path::{Path, PathBuf},
};

use backup::Progress;
use client::{Bytes, KeyMode};
use types::{KeyspacePart, memcomparable::encode_key};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    file::{Format, Row, RowReader},
    upload::{Order, Rows, Upload, fit_one_window},
};
use crate::{
    Changing, Code, Failure, Result,
    backup::{parse_rate, records::Records, watch},
    keyspace_args::KeyspaceArgs,
    lines::Flaw,
    presplit, print_error, print_line, units,
};

/// The batches under way.
const BATCHES_MAX: usize = 4;

/// The bytes of a file for which the first pass notes one key, to split at.
const SAMPLE_BYTES: u64 = 256 << 10;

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
    /// Maximum bytes of keys and values to write in a second, such as 32MiB; 0 for no limit.
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = parse_rate)]
    rate: u64,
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
    ascends: bool,
    /// The rows of an unsorted file that fits into one window. Nothing could be written during a second pass over it.
    kept: Option<Vec<Row>>,
    /// Some keys, each with the bytes of the file up to its row.
    samples: Vec<(Bytes, u64)>,
}

impl Survey {
    /// Returns keys that divide the rows into parts of about this size.
    fn split_keys(&self, region_bytes: u64) -> Vec<Bytes> {
        let starts = [0].into_iter().chain(self.samples.iter().map(|(_, end)| *end));
        let mut weighted =
            Vec::from_iter(self.samples.iter().zip(starts).map(|((key, end), start)| (key, end - start)));
        weighted.sort_unstable();
        let mut bytes = 0;
        weighted.retain(|(_, weight)| {
            bytes += weight;
            bytes > region_bytes && std::mem::take(&mut bytes) > 0
        });
        weighted.dedup_by_key(|(key, _)| *key);
        weighted.into_iter().map(|(key, _)| key.clone()).collect()
    }

    fn consequences(&self, name: &str) -> String {
        let Survey { row_count, size_bytes, skipped_count, ref superseded, .. } = *self;
        let (keys, size) =
            (units::counted(row_count - superseded.len() as u64, "key"), units::size(size_bytes));
        let mut text =
            format!("This sets {keys} ({size}) from {name}, and replaces the values of those that exist");
        if skipped_count > 0 {
            text += &format!("\nIt skips {} above the data", units::counted(skipped_count, "line"));
        }
        if !superseded.is_empty() {
            let rows = units::counted(superseded.len() as u64, "row");
            text += &format!("\nIt skips {rows} whose key appears again later");
        }
        text
    }
}

pub(super) async fn run(Args { file, format, rate, keyspace, changing }: Args) -> Result<Code> {
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    let unreadable = |error| Failure::new(Code::Usage, format!("could not read {name}")).because(&error);
    let flawed =
        |flaw: Flaw| Failure::new(Code::Usage, format!("{name}, line {}: {}", flaw.line, flaw.cause));
    let source = open(&file).map_err(unreadable)?;
    let survey = survey(&source, format, &keyspace, true)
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
    let mut consequences = survey.consequences(&name);
    // The role of a client may write keys, but not read the status.
    let status = context.status().await.unwrap_or_default();
    if let Some(open) = Records::of(&status).open_restore() {
        consequences += &format!("\nWARNING: {open} It may delete imported keys there");
    }
    if !changing.is_agreed(&consequences)? {
        return Ok(Code::Done);
    }
    let bounds = survey.split_keys(presplit::region_bytes(&status, survey.size_bytes));
    let split_keys: Vec<_> = bounds.iter().map(|key| client.stored_bound(key.clone())).collect();
    if Box::pin(presplit::split(&context, client.cluster_id(), "import", &split_keys)).await.is_err() {
        print_error("WARNING: the range could not be split in advance, so stores split it as it grows.");
    }
    let (is_kept, kept) = (survey.kept.is_some(), survey.kept.unwrap_or_default());
    let order = Order { superseded: survey.superseded, ascends: survey.ascends, bounds, kept };
    // Only the batches of ascending keys find their ranges empty.
    let loads = survey.ascends || is_kept;
    let reopen = move || -> std::result::Result<Rows, Flaw> {
        Ok(if is_kept { Box::new(std::iter::empty()) } else { Box::new(rows_of(source, format)?) })
    };
    let (client, progress) = (if loads { client.for_loading() } else { client }, Progress::default());
    // Unless it loads, a client of transactions divides each batch, and commits the parts together.
    let at_once = if client.is_transactional() && !loads { 1 } else { BATCHES_MAX };
    let (written_count, expired_count) = Default::default();
    let upload = Upload {
        client: &client,
        at_once,
        bytes_per_second: rate,
        progress: &progress,
        written_count,
        expired_count,
    };
    progress.begin("importing", survey.size_bytes);
    watch(&progress, upload.run(reopen, order, flawed)).await??;
    let (written_count, expired_count) = (upload.written_count.get(), upload.expired_count.get());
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

fn rows_of<R: io::Read + Seek>(
    mut source: R,
    format: Option<Format>,
) -> std::result::Result<RowReader<R>, Flaw> {
    source.rewind().map_err(|error| Flaw { line: 1, cause: error.to_string() })?;
    RowReader::new(source, format)
}

/// The keys of an export ascend, so it needs no memory for each row. At the first key that does not, the pass begins again.
fn survey(
    source: &File,
    format: Option<Format>,
    keyspace: &KeyspaceArgs,
    ascends: bool,
) -> std::result::Result<Survey, Flaw> {
    let is_txn = keyspace.is_txn() || !keyspace.is_named();
    let mut rows = rows_of(source, format)?;
    let kept = (!ascends).then(Vec::new);
    let mut survey = Survey { skipped_count: rows.skipped_count, ascends, kept, ..Survey::default() };
    let (mut last_key, seed, mut marks) = (Bytes::new(), RandomState::new().hash_one(0), Vec::new());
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
        if !ascends {
            marks.push(xxh3_128_with_seed(&row.pair.key, seed) << ROW_BITS | u128::from(rows.count));
        } else if survey.row_count > 1 && row.pair.key <= last_key {
            return self::survey(source, format, keyspace, false);
        }
        if survey.size_bytes >= survey.samples.last().map_or(0, |(_, end)| *end) + SAMPLE_BYTES {
            survey.samples.push((Bytes::copy_from_slice(&row.pair.key), survey.size_bytes));
        }
        survey.kept.take_if(|_| !fit_one_window(survey.row_count, survey.size_bytes));
        match &mut survey.kept {
            Some(kept) => kept.push(row),
            None => last_key = row.pair.key,
        }
    }
    Ok(Survey { superseded: find_superseded(marks), ..survey })
}

/// Takes the hash of each row's key, with the number of the row behind it.
fn find_superseded(mut marks: Vec<u128>) -> Vec<u64> {
    marks.sort_unstable();
    let earlier = marks.windows(2).filter(|pair| pair[0] >> ROW_BITS == pair[1] >> ROW_BITS);
    let mut numbers: Vec<_> = earlier.flat_map(|pair| u64::try_from(pair[0] % (1 << ROW_BITS))).collect();
    numbers.sort_unstable();
    numbers
}
