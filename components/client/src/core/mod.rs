//! Routing and retries, without I/O.
//!
//! An [`Operation`] is one request of the application. It takes [`Event`]s and returns [`Action`]s, and uses the
//! [`RegionCache`] that all operations of a client share. [`Work`] is the content of the request, and a [`Call`] is the
//! part of it for one region.

mod cache;
mod call;
mod gather;
mod operation;
mod replicas;
mod retry;
mod seen;
mod session;
mod work;

pub use cache::{RegionCache, Route};
pub use call::{Call, CallError, RegionError, Reply};
pub use operation::{Action, Event, Operation, PartId};
pub use replicas::{Attempt, ReadFrom, SessionCalls, SessionOptions};
pub use retry::RetryPolicy;
pub use session::Sessions;
pub use work::{Body, Position, Work};
