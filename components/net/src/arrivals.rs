//! The progress of a large message. Only the receiver sees it, because the network may hold megabytes that the sender's socket has
//! passed on. So the receiver answers while bytes arrive.

use std::{
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Interval, MissedTickBehavior, interval};
use types::size::PROGRESS_BYTES_MIN;

use crate::Meter;

/// The interval at which a receiver reports progress. Lanes and clients wait four times as long.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The bytes that arrive on a connection.
pub struct Arrivals {
    meter: Meter,
    looks: Interval,
    known_bytes: u64,
}

impl Arrivals {
    #[must_use]
    pub fn new(meter: Meter) -> Arrivals {
        let mut looks = interval(PROGRESS_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arrivals { meter, looks, known_bytes: 0 }
    }

    /// Takes the bytes so far as reported.
    pub fn reset(&mut self) {
        self.known_bytes = self.meter.received_bytes();
    }

    /// Waits until more data has arrived.
    pub fn poll_progress(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.looks.poll_tick(cx));
            if self.meter.received_bytes() - self.known_bytes >= PROGRESS_BYTES_MIN {
                self.reset();
                return Poll::Ready(());
            }
        }
    }
}
