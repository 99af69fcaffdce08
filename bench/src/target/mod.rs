//! The receiver of the load.

use std::rc::Rc;

use client::{
    Client, Result,
    core::{Reply, Work},
};

pub(crate) use ctl::Etcd;

/// Something that carries out requests.
pub(crate) trait Target: 'static {
    fn execute(&self, work: Work) -> impl Future<Output = Result<Reply>>;

    /// Returns the client that knows regions and transactions, if the system has any.
    fn client(&self) -> Option<&Client> {
        None
    }
}

/// The client of a cluster.
#[derive(Clone)]
pub(crate) enum Driver {
    /// Our client, which speaks to Sheaf and to TiKV.
    Regions(Client),
    Etcd(Rc<Etcd>),
}

impl Target for Driver {
    fn client(&self) -> Option<&Client> {
        match self {
            Driver::Regions(client) => Some(client),
            Driver::Etcd(_) => None,
        }
    }

    async fn execute(&self, work: Work) -> Result<Reply> {
        match self {
            Driver::Regions(client) => client.run(work).await,
            Driver::Etcd(etcd) => Box::pin(etcd.execute(work)).await,
        }
    }
}
