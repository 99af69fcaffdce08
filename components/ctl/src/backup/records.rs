//! Placement's records of the last backup and of an open restore, in the words of `status` and `check`.

use client::KeyRange;
use proto::admin::ClusterStatusResponse;
use serde_json::{Value, json};
use types::{ClusterSettings, OpenRestore, WallTime};

use crate::{Moment, key_format::KeyFormat, units};

/// The settings of a status; the defaults if it has none.
pub(crate) struct Records(ClusterSettings);

impl Records {
    pub(crate) fn of(status: &ClusterStatusResponse) -> Records {
        Records(status.settings.clone().and_then(|row| row.try_into().ok()).unwrap_or_default())
    }

    pub(crate) fn last_backup(&self) -> String {
        self.0.last_backup.as_ref().map_or_else(
            || "No backup is known.".to_owned(),
            |last| {
                format!("The last backup is {}, of {}.", input::escaped(&last.id), Moment(last.taken_at.0))
            },
        )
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

    pub(crate) fn open_restore(&self) -> Option<String> {
        self.0.restore.as_deref().map(restore_text)
    }

    /// Returns the last backup and the open restore for programs.
    pub(crate) fn to_json(&self) -> [Value; 2] {
        let last = self
            .0
            .last_backup
            .as_ref()
            .map(|last| json!({ "id": last.id, "taken_at": Moment(last.taken_at.0) }));
        let restore = self.0.restore.as_deref().map(|OpenRestore { backup_id, range, .. }| {
            json!({ "backup": backup_id, "from": KeyFormat::Text.show(&range.start_key), "to": KeyFormat::Text.show(&range.end_key) })
        });
        [json!(last), json!(restore)]
    }
}

pub(super) fn restore_text(open: &OpenRestore) -> String {
    format!(
        "The restore of backup {} has not ended, so {} are incomplete.",
        input::escaped(&open.backup_id),
        keys_text(&open.range)
    )
}

pub(super) fn keys_text(range: &KeyRange) -> String {
    let [from, to] = [&range.start_key, &range.end_key].map(|key| KeyFormat::Text.show(key));
    match (from.is_empty(), to.is_empty()) {
        (true, true) => "the keys of the whole cluster".to_owned(),
        (false, true) => format!("the keys from \"{from}\" on"),
        (_, false) => format!("the keys from \"{from}\" to \"{to}\""),
    }
}
