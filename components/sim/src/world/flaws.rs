//! The flaws of links that half work.

use std::{collections::BTreeMap, time::Duration};

use store::Lane;

use super::{
    Moment,
    network::{Delivery, Site},
};

/// The time after which a connection whose packets vanish is closed, and a new one begins.
const RECONNECT_AFTER: Duration = Duration::from_secs(4);

/// The time until the new connection is open. The transport drops messages meanwhile, such as the entries that a leader resends as
/// soon as it learns of the break. So the first append on the new connection is an empty probe.
const CONNECT_TIME: Duration = Duration::from_millis(20);

/// A flaw of one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Each lane carries this many bytes a second.
    Narrow(u64),
    /// Batches of more bytes vanish. Each blocks its lane until that has a new connection.
    DropsLarge(u64),
    /// This lane carries nothing.
    Stuck(Lane),
}

#[derive(Default)]
pub(super) struct Flaws {
    by_link: BTreeMap<(Site, Site), Flaw>,
    /// The moment until which a narrow lane sends, or a blocked one waits.
    busy_until: BTreeMap<(Site, Site, Lane), Moment>,
}

impl Flaws {
    pub(super) fn set(&mut self, from: Site, to: Site, flaw: Option<Flaw>) {
        match flaw {
            Some(flaw) => self.by_link.insert((from, to), flaw),
            None => self.by_link.remove(&(from, to)),
        };
        self.busy_until.retain(|(one, other, _), _| (*one, *other) != (from, to));
    }

    /// Returns the moment at which the last byte of a batch leaves, or the way in which the batch is lost.
    pub(super) fn departure(
        &mut self,
        now: Moment,
        lane: (Site, Site, Lane),
        bytes: u64,
    ) -> Result<Moment, Delivery> {
        let Some(flaw) = self.by_link.get(&(lane.0, lane.1)) else { return Ok(now) };
        let busy_until = self.busy_until.entry(lane).or_default();
        match *flaw {
            Flaw::Narrow(rate) => {
                *busy_until = now.max(*busy_until) + Duration::from_micros(bytes * 1_000_000 / rate);
                Ok(*busy_until)
            }
            Flaw::DropsLarge(_) if now < *busy_until => Err(Delivery::Lost),
            Flaw::DropsLarge(bytes_max) if bytes > bytes_max => {
                *busy_until = now + RECONNECT_AFTER + CONNECT_TIME;
                Err(Delivery::Blocks { until: now + RECONNECT_AFTER })
            }
            Flaw::Stuck(stuck) if stuck == lane.2 => Err(Delivery::Lost),
            Flaw::DropsLarge(_) | Flaw::Stuck(_) => Ok(now),
        }
    }

    pub(super) fn has(&self, from: Site, to: Site) -> bool {
        self.by_link.contains_key(&(from, to))
    }

    /// Returns the lanes from a site that are sending bytes now, with their receivers.
    pub(super) fn moving(&self, now: Moment, from: Site) -> impl Iterator<Item = (Site, Lane)> {
        let is_narrow = move |to: Site| matches!(self.by_link.get(&(from, to)), Some(Flaw::Narrow(_)));
        let busy = self
            .busy_until
            .iter()
            .filter(move |((one, to, _), until)| *one == from && now < **until && is_narrow(*to));
        busy.map(|((_, to, lane), _)| (*to, *lane))
    }
}
