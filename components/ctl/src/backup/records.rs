//! Placement's records of the last backup and of an open restore, in the words of `status` and `check`.

use client::KeyRange;
use proto::admin::ClusterStatusResponse;
use serde_json::{Value, json};
use types::{ClusterSettings, KeyMode, OpenRestore, RestoreStage, Standby, WallTime, memcomparable};

use crate::{Moment, key_format::KeyFormat, keyspace_args::settings_of, units};

/// The settings of a status; the defaults if it has none.
pub(crate) struct Records(pub(super) ClusterSettings);

impl Records {
    pub(crate) fn of(status: &ClusterStatusResponse) -> Records {
        Records(settings_of(status))
    }

    pub(crate) fn last_backup(&self) -> String {
        self.0.last_backup.as_ref().map_or_else(
            || "No backup is known.".to_owned(),
            |last| {
                format!(
                    "The last backup is {}, taken at {}.",
                    input::escaped(&last.id),
                    Moment(last.taken_at.0)
                )
            },
        )
    }

    /// Returns the last time that a continuous backup has reported as restorable.
    pub(crate) fn backed_up_to(&self) -> Option<Moment> {
        self.0.feeds.list.iter().filter_map(super::feeds::backed_up_to).max_by_key(|moment| moment.0)
    }

    pub(crate) fn continuous_backup(&self) -> Option<String> {
        self.0.feeds.list.iter().any(|feed| !feed.saved_ts.is_zero()).then(|| match self.backed_up_to() {
            Some(moment) if self.0.undated.find(types::WallTime(moment.0)).is_some() => {
                "The continuous backup can restore its newest changes only with --at latest: see `sheaf backup list`.".to_owned()
            }
            Some(moment) => format!("The continuous backup can restore times up to {moment}."),
            None => "The continuous backup can restore no time yet.".to_owned(),
        })
    }

    /// Returns the problem and its beginning, if the last backup is too old.
    pub(crate) fn overdue(&self) -> Option<(String, Option<Moment>)> {
        let max_age = self.0.backup_max_age;
        let since = self
            .0
            .last_backup
            .as_ref()
            .map(|last| Moment(last.taken_at.0.saturating_add(max_age.as_secs() * 1_000)));
        let text = format!("no backup is younger than {}", units::exactly(max_age));
        self.0.is_backup_overdue(WallTime(Moment::now().0)).then_some((text, since))
    }

    /// Returns the problem and its beginning, if a continuous backup is further behind than `lag_max`.
    pub(crate) fn lagging(&self, lag_max: std::time::Duration) -> Option<(String, Moment)> {
        let (feed, lag) =
            self.0.feeds.backup_lag(WallTime(Moment::now().0)).filter(|(_, lag)| *lag > lag_max)?;
        Some((
            format!("the continuous backup is {} behind", units::about(lag)),
            Moment(feed.saved_ts.time().0),
        ))
    }

    /// Returns the problem, if the last backup has found corrupt ones beside it.
    pub(crate) fn corrupt(&self) -> Option<String> {
        let last = self.0.last_backup.as_ref().filter(|last| last.corrupt_count > 0)?;
        Some(format!(
            "backup {} found {} in its repository",
            input::escaped(&last.id),
            units::counted(last.corrupt_count, "corrupt backup")
        ))
    }

    pub(crate) fn open_restore(&self) -> Option<String> {
        let open = self.0.restore.as_deref().filter(|_| self.standby().is_none());
        open.map(|open| restore_text(open, self.0.key_mode))
    }

    /// Returns the state of a standby that can be promoted, in a sentence.
    pub(crate) fn standby(&self) -> Option<(Standby, String)> {
        let open = self.0.restore.as_deref().filter(|open| open.stage == RestoreStage::Writing)?;
        open.standby.filter(|it| it.can_follow()).map(|it| (it, restore_text(open, self.0.key_mode)))
    }

    /// Returns the last backup and the open restore for programs.
    pub(crate) fn to_json(&self) -> [Value; 2] {
        let last = self
            .0
            .last_backup
            .as_ref()
            .map(|last| json!({ "id": last.id, "taken_at": Moment(last.taken_at.0) }));
        let restore = self.0.restore.as_deref().map(|OpenRestore { backup_id, range, .. }| {
            json!({ "backup": backup_id, "from": key_text(&range.start_key, self.0.key_mode), "to": key_text(&range.end_key, self.0.key_mode) })
        });
        [json!(last), json!(restore)]
    }
}

pub(super) fn restore_text(open: &OpenRestore, key_mode: KeyMode) -> String {
    let (id, keys) = (input::escaped(&open.backup_id), keys_text(&open.range, key_mode));
    if let Some(standby) = open.standby.filter(|_| open.stage != RestoreStage::Abandoned) {
        let state = match open.stage {
            RestoreStage::Complete => "Its promotion has not ended: repeat `sheaf backup promote`".to_owned(),
            RestoreStage::Writing if standby.can_follow() => {
                format!("It is {} behind", units::about(standby.lag(WallTime(Moment::now().0))))
            }
            RestoreStage::Writing | RestoreStage::Abandoned => "It is being filled from a backup".to_owned(),
        };
        return format!(
            "This cluster is a standby of cluster {}, and refuses clients. {state}.",
            input::escaped(&open.origin)
        );
    }
    match open.stage {
        RestoreStage::Writing => {
            format!("The restore of backup {id} has not ended, so {keys} are incomplete.")
        }
        RestoreStage::Complete => {
            format!(
                "The restore of backup {id} has written all keys but has not ended, so {keys} may refuse clients."
            )
        }
        RestoreStage::Abandoned => {
            format!(
                "`sheaf backup abandon` has not ended the restore of backup {id} yet, so {keys} may refuse clients."
            )
        }
    }
}

pub(crate) fn keys_text(range: &KeyRange, key_mode: KeyMode) -> String {
    let [from, to] = [&range.start_key, &range.end_key].map(|key| key_text(key, key_mode));
    match (from.is_empty(), to.is_empty()) {
        (true, true) => "the keys of the whole cluster".to_owned(),
        (false, true) => format!("the keys from \"{from}\" on"),
        (_, false) => format!("the keys from \"{from}\" to \"{to}\""),
    }
}

/// Returns a stored key as the operator types it for a restore.
pub(crate) fn key_text(key: &[u8], key_mode: KeyMode) -> String {
    KeyFormat::Text
        .show(memcomparable::decode_key(key).filter(|_| key_mode != KeyMode::Raw).as_deref().unwrap_or(key))
}
