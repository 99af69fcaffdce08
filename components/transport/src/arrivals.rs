//! The progress of a lane within a large frame. Only the receiver sees it, because the network may hold megabytes that the sender's
//! socket has passed on. So the receiver repeats its last acknowledgement while bytes arrive.

use net::Meter;
use tokio::time::{Interval, MissedTickBehavior, interval};
use types::size::PROGRESS_BYTES_MIN;

use crate::limits::PROGRESS_INTERVAL;

/// The bytes that arrive on a lane's connection.
pub(crate) struct Arrivals {
    meter: Meter,
    looks: Interval,
    known_bytes: u64,
}

impl Arrivals {
    pub(crate) fn new(meter: Meter) -> Arrivals {
        let mut looks = interval(PROGRESS_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arrivals { meter, looks, known_bytes: 0 }
    }

    /// Waits until more data has arrived. It is safe to cancel.
    pub(crate) async fn progress(&mut self) {
        loop {
            self.looks.tick().await;
            let bytes = self.meter.received_bytes();
            if bytes - self.known_bytes >= PROGRESS_BYTES_MIN {
                self.known_bytes = bytes;
                return;
            }
        }
    }
}
