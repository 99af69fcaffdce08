//! `sheaf backup rekey`.

use std::path::PathBuf;

use backup::{Error, KeyFlaw};

use super::storage::{IfMissing, Place, key};
use crate::{Code, Failure, Result, ask_consent, print_dry_run, print_line};

/// The flags of `backup rekey`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// The new key, as `backup keygen` writes it.
    #[arg(long, value_name = "FILE", required_unless_present = "new_key_command")]
    new_key_file: Option<PathBuf>,
    /// A shell command that prints the new key.
    #[arg(long, value_name = "COMMAND", conflicts_with = "new_key_file")]
    new_key_command: Option<String>,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Required if standard input is not a terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let new = key::load(args.new_key_file.as_deref(), args.new_key_command.as_deref())
        .await?
        .expect("a flag is required");
    let repository = args.place.open(IfMissing::Fail).await?;
    repository
        .check_new_key(&new)
        .map_err(|reason| Failure::new(Code::Refused, format!("nothing was done: {reason}")))?;
    let consequences =
        "From now on only the new key opens this repository. Restart `backup follow` and a standby with it";
    if args.dry_run {
        print_dry_run(consequences);
        return Ok(Code::Done);
    }
    ask_consent(consequences, args.yes)?;
    args.place.warn_of_other_owner();
    repository.rekey(new).await.map_err(|error| {
        if matches!(error, Error::Key(KeyFlaw::Wrong)) { Error::Contended } else { error }
    })?;
    print_line(
        "The repository has the new key. Its backups were not written again, so the old key can still decrypt them.",
    );
    Ok(Code::Done)
}
