//! The two calls of etcd that client-go makes to PD. Without an answer about the safe point, all its reads fail after 99 seconds.

use std::sync::Arc;

use proto::{etcdserverpb as wire, meta_storagepb::KeyValue};
use tonic::{Request, Response, Status};

use super::convert::member;
use crate::{service::status::Reply, state::State};

/// The key of the safe point. A keyspace puts a prefix before it.
const SAFE_POINT_KEY: &[u8] = b"/tidb/store/gcworker/saved_safe_point";

pub(crate) struct Etcd(pub(crate) Arc<State>);

impl Etcd {
    fn header(&self) -> Result<Option<wire::ResponseHeader>, Status> {
        Ok(Some(wire::ResponseHeader { cluster_id: self.0.started()?.ident.cluster_id.0, revision: 1 }))
    }
}

#[tonic::async_trait]
impl wire::kv_server::Kv for Etcd {
    async fn range(&self, request: Request<wire::RangeRequest>) -> Reply<wire::RangeResponse> {
        let wire::RangeRequest { key, range_end, revision } = request.into_inner();
        // An empty answer would tell a program that was written for etcd that its keys do not exist.
        if !key.ends_with(SAFE_POINT_KEY) || !range_end.is_empty() || revision > 0 {
            return Err(Status::unimplemented(
                "/etcdserverpb.KV/Range: Sheaf does not support etcd's API, except for the present safe point of transactions: \
                 read keys with a client of TiKV",
            ));
        }
        let value = self.0.access.settings.borrow().safe_points.txn.to_string().into();
        let kvs = vec![KeyValue { key, value, ..KeyValue::default() }];
        Ok(Response::new(wire::RangeResponse { header: self.header()?, count: 1, kvs }))
    }
}

#[tonic::async_trait]
impl wire::cluster_server::Cluster for Etcd {
    async fn member_list(&self, _: Request<wire::MemberListRequest>) -> Reply<wire::MemberListResponse> {
        // A client replaces its addresses with these, and never recovers from an empty list.
        let ident = &self.0.started()?.ident;
        let others =
            self.0.book.records().into_iter().filter(|it| it.id != ident.store_id && !it.address.is_empty());
        let records = others.chain([self.0.record(ident.store_id, ident.incarnation, 0)]);
        let members = records.map(|record| member(&record, &self.0.credentials));
        let members =
            members.map(|it| wire::Member { id: it.member_id, name: it.name, client_ur_ls: it.client_urls });
        Ok(Response::new(wire::MemberListResponse { header: self.header()?, members: members.collect() }))
    }
}
