//! Invalid input for real stores. Each is refused with a text that says what to do, and harms nothing else.

mod clusters;
pub(crate) mod disk;
mod forged;
mod limits;
mod messages;
mod moves;
pub(crate) mod requests;
mod start;
mod twins;
