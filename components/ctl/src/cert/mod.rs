//! `sheaf cert`: a CA and certificates for a first cluster. It works on files, and asks no store.
//!
//! ```text
//!   certs/ca.crt  ca.key                   the trusted CAs, newest first, and the key of that one
//!   certs/NAME/ca.crt  tls.crt  tls.key    the directory for one holder's --certs
//! ```

mod authority;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use net::{CA_FILE, CERTIFICATE_FILE, Certificate, Tls};
use serde::Serialize;
use serde_json::json;
use types::{AccessRole, Keyspace, KeyspacePart, StoreId};

use self::authority::holders;
use crate::{
    Code, Failure, Result,
    moment::Moment,
    output::{Answer, Output},
    role::{Prefixes, described},
    table::{
        Cell,
        Column::{Left, Wide},
        Table,
    },
    units,
};

/// The time before the end of a certificate from which checks warn.
pub(crate) const EXPIRY_WARNING: Duration = Duration::from_hours(30 * 24);

#[derive(clap::Subcommand)]
pub enum Verb {
    /// Make the CA that issues all other certificates, or replace it.
    #[command(after_help = "Example: sheaf cert ca")]
    Ca {
        /// Make a new CA. Every ca.crt then trusts the old one and the new one.
        #[arg(long)]
        rotate: bool,
        /// Trust only the newest CA, after every certificate was renewed.
        #[arg(long, conflicts_with = "rotate")]
        retire: bool,
        #[command(flatten)]
        writing: Writing,
    },
    /// Make the certificate of a store. Each store needs a name of its own.
    #[command(after_help = "Example: sheaf cert store north --hosts north.example.com,10.0.0.1")]
    Store {
        #[command(flatten)]
        holder: Holder,
        /// The names and addresses at which others reach the store.
        #[arg(long, value_name = "HOST,…", value_delimiter = ',', required_unless_present = "renew")]
        hosts: Vec<String>,
        /// The id of a registered store. Without it the certificate is valid for the id that was registered under its name.
        #[arg(long)]
        id: Option<u64>,
    },
    /// Make the certificate of an application, which reads and writes keys.
    #[command(after_help = "Example: sheaf cert client shop --prefix shop/")]
    Client {
        #[command(flatten)]
        holder: Holder,
        #[command(flatten)]
        prefixes: Prefixes,
        /// Allow only keys of this keyspace. It takes the number from `keyspace list`, because `cert` asks no store.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=i64::from(Keyspace::ID_MAX)))]
        keyspace: Option<u32>,
    },
    /// Make the certificate of a person who changes the cluster.
    #[command(after_help = "Example: sheaf cert operator ada")]
    Operator(Holder),
    /// Make a certificate for status, metrics and the console.
    #[command(after_help = "Example: sheaf cert reader prometheus")]
    Reader(Holder),
    /// List the certificates of a directory.
    #[command(after_help = "Example: sheaf cert list")]
    List {
        #[command(flatten)]
        folder: Folder,
        #[command(flatten)]
        output: Output,
    },
    /// List the certificates that do not work, or expire within 30 days. Exits with 11 if there are any.
    #[command(after_help = "Example: sheaf cert check")]
    Check {
        #[command(flatten)]
        folder: Folder,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(clap::Args)]
pub struct Folder {
    /// The directory of the CA and its certificates.
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
}

/// The flags of every verb that writes files.
#[derive(clap::Args)]
pub struct Writing {
    #[command(flatten)]
    folder: Folder,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The flags of every new certificate.
#[derive(clap::Args)]
pub struct Holder {
    /// The name by which the cluster and its audit trail know the holder.
    #[arg(value_parser = parse_name)]
    name: String,
    /// The time after which the certificate expires.
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = input::duration)]
    valid_for: Duration,
    /// Replace the holder's certificate and key. Hosts, id and prefixes stay unless new ones are given.
    #[arg(long)]
    renew: bool,
    #[command(flatten)]
    writing: Writing,
}

#[derive(Serialize)]
struct Line {
    name: String,
    role: String,
    hosts: Vec<String>,
    expires: Moment,
    serial: String,
    issuer: String,
    problem: Option<String>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    let with = |role, prefixes: Prefixes, keyspace: Option<u32>| {
        let parts: Vec<_> =
            keyspace.into_iter().flat_map(|id| [KeyspacePart::raw(id), KeyspacePart::txn(id)]).collect();
        prefixes.rights(Some(role), &parts).map(|rights| Certificate { rights, ..Certificate::default() })
    };
    let of = |role| with(role, Prefixes::default(), None);
    let issue = |holder: Holder, wanted| authority::issue(&holder, wanted)?.finish(&holder.writing);
    match verb {
        Verb::Ca { retire: true, writing, .. } => authority::retire(&writing.folder.dir)?.finish(&writing),
        Verb::Ca { rotate, writing, .. } => authority::create(&writing.folder.dir, rotate)?.finish(&writing),
        Verb::Store { holder, hosts, id } => {
            let list = hosts.join(",");
            let hosts: Vec<_> =
                input::items(&list).flat_map(str::split_whitespace).map(str::to_owned).collect();
            if hosts.is_empty() && !holder.renew || hosts.concat().contains(input::is_control) {
                return Err(Failure::new(Code::Usage, format!("{list:?} is not a list of hosts")));
            }
            issue(holder, Certificate { hosts, store_id: id.map(StoreId), ..of(AccessRole::Store)? })
        }
        Verb::Client { holder, prefixes, keyspace } => {
            issue(holder, with(AccessRole::Client, prefixes, keyspace)?)
        }
        Verb::Operator(holder) => issue(holder, of(AccessRole::Operator)?),
        Verb::Reader(holder) => issue(holder, of(AccessRole::Reader)?),
        Verb::List { folder, output } => output.show(async || list(&folder.dir, false)).await,
        Verb::Check { folder, output } => output.show(async || list(&folder.dir, true)).await,
    }
}

fn list(folder: &Path, is_check: bool) -> Result<Answer> {
    let mut lines: Vec<_> = read(&folder.join(CA_FILE))?
        .into_iter()
        .map(|ca| Line { role: "ca".to_owned(), ..Line::new(ca, None) })
        .collect();
    for holder in holders(folder) {
        let own = read(&holder.join(CERTIFICATE_FILE))?.swap_remove(0);
        let problem = match Tls::load(&holder).and_then(|tls| tls.check().map(|()| tls.ca_expires())) {
            Ok(expires) if expires < own.expires && Moment(expires.0).left() < EXPIRY_WARNING => {
                Some(format!("a CA of its chain expires soon: {}", Moment(expires.0)))
            }
            Ok(_) => None,
            Err(flaw) => Some(flaw.text),
        };
        lines.push(Line::new(own, problem));
    }
    let flawed_count = lines.iter().filter(|line| line.problem.is_some()).count();
    let head =
        format!("{}, {flawed_count} with a problem", units::counted(lines.len() as u64, "certificate"));
    lines.retain(|line| !is_check || line.problem.is_some());
    let columns = [
        Left("NAME"),
        Left("ROLE"),
        Left("HOSTS"),
        Left("EXPIRES"),
        Wide("SERIAL"),
        Wide("ISSUER"),
        Left("PROBLEM"),
    ];
    let row = |line: &Line| {
        [
            line.name.clone().into(),
            line.role.clone().into(),
            line.hosts.join(",").into(),
            Cell::moment(line.expires),
            line.serial.clone().into(),
            line.issuer.clone().into(),
            line.problem.clone().unwrap_or_default().into(),
        ]
    };
    Ok(Answer::new("sheaf.cert.list/v1", json!({ "certificates": lines }), head)
        .table("certificates", Table::new(columns, lines.iter().map(row)))
        .foot((flawed_count > 0).then_some("To renew one: sheaf cert ROLE NAME --renew"))
        .code_if(is_check && flawed_count > 0, Code::Attention))
}

/// Returns the certificates of a file: at least one.
fn read(path: &Path) -> Result<Vec<Certificate>> {
    Certificate::read_all(path).map_err(|flaw| {
        Failure::new(Code::NotFound, flaw.text)
            .hint("name the directory with --dir, or create one with `sheaf cert ca`")
    })
}

fn parse_name(name: &str) -> std::result::Result<String, &'static str> {
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.@".contains(letter));
    let is_valid = is_plain && name.starts_with(char::is_alphanumeric) && name.len() <= 64;
    is_valid
        .then(|| name.to_owned())
        .ok_or("a name has at most 64 letters, digits and -_.@, and begins with a letter or digit")
}

impl Line {
    fn new(certificate: Certificate, flaw: Option<String>) -> Line {
        let Certificate { name, serial, issuer, hosts, rights, expires, .. } = certificate;
        let expires = Moment(expires.0);
        let problem =
            flaw.or_else(|| (expires.left() < EXPIRY_WARNING).then(|| "it expires soon".to_owned()));
        Line { name, role: described(&rights), hosts, expires, serial, issuer, problem }
    }
}
