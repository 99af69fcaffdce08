//! The store's calls for [watches](crate::journal).

use std::{sync::Arc, time::Duration};

use types::{
    feed::{Feeds, JournalAnswer, JournalCall, JournalStep},
    txn::Timestamp,
};

use crate::{
    error::Error,
    handle::Store,
    journal::JournalUse,
    ledger::Account,
    mail::{JournalMail, JournalRequest},
    request::Responder,
};

impl Store {
    /// Takes the cluster's feeds, and the setting `change_life`. The store answers for no other feed from here on.
    pub fn set_feeds(&self, feeds: &Feeds, life: Option<Duration>) {
        let mut feeds = feeds.clone();
        // Replicas must get the same list for one revision.
        feeds.list.iter_mut().for_each(|feed| feed.saved_ts = Timestamp::ZERO);
        let (revision, new) = (feeds.revision, (Arc::new(feeds), life.unwrap_or(Feeds::LIFE)));
        let (old, _) = std::mem::replace(&mut *self.inner.journals.settings.lock(), new);
        if old.revision != revision {
            self.inner.router.journal.send(JournalMail::Look);
        }
    }

    /// Returns what the store keeps for watches.
    #[must_use]
    pub fn journal_use(&self) -> JournalUse {
        let held_for = self.inner.journals.holds.lock().held_for(self.inner.clock.monotonic());
        JournalUse { held_for, ..*self.inner.journals.usage.lock() }
    }

    /// Answers a call of a watch. It wakes no region.
    pub fn ask_journal(&self, call: JournalCall, responder: Responder<JournalAnswer>) {
        // A hold must arrive however busy the store is, and also if its watch waits for no answer.
        if call.step == JournalStep::Hold {
            let (now, life) = (self.inner.clock.now(), self.inner.journals.settings.lock().1);
            // Timestamps stand still while placement is down.
            let time = now.wall.max(self.newest_timestamp().time());
            let lag = Duration::from_millis(time.0.saturating_sub(call.after.ts.time().0));
            self.inner.journals.holds.lock().add(now.monotonic, call.after, lag, life);
            return responder.reply(Ok(JournalAnswer::default()));
        }
        let key_bytes: usize =
            [&call.keys, &call.part].iter().map(|it| it.start_key.len() + it.end_key.len()).sum();
        let size_bytes = size_of::<JournalRequest>() + key_bytes + size_of_val(&call.trimmed[..]);
        let Some(room) = self.inner.ledger.reserve(Account::Requests, size_bytes) else {
            return responder.reply(Err(Error::busy("too many requests are in memory on this store")));
        };
        let request = JournalRequest { call, arrived: self.inner.clock.monotonic(), responder, _room: room };
        self.inner.router.journal.send(JournalMail::Call(Box::new(request)));
    }
}
