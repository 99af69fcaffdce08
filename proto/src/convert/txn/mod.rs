//! The messages of transactions: their form in a log, and in the public protocol, for both servers and clients.

mod deadlocks;
mod errors;
mod log;
mod replies;
mod requests;
mod responses;

pub use self::{
    errors::abort,
    replies::{Decoded, decode_txn_response},
    requests::{txn_query_request, txn_request},
};
