//! `sheaf keyspace`: the names by which stock clients find their part of a cluster's keys.

use std::ops::RangeInclusive;

use proto::placement::{ChangeSettings, rehearse::Change};
use serde_json::json;
use types::{ClusterSettings, KeyMode, KeyRange, Keyspace, memcomparable::decode_key};

use crate::{
    Changing, Code, Context, Failure, Result,
    backup::stores::Cluster,
    output::{Answer, Reading},
    print_line,
    table::{Cell, Column::Left, Table},
    units,
};

#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the keyspaces.
    #[command(after_help = "Example: sheaf keyspace list")]
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Create a keyspace. Its name and its number never change.
    #[command(after_help = "Example: sheaf keyspace create shop --yes")]
    Create {
        /// Up to 64 letters, digits, `-` and `_`.
        name: String,
        /// Its number, with the keys that were written under it. Default: the first one without a name. Required while
        /// a number without a name has keys.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(Keyspace::ID_MAX)))]
        id: Option<u32>,
        #[command(flatten)]
        changing: Changing,
    },
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { reading } => reading.show(list).await,
        Verb::Create { name, id, changing } => Box::pin(create(&changing, name, id)).await,
    }
}

async fn list(context: &Context) -> Result<Answer> {
    let (row, status) = context.settings().await?;
    let settings = ClusterSettings::try_from(row)
        .map_err(|error| Failure::new(Code::Failed, "could not read the settings").because(&error))?;
    let all: Vec<_> = settings.all_keyspaces().collect();
    let lines: Vec<_> = all.iter().map(|it| json!({ "id": it.id, "name": it.name })).collect();
    let table = Table::new(
        [Left("ID"), Left("NAME")],
        all.iter().map(|it| [Cell::id(it.id.into()), it.name.clone().into()]),
    );
    let next = if settings.key_mode == KeyMode::Keyspaces {
        "To add one: sheaf keyspace create NAME"
    } else {
        "Only a cluster of `sheaf init --keys keyspaces` has them."
    };
    Ok(Answer::new(
        "sheaf.keyspace.list/v1",
        json!({ "keyspaces": lines }),
        units::counted(all.len() as u64, "keyspace"),
    )
    .table("keyspaces", table)
    .dated(&status)
    .foot([next]))
}

async fn create(changing: &Changing, name: String, id: Option<u32>) -> Result<Code> {
    let (context, cluster) = (changing.endpoints.context()?, Cluster::connect(&changing.endpoints).await?);
    let refused = |reason| Failure::new(Code::Refused, reason);
    cluster.settings.check_keyspace_name(&name).map_err(refused)?;
    let known = cluster.settings.all_keyspaces().find(|known| known.name == name).map(|known| known.id);
    let id = match id.or(known) {
        Some(id) => id,
        None => Box::pin(first_free_id(&cluster)).await?,
    };
    let similar = cluster.settings.all_keyspaces().find(|other| other.name.eq_ignore_ascii_case(&name));
    // Restored keys must get their former name, whatever it was.
    if let Some(similar) = similar.filter(|_| known.is_none())
        && Box::pin(find_used_id(&cluster, id..=id)).await?.is_none()
    {
        return Err(refused(format!(
            "keyspace {} exists, and {name} differs from it only in case",
            similar.name
        )));
    }
    if cluster.settings.restore.as_ref().is_some_and(|open| open.standby.is_some()) {
        return Err(refused("a standby gets its keyspaces from the other cluster".to_owned()));
    }
    let keyspace = Keyspace { id, name: name.clone() };
    cluster.settings.clone().add_keyspace(keyspace.clone()).map_err(refused)?;
    let request = ChangeSettings { new_keyspace: Some(keyspace.into()), ..ChangeSettings::default() };
    let action = "create the keyspace";
    changing.rehearse(&context, action, Change::ChangeSettings(request.clone())).await?;
    if known.is_some() {
        print_line(&format!("keyspace {name} exists already, with the number {id}"));
    } else if changing.is_agreed(&format!("keyspace {name} will get the number {id}, permanently"))? {
        context.request(action, async |mut admin| admin.change_settings(request.clone()).await).await?;
        print_line(&format!("keyspace {name} has the number {id}"));
    }
    Ok(Code::Done)
}

/// Returns the first number without a name. Fails if any such number has keys: they may be this application's, from a backup
/// without names, or another's.
async fn first_free_id(cluster: &Cluster) -> Result<u32> {
    let named = || cluster.settings.all_keyspaces().map(|it| it.id);
    let gaps = named().zip(named().skip(1).chain([Keyspace::ID_MAX + 1])).map(|(id, next)| id + 1..=next - 1);
    let gaps: Vec<_> = gaps.filter(|gap| !gap.is_empty()).collect();
    for gap in &gaps {
        if let Some(id) = find_used_id(cluster, gap.clone()).await? {
            return Err(Failure::new(Code::Refused, format!("nothing was done: the number {id} has keys, but no name"))
                .hint(format!("pass --id {id} if they are this keyspace's, or else another number. To see them: sheaf key scan --keyspace {id}")));
        }
    }
    Ok(*gaps.first().expect("there are more numbers than names").start())
}

/// Returns one of these numbers that has keys.
async fn find_used_id(cluster: &Cluster, ids: RangeInclusive<u32>) -> Result<Option<u32>> {
    for (first, last) in
        Keyspace::stored_ranges(*ids.start()).into_iter().zip(Keyspace::stored_ranges(*ids.end()))
    {
        let key = cluster
            .first_key(KeyRange::new(first.start_key, last.end_key))
            .await?
            .and_then(|key| decode_key(&key));
        if let Some(&[_, high, middle, low, ..]) = key.as_deref() {
            return Ok(Some(u32::from_be_bytes([0, high, middle, low])));
        }
    }
    Ok(None)
}
