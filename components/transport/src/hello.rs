//! The greeting with which a process learns which store listens at an address.

use net::{Certificate, Credentials, DialError};
use proto::raft::{Hello, HelloRequest, store_transport_client::StoreTransportClient};
use tokio::time::timeout;
use tonic::{Request, Status};

use crate::{limits::HELLO_TIMEOUT, link::dial};

/// The reason why there was no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum HelloError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("no answer within {HELLO_TIMEOUT:?}")]
    TimedOut,
    /// The other side refused the greeting.
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("the answer is empty")]
    Empty,
}

/// Introduces this process to the one at `address`, and returns that one's introduction and certificate.
pub async fn hello(
    credentials: &Credentials,
    address: &str,
    own: Hello,
) -> Result<(Hello, Option<Certificate>), HelloError> {
    let (channel, certificate) = dial(credentials, address, 1 << 20).await?;
    let mut client = StoreTransportClient::new(channel);
    let answer = timeout(HELLO_TIMEOUT, client.hello(Request::new(HelloRequest { hello: Some(own) })))
        .await
        .map_err(|_| HelloError::TimedOut)?
        .map_err(|status| HelloError::Refused(Box::new(status)))?;
    Ok((answer.into_inner().hello.ok_or(HelloError::Empty)?, certificate))
}
