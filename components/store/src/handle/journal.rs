//! The store's calls for [watches](crate::journal).

use std::{sync::Arc, time::Duration};

use types::{
    feed::{Feeds, JournalAnswer, JournalCall},
    txn::Timestamp,
};

use crate::{
    error::Error,
    handle::Store,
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

    /// Answers a call of a watch for the regions that this store leads. It wakes none of them.
    pub fn ask_journal(&self, call: JournalCall, responder: Responder<JournalAnswer>) {
        let key_bytes: usize =
            [&call.keys, &call.part].iter().map(|it| it.start_key.len() + it.end_key.len()).sum();
        let Some(room) =
            self.inner.ledger.reserve(Account::Requests, size_of::<JournalRequest>() + key_bytes)
        else {
            return responder.reply(Err(Error::busy("too many requests are in memory on this store")));
        };
        let request = JournalRequest { call, arrived: self.inner.clock.monotonic(), responder, _room: room };
        self.inner.router.journal.send(JournalMail::Call(Box::new(request)));
    }
}
