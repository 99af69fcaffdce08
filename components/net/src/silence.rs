//! The end of a connection on which nothing arrives. A ping may wait behind data that moves, so its own timeout cannot decide that.

use std::{
    io,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Interval, MissedTickBehavior, interval};

/// The looks within one timeout. A pause of this process costs only one of them, and so is no silence of the other side.
const LOOK_COUNT: u32 = 4;

pub(crate) struct Silence {
    looks: Interval,
    received_bytes: u64,
    silent_count: u32,
}

impl Silence {
    pub(crate) fn new(timeout: Duration) -> Silence {
        let mut looks = interval(timeout / LOOK_COUNT);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        looks.reset();
        Silence { looks, received_bytes: 0, silent_count: 0 }
    }

    /// Returns an error once the number of received bytes has stood still for the timeout.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, received_bytes: u64) -> Poll<io::Error> {
        while self.silent_count < LOOK_COUNT {
            ready!(self.looks.poll_tick(cx));
            self.silent_count = if received_bytes == self.received_bytes { self.silent_count + 1 } else { 0 };
            self.received_bytes = received_bytes;
        }
        Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "the other side is unresponsive"))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, duplex},
        time::{Instant, sleep},
    };

    use super::*;
    use crate::Meter;

    #[tokio::test(start_paused = true)]
    async fn only_silence_ends_a_read_or_a_write() {
        let (began, second, (near, mut far)) = (Instant::now(), Duration::from_secs(1), duplex(1));
        let mut near = Meter::default().attach(Box::new(near), Some(4 * second));
        let trickle = async {
            for _ in 0..3 {
                sleep(second * 7 / 2).await;
                far.write_u8(0).await.unwrap();
            }
        };
        let (read, ()) = tokio::join!(near.read_u32(), trickle);
        assert_eq!((read.unwrap_err().kind(), began.elapsed()), (io::ErrorKind::TimedOut, 15 * second));
        assert_eq!(near.write_u32(0).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
