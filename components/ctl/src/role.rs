//! `sheaf role`: the cluster's table of rights, which replace those that certificates name, and the quotas of clients.

use std::{collections::BTreeSet, net::IpAddr};

use client::Bytes;
use proto::{
    admin::VitalsRequest,
    placement::{ChangeSettings, Grant, rehearse::Change},
};
use serde_json::json;
use types::{AccessRole, ClusterSettings, Feature, KeyRange, KeyspacePart, Quota, Rights};

use crate::{
    Changing, Code, Context, Failure, Result,
    key_format::KeyFormat,
    keyspace_args::{KeyspaceArgs, check_full_form, settings_of, settings_with},
    output::{Answer, Reading},
    print_error, print_line,
    table::{Column::Left, Table},
    units,
};

/// The most known names that a warning lists.
const NAMED_MAX: usize = 10;

#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the names whose role the cluster has granted or revoked, and the quotas.
    #[command(after_help = "Example: sheaf role list")]
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Give a role to every certificate of the cluster's CA with this name, or set its quota.
    #[command(
        after_help = "Example: sheaf role grant shop client --prefix shop/ --yes\nExample: sheaf role grant shop --rate 2k --bandwidth 10MiB --yes"
    )]
    Grant {
        /// The name in the certificate, or `serial:` and its serial number. For a quota without TLS, the client's IP address.
        name: String,
        /// The role. Without it, only the quota changes.
        #[arg(value_parser = AccessRole::ALL.map(AccessRole::name), required_unless_present_any = ["rate", "bandwidth"])]
        role: Option<String>,
        /// Maximum requests a second, on each store. 0 removes the limit.
        #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(text, input::count))]
        rate: Option<u64>,
        /// Maximum bytes written and read a second, on each store. 0 removes the limit.
        #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(text, input::size))]
        bandwidth: Option<u64>,
        #[command(flatten)]
        prefixes: Prefixes,
        #[command(flatten)]
        keyspace: KeyspaceArgs,
        #[command(flatten)]
        changing: Changing,
    },
    /// Revoke all rights of a name, and close its connections.
    #[command(after_help = "Example: sheaf role revoke shop --yes")]
    Revoke {
        /// The name in the certificate, or `serial:` and its serial number.
        name: String,
        #[command(flatten)]
        changing: Changing,
    },
}

/// The flags that limit a client.
#[derive(Default, clap::Args)]
pub struct Prefixes {
    /// Allow only keys with this prefix. It may be repeated.
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Vec<String>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { reading } => reading.show(list).await,
        Verb::Grant { name, role, rate, bandwidth, prefixes, keyspace, changing } => {
            let rights = rights_of(role.as_deref(), &prefixes, &keyspace, &changing).await?;
            let quota = Quota { name: name.clone(), requests_per_second: rate, bytes_per_second: bandwidth };
            grant(&changing, &name, rights, rate.or(bandwidth).map(|_| quota)).await
        }
        Verb::Revoke { name, changing } => grant(&changing, &name, Some(Rights::default()), None).await,
    }
}

fn parse_limit(
    text: &str,
    parse: fn(&str) -> std::result::Result<u64, String>,
) -> std::result::Result<u64, String> {
    match parse(text.trim().trim_end_matches("/s"))? {
        0 if text.contains(|digit| ('1'..='9').contains(&digit)) => {
            Err("the lowest limit is 1, and 0 removes it".to_owned())
        }
        limit => Ok(limit),
    }
}

async fn rights_of(
    role: Option<&str>,
    prefixes: &Prefixes,
    keyspace: &KeyspaceArgs,
    changing: &Changing,
) -> Result<Option<Rights>> {
    if prefixes.prefix.is_empty() && !keyspace.is_named() {
        return role.map(|role| prefixes.rights(AccessRole::named(role), &[])).transpose();
    }
    let role = role.ok_or_else(|| {
        Failure::new(Code::Usage, "--prefix and --keyspace need the role `client` behind the name")
    })?;
    let settings = match changing.endpoints.context()?.status().await {
        // The change itself reports the failure, and names the role that it needs.
        Err(_) if !keyspace.is_named() => ClusterSettings::default(),
        status => settings_of(&status?),
    };
    let rights = prefixes.rights(AccessRole::named(role), &keyspace.parts(&settings)?)?;
    if rights.prefixes.iter().any(|it| check_full_form(&settings, &KeyRange::with_prefix(it)).is_err()) {
        print_error(
            "warning: a prefix lies in no known keyspace, so it may allow no key. Pass --keyspace NAME",
        );
    }
    Ok(Some(rights))
}

async fn list(context: &Context) -> Result<Answer> {
    let (settings, status) = context.settings().await?;
    let quotas = settings_of(&status).quotas;
    let quota_line = |it: &Quota| json!({ "name": it.name, "requests_per_second": it.requests_per_second, "bytes_per_second": it.bytes_per_second });
    let grants: Vec<(String, Rights)> = settings.grants.into_iter().map(Grant::into).collect();
    let line = |(name, rights): &(String, Rights)| {
        let prefixes: Vec<_> = rights.prefixes.iter().map(|prefix| KeyFormat::Text.show(prefix)).collect();
        json!({ "name": name, "role": rights.role.map(AccessRole::name), "prefixes": prefixes })
    };
    let head = format!(
        "{} in the table. Other certificates have the role that they name.",
        units::counted(grants.len() as u64, "name")
    );
    let table = Table::new(
        [Left("NAME"), Left("ROLE")],
        grants.iter().map(|(name, rights)| [name.clone().into(), described(rights).into()]),
    );
    Ok(Answer::new(
        "sheaf.role.list/v1",
        json!({ "grants": grants.iter().map(line).collect::<Vec<_>>(), "quotas": quotas.iter().map(quota_line).collect::<Vec<_>>() }),
        head,
    )
    .table("grants", table)
    .dated(&status)
    .foot(quotas.iter().map(|it| format!("The quota of {} on each store: {}", input::escaped(&it.name), described_quota(it))))
    .foot(["To add one: sheaf role grant NAME ROLE"]))
}

async fn grant(
    changing: &Changing,
    name: &str,
    rights: Option<Rights>,
    quota: Option<Quota>,
) -> Result<Code> {
    // Other tools print a serial number in capitals, or with colons.
    let serial = name.strip_prefix("serial:").map(|digits| digits.to_lowercase().replace(':', ""));
    let name = serial
        .map_or_else(|| name.to_owned(), |digits| format!("serial:{}", digits.trim_start_matches("00")));
    let (context, shown) = (changing.endpoints.context()?, input::escaped(&name));
    let action = if rights.is_some() { "change the role" } else { "change the quota" };
    let grant = rights.clone().map(|rights| (name.clone(), rights).into());
    let request = ChangeSettings { grant, quota: quota.clone().map(Into::into), ..ChangeSettings::default() };
    changing.rehearse(&context, action, Change::ChangeSettings(request.clone())).await?;
    // Each subject of the change, with its new value and a consequence.
    let closing = ". Its connections with another role will be closed";
    let mut changes =
        Vec::from_iter(rights.map(|rights| (format!("the role of {shown}"), described(&rights), closing)));
    if let Some(quota) = quota {
        let mut quotas = settings_with(&context.status().await?, Feature::Quotas)?.quotas;
        quota.change_in(&mut quotas);
        let new = quotas.iter().find(|it| it.name == name).map_or_else(|| "none".to_owned(), described_quota);
        changes.push((format!("the quota of {shown} on each store"), new, ""));
    }
    // A certificate may be new, or unused for long, so an unknown name is no error.
    if name.parse::<IpAddr>().is_err()
        && let Some(warning) = unknown_name_warning(&context, &name).await
    {
        print_error(&warning);
    }
    let plan: Vec<_> =
        changes.iter().map(|(subject, new, more)| format!("{subject} will become {new}{more}")).collect();
    if changing.is_agreed(&plan.join("\n"))? {
        context.request(action, async |mut admin| admin.change_settings(request.clone()).await).await?;
        changes.iter().for_each(|(subject, new, _)| print_line(&format!("{subject} is {new}")));
    }
    Ok(Code::Done)
}

/// Returns a quota as backups keep it among their settings.
pub(crate) fn quota_setting(quota: &Quota) -> (String, String) {
    let [rate, bandwidth] =
        [quota.requests_per_second, quota.bytes_per_second].map(Option::unwrap_or_default);
    (format!("quota of {}", quota.name), format!("--rate {rate} --bandwidth {bandwidth}"))
}

/// Returns the change that sets such a quota. An empty value removes it.
pub(crate) fn quota_change(setting: &str, value: &str) -> Option<ChangeSettings> {
    let mut limits = value.split(' ').filter_map(|word| word.parse().ok()).chain([0, 0]);
    let name = setting.strip_prefix("quota of ")?.to_owned();
    let quota = Quota { name, requests_per_second: limits.next(), bytes_per_second: limits.next() };
    Some(ChangeSettings { quota: Some(quota.into()), ..ChangeSettings::default() })
}

pub(crate) fn described_quota(quota: &Quota) -> String {
    let limits = [
        quota.requests_per_second.map(|count| format!("{}/s", units::counted(count, "request"))),
        quota.bytes_per_second.map(|bytes| format!("{}/s", units::size(bytes))),
    ];
    limits.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Returns a warning if no store has seen a certificate with this name. An entry in the table proves nothing: it may have the
/// same mistake.
async fn unknown_name_warning(context: &Context, name: &str) -> Option<String> {
    let request = VitalsRequest { has_callers: true, ..VitalsRequest::default() };
    // If the store does not answer, the change itself says so.
    let vitals = context.status_with(Some(request)).await.ok()?.vitals;
    let seen: BTreeSet<String> = vitals.into_iter().flat_map(|vitals| vitals.callers).collect();
    if seen.contains(name) {
        return None;
    }
    let mut names: Vec<_> =
        seen.iter().filter(|seen| !seen.starts_with("serial:")).map(|seen| input::escaped(seen)).collect();
    if names.len() > NAMED_MAX {
        names.splice(NAMED_MAX.., ["…".to_owned()]);
    }
    let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Some(format!(
        "warning: no store has seen a certificate named \"{}\" since its start, so this may change no caller's rights. Names \
         that stores have seen: {known}",
        input::escaped(name)
    ))
}

/// Returns rights in words. Backups keep this form, so [`parse_described`] must always read it.
pub(crate) fn described(rights: &Rights) -> String {
    let shown = |prefix| KeyFormat::Text.show(prefix).replace('"', r"\x22");
    let prefixes = rights.prefixes.iter().map(|prefix| format!(" \"{}…\"", shown(prefix)));
    format!("{}{}", rights.role.map_or("none", AccessRole::name), prefixes.collect::<String>())
}

pub(crate) fn parse_described(text: &str) -> Option<Rights> {
    let (role, prefixes) = match text.split_once(" \"") {
        Some((role, rest)) => (role, rest.strip_suffix("…\"")?.split("…\" \"").collect()),
        None => (text, Vec::new()),
    };
    let prefixes = prefixes.into_iter().map(|prefix| KeyFormat::Text.parse(prefix).ok().map(Bytes::from));
    let role = if role == "none" { None } else { Some(AccessRole::named(role)?) };
    Some(Rights { role, prefixes: prefixes.collect::<Option<_>>()? })
}

impl Prefixes {
    /// Returns a role that is limited to the prefixes. With `parts`, they apply in each, and no prefix means all of its keys.
    pub(crate) fn rights(&self, role: Option<AccessRole>, parts: &[KeyspacePart]) -> Result<Rights> {
        let parse = |text: &String| {
            KeyFormat::Text.parse(text).map(Into::into).map_err(|reason| Failure::new(Code::Usage, reason))
        };
        let mut prefixes: Vec<Bytes> = self.prefix.iter().map(parse).collect::<Result<_>>()?;
        if !parts.is_empty() {
            let own = if prefixes.is_empty() { vec![Bytes::new()] } else { prefixes };
            prefixes =
                parts.iter().flat_map(|part| own.iter().map(move |prefix| part.full_key(prefix))).collect();
        }
        Ok(Rights { role, prefixes })
    }
}
