//! The connection of a command to one store.

use net::{Credentials, Meter};
use tonic::transport::Channel;

use crate::{Code, Failure, Result};

#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    pub(crate) meter: Meter,
}

impl Connection {
    /// Prepares a connection, which its first question opens.
    pub(crate) fn new(address: &str, credentials: &Credentials) -> Result<Connection> {
        let meter = Meter::default();
        let channel = credentials.channel_metered(address, meter.clone()).map_err(|reason| {
            Failure::new(Code::Usage, reason)
                .hint("name certificates with --certs, or pass --insecure where the network is trusted")
        })?;
        Ok(Connection { address: address.to_owned(), channel, meter })
    }
}
