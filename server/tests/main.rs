#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: sockets and real time")]
//! The tests of the server's lanes, and of its log engine under the simulator.

mod lanes;
mod zeros;
