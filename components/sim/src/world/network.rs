//! The network, which decides whether, when and how often a message arrives.
//!
//! Each direction and lane between two sites is a queue like a TCP stream, and usually keeps its order (a new
//! connection may overtake an old one). Loss, repetition and overtaking are random for each batch, with rates that are
//! random for each run. A cut link loses all messages that are sent during the cut. Those that were sent before still
//! arrive.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use store::Lane;

pub use super::flaws::Flaw;
use super::{HostId, Moment, Rng, flaws::Flaws};

/// A sender or receiver of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Site {
    /// The machine of a store.
    Host(HostId),
    /// The client with this number.
    Client(usize),
    /// The operator's machine.
    Operator,
    /// The machine that takes backups.
    Backup,
    /// The machine that watches feeds.
    Feeds,
    /// The machine of the transactions' clients.
    Txns,
    /// The machine that probes regions during an outage.
    Probes,
}

/// The delivery of a batch of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The batch arrives at each of these moments.
    Arrives(Vec<Moment>),
    /// The batch is lost without notice.
    Lost,
    /// The batch is lost, and so are those behind it until the connection breaks. A new connection follows shortly.
    Blocks { until: Moment },
    /// The link is cut.
    Cut,
}

/// The longest stall of a lane.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The rates of faults in one run.
#[derive(Clone, Debug)]
pub struct Rates {
    /// Batches that are lost, in thousandths.
    pub loss_permille: u64,
    /// Batches that arrive twice, in thousandths.
    pub repeat_permille: u64,
    /// Batches that overtake others, in thousandths.
    pub overtake_permille: u64,
    /// Batches that are late by up to two seconds, in thousandths. They delay all later ones of the same lane, as with
    /// a full window or lost packets. Other lanes are not affected, and store heartbeats are too small to be delayed.
    pub stall_permille: u64,
    pub delay_min: Duration,
    pub delay_max: Duration,
}

/// The network, with all of its links.
pub struct Network {
    rng: Rng,
    rates: Rates,
    is_calm: bool,
    pub(crate) are_clients_cut_off: bool,
    cuts: BTreeSet<(Site, Site)>,
    /// The delay that a link adds to every batch.
    slow: BTreeMap<(Site, Site), Duration>,
    pub(super) flaws: Flaws,
    last_arrivals: BTreeMap<(Site, Site, Lane), Moment>,
}

impl Rates {
    /// A good network: no loss, no repetition, and short delays.
    pub const GOOD: Rates = Rates {
        loss_permille: 0,
        repeat_permille: 0,
        overtake_permille: 0,
        stall_permille: 0,
        delay_min: Duration::from_micros(50),
        delay_max: Duration::from_millis(2),
    };

    /// Returns the rates of a run, which usually has a good network and sometimes a bad one.
    #[must_use]
    pub fn of_run(rng: &mut Rng) -> Rates {
        let mut rate = |max: u64| if rng.happens(500) { 0 } else { rng.below(max + 1) };
        let (loss_permille, repeat_permille, overtake_permille) = (rate(40), rate(50), rate(50));
        let stall_permille = rate(4);
        let delay_min = rng.duration(Duration::from_micros(30), Duration::from_micros(400));
        let delay_max = rng.skewed(Duration::from_millis(1), Duration::from_millis(40));
        Rates { loss_permille, repeat_permille, overtake_permille, stall_permille, delay_min, delay_max }
    }
}

impl Network {
    /// Returns a network with these rates, in which no link is cut.
    #[must_use]
    pub fn new(rng: Rng, rates: Rates) -> Network {
        Network {
            rng,
            rates,
            is_calm: false,
            are_clients_cut_off: false,
            cuts: BTreeSet::new(),
            slow: BTreeMap::new(),
            flaws: Flaws::default(),
            last_arrivals: BTreeMap::new(),
        }
    }

    pub fn set_rates(&mut self, rates: Rates) {
        self.rates = rates;
    }

    /// Ends loss, repetition and overtaking, and restores every link.
    pub fn calm(&mut self) {
        self.is_calm = true;
        self.cuts.clear();
        self.slow.clear();
        self.flaws = Flaws::default();
    }

    /// Returns whether a batch may be missing when the next one of its lane arrives.
    #[must_use]
    pub fn leaves_gaps(&self) -> bool {
        !self.is_calm && self.rates.loss_permille + self.rates.overtake_permille > 0
    }

    /// Cuts one direction of a link.
    pub fn cut(&mut self, from: Site, to: Site) {
        self.cuts.insert((from, to));
    }

    /// Cuts all links but those among the stores and the operator, or restores them.
    pub(crate) fn set_clients_cut_off(&mut self, are_cut_off: bool) {
        self.are_clients_cut_off = are_cut_off;
    }

    /// Delays every batch in one direction of a link.
    pub fn slow_down(&mut self, from: Site, to: Site, delay: Duration) {
        self.slow.insert((from, to), delay);
    }

    /// Lets one direction of a link half work.
    pub fn impair(&mut self, from: Site, to: Site, flaw: Flaw) {
        self.flaws.set(from, to, Some(flaw));
    }

    /// Restores one direction of a link.
    pub fn mend(&mut self, from: Site, to: Site) {
        self.cuts.remove(&(from, to));
        self.flaws.set(from, to, None);
    }

    /// Returns whether no message gets from one site to another.
    #[must_use]
    pub fn is_cut(&self, from: Site, to: Site) -> bool {
        self.cuts.contains(&(from, to))
            || (self.are_clients_cut_off
                && ![from, to].iter().all(|it| matches!(it, Site::Host(_) | Site::Operator)))
    }

    /// Decides the delivery of a small batch that is sent now.
    pub fn send(&mut self, now: Moment, from: Site, to: Site, lane: Lane) -> Delivery {
        self.send_bytes(now, (from, to, lane), 0)
    }

    pub(super) fn send_bytes(
        &mut self,
        now: Moment,
        (from, to, lane): (Site, Site, Lane),
        bytes: u64,
    ) -> Delivery {
        if self.is_cut(from, to) {
            return Delivery::Cut;
        }
        let now = match self.flaws.departure(now, (from, to, lane), bytes) {
            Ok(departure) => departure,
            Err(loss) => return loss,
        };
        if !self.is_calm && self.rng.happens(self.rates.loss_permille) {
            return Delivery::Lost;
        }
        let mut arrivals = vec![self.arrival(now, from, to, lane)];
        if !self.is_calm && self.rng.happens(self.rates.repeat_permille) {
            arrivals.push(arrivals[0] + self.rng.skewed(self.rates.delay_min, Duration::from_millis(500)));
        }
        Delivery::Arrives(arrivals)
    }

    fn arrival(&mut self, now: Moment, from: Site, to: Site, lane: Lane) -> Moment {
        let is_stalled =
            !self.is_calm && lane != Lane::Liveness && self.rng.happens(self.rates.stall_permille);
        let delay_max = if is_stalled { STALL_MAX } else { self.rates.delay_max };
        let added = self.slow.get(&(from, to)).copied().unwrap_or_default();
        let drawn = now + added + self.rng.skewed(self.rates.delay_min, delay_max);
        if !self.is_calm && self.rng.happens(self.rates.overtake_permille) {
            return drawn;
        }
        let last = self.last_arrivals.entry((from, to, lane)).or_default();
        *last = drawn.max(Moment(last.0 + 1));
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Site = Site::Host(HostId(1));
    const TWO: Site = Site::Host(HostId(2));

    fn network(loss_permille: u64, repeat_permille: u64, overtake_permille: u64) -> Network {
        let (delay_min, delay_max) = (Duration::from_micros(50), Duration::from_millis(5));
        let rates =
            Rates { loss_permille, repeat_permille, overtake_permille, delay_min, delay_max, ..Rates::GOOD };
        Network::new(Rng::new(1, "network"), rates)
    }

    fn arrivals(network: &mut Network, count: u64) -> Vec<Delivery> {
        (0..count).map(|at| network.send(Moment(at * 1_000), ONE, TWO, Lane::Append)).collect()
    }

    fn first(delivery: &Delivery) -> Moment {
        match delivery {
            Delivery::Arrives(moments) => moments[0],
            Delivery::Lost | Delivery::Blocks { .. } | Delivery::Cut => panic!("the message was to arrive"),
        }
    }

    #[test]
    fn a_lane_keeps_its_order_unless_overtaking_is_drawn() {
        let kept = arrivals(&mut network(0, 0, 0), 200);
        assert!(kept.windows(2).all(|pair| first(&pair[0]) < first(&pair[1])));
        let overtaken = arrivals(&mut network(0, 0, 500), 200);
        assert!(overtaken.windows(2).any(|pair| first(&pair[0]) > first(&pair[1])));
    }

    #[test]
    fn a_lane_that_stalls_keeps_its_order_and_delays_no_other_lane() {
        let mut network = network(0, 0, 0);
        network.set_rates(Rates { stall_permille: 20, ..network.rates.clone() });
        let sent_at = |at: u64| Moment(at * 1_000);
        let mut longest = |lane| {
            let deliveries: Vec<_> = (0..500).map(|at| network.send(sent_at(at), ONE, TWO, lane)).collect();
            assert!(deliveries.windows(2).all(|pair| first(&pair[0]) < first(&pair[1])));
            let waits = (0..).zip(&deliveries).map(|(at, delivery)| first(delivery).since(sent_at(at)));
            waits.max().expect("some were sent")
        };
        assert!(longest(Lane::Append) > Duration::from_millis(50));
        assert!(longest(Lane::Liveness) <= Duration::from_millis(6));
    }

    #[test]
    fn loss_and_repetition_happen_until_the_network_is_calm() {
        let mut network = network(300, 300, 300);
        let deliveries = arrivals(&mut network, 200);
        assert!(deliveries.contains(&Delivery::Lost));
        assert!(
            deliveries
                .iter()
                .any(|delivery| matches!(delivery, Delivery::Arrives(moments) if moments.len() == 2))
        );
        network.calm();
        let deliveries = arrivals(&mut network, 200);
        assert!(
            deliveries
                .iter()
                .all(|delivery| matches!(delivery, Delivery::Arrives(moments) if moments.len() == 1))
        );
    }

    #[test]
    fn a_lane_behind_a_large_batch_reconnects_and_carries_small_ones() {
        let mut network = network(0, 0, 0);
        network.impair(ONE, TWO, Flaw::DropsLarge(100));
        let mut send = |at, lane, bytes| network.send_bytes(at, (ONE, TWO, lane), bytes);
        let Delivery::Blocks { until } = send(Moment::ZERO, Lane::Append, 101) else {
            panic!("it is too large")
        };
        assert_eq!(send(Moment(1), Lane::Append, 1), Delivery::Lost);
        assert!(matches!(send(Moment(1), Lane::Liveness, 1), Delivery::Arrives(_)));
        assert_eq!(send(until, Lane::Append, 101), Delivery::Lost);
        let open = until + Duration::from_millis(100);
        assert!(matches!(send(open, Lane::Append, 100), Delivery::Arrives(_)));
        assert!(matches!(send(open, Lane::Append, 101), Delivery::Blocks { .. }));
    }

    #[test]
    fn a_cut_has_a_direction() {
        let mut network = network(0, 0, 0);
        network.cut(ONE, TWO);
        assert_eq!(network.send(Moment::ZERO, ONE, TWO, Lane::Liveness), Delivery::Cut);
        assert!(matches!(network.send(Moment::ZERO, TWO, ONE, Lane::Liveness), Delivery::Arrives(_)));
        network.mend(ONE, TWO);
        assert!(matches!(network.send(Moment::ZERO, ONE, TWO, Lane::Liveness), Delivery::Arrives(_)));
    }
}
