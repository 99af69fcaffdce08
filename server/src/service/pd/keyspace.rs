//! The keyspace service. A cluster whose keys have keyspaces has one, `DEFAULT`.

use std::sync::Arc;

use proto::{
    keyspacepb::{
        GetAllKeyspacesRequest, GetAllKeyspacesResponse, KeyspaceMeta, KeyspaceState, LoadKeyspaceRequest,
        LoadKeyspaceResponse, keyspace_server,
    },
    pdpb::{Error, ErrorType},
};
use tonic::{Request, Response, Status};
use types::KeyMode;

use crate::{
    service::pd::{check_cluster, convert::header},
    state::State,
};

/// The name of the only keyspace.
const DEFAULT_NAME: &str = "DEFAULT";

pub(crate) struct Keyspace {
    state: Arc<State>,
}

impl Keyspace {
    pub(crate) fn new(state: Arc<State>) -> Keyspace {
        Keyspace { state }
    }
}

#[tonic::async_trait]
impl keyspace_server::Keyspace for Keyspace {
    async fn load_keyspace(
        &self,
        request: Request<LoadKeyspaceRequest>,
    ) -> Result<Response<LoadKeyspaceResponse>, Status> {
        let running = self.state.started()?;
        let request = request.into_inner();
        check_cluster(running, request.header.as_ref())?;
        let mut header = header(running.ident.cluster_id);
        let refusal = match running.key_mode {
            KeyMode::Keyspaces if request.name == DEFAULT_NAME => None,
            KeyMode::Keyspaces => {
                Some(format!("keyspace {:?} does not exist: only {DEFAULT_NAME:?} does", request.name))
            }
            KeyMode::Raw | KeyMode::Txn => {
                Some("this cluster has no keyspaces (API V1): connect without one".to_owned())
            }
        };
        let keyspace = match refusal {
            None => Some(default_keyspace()),
            Some(message) => {
                header.error = Some(Error { r#type: ErrorType::Unknown.into(), message });
                None
            }
        };
        Ok(Response::new(LoadKeyspaceResponse { header: Some(header), keyspace }))
    }

    async fn get_all_keyspaces(
        &self,
        request: Request<GetAllKeyspacesRequest>,
    ) -> Result<Response<GetAllKeyspacesResponse>, Status> {
        let running = self.state.started()?;
        let request = request.into_inner();
        check_cluster(running, request.header.as_ref())?;
        let all = (running.key_mode == KeyMode::Keyspaces).then(default_keyspace);
        let keyspaces = all.into_iter().filter(|keyspace| keyspace.id >= request.start_id).collect();
        Ok(Response::new(GetAllKeyspacesResponse {
            header: Some(header(running.ident.cluster_id)),
            keyspaces,
        }))
    }
}

fn default_keyspace() -> KeyspaceMeta {
    KeyspaceMeta {
        id: 0,
        name: DEFAULT_NAME.to_owned(),
        state: KeyspaceState::Enabled.into(),
        ..KeyspaceMeta::default()
    }
}
