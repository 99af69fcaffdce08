//! Routing and retries, without I/O.
//!
//! A [`Request`] carries out what an application asks. It takes [`Event`]s and returns [`Action`]s, and uses the
//! [`RegionCache`] that all requests of a client share. [`Work`] is the content of the request, and a [`Call`] is the
//! part of it for one region. [`txn`] makes transactions of such requests.
//!
//! Requests wait together in two places: in a [`CallQueue`] for a store, and in [`Lookups`] for placement.

mod cache;
mod call;
mod gather;
mod lookups;
mod queue;
mod replicas;
mod request;
mod retry;
mod seen;
mod session;
pub mod txn;
pub(crate) mod work;

pub use cache::{RegionCache, Route};
pub use call::{Call, CallError, RegionError, Reply};
pub use lookups::{Lookups, Question};
pub use queue::{CallQueue, CallResult, CallTerms};
pub use replicas::{Attempt, ReadFrom, SessionCalls, SessionOptions};
pub use request::{Action, Event, PartId, Request};
pub use retry::RetryPolicy;
pub use session::Sessions;
pub use types::{Command, Instant, Query, ReplicaRead, SessionStamp, Token};
pub use work::{Body, Position, Work};
