//! The creation of a feed, and how far it is backed up, for `feed`, `status` and `backup follow`.

use client::{Client, Cursor, WatchError};
use proto::placement::ChangeSettings;
use types::{
    ClusterSettings, KeyMode, KeyRange, WallTime,
    feed::{Feed, FeedsChange},
    memcomparable::decode_range,
    txn::Timestamp,
};

use crate::{Code, Failure, Moment, Result};

/// Returns the request that creates a feed of stored keys, unless it would be refused.
pub(crate) fn creation(settings: &ClusterSettings, name: &str, range: &KeyRange) -> Result<ChangeSettings> {
    let refused = |reason: &str| Failure::new(Code::Refused, format!("nothing was done: {reason}"));
    let feed = Feed { name: name.to_owned(), range: range.clone(), ..Feed::default() };
    let change = FeedsChange { created: Some(feed), ..FeedsChange::default() };
    settings.feeds.changed(change.clone(), WallTime(0)).map_err(|reason| refused(&reason))?;
    Ok(ChangeSettings { feeds: Some(change.into()), ..ChangeSettings::default() })
}

/// Waits until every region records the changes of a feed.
pub(crate) async fn await_start(
    client: &Client,
    name: &str,
    mut range: KeyRange,
) -> std::result::Result<Cursor, WatchError> {
    if client.key_mode() != KeyMode::Raw {
        decode_range(&mut range);
    }
    Ok(client.watch(range, None).in_feed(name).next().await?.cursor)
}

/// Returns what a continuous backup reports while no time can be restored: the feed's creation. So the alert on the lag also fires
/// if the first backup never ends.
pub(super) fn unsaved_mark(feed_id: u64) -> Timestamp {
    Timestamp::at(WallTime(feed_id))
}

/// Returns the last time that a continuous backup has reported as restorable.
pub(crate) fn backed_up_to(feed: &Feed) -> Option<Moment> {
    (feed.saved_ts > unsaved_mark(feed.id)).then(|| Moment(feed.saved_ts.time().0))
}
