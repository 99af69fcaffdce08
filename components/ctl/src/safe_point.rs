//! `sheaf safe-point`: the services that hold back the garbage collection of old MVCC versions.
//!
//! A service's safe point outlives the service until its TTL ends, which may be never. So an operator can remove it.

use proto::{admin::ReleaseSafePointRequest, placement::SettingsRow};
use serde::Serialize;
use serde_json::json;
use types::txn::{SafePoints, ServicePoint, Timestamp};

use crate::{
    Changing, Code, Context, Moment, Result,
    key_format::{KeyFormat, shell_quoted},
    output::{Answer, Reading},
    print_line,
    table::{
        Cell,
        Column::{Left, Wide},
        Table,
    },
    units,
};

/// The verbs of a safe point.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the services that have a safe point, the oldest first.
    #[command(after_help = "Example: sheaf safe-point list")]
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Remove the safe point of a service that is gone, so that old versions are garbage-collected again.
    #[command(after_help = "Example: sheaf safe-point release nightly-export --yes")]
    Release {
        /// The service, as `safe-point list` shows it.
        #[arg(value_parser = parse_service)]
        service: String,
        #[command(flatten)]
        changing: Changing,
    },
}

/// A service's safe point, as answers show it.
#[derive(Serialize)]
struct Line {
    service: String,
    /// A text, because JSON's numbers end at 2^53 in many programs.
    timestamp: String,
    at: Moment,
    /// Absent: never.
    expires: Option<Moment>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { reading } => reading.show(list).await,
        Verb::Release { service, changing } => release(&changing, service).await,
    }
}

/// Returns the command line that releases a service's safe point.
pub(crate) fn release_command(service: &str) -> String {
    format!("sheaf safe-point release {}", shell_quoted(&shown(service)))
}

/// Returns the end of a safe point; `None` if its TTL has saturated, which is how PD's clients say "never".
pub(crate) fn expiry(point: ServicePoint) -> Option<Moment> {
    (point.expires.0 < u64::MAX).then_some(Moment(point.expires.0))
}

async fn list(context: &Context) -> Result<Answer> {
    let (settings, status) = context.settings().await?;
    let points = points_of(settings);
    let lines = lines(&points);
    let row = |line: &Line| {
        [
            line.service.clone().into(),
            Cell::moment(line.at),
            line.expires.map_or_else(|| Cell::new(u64::MAX, "never".to_owned()), Cell::moment),
            line.timestamp.clone().into(),
        ]
    };
    let columns = [Left("SERVICE"), Left("SAFE POINT"), Left("EXPIRES"), Wide("TIMESTAMP")];
    let data = json!({ "services": lines, "txn_safe_point": points.txn.to_string(), "gc_safe_point": points.gc.to_string() });
    let collected = (points.gc > Timestamp::ZERO)
        .then(|| format!("The cluster's GC safe point is at {}.", Moment(points.gc.time().0)));
    Ok(Answer::new(
        "sheaf.safe-point.list/v1",
        data,
        units::counted(lines.len() as u64, "service safe point"),
    )
    .table("services", Table::new(columns, lines.iter().map(row)))
    .dated(&status)
    .foot(collected)
    .foot(lines.first().map(|_| "If a service is gone: sheaf safe-point release SERVICE")))
}

async fn release(changing: &Changing, service: String) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let (settings, name) = (context.settings().await?.0, shown(&service));
    let held = lines(&points_of(settings)).into_iter().find(|line| line.service == name);
    let (consequences, done) = match held {
        Some(Line { at, .. }) => (
            format!(
                "service \"{name}\" will lose its safe point at {at}. Versions older than version_life are then removed permanently, even if the service still reads them"
            ),
            format!("the safe point of service \"{name}\" is released"),
        ),
        None => (
            format!("no safe point of service \"{name}\" is known"),
            format!("service \"{name}\" has no safe point: sheaf safe-point list"),
        ),
    };
    if changing.is_agreed(&consequences)? {
        // Placement is asked in either case, because the store's settings may be outdated.
        let request = ReleaseSafePointRequest { service };
        context
            .request("release the safe point", async |mut admin| {
                admin.release_safe_point(request.clone()).await
            })
            .await?;
        print_line(&done);
    }
    Ok(Code::Done)
}

fn points_of(settings: SettingsRow) -> SafePoints {
    settings.safe_points.unwrap_or_default().into()
}

/// Returns the safe points that have not expired, the oldest first.
fn lines(points: &SafePoints) -> Vec<Line> {
    let all = points.services.iter().map(|(service, point)| Line {
        service: shown(service),
        timestamp: point.ts.to_string(),
        at: Moment(point.ts.time().0),
        expires: expiry(*point),
    });
    let mut lines: Vec<_> = all.filter(|line| line.expires.is_none_or(|at| at > Moment::now())).collect();
    lines.sort_by_key(|line| line.at);
    lines
}

/// Returns a name so that it can be typed again. Clients choose it, so it may have control characters, or look like a flag.
fn shown(service: &str) -> String {
    let text = KeyFormat::Text.show(service.as_bytes());
    if text.starts_with('-') { text.replacen('-', r"\x2d", 1) } else { text }
}

fn parse_service(text: &str) -> std::result::Result<String, String> {
    String::from_utf8(KeyFormat::Text.parse(text)?).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_can_be_typed_again() {
        for name in ["br-1", "--yes", "a\nb\0", r"a\x41"] {
            let text = shown(name);
            assert!(!text.starts_with('-') && !text.contains(input::is_control), "{text}");
            assert_eq!(parse_service(&text).as_deref(), Ok(name));
        }
    }
}
