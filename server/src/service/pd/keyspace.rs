//! The keyspace service. It answers from the store's copy of the settings.

use std::{sync::Arc, time::Duration};

use proto::{
    keyspacepb::{
        GetAllKeyspacesRequest, GetAllKeyspacesResponse, KeyspaceMeta, KeyspaceState, LoadKeyspaceRequest,
        LoadKeyspaceResponse, keyspace_server,
    },
    pdpb::{Error, ErrorType},
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use types::{ClusterSettings, KeyMode};

use crate::{
    service::pd::{check_cluster, convert::header},
    service::status::Reply,
    state::State,
};

/// The wait for an unknown name. A store hears of a new keyspace within a second, and clients wait for two.
const NAME_WAIT: Duration = Duration::from_millis(1_500);

pub(crate) struct Keyspace {
    state: Arc<State>,
}

impl Keyspace {
    pub(crate) fn new(state: Arc<State>) -> Keyspace {
        Keyspace { state }
    }

    async fn find(&self, name: &str) -> Option<types::Keyspace> {
        let find = |settings: &ClusterSettings| {
            settings.keyspaces_of(KeyMode::Keyspaces).find(|known| known.name == name)
        };
        let mut settings = self.state.access.settings.subscribe();
        find(&*timeout(NAME_WAIT, settings.wait_for(|settings| find(settings).is_some())).await.ok()?.ok()?)
    }
}

#[tonic::async_trait]
impl keyspace_server::Keyspace for Keyspace {
    async fn load_keyspace(&self, request: Request<LoadKeyspaceRequest>) -> Reply<LoadKeyspaceResponse> {
        let running = self.state.started()?;
        let request = request.into_inner();
        check_cluster(running, request.header.as_ref())?;
        let mut header = header(running.ident.cluster_id);
        let found = match running.key_mode {
            KeyMode::Keyspaces => self.find(&request.name).await.ok_or_else(|| {
                let text = format!("keyspace {:?} does not exist: see `sheaf keyspace list`", request.name);
                (ErrorType::EntryNotFound, text)
            }),
            KeyMode::Raw | KeyMode::Txn => Err((
                ErrorType::Unknown,
                "this cluster has no keyspaces (API V1): connect without one".to_owned(),
            )),
        };
        let keyspace = match found {
            Ok(keyspace) => Some(meta_of(keyspace)),
            Err((kind, message)) => {
                header.error = Some(Error { r#type: kind.into(), message });
                None
            }
        };
        Ok(Response::new(LoadKeyspaceResponse { header: Some(header), keyspace }))
    }

    async fn get_all_keyspaces(
        &self,
        request: Request<GetAllKeyspacesRequest>,
    ) -> Reply<GetAllKeyspacesResponse> {
        let running = self.state.started()?;
        let request = request.into_inner();
        check_cluster(running, request.header.as_ref())?;
        // A store that has just joined would list only `DEFAULT`.
        let mut updates = self.state.access.settings.subscribe();
        let is_own = |settings: &ClusterSettings| settings.cluster_id == running.ident.cluster_id;
        if timeout(NAME_WAIT, updates.wait_for(is_own)).await.is_err() {
            return Err(Status::unavailable("the store is starting, and does not know the keyspaces yet"));
        }
        let (settings, limit) =
            (self.state.access.settings.borrow(), if request.limit == 0 { u32::MAX } else { request.limit });
        let wanted =
            settings.keyspaces_of(running.key_mode).filter(|keyspace| keyspace.id >= request.start_id);
        let keyspaces = wanted.take(limit as usize).map(meta_of).collect();
        Ok(Response::new(GetAllKeyspacesResponse {
            header: Some(header(running.ident.cluster_id)),
            keyspaces,
        }))
    }
}

fn meta_of(types::Keyspace { id, name }: types::Keyspace) -> KeyspaceMeta {
    KeyspaceMeta { id, name, state: KeyspaceState::Enabled.into(), ..KeyspaceMeta::default() }
}
