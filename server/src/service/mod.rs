//! The services of the one port. They decode requests, ask the store or placement, and encode the answers.

mod admin;
mod changes;
mod deadline;
mod health;
mod limits;
mod pd;
mod status;
mod tikv;

use std::sync::Arc;

use axum::Router;
use tonic::service::Routes;
use transport::{REQUEST_BYTES_MAX, Service as TransportService};

use crate::{http, state::State};

/// Every service of the process.
pub(crate) struct Services {
    /// The service for the lanes of other stores.
    pub(crate) transport: TransportService,
}

impl Services {
    pub(crate) fn new(state: &Arc<State>) -> Services {
        let hello_state = Arc::clone(state);
        let transport = TransportService::new(Arc::new(move |other| {
            hello_state.on_hello(&other);
            hello_state.hello()
        }));
        Services { transport }
    }

    /// Returns the router for gRPC and HTTP.
    pub(crate) fn router(&self, state: &Arc<State>) -> Router {
        use proto::{
            admin::{
                admin_server::AdminServer, backup_server::BackupServer, inspect_server::InspectServer,
                journal_server::JournalServer, recovery_server::RecoveryServer,
            },
            changes::changes_server::ChangesServer,
            etcdserverpb::{cluster_server::ClusterServer, kv_server::KvServer},
            health::health_server::HealthServer,
            keyspacepb::keyspace_server::KeyspaceServer,
            meta_storagepb::meta_storage_server::MetaStorageServer,
            pdpb::pd_server::PdServer,
            tikvpb::tikv_server::TikvServer,
        };
        let state = || Arc::clone(state);
        let tikv = TikvServer::new(tikv::Tikv::new(state()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        let pd = PdServer::new(pd::Pd::new(state()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
                .register_encoded_file_descriptor_set(proto::health::FILE_DESCRIPTOR_SET)
        };
        let routes = Routes::from(http::router(state()).merge(pd::pages::router(state())))
            .add_service(tikv)
            .add_service(pd)
            .add_service(KeyspaceServer::new(pd::keyspace::Keyspace::new(state())))
            .add_service(MetaStorageServer::new(pd::meta_storage::MetaStorage::new(state())))
            .add_service(KvServer::new(pd::etcd::Etcd(state())))
            .add_service(ClusterServer::new(pd::etcd::Etcd(state())))
            .add_service(
                HealthServer::new(health::Health::new(state()))
                    .max_decoding_message_size(limits::HEALTH_BYTES_MAX),
            )
            .add_service(AdminServer::new(admin::Admin::new(state())))
            .add_service(BackupServer::new(admin::backup::Backup(state())))
            .add_service(
                ChangesServer::new(changes::Changes::new(state()))
                    .max_decoding_message_size(limits::WATCH_REQUEST_BYTES_MAX),
            )
            .add_service(
                JournalServer::new(changes::journal::Journal(state()))
                    .max_decoding_message_size(limits::JOURNAL_CALL_BYTES_MAX),
            )
            .add_service(InspectServer::new(admin::inspect::Inspect(state())))
            .add_service(
                RecoveryServer::new(admin::recovery::Recovery(state()))
                    .max_decoding_message_size(limits::SURVEY_BYTES_MAX),
            )
            .add_service(reflection().build_v1().expect("the descriptors were compiled with the program"))
            .add_service(
                reflection().build_v1alpha().expect("the descriptors were compiled with the program"),
            )
            .add_service(self.transport.clone().into_server());
        routes.into_axum_router()
    }
}
