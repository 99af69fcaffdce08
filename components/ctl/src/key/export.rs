//! `sheaf key export`.

use std::{
    io::{self, BufWriter, Write},
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use client::KeyRange;
use tempfile::NamedTempFile;

use super::{
    file::{Format, RowWriter},
    pinned::Pinned,
};
use crate::{
    Code, Endpoints, Failure, Result,
    backup::stores::Cluster,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::KeyspaceArgs,
    print_line, units,
};

/// The flags of `key export`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    /// A new file. It appears only when it is complete. Default: standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// The file format. Default: `csv` if the name ends in .csv, otherwise `jsonl`.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    endpoints: Endpoints,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let (range, out) = (args.range.filled(args.key_format)?, args.out.filter(|path| path != Path::new("-")));
    let is_csv = out
        .as_ref()
        .and_then(|path| path.extension())
        .is_some_and(|ending| ending.eq_ignore_ascii_case("csv"));
    let format = args.format.unwrap_or(if is_csv { Format::Csv } else { Format::Jsonl });
    let Some(path) = out else {
        let (written, code) =
            export(&args.endpoints, &args.keyspace, range, format, io::stdout().lock()).await?;
        return match written {
            // The reader may have gone away (`| head`), which is no failure.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(unwritable("the keys", &error)),
            Ok(_) | Err(_) => Ok(code),
        };
    };
    let name = path.display().to_string();
    if path.symlink_metadata().is_ok() {
        return Err(Failure::new(Code::Refused, format!("nothing was done: {name} exists"))
            .hint("remove it, or name another file"));
    }
    let file =
        NamedTempFile::new_in(path.parent().unwrap_or(&path)).map_err(|error| unwritable(&name, &error))?;
    let (written, code) = export(&args.endpoints, &args.keyspace, range, format, file.as_file()).await?;
    let key_count = written.and_then(|key_count| {
        file.as_file().sync_all()?;
        file.persist_noclobber(&path)?;
        Ok(key_count)
    });
    print_line(&format!(
        "{name} has {}.",
        units::counted(key_count.map_err(|error| unwritable(&name, &error))?, "key")
    ));
    Ok(code)
}

/// Returns the number of keys, or the error of `sink`, and the exit code.
async fn export(
    endpoints: &Endpoints,
    keyspace: &KeyspaceArgs,
    range: KeyRange,
    format: Format,
    sink: impl Write,
) -> Result<(io::Result<u64>, Code)> {
    let pinned = Pinned::new(Cluster::connect(endpoints).await?, keyspace)?;
    let (reader, mut rows) = (pinned.reader(&range), RowWriter::new(format, BufWriter::new(sink)));
    let copy = async {
        let mut key_count = 0;
        let visited = reader.visit(|mut pairs| {
            pairs.iter_mut().for_each(|pair| pair.key = pinned.user_key(pair.key.clone()));
            key_count += pairs.len() as u64;
            rows.write(&pairs).map_or_else(ControlFlow::Break, ControlFlow::Continue)
        });
        let failed = visited.await.map_err(|error| pinned.cluster.failure(error))?;
        Ok(failed.map_or_else(|| rows.flush().map(|()| key_count), Err))
    };
    let copied = tokio::select! {
        copied = Box::pin(copy) => copied,
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Code::Interrupted, "interrupted: the export is incomplete")),
    };
    reader.close().await;
    Ok((copied?, pinned.judge("the export", &reader).await?))
}

fn unwritable(name: &str, error: &io::Error) -> Failure {
    Failure::new(Code::Failed, format!("could not write {name}")).because(error)
}
