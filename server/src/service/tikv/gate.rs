//! The checks of a data request that need no store. They make it a proposal or a read.

use std::time::Duration;

use bytes::Bytes;
use kv::command::{Invalid, KEY_BYTES_MAX};
use proto::{
    convert::{self, ApiVersion},
    key_codec::{PREFIX_BYTES, decode_answer, encode_command, encode_query},
    kvrpcpb,
};
use store::RequestContext;
use tonic::Status;
use types::{
    Answer, ClusterId, Command, KeyMode, Outcome, Query, RegionId, ReplicaRead, Request, Token,
    txn::TxnCommand,
};

use crate::service::tikv::{client_kind::ClientKind, region_error::Refusal};
use crate::stats::refusals;

/// The properties of the cluster and of the call against which requests are checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gate {
    pub(crate) cluster_id: ClusterId,
    pub(crate) key_mode: KeyMode,
    pub(crate) client: ClientKind,
    /// The timeout of the client's call, if it names one. A request may name a shorter one.
    pub(crate) timeout: Option<Duration>,
    /// True if the client's connection has only a few requests pending.
    pub(crate) is_light: bool,
}

impl Gate {
    /// Converts a write for the store. `command` gets the holder of the write's session, if it has one.
    pub(crate) fn write(
        self,
        context: Option<kvrpcpb::Context>,
        command: impl FnOnce(Option<u32>) -> Result<Command, String>,
    ) -> Result<(RequestContext, Request), Refusal> {
        let context = self.context(context)?;
        let mut command = command(context.session.map(|stamp| stamp.holder)).map_err(Refusal::text)?;
        let is_txn = command.txn().is_some();
        self.check_kind(is_txn).map_err(Refusal::text)?;
        command.change_keys(|key| self.check_length(key, is_txn), |_| {})?;
        let command = encode_command(command, self.key_mode).map_err(Refusal::text)?;
        // Only the leader writes.
        let store_context = RequestContext { replica_read: None, ..self.store_context(&context) };
        Ok((store_context, Request { session: context.session, owner: context.owner, command }))
    }

    /// Converts a read for the store.
    pub(crate) fn read(
        self,
        context: Option<kvrpcpb::Context>,
        query: impl FnOnce() -> Result<Query, String>,
    ) -> Result<(RequestContext, Query), Refusal> {
        // Asking for fewer pairs helps against none of these refusals.
        self.check_read(context, query).map_err(|refusal| match refusal {
            Refusal::Text(text) if self.client == ClientKind::Sheaf => Refusal::Final(text),
            Refusal::Region(_) | Refusal::Text(_) | Refusal::Final(_) => refusal,
        })
    }

    fn check_read(
        self,
        mut context: Option<kvrpcpb::Context>,
        query: impl FnOnce() -> Result<Query, String>,
    ) -> Result<(RequestContext, Query), Refusal> {
        let query = query();
        // Its timestamp decides what a transaction's stale read returns, so any replica serves it as a replica read.
        if let Some(context) = &mut context
            && query.as_ref().is_ok_and(|query| query.txn().is_some())
        {
            context.replica_read |= std::mem::take(&mut context.stale_read);
        }
        let context = self.context(context)?;
        let query = query.map_err(Refusal::text)?;
        self.check_kind(query.txn().is_some()).map_err(Refusal::text)?;
        let query = encode_query(query, self.key_mode).map_err(Refusal::text)?;
        Ok((self.store_context(&context), query))
    }

    /// Returns the function that puts this cluster's id on the token of an answer, or drops a token that is not wanted.
    pub(crate) fn signer(self, is_wanted: bool) -> impl Fn(Option<Token>) -> Option<Token> {
        let cluster_id = self.cluster_id;
        move |token| token.filter(|_| is_wanted).map(|token| Token { cluster_id, ..token })
    }

    /// Returns the function that tells whether the result of a write must fail its call.
    ///
    /// Stock clients take every region error for "not committed". Only a failed call tells them that the outcome is unknown.
    pub(crate) fn failure_of(
        self,
        command: &Command,
    ) -> impl Fn(&store::Result<Outcome>) -> Option<Status> + use<> {
        let may_fail = self.client != ClientKind::Sheaf && command.txn().is_some_and(TxnCommand::may_commit);
        move |result| match result {
            Err(error @ store::Error::Undetermined(_)) if may_fail => {
                refusals::count_error(error, 1);
                Some(Status::unavailable(format!("a transaction may be committed: {error}")))
            }
            Ok(_) | Err(_) => None,
        }
    }

    /// Converts the keys of an answer to the client's form.
    pub(crate) fn answer(self, answer: Answer) -> Answer {
        match self.key_mode {
            KeyMode::Raw => answer,
            KeyMode::Txn | KeyMode::Keyspaces => decode_answer(answer),
        }
    }

    /// Gives a refusal the form that the client acts on. Only the crate `client` asks for fewer pairs after a text.
    pub(crate) fn refusal(self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Text(text) if self.client != ClientKind::Sheaf => Refusal::Final(text),
            Refusal::Region(_) | Refusal::Text(_) | Refusal::Final(_) => refusal,
        }
    }

    /// Refuses a request that is meant for another cluster. Zero names none.
    pub(crate) fn check_cluster(self, meant: ClusterId) -> Result<(), String> {
        match [ClusterId(0), self.cluster_id].contains(&meant) {
            true => Ok(()),
            false => Err(types::OtherCluster { meant, own: self.cluster_id }.to_string()),
        }
    }

    /// Checks the region that a client names, and its right to name it.
    pub(crate) fn context(
        self,
        context: Option<kvrpcpb::Context>,
    ) -> Result<convert::RequestContext, Refusal> {
        let context =
            convert::RequestContext::try_from(context).map_err(|error| Refusal::text(error.to_string()))?;
        self.check_cluster(context.cluster_id.unwrap_or_default()).map_err(Refusal::other_cluster)?;
        let is_foreign = |token: Token| ![ClusterId(0), self.cluster_id].contains(&token.cluster_id);
        if context.is_stale_read || context.token.is_some_and(is_foreign) {
            let peer_id = context.peer.map_or(0, |peer| peer.id.0);
            return Err(Refusal::data_is_not_ready(context.region_id, peer_id));
        }
        // Clients must not see the placement group.
        if context.region_id == RegionId::PLACEMENT {
            return Err(Refusal::of(store::Error::RegionNotFound(context.region_id), context.region_id));
        }
        self.check_api_version(context.api_version)?;
        Ok(context)
    }

    /// Checks that the cluster takes transactions, or raw requests.
    pub(crate) fn check_kind(self, is_txn: bool) -> Result<(), String> {
        let text = match (self.key_mode, is_txn) {
            (KeyMode::Raw, true) => {
                "this cluster has raw keys: transactions need a cluster that `sheaf init --keys txn` or `--keys keyspaces` has initialised"
            }
            (KeyMode::Txn, false) => {
                "this cluster is for transactions, and takes no raw requests: use a transactional client"
            }
            (KeyMode::Raw, false) | (KeyMode::Txn, true) | (KeyMode::Keyspaces, _) => return Ok(()),
        };
        Err(text.to_owned())
    }

    /// Checks the length that a key has for its user: without its keyspace, and before it is encoded.
    fn check_length(self, key: &Bytes, is_txn: bool) -> Result<(), Refusal> {
        let size_bytes = match self.key_mode {
            KeyMode::Raw | KeyMode::Txn => key.len(),
            KeyMode::Keyspaces => key.len().saturating_sub(PREFIX_BYTES),
        };
        if size_bytes > KEY_BYTES_MAX {
            // Applications search the text of a transaction's error for this word.
            let word = if is_txn { "KeyTooLarge: " } else { "" };
            return Err(Refusal::text(format!("{word}{}", Invalid::KeyTooLong { size_bytes })));
        }
        Ok(())
    }

    fn check_api_version(self, version: ApiVersion) -> Result<(), Refusal> {
        match (self.key_mode, version) {
            (KeyMode::Raw | KeyMode::Txn, ApiVersion::V1 | ApiVersion::V1Ttl)
            | (KeyMode::Keyspaces, ApiVersion::V2) => Ok(()),
            (KeyMode::Raw, ApiVersion::V2) => {
                Err(Refusal::text("this cluster has raw keys (API V1): connect without a keyspace"))
            }
            (KeyMode::Keyspaces, ApiVersion::V1 | ApiVersion::V1Ttl) => {
                Err(Refusal::text("this cluster has keyspaces (API V2): connect with one, such as DEFAULT"))
            }
            (KeyMode::Txn, ApiVersion::V2) => {
                Err(Refusal::text("this cluster has no keyspaces (API V1): connect without one"))
            }
        }
    }

    pub(super) fn store_context(self, context: &convert::RequestContext) -> RequestContext {
        RequestContext {
            region_id: context.region_id,
            peer: context.peer.map(|peer| (peer.id, peer.store_id)),
            epoch: Some(context.epoch),
            term: context.term,
            replica_read: context
                .is_replica_read
                .then_some(ReplicaRead { token: context.token, staleness_max: context.staleness_max }),
            timeout: [self.timeout, context.timeout].into_iter().flatten().min(),
            wants_token: context.token.is_some(),
            is_light: self.is_light,
            can_page: self.client == ClientKind::Sheaf,
            is_load: context.is_load,
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::metapb;
    use types::{Index, Term};

    use super::*;

    fn context() -> kvrpcpb::Context {
        kvrpcpb::Context {
            region_id: 2,
            region_epoch: Some(metapb::RegionEpoch { conf_ver: 1, version: 1 }),
            ..kvrpcpb::Context::default()
        }
    }

    fn read(key_mode: KeyMode, context: kvrpcpb::Context) -> Result<(RequestContext, Query), Refusal> {
        let gate = Gate {
            cluster_id: ClusterId(7),
            key_mode,
            client: ClientKind::Stock,
            timeout: Some(Duration::from_millis(50)),
            is_light: false,
        };
        let query = Query::Get { key: Bytes::from_static(b"r\0\0\x01k") };
        gate.read(Some(context), || Ok(query))
    }

    #[test]
    fn requests_for_another_cluster_or_form_of_keys_are_refused() {
        assert!(read(KeyMode::Raw, context()).is_ok());
        assert!(read(KeyMode::Raw, kvrpcpb::Context { cluster_id: 7, ..context() }).is_ok());
        assert!(read(KeyMode::Raw, kvrpcpb::Context { cluster_id: 8, ..context() }).is_err());
        assert!(read(KeyMode::Raw, kvrpcpb::Context { api_version: 2, ..context() }).is_err());
        assert!(read(KeyMode::Keyspaces, context()).is_err());
        assert!(read(KeyMode::Keyspaces, kvrpcpb::Context { api_version: 2, ..context() }).is_ok());
    }

    #[test]
    fn a_raw_stale_read_is_told_that_there_is_no_data_for_it() {
        let refusal =
            read(KeyMode::Raw, kvrpcpb::Context { stale_read: true, ..context() }).expect_err("refused");
        assert!(refusal.into_region_error().data_is_not_ready.is_some());
    }

    #[test]
    fn there_is_no_data_for_a_token_of_another_cluster() {
        let sheaf_token = Some(Box::new(kvrpcpb::SheafToken { cluster_id: 4_711, ..Default::default() }));
        let refusal = read(KeyMode::Raw, kvrpcpb::Context { sheaf_token, ..context() }).expect_err("refused");
        assert!(refusal.into_region_error().data_is_not_ready.is_some());
    }

    #[test]
    fn the_placement_group_is_not_there_for_clients() {
        let refusal =
            read(KeyMode::Raw, kvrpcpb::Context { region_id: 1, ..context() }).expect_err("refused");
        assert!(refusal.into_region_error().region_not_found.is_some());
    }

    #[test]
    fn a_client_waits_for_the_shorter_of_the_times_that_its_call_and_its_request_name() {
        for (max_execution_duration_ms, timeout_ms) in [(0, 50), (20, 20), (80, 50)] {
            let context = kvrpcpb::Context { max_execution_duration_ms, ..context() };
            let (context, _) = read(KeyMode::Raw, context).expect("taken");
            assert_eq!(context.timeout, Some(Duration::from_millis(timeout_ms)));
        }
    }

    #[test]
    fn a_replica_read_is_passed_on_with_its_demands() {
        let asked = |context| read(KeyMode::Raw, context).expect("taken").0.replica_read;
        let replica_read = kvrpcpb::Context { replica_read: true, ..context() };
        assert_eq!(asked(replica_read.clone()), Some(ReplicaRead::default()));
        let token = Some(Box::new(kvrpcpb::SheafToken {
            region_id: 2,
            version: 1,
            index: 9,
            term: 3,
            cluster_id: 0,
        }));
        let demanding = kvrpcpb::Context { sheaf_token: token, sheaf_staleness_max_ms: 5, ..replica_read };
        let token =
            Token { region_id: RegionId(2), version: 1, index: Index(9), term: Term(3), ..Token::default() };
        let staleness_max = Some(Duration::from_millis(5));
        assert_eq!(asked(demanding.clone()), Some(ReplicaRead { token: Some(token), staleness_max }));
        // Without the flag only the leader answers, and its answers include every token.
        assert_eq!(asked(kvrpcpb::Context { replica_read: false, ..demanding }), None);
    }
}
