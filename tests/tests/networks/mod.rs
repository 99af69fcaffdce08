//! Real stores on networks that half work, and at addresses that change hands.

mod commands;
mod identity;
mod links;
mod names;
mod quorums;
mod slow_move;
mod witnesses;

use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const REFUSED: i32 = 5;
