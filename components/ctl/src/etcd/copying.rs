//! The calls with which `key copy` and `key compare` read etcd.

use client::{Cause, Error, KeyRange, Result};
use futures::{Stream, StreamExt, stream};
use tonic::{Streaming, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use super::{
    Effect, Etcd, RANGE, bounds_of, cause_of,
    messages::{Lease, LeaseLeft, Nothing, Range, RangeAnswer, WatchAnswer, WatchRequest, WatchStart},
};

const LEASE_LEFT: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

impl Etcd {
    /// Returns the first pairs of a range at a revision. Zero is the present one, which the answer names.
    pub(crate) async fn read(&self, range: &KeyRange, limit: u32, revision: i64) -> Result<RangeAnswer> {
        let [key, end_key] = bounds_of(range.clone());
        self.call(RANGE, Effect::None, Range { key, end_key, limit: limit.into(), revision }).await
    }

    /// Returns the seconds that a lease has left; `None` if it has ended.
    pub(crate) async fn lease_left(&self, id: i64) -> Result<Option<u64>> {
        let LeaseLeft { seconds } = self.call(LEASE_LEFT, Effect::None, Lease { id }).await?;
        Ok(seconds.try_into().ok())
    }

    /// Watches the changes after a revision. For each of `questions`, etcd sends an answer without events behind the present ones.
    pub(crate) async fn watch(
        &self,
        range: &KeyRange,
        revision: i64,
        questions: impl Stream<Item = ()> + Send + 'static,
    ) -> Result<Streaming<WatchAnswer>> {
        let [key, end_key] = bounds_of(range.clone());
        let start =
            WatchRequest { start: Some(WatchStart { key, end_key, revision: revision + 1 }), progress: None };
        let progress = questions.map(|()| WatchRequest { start: None, progress: Some(Nothing {}) });
        let mut request = tonic::Request::new(stream::iter([start]).chain(progress));
        // A member that is cut off then ends the watch, and does not just fall silent.
        request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
        let at = self.current.replace((self.current.get() + 1) % self.channels.len());
        let mut grpc = Grpc::new(self.channels[at].clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Error::Failed(Cause::NotSent(error.to_string())))?;
        let answers = grpc.streaming(request, PathAndQuery::from_static(WATCH), ProstCodec::default()).await;
        answers.map(tonic::Response::into_inner).map_err(|status| Error::Failed(cause_of(&status)))
    }
}
