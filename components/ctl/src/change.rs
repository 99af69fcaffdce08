//! The consent that a change needs.

use std::io::{IsTerminal, stdin};

use proto::placement::{Rehearse, rehearse::Change};

use crate::{Code, Context, Endpoints, Failure, Result, print_error, print_line};

/// Flags of every command that changes what exists. A command that only creates has `--dry-run` alone.
#[derive(Clone, Debug, clap::Args)]
pub struct Changing {
    #[command(flatten)]
    pub(crate) endpoints: Endpoints,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation. Required if standard input is not a terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

impl Changing {
    /// Ends a dry run with the refusal that the cluster would give. In a real run the cluster decides, and audits the attempt.
    pub(crate) fn foresee(&self, reason: String, hint: String) -> Result<()> {
        if self.dry_run { Err(Failure::new(Code::Refused, reason).hint(hint)) } else { Ok(()) }
    }

    /// Lets the cluster check the change of a dry run. `action` is that of the real run, so both print the same refusal.
    pub(crate) async fn rehearse(&self, context: &Context, action: &str, change: Change) -> Result<()> {
        if self.dry_run {
            let request = Rehearse { change: Some(change) };
            context.request(action, async |mut admin| admin.rehearse(request.clone()).await).await?;
        }
        Ok(())
    }

    /// Shows the consequences of a change. Returns true if the operator agrees, and false if this is a dry run.
    pub(crate) fn is_agreed(&self, consequences: &str) -> Result<bool> {
        if self.dry_run {
            print_dry_run(consequences);
            return Ok(false);
        }
        let cluster =
            self.endpoints.cluster.id().map(|id| format!("\nTarget cluster: {id}")).unwrap_or_default();
        ask_consent(&format!("{consequences}{cluster}"), self.yes).map(|()| true)
    }

    /// Returns false if the command will only show its consequences.
    pub(crate) fn can_be_agreed(&self) -> bool {
        !self.dry_run && (self.yes || stdin().is_terminal())
    }

    /// Asks like [`Changing::is_agreed`]. It warns of a danger, and at a terminal asks once more for that.
    pub(crate) fn is_agreed_despite(&self, consequences: &str, danger: Option<&str>) -> Result<bool> {
        let Some(danger) = danger else { return self.is_agreed(consequences) };
        let is_agreed = self.is_agreed(&format!("{consequences}\nWARNING: {danger}"))?;
        if is_agreed && !self.yes {
            ask_consent(&format!("Confirm again: {danger}"), false)?;
        }
        Ok(is_agreed)
    }
}

/// Shows the consequences of a change, and fails unless the operator has agreed with `--yes`, or agrees now.
pub fn ask_consent(consequences: &str, has_agreed: bool) -> Result<()> {
    print_error(consequences);
    if has_agreed {
        return Ok(());
    }
    let refused = |reason: &str| Failure::new(Code::Refused, format!("nothing was done: {reason}"));
    if !stdin().is_terminal() {
        let reason = "there is no terminal on which to ask";
        return Err(refused(reason).hint("pass --yes to proceed, or --dry-run to preview"));
    }
    print_error("Proceed? [y/N]");
    let mut answer = String::new();
    let is_read = stdin().read_line(&mut answer).is_ok();
    if is_read && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        Ok(())
    } else {
        Err(refused("the answer was no"))
    }
}

/// Prints the answer of a dry run.
pub fn print_dry_run(consequences: &str) {
    print_line(consequences);
    print_line("Nothing was done: this is a dry run.");
}
