//! `sheaf backup restore --follow` and `sheaf backup promote`.

use std::{cell::Cell, collections::BTreeMap, convert::Infallible, time::Duration};

use backup::{Error, Follower, Origin, Progress, Repository, RestoreOptions, StandbyEvent, Stores, Times};
use tokio::time::sleep;
use types::{KeyRange, OpenRestore, RestoreStage, Standby, WallTime};

use super::{
    keyspaces, prompt,
    records::restore_text,
    roles::{Roles, in_words},
    storage::{IfMissing, Place, Storage},
    stores::Cluster,
    time::exact,
    watch,
};
use crate::{
    Changing, Code, Endpoints, Failure, Result, presplit, print_error, print_line, role, setting, units,
};

/// The pause after a failure, such as a restart of the standby's stores.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The interval at which a standby gets the other cluster's roles and keyspaces.
const NAMES_INTERVAL: Duration = Duration::from_secs(15);

/// The attempts to take a standby from a command that still follows, and so changes the record.
const TAKEOVER_ATTEMPTS: u32 = 5;

/// The flags of `backup promote`.
#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    #[command(flatten)]
    place: Place,
    /// Promote although the repository has later changes, behind a gap or corrupt ones. They are then lost.
    #[arg(long)]
    before_gap: bool,
    #[command(flatten)]
    changing: Changing,
}

/// Keeps a cluster that is a standby up to date, through every failure that may pass. `has_advanced` says whether it has.
pub(super) async fn keep(place: &Place, endpoints: &Endpoints, has_advanced: &Cell<bool>) -> Result<()> {
    let (last_event, mut last_failure) = (Cell::new(None), String::new());
    let tell = |event| {
        let text = match (last_event.replace(Some(event)), event) {
            (Some(StandbyEvent::Reached(_)), StandbyEvent::Reached(_)) => return,
            (last, _) if last == Some(event) => return,
            (_, StandbyEvent::Reached(time)) => {
                has_advanced.set(true);
                format!("The standby follows the repository, and has reached {}.", exact(time))
            }
            (_, StandbyEvent::Gap(time)) => format!(
                "WARNING: the repository has a gap after {}. Only a later backup leads on.",
                exact(time)
            ),
            (_, StandbyEvent::Filling) => {
                "The standby begins again from a backup, and cannot be promoted meanwhile.".to_owned()
            }
        };
        print_error(&text);
    };
    loop {
        // Each attempt reads the key and finds the stores again.
        let attempt = async {
            let (repository, cluster) =
                (place.open(IfMissing::Fail).await?, Cluster::connect(endpoints).await?);
            let (cluster_id, progress) = (cluster.settings.cluster_id.0, Progress::default());
            let options = RestoreOptions {
                cluster_id,
                region_bytes: presplit::region_bytes(&cluster.status, 0),
                ..RestoreOptions::default()
            };
            let follow = repository.keep_standby(&cluster, &options, tempfile::tempfile, (&progress, &tell));
            let Err(error) = tokio::select! {
                ended = watch(&progress, follow) => ended?,
                Err(failure) = Box::pin(keep_names(&repository, endpoints)) => return Err(failure),
            };
            let is_final = matches!(error, Error::RestoreChanged | Error::NoStandby);
            let text = "the command stops: another one follows, or the cluster is promoted";
            Result::Ok(if is_final {
                Failure::new(Code::Refused, text).hint("look at `sheaf status`")
            } else {
                cluster.failure(error)
            })
        };
        let failure = Box::pin(attempt).await.unwrap_or_else(|failure| failure);
        if failure.code() == Code::Interrupted {
            return Ok(());
        } else if [Code::Refused, Code::Usage].contains(&failure.code()) {
            return Err(failure);
        } else if std::mem::replace(&mut last_failure, failure.to_string()) != last_failure {
            last_event.set(None);
            print_error(&format!("{last_failure}\nThe command keeps trying."));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Installs roles and keyspaces while the standby follows. So a conflict shows before the failover, and `abandon` opens no keys to
/// revoked names.
async fn keep_names(repository: &Repository<Storage>, endpoints: &Endpoints) -> Result<Infallible> {
    let mut installed = Origin::default();
    loop {
        // The command that follows has then checked the repository's owner.
        sleep(NAMES_INTERVAL).await;
        let cluster = Cluster::connect(endpoints).await?;
        if let Some(open) = cluster.restores().await?.open.filter(|open| open.stage == RestoreStage::Writing)
            && let Some(standby) = open.standby
        {
            let mut origin = Origin { cluster_id: open.origin, ..Origin::default() };
            let earlier_roles = repository.date_origin(&mut origin, standby).await?;
            if (&origin.roles, &origin.keyspaces, &earlier_roles)
                != (&installed.roles, &installed.keyspaces, &installed.roles)
            {
                Box::pin(adopt_names(&cluster, &origin, &earlier_roles)).await?;
                installed = Origin { roles: earlier_roles, ..origin };
            }
        }
    }
}

pub(super) async fn promote(PromoteArgs { place, before_gap, changing }: PromoteArgs) -> Result<Code> {
    let cluster = Cluster::connect(&changing.endpoints).await?;
    let endpoints = changing.endpoints.clone();
    let seen = cluster.restores().await?;
    let (open, standby) =
        seen.open.as_ref().and_then(|open| Some((open, open.standby?))).ok_or(Error::NoStandby)?;
    let repository = place.open(IfMissing::Fail).await?;
    // A takeover ends the command that follows, so the checks come before it.
    let mut origin = repository.origin_of(open).await?;
    let latest = repository.timeline(&repository.catalog(None).await?, Times::Latest).await?.latest();
    let check_reach = |at: WallTime| match latest.filter(|latest| *latest > at && !before_gap) {
        None => Ok(()),
        Some(latest) => {
            let (at, latest) = (exact(at), exact(latest));
            let text = format!(
                "the standby gets only to {at}, because later changes are missing or corrupt. The repository has some up to {latest}"
            );
            Err(Failure::new(Code::Refused, text).hint("let `backup restore --follow` begin again from a backup. To lose those changes, pass --before-gap"))
        }
    };
    if open.stage == RestoreStage::Writing {
        standby.can_follow().then_some(()).ok_or(Error::StandbyIncomplete)?;
        let reach = repository.reach_of(standby).await?;
        check_reach(reach.time())?;
        repository.date_origin(&mut origin, Standby { at: reach, ..standby }).await?;
        keyspaces::missing(&origin, &KeyRange::ALL, &cluster.settings)?;
    }
    let consequences = format!(
        "{}\nThis applies the last changes, takes over roles, settings and keyspaces, and lets clients in. No client may write to \
         cluster {} afterwards",
        restore_text(open, cluster.settings.key_mode),
        input::escaped(&open.origin),
    );
    if !prompt(move || changing.is_agreed(&consequences)).await? {
        return Ok(Code::Done);
    }
    let failed = |error| cluster.failure(error);
    if backup::finish_promotion(&cluster, &seen).await.map_err(failed)? {
        print_line("The promotion has ended. The cluster serves clients.");
        return Ok(Code::Done);
    }
    let mut follower = Box::pin(take_over(&repository, &cluster)).await.map_err(failed)?;
    let at = Box::pin(follower.catch_up()).await.map_err(failed)?.time();
    check_reach(at)?;
    let earlier_roles = repository.date_origin(&mut origin, follower.standby()).await?;
    // The command that followed may have changed the settings since.
    let present = Cluster::connect(&endpoints).await?;
    Box::pin(adopt_names(&present, &origin, &earlier_roles)).await?;
    Box::pin(adopt_settings(&present, &origin)).await?;
    Box::pin(follower.promote()).await.map_err(failed)?;
    let lag =
        units::about(present.settings.standby().unwrap_or(standby).lag(WallTime(crate::Moment::now().0)));
    print_line(&format!("The cluster serves clients. It has all changes before {}, {lag} ago.", exact(at)));
    Ok(Code::Done)
}

async fn take_over<'a>(
    repository: &'a Repository<Storage>,
    cluster: &'a Cluster,
) -> backup::Result<Follower<'a, Storage, Cluster>> {
    let mut attempt = 1;
    loop {
        let seen = cluster.restores().await?;
        let owner_of = |open: Option<OpenRestore>| open.map(|it| it.owner);
        match repository.follower(cluster, seen.clone()).await {
            Err(Error::Port(_))
                if attempt < TAKEOVER_ATTEMPTS
                    && owner_of(cluster.restores().await?.open) == owner_of(seen.open) =>
            {
                attempt += 1
            }
            taken => return taken,
        }
    }
}

/// Installs the other cluster's keyspaces and roles.
async fn adopt_names(
    cluster: &Cluster,
    origin: &Origin,
    earlier_roles: &BTreeMap<String, String>,
) -> Result<()> {
    keyspaces::create(cluster, keyspaces::missing(origin, &KeyRange::ALL, &cluster.settings)?).await?;
    // A cluster that was the primary before has its old rows. Stores refuse only the change that would lock this command out.
    let (mut own, in_words) = (cluster.settings.clone(), in_words(&cluster.settings.grants));
    own.grants.retain(|name, _| origin.roles.get(name) == in_words.get(name));
    Roles::plan(origin, earlier_roles, &own)?.install(cluster).await
}

async fn adopt_settings(cluster: &Cluster, origin: &Origin) -> Result<()> {
    let present = cluster.known_origin().settings;
    let ended = present.keys().filter(|name| !origin.settings.contains_key(*name)).map(|name| (name, ""));
    let changed = origin.settings.iter().filter(|(name, value)| present.get(*name) != Some(value));
    for (name, value) in changed.map(|(name, value)| (name, value.as_str())).chain(ended) {
        if let Some(change) =
            role::quota_change(name, value).or_else(|| setting::portable_change(name, value))
        {
            cluster.change(&format!("change the setting {}", input::escaped(name)), change).await?;
        }
    }
    Ok(())
}
