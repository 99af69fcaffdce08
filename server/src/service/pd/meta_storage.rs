//! The registry in which newer clients look for PD's microservices at their start. There are none, and clients accept that.

use std::sync::Arc;

use proto::meta_storagepb::{GetRequest, GetResponse, ResponseHeader, meta_storage_server};
use tonic::{Request, Response, Status};
use types::KeyRange;

use crate::{service::status::Reply, state::State};

/// The beginning of the keys of the registry.
const REGISTRY_PREFIX: &[u8] = b"/ms/";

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
    async fn get(&self, request: Request<GetRequest>) -> Reply<GetResponse> {
        let GetRequest { key, range_end, .. } = request.into_inner();
        let registry = KeyRange::with_prefix(REGISTRY_PREFIX);
        // The end `\0` means all later keys.
        let ends_within = range_end.is_empty() || (key <= range_end && range_end <= registry.end_key);
        if !registry.contains_key(&key) || !ends_within {
            return Err(Status::unimplemented(
                "/meta_storagepb.MetaStorage/Get: Sheaf does not support metadata, except for the search for microservices below /ms/",
            ));
        }
        let running = self.state.started()?;
        let header = ResponseHeader { cluster_id: running.ident.cluster_id.0, revision: 1 };
        Ok(Response::new(GetResponse { header: Some(header), ..GetResponse::default() }))
    }
}
