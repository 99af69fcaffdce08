//! `sheaf setting`: what is the same for the whole cluster and can be changed while it runs.

use std::{collections::BTreeMap, time::Duration};

use proto::admin::ClusterStatusResponse;
use proto::placement::{Balancing, ChangeSettings, SettingsRow, Zones, rehearse::Change};
use serde::Serialize;
use serde_json::json;
use types::Balance;

use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    keyspace_args::settings_with,
    moment::Moment,
    output::{Answer, Reading},
    print_line,
    table::{Cell, Column::Left, Table},
    units,
};

/// The verbs of a setting.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the settings of the cluster.
    #[command(after_help = "Example: sheaf setting list")]
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Show one setting.
    #[command(after_help = "Example: sheaf setting get replace_after")]
    Get {
        /// The setting's name.
        name: Name,
        #[command(flatten)]
        reading: Reading,
    },
    /// Change a setting.
    #[command(after_help = "Example: sheaf setting set balancing off --yes")]
    Set {
        /// The setting's name.
        name: Name,
        /// Its new value.
        value: String,
        /// Refuse the change unless the setting has this value.
        #[arg(long, value_name = "OLD")]
        expect: Option<String>,
        #[command(flatten)]
        changing: Changing,
    },
    /// Reset a setting to its default.
    #[command(after_help = "Example: sheaf setting unset balancing --yes")]
    Unset {
        /// The setting's name.
        name: Name,
        /// Refuse the change unless the setting has this value.
        #[arg(long, value_name = "OLD")]
        expect: Option<String>,
        #[command(flatten)]
        changing: Changing,
    },
}

/// A setting of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum Name {
    /// `on`: replicas, leaders and load are spread over the stores. `off`: they are not, but a slow store still hands over its
    /// leaders.
    Balancing,
    /// The time after which the replicas on an unresponsive store are replaced, from 10s to 365d.
    ReplaceAfter,
    /// The time without a write after which a client's session expires, from 5min to 1d. Until then a retried write returns its
    /// original result.
    SessionLife,
    /// The zones whose stores should lead, separated by commas, or `any`.
    LeaderZones,
    /// The time with little load after which small neighbouring regions are merged, from 10s to 365d, or `never`.
    MergeAfter,
    /// The age of the last backup at which `sheaf check` and an alert report it, from 1s to 365d, or `never`.
    BackupMaxAge,
    /// The MVCC retention time: how long overwritten values stay readable, and so the longest transaction, from 5s to 365d.
    VersionLife,
    /// The number of replicas of each region: 1, 3, 5 or 7. Also named `copies`.
    #[value(name = "replicas", alias = "copies")]
    Replicas,
    /// The kinds of balancing, separated by commas: replicas (shown as `copies`), space, leaders, load, splits and speed; or
    /// `all`, or `none`.
    BalanceBy,
    /// The interval at which the scrub compares the replicas of each region, from 10s to 365d, or `never`.
    ScrubEvery,
    /// The time for which the changes of feeds are kept for watches and continuous backups, from 5s to 30d.
    ChangeLife,
    /// The log filter of all stores, such as `info,store=debug`, or `config` for that in each store's configuration.
    LogFilter,
}

/// A setting, as answers show it.
#[derive(Debug, Serialize)]
struct Line {
    /// The name in JSON.
    name: &'static str,
    /// The name in a table.
    #[serde(skip)]
    text: &'static str,
    value: String,
    default: &'static str,
    changed: Option<Moment>,
    by: Option<String>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { reading } => reading.show(list).await,
        Verb::Get { name, reading } => reading.show(async |context| get(context, name).await).await,
        Verb::Set { name, value, expect, changing } => change(&changing, name, &value, expect).await,
        Verb::Unset { name, expect, changing } => change(&changing, name, name.default(), expect).await,
    }
}

pub(crate) async fn list(context: &Context) -> Result<Answer> {
    let (settings, status) = context.settings().await?;
    let lines = Name::ALL.map(|name| name.line(&settings));
    let row = |line: &Line| {
        [
            line.text.into(),
            line.value.clone().into(),
            line.default.into(),
            line.changed.map(Cell::moment).into(),
            line.by.clone().map(Cell::from).into(),
        ]
    };
    let table = Table::new(
        [Left("SETTING"), Left("VALUE"), Left("DEFAULT"), Left("CHANGED"), Left("BY")],
        lines.iter().map(row),
    );
    Ok(Answer::new(
        "sheaf.setting.list/v1",
        json!({ "settings": lines }),
        units::counted(lines.len() as u64, "setting"),
    )
    .table("settings", table)
    .dated(&status)
    .foot(["To change one: sheaf setting set NAME VALUE"]))
}

async fn get(context: &Context, name: Name) -> Result<Answer> {
    let (settings, status) = context.settings().await?;
    let line = name.line(&settings);
    Ok(Answer::new("sheaf.setting/v1", &line, &line.value).dated(&status))
}

async fn change(changing: &Changing, name: Name, value: &str, expected: Option<String>) -> Result<Code> {
    let parse = |value: &str| {
        let refused = |reason| Failure::new(Code::Usage, format!("{} = {value:?}: {reason}", name.text()));
        name.request(value).map_err(refused)
    };
    let (mut request, context) = (parse(value)?, changing.endpoints.context()?);
    let (settings, status) = context.settings().await?;
    if name == Name::LogFilter {
        settings_with(&status, types::Feature::Quotas)?;
    }
    let old = name.line(&settings).value;
    if let Some(expected) = expected {
        if parse(&expected)? != parse(&old)? {
            return Err(Failure::new(
                Code::Refused,
                format!("nothing was done: {} is {old}, not {expected}", name.text()),
            ));
        }
        request.expected_revision = Some(settings.revision);
    }
    let value = input::escaped(value.trim());
    let action = format!("change the setting {}", name.text());
    changing.rehearse(&context, &action, Change::ChangeSettings(request.clone())).await?;
    if changing.is_agreed(&format!(
        "{}: {old} will become {value}{}",
        name.text(),
        warning(&request, &status)
    ))? {
        context.request(&action, async |mut admin| admin.change_settings(request.clone()).await).await?;
        print_line(&format!("{} is {value}", name.text()));
    }
    Ok(Code::Done)
}

impl Name {
    const ALL: [Name; 12] = [
        Name::Balancing,
        Name::ReplaceAfter,
        Name::SessionLife,
        Name::LeaderZones,
        Name::MergeAfter,
        Name::BackupMaxAge,
        Name::VersionLife,
        Name::Replicas,
        Name::BalanceBy,
        Name::ScrubEvery,
        Name::ChangeLife,
        Name::LogFilter,
    ];

    /// Returns the name in the stores' rows, in backups and in JSON.
    fn stored_name(self) -> &'static str {
        if self == Name::Replicas { "copies" } else { self.text() }
    }

    fn text(self) -> &'static str {
        match self {
            Name::Balancing => "balancing",
            Name::ReplaceAfter => "replace_after",
            Name::SessionLife => "session_life",
            Name::LeaderZones => "leader_zones",
            Name::MergeAfter => "merge_after",
            Name::BackupMaxAge => "backup_max_age",
            Name::VersionLife => "version_life",
            Name::Replicas => "replicas",
            Name::BalanceBy => "balance_by",
            Name::ScrubEvery => "scrub_every",
            Name::ChangeLife => "change_life",
            Name::LogFilter => "log_filter",
        }
    }

    fn default(self) -> &'static str {
        match self {
            Name::Balancing => "on",
            Name::ReplaceAfter => "30min",
            Name::SessionLife => "10min",
            Name::LeaderZones => "any",
            Name::MergeAfter | Name::ChangeLife => "1h",
            Name::BackupMaxAge => "never",
            Name::VersionLife => "1d",
            Name::Replicas => "3",
            Name::BalanceBy => "all",
            Name::ScrubEvery => "7d",
            Name::LogFilter => "config",
        }
    }

    fn line(self, row: &SettingsRow) -> Line {
        let value = match self {
            Name::Balancing => (if row.is_balance_stopped { "off" } else { "on" }).to_owned(),
            Name::ReplaceAfter => units::exactly(Duration::from_millis(row.replace_after_millis)),
            Name::LeaderZones if row.leader_zones.is_empty() => self.default().to_owned(),
            Name::LeaderZones => row.leader_zones.join(","),
            Name::MergeAfter => time_or_never(row.merge_after_millis),
            Name::BackupMaxAge => time_or_never(row.backup_max_age_millis),
            // The oldest rows lack it.
            Name::SessionLife if row.session_life_millis == 0 => self.default().to_owned(),
            Name::SessionLife => units::exactly(Duration::from_millis(row.session_life_millis)),
            Name::VersionLife if row.version_life_millis == 0 => self.default().to_owned(),
            Name::VersionLife => units::exactly(Duration::from_millis(row.version_life_millis)),
            Name::ChangeLife if row.change_life_millis == 0 => self.default().to_owned(),
            Name::ChangeLife => units::exactly(Duration::from_millis(row.change_life_millis)),
            Name::LogFilter if row.log_filter.is_empty() => self.default().to_owned(),
            Name::LogFilter => row.log_filter.clone(),
            Name::Replicas => row.voter_count.to_string(),
            Name::BalanceBy => kinds_of(row),
            Name::ScrubEvery => {
                row.scrub_every_millis.map_or_else(|| self.default().to_owned(), time_or_never)
            }
        };
        let last = row.changed.iter().find(|last| last.setting == self.stored_name());
        Line {
            name: self.stored_name(),
            text: self.text(),
            value,
            default: self.default(),
            changed: last.map(|last| Moment(last.at_millis)),
            by: last.map(|last| last.author.clone()),
        }
    }

    fn request(self, value: &str) -> std::result::Result<ChangeSettings, String> {
        let mut request = ChangeSettings::default();
        match (self, value.trim()) {
            (Name::Balancing, _) => request.is_balancing = Some(input::boolean(value)?),
            (Name::LeaderZones, "any") => request.leader_zones = Some(Zones::default()),
            (Name::LeaderZones, _) => {
                let names: Vec<_> = input::items(value).map(str::to_owned).collect();
                if names.is_empty() || names.concat().contains(input::is_control) {
                    return Err(
                        "it is neither `any` nor a list of zones without control characters".to_owned()
                    );
                }
                request.leader_zones = Some(Zones { names });
            }
            (Name::MergeAfter, _) => request.merge_after_millis = Some(millis_or_never(value)?),
            (Name::BackupMaxAge, _) => request.backup_max_age_millis = Some(millis_or_never(value)?),
            (Name::ReplaceAfter, _) => request.replace_after_millis = Some(millis(value)?),
            (Name::SessionLife, _) => request.session_life_millis = Some(millis(value)?),
            (Name::VersionLife, _) => request.version_life_millis = Some(millis(value)?),
            (Name::ChangeLife, _) => request.change_life_millis = Some(millis(value)?),
            (Name::Replicas, count) => {
                request.voter_count = Some(count.parse().or(Err("a region has 1, 3, 5 or 7 replicas"))?)
            }
            (Name::BalanceBy, kinds) => request.balance_by = Some(balancing(kinds)?),
            (Name::LogFilter, "config") => request.log_filter = Some(String::new()),
            (Name::LogFilter, filter) => request.log_filter = Some(filter.to_owned()),
            (Name::ScrubEvery, _) => request.scrub_every_millis = Some(millis_or_never(value)?),
        }
        Ok(request)
    }
}

/// Returns the value of each setting.
pub(crate) fn values(row: &SettingsRow) -> BTreeMap<String, String> {
    Name::ALL.map(|name| (name.stored_name().to_owned(), name.line(row).value)).into()
}

/// Returns the change that gives this cluster a setting of another one, unless that is about the other one's stores.
pub(crate) fn portable_change(stored_name: &str, value: &str) -> Option<ChangeSettings> {
    let name = Name::ALL.into_iter().find(|name| name.stored_name() == stored_name)?;
    name.request(value).ok().filter(|_| {
        !value.is_empty() && ![Name::LeaderZones, Name::Replicas, Name::LogFilter].contains(&name)
    })
}

fn kinds_of(row: &SettingsRow) -> String {
    let on = Balance::ALL
        .map(Balance::name)
        .into_iter()
        .filter(|name| row.stopped_balancing.iter().all(|it| it != name));
    match on.collect::<Vec<_>>() {
        on if on.is_empty() => "none".to_owned(),
        on if on.len() == Balance::ALL.len() => "all".to_owned(),
        on => on.join(","),
    }
}

/// Reads kinds of balancing, and puts them in order.
fn balancing(value: &str) -> std::result::Result<Balancing, String> {
    let (value, all) = (value.to_lowercase(), Balance::ALL.map(Balance::name));
    let items =
        input::items(&value).map(|name| if name == "replicas" { Balance::Replicas.name() } else { name });
    let named: Vec<_> = if value == "all" { all.into() } else { items.collect() };
    if value != "none" && (named.is_empty() || !named.iter().all(|name| all.contains(name))) {
        let kinds = all.join(", ").replace(Balance::Replicas.name(), "replicas");
        return Err(format!("it is not `all`, `none` or a list of {kinds}"));
    }
    Ok(Balancing { kinds: all.into_iter().filter(|name| named.contains(name)).map(str::to_owned).collect() })
}

/// Returns further lines about a number of replicas that is risky, or that the cluster cannot have.
fn warning(request: &ChangeSettings, status: &ClusterStatusResponse) -> String {
    let store_count = status.stores.len() as u64;
    match request.voter_count.map(u64::from) {
        Some(1) => "\nWarning: with one replica, the loss of any disk loses data.".to_owned(),
        Some(count) if count > store_count => format!(
            "\nWarning: the cluster has {} for {count} replicas. Regions have fewer replicas until {} more join.",
            units::counted(store_count, "store"),
            count - store_count
        ),
        Some(_) | None => String::new(),
    }
}

fn time_or_never(millis: u64) -> String {
    if millis == 0 { "never".to_owned() } else { units::exactly(Duration::from_millis(millis)) }
}

/// Reads a time. Zero stands for `never`, so the shortest one is a millisecond.
fn millis_or_never(value: &str) -> std::result::Result<u64, String> {
    if value.trim().eq_ignore_ascii_case("never") { Ok(0) } else { Ok(millis(value)?.max(1)) }
}

fn millis(value: &str) -> std::result::Result<u64, String> {
    u64::try_from(input::duration(value)?.as_millis()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores of every version know only the name `copies`.
    #[test]
    fn replicas_is_sent_and_stored_as_copies() {
        for word in ["replicas", "copies"] {
            assert_eq!(<Name as clap::ValueEnum>::from_str(word, false), Ok(Name::Replicas));
            assert_eq!(balancing(&format!("load,{word}")).unwrap().kinds, ["copies", "load"]);
        }
        let mut row =
            SettingsRow { voter_count: 5, changed: vec![Default::default()], ..SettingsRow::default() };
        (row.changed[0].setting, row.changed[0].author) = ("copies".to_owned(), "ada".to_owned());
        let line = Name::Replicas.line(&row);
        assert_eq!((line.text, line.by.as_deref()), ("replicas", Some("ada")));
        assert_eq!(json!(line)["name"], "copies");
        assert_eq!(values(&row)["copies"], "5");
    }

    #[test]
    fn a_default_is_a_value_that_can_be_set() {
        for name in Name::ALL {
            assert!(name.request(name.default()).is_ok(), "{name:?}");
        }
        assert!(Name::Balancing.request("maybe").is_err());
        assert!(Name::LeaderZones.request(" , ").is_err());
        assert!(Name::ReplaceAfter.request("soon").is_err());
        assert!(["", "load,fun", "none,load"].iter().all(|kinds| Name::BalanceBy.request(kinds).is_err()));
        assert_eq!(balancing("Load, copies,load").unwrap().kinds, ["copies", "load"]);
        let row = SettingsRow {
            replace_after_millis: 1_800_000,
            merge_after_millis: 3_600_000,
            voter_count: 3,
            ..SettingsRow::default()
        };
        assert!(Name::ALL.iter().all(|name| name.line(&row).value == name.default()));
    }
}
