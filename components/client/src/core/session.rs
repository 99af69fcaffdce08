//! The client's sessions, in which its writes have numbers. A region that receives a number again returns the first answer,
//! so a write may be repeated after its answer was lost.
//!
//! A session has at most [`SessionStamp::WINDOW`] numbers open. A write that takes long would soon hold up all others, so the
//! client then goes on with the next session. Placement gives out the ids of many sessions at once.

use std::{collections::VecDeque, ops::Range};

use types::{Instant, SessionStamp};

use crate::limits::SESSIONS_RENEWED_AFTER;

/// The sessions, which all requests of a client share.
#[derive(Debug, Default)]
pub struct Sessions {
    /// The ids of sessions that have not begun.
    ids: Range<u64>,
    open: Vec<Session>,
    /// The time at which placement has given out the ids.
    since: Instant,
}

#[derive(Debug)]
struct Session {
    client_id: u64,
    low_water_mark: u64,
    /// For each number from the low-water mark on that was given out: true if its write has ended.
    has_ended: VecDeque<bool>,
}

impl Sessions {
    /// Begins anew with these ids, which are timestamps of the cluster. Writes in progress keep their numbers.
    pub fn renew(&mut self, now: Instant, ids: Range<u64>) {
        *self = Sessions { ids, open: Vec::new(), since: now };
    }

    /// Returns whether a write can get a number.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.ids.is_empty() || self.open.iter().any(Session::has_room)
    }

    /// Returns whether the sessions are so old that the client should ask for new ids. The present ones still serve.
    #[must_use]
    pub fn is_old(&self, now: Instant) -> bool {
        now.since(self.since) >= SESSIONS_RENEWED_AFTER && self.has_room()
    }

    /// Puts off the next renewal, because one has begun.
    pub fn renew_later(&mut self, now: Instant) {
        self.since = now;
    }

    /// Returns the number of a write. `None`: placement must be asked for ids first.
    pub(super) fn stamp(&mut self) -> Option<SessionStamp> {
        let at = match self.open.iter().position(Session::has_room) {
            Some(at) => at,
            None => {
                let client_id = self.ids.next()?;
                self.open.push(Session { client_id, low_water_mark: 1, has_ended: VecDeque::new() });
                self.open.len() - 1
            }
        };
        Some(self.open[at].stamp())
    }

    /// Records that the client needs no answer to a write any more.
    pub(super) fn end(&mut self, stamp: &SessionStamp) {
        if let Some(session) = self.open.iter_mut().find(|session| session.client_id == stamp.client_id) {
            session.end(stamp.sequence);
        }
    }

    /// Drops a session that a region does not know any more, and all others, which are as old.
    pub(super) fn expire(&mut self, client_id: u64) {
        if self.open.iter().any(|session| session.client_id == client_id) {
            *self = Sessions::default();
        }
    }
}

impl Session {
    fn has_room(&self) -> bool {
        (self.has_ended.len() as u64) < SessionStamp::WINDOW
    }

    fn stamp(&mut self) -> SessionStamp {
        let Session { client_id, low_water_mark, .. } = *self;
        let sequence = low_water_mark + self.has_ended.len() as u64;
        self.has_ended.push_back(false);
        SessionStamp { client_id, sequence, low_water_mark, is_part: false, holder: 0 }
    }

    fn end(&mut self, sequence: u64) {
        let place = sequence.checked_sub(self.low_water_mark).and_then(|place| usize::try_from(place).ok());
        if let Some(has_ended) = place.and_then(|place| self.has_ended.get_mut(place)) {
            *has_ended = true;
        }
        while self.has_ended.pop_front_if(|has_ended| *has_ended).is_some() {
            self.low_water_mark += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(client_id: u64, sequence: u64, low_water_mark: u64) -> Option<SessionStamp> {
        Some(SessionStamp { client_id, sequence, low_water_mark, is_part: false, holder: 0 })
    }

    #[test]
    fn the_mark_follows_the_oldest_open_write() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.stamp(), None);
        sessions.renew(Instant::ZERO, 7..9);
        let first = sessions.stamp().unwrap();
        let second = sessions.stamp().unwrap();
        assert_eq!((Some(first), Some(second)), (stamp(7, 1, 1), stamp(7, 2, 1)));
        sessions.end(&second);
        assert_eq!(sessions.stamp(), stamp(7, 3, 1));
        sessions.end(&first);
        sessions.end(&first);
        assert_eq!(sessions.stamp(), stamp(7, 4, 3));
    }

    #[test]
    fn a_write_that_takes_long_does_not_hold_up_the_others() {
        let mut sessions = Sessions::default();
        sessions.renew(Instant::ZERO, 7..9);
        let slow = sessions.stamp().unwrap();
        for _ in 1..SessionStamp::WINDOW {
            let stamp = sessions.stamp().unwrap();
            assert_eq!(stamp.check(), Ok(()));
            sessions.end(&stamp);
        }
        assert_eq!(sessions.stamp(), stamp(8, 1, 1));
        sessions.end(&slow);
        assert_eq!(sessions.stamp(), stamp(7, 1_025, 1_025));
    }

    #[test]
    fn old_sessions_serve_until_there_are_new_ones() {
        let mut sessions = Sessions::default();
        assert!(!sessions.is_old(Instant::ZERO + SESSIONS_RENEWED_AFTER), "there is none");
        sessions.renew(Instant::ZERO, 7..9);
        let old = sessions.stamp().unwrap();
        let now = Instant::ZERO + SESSIONS_RENEWED_AFTER;
        assert!(sessions.is_old(now));
        assert_eq!(sessions.stamp(), stamp(7, 2, 1));
        sessions.renew(now, 20..22);
        assert!(!sessions.is_old(now));
        sessions.end(&old);
        assert_eq!(sessions.stamp(), stamp(20, 1, 1));
        sessions.expire(7);
        assert!(sessions.has_room(), "the answer to an old write does not end the new sessions");
        sessions.expire(20);
        assert!(!sessions.has_room());
    }
}
