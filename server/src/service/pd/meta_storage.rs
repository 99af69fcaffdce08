//! The cluster metadata that newer clients read at their start. There is none, and they accept that.

use std::sync::Arc;

use proto::meta_storagepb::{GetRequest, GetResponse, ResponseHeader, meta_storage_server};
use tonic::{Request, Response};

use crate::{service::status::Reply, state::State};

pub(crate) struct MetaStorage {
    state: Arc<State>,
}

impl MetaStorage {
    pub(crate) fn new(state: Arc<State>) -> MetaStorage {
        MetaStorage { state }
    }
}

#[tonic::async_trait]
impl meta_storage_server::MetaStorage for MetaStorage {
    async fn get(&self, _: Request<GetRequest>) -> Reply<GetResponse> {
        let running = self.state.started()?;
        let header = ResponseHeader { cluster_id: running.ident.cluster_id.0, revision: 1 };
        Ok(Response::new(GetResponse { header: Some(header), ..GetResponse::default() }))
    }
}
