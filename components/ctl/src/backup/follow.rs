//! `sheaf backup follow`.

use std::{cell::Cell, time::Duration};

use backup::{
    CreateOptions, Entry, Error, FollowEvent, Guarantee, Progress, Repository, Source, State, Times,
};
use client::{Client, Cursor, Watch};
use futures::{future::join, lock::Mutex};
use proto::{admin::backup_client::BackupClient, vocabulary};
use tokio::time::{Instant, sleep, timeout};
use types::{
    KeyMode, KeyRange, WallTime,
    feed::{Change, Position},
    memcomparable::encode_key,
    txn::Timestamp,
};

use super::{
    create::{self, parse_rate},
    feeds::{await_start, creation, unsaved_mark},
    storage::{IfMissing, Place, Storage},
    stores::Cluster,
    time::exact,
};
use crate::{
    Code, Endpoints, Failure, Moment, Result, context::ANSWER_TIMEOUT, print_dry_run, print_error,
    print_line, until::Until,
};

const FEED: &str = "backup";

/// The interval at which placement learns the lag. Each report changes the settings on every store.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The interval at which the settings are read again.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The time in which a command that stops saves the last changes. It outlasts a segment, and Docker waits for 10 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest look at the repository after that, and the longest wait for placement to learn the result.
const LAST_LOOK_TIMEOUT: Duration = Duration::from_secs(30);
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The flags of `backup follow`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    place: Place,
    /// Maximum bytes per second for the backup that it takes, at least 64KiB; 0 for no limit. Changes have no limit.
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_rate)]
    rate: u64,
    #[command(flatten)]
    until: Until,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    endpoints: Endpoints,
}

/// The feed, as the port of the crate `backup`.
struct Followed<'a> {
    cluster: &'a Cluster,
    repository: &'a Repository<Storage>,
    feed_id: Cell<u64>,
    rate: u64,
    /// The watch, with the position that it has reached.
    watch: Mutex<Option<(Option<Position>, Watch)>>,
    saved_ts: Cell<Timestamp>,
    /// The first time that can be restored, while the changes follow a backup.
    base_from: Cell<Option<WallTime>>,
    /// True if placement may not know that backup.
    is_record_due: Cell<bool>,
    /// The timestamp at which the command was told to stop.
    stop_ts: Cell<Option<Timestamp>>,
}

pub(super) async fn run(args: Args) -> Result<Code> {
    let cluster = Cluster::connect(&args.endpoints).await?;
    let request = creation(&cluster.settings, FEED, &KeyRange::ALL)?;
    let repository =
        args.place.open(if args.dry_run { IfMissing::Pretend } else { IfMissing::Create }).await?;
    let (feed_id, watch, saved_ts, base_from, is_record_due, stop_ts) = Default::default();
    let followed = Followed {
        cluster: &cluster,
        repository: &repository,
        feed_id,
        rate: args.rate,
        watch,
        saved_ts,
        base_from,
        is_record_due,
        stop_ts,
    };
    repository.check_owner(&followed.options().origin.cluster_id).await?;
    if args.dry_run {
        print_dry_run(&format!(
            "This saves every change of cluster {}, through a feed named {FEED}",
            cluster.settings.cluster_id
        ));
        return Ok(Code::Done);
    }
    let work = async {
        let known = cluster.settings.feeds.list.iter().find(|feed| feed.name == FEED);
        followed.feed_id.set(if let Some(feed) = known {
            feed.id
        } else {
            cluster.change("create the feed", request).await?;
            await_start(&cluster.any().client().await?, FEED, KeyRange::ALL).await?.feed_id
        });
        let progress = Progress::default();
        tokio::select! {
            Err(error) = Box::pin(repository.follow(&cluster, &followed, &progress)) => Err(cluster.failure(error)),
            () = Box::pin(followed.report()) => Ok(()),
        }
    };
    let mut work = Box::pin(work);
    args.until.run(&mut work).await?;
    let stop = async { followed.stop_ts.set(backup::Stores::timestamp(&cluster).await.ok()) };
    // The source ends the work with an error once it has all changes.
    if let Ok(((), Err(failure))) = timeout(STOP_TIMEOUT, join(Box::pin(stop), work)).await
        && !followed.ends_stop(followed.saved_ts.get())
    {
        print_error(&failure.to_string());
    }
    let code = Box::pin(followed.conclude()).await;
    print_line(&format!("Stopped. The cluster keeps recording changes until: sheaf feed drop {FEED}"));
    code
}

impl Followed<'_> {
    /// Returns whether the changes up to a timestamp lead from a backup to a time after the stop. A restore counts whole milliseconds.
    fn ends_stop(&self, ts: Timestamp) -> bool {
        self.is_based(ts) && self.stop_ts.get().is_some_and(|stop_ts| ts.time() > stop_ts.time())
    }

    fn is_based(&self, ts: Timestamp) -> bool {
        self.base_from.get().is_some_and(|from| from <= ts.time())
    }

    /// Asks the repository whether the time of the stop can be restored. It may have lost objects since the last look.
    async fn conclude(&self) -> Result<Code> {
        let look = async {
            let entries = self.repository.catalog(None).await?;
            backup::Result::Ok((self.repository.timeline(&entries, Times::Latest).await?, entries))
        };
        let (timeline, entries) = timeout(LAST_LOOK_TIMEOUT, Box::pin(look)).await.map_err(|_| {
            Failure::new(
                Code::Failed,
                "the repository does not show in time whether the last changes can be restored",
            )
            .hint("look at `sheaf backup list`")
        })??;
        let latest = timeline.latest();
        let tell = async {
            self.record(&entries).await;
            if let Some(latest) = latest {
                self.report_saved(Timestamp::at(latest)).await;
            }
        };
        drop(timeout(LAST_REPORT_TIMEOUT, Box::pin(tell)).await);
        let warning = match latest {
            Some(latest) if self.stop_ts.get().is_some_and(|ts| ts.time() < latest) => {
                print_line(&match timeline.timestamp_of(latest) {
                    Ok(_) => format!("The last time that can be restored is {}.", exact(latest)),
                    Err(_) => "All changes are saved. Restore them with --at latest, because their time of day is not known.".to_owned(),
                });
                return Ok(Code::Done);
            }
            Some(latest) => format!("no time after {} can be restored", exact(latest)),
            None => "NO time can be restored, because the changes follow no complete backup".to_owned(),
        };
        print_error(&format!("WARNING: {warning}. Start the command again to continue."));
        Ok(Code::Partial)
    }

    /// Tells placement of the backup and how far it reaches. The alert on the lag shows if that keeps failing.
    async fn report(&self) {
        let (mut reported_ts, mut due) = (Timestamp::ZERO, Instant::now());
        let mut saved_ts = unsaved_mark(self.feed_id.get());
        loop {
            if self.is_based(self.saved_ts.get()) {
                saved_ts = saved_ts.max(self.saved_ts.get());
            }
            if saved_ts > reported_ts && due <= Instant::now() && self.report_saved(saved_ts).await {
                due = if reported_ts.is_zero() { due } else { Instant::now() + REPORT_INTERVAL };
                reported_ts = saved_ts;
                if self.is_record_due.take() {
                    let recorded =
                        async { self.record(&self.repository.catalog(None).await.ok()?).await.then_some(()) };
                    let has_failed = Box::pin(recorded).await.is_none();
                    self.is_record_due.update(|is_due| is_due || has_failed);
                }
                // Over the years every store may be replaced.
                drop(backup::Stores::find(self.cluster).await);
            }
            // When the cluster is lost, the last segment gets the settings that are known by then.
            drop(self.cluster.fresh_settings().await);
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Returns whether placement has taken the report.
    async fn report_saved(&self, ts: Timestamp) -> bool {
        let report =
            vocabulary::Feed { id: self.feed_id.get(), saved_ts: ts.0, ..vocabulary::Feed::default() };
        let question = async |channel| BackupClient::new(channel).report_saved(report.clone()).await;
        self.cluster.any().call(ANSWER_TIMEOUT, "report", question).await.is_ok()
    }

    /// Records the newest complete backup, which a killed command may have taken. Returns whether placement knows it, or a later one.
    async fn record(&self, entries: &[Entry]) -> bool {
        let newest = entries.iter().rfind(|entry| entry.state == State::Complete);
        let Some(Entry { id, summary: Some(summary), .. }) = newest else { return true };
        let known = self.cluster.fresh_settings().await.unwrap_or_else(|| self.cluster.known_settings());
        known.last_backup.is_some_and(|last| last.taken_at_millis >= summary.taken_at_millis)
            || create::record(self.cluster, *id, summary.taken_at_millis, create::corrupt_among(entries))
                .await
                == Code::Done
    }

    fn open(&self, client: &Client, after: Option<Position>) -> Watch {
        let cursor =
            after.map(|after| Cursor::new(client.cluster_id(), &KeyRange::ALL, self.feed_id.get(), after));
        client.watch(KeyRange::ALL, cursor).in_feed(FEED)
    }
}

impl Source for Followed<'_> {
    fn feed_id(&self) -> u64 {
        self.feed_id.get()
    }

    async fn next(&self, after: Option<Position>) -> backup::Result<Option<(Vec<Change>, Position)>> {
        if after.is_some_and(|after| self.ends_stop(after.resolved_ts())) {
            return Err(Error::port("the command stops"));
        }
        let mut open = self.watch.lock().await;
        open.take_if(|(reached, _)| *reached != after);
        loop {
            let attempt = async {
                let (reached, watch) = match &mut *open {
                    Some(open) => open,
                    None => open.insert((after, self.open(&self.cluster.any().client().await?, after))),
                };
                Ok::<_, Failure>(watch.next().await.inspect(|next| *reached = Some(next.cursor.position))?)
            };
            match Box::pin(attempt).await {
                Ok(mut next) if next.cursor.feed_id == self.feed_id.get() => {
                    if self.cluster.settings.key_mode != KeyMode::Raw {
                        next.changes
                            .iter_mut()
                            .for_each(|change| change.edit.change_keys(|key| encode_key(key)));
                    }
                    return Ok(Some((next.changes, next.cursor.position)));
                }
                Err(failure) if failure.may_pass() => {
                    print_error(&failure.hint("the command keeps trying").to_string())
                }
                Err(failure) if ![Code::FellBehind, Code::NotFound].contains(&failure.code()) => {
                    return Err(Error::port(failure));
                }
                Ok(_) | Err(_) => return Ok(None),
            }
            *open = None;
            sleep(LOOK_INTERVAL).await;
        }
    }

    fn options(&self) -> CreateOptions {
        let (origin, now) = (self.cluster.known_origin(), WallTime(Moment::now().0));
        CreateOptions {
            origin,
            now,
            guarantee: Guarantee::OneInstant,
            bytes_per_second: self.rate,
            is_full: false,
        }
    }

    fn on_event(&self, event: FollowEvent) {
        match event {
            FollowEvent::Saved(position) => self.saved_ts.set(position.resolved_ts()),
            FollowEvent::Based { created, from } => {
                self.base_from.set(Some(from));
                self.is_record_due.set(true);
                created.into_iter().for_each(|created| print_line(&create::summary(&created)));
                print_line("Saving changes. `sheaf backup list` shows the times that can be restored.");
            }
            FollowEvent::BaseFailed(error) => {
                print_error(
                    &self
                        .cluster
                        .failure(error)
                        .hint("the changes need a backup, so the command tries again")
                        .to_string(),
                );
            }
            FollowEvent::BaseLost => {
                self.base_from.set(None);
                print_error(
                    "WARNING: the repository has lost objects that the newest changes need, so the command takes a new backup. Run `sheaf backup verify`.",
                );
            }
            FollowEvent::FellBehind => {
                self.base_from.set(None);
                print_error(
                    "WARNING: changes were gone before they were saved. The times from there to the next backup cannot be restored.",
                );
            }
        }
    }
}
