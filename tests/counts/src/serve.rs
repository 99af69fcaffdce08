//! The way of a `BatchCommands` message into a store, and of its answers out, with the server's conversions.

use std::{fmt::Debug, sync::Arc};

use anyhow::{Result, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use proto::{
    batch::{Answers, Requests},
    convert, key_codec, kvrpcpb,
    tikvpb::{
        BatchCommandsResponse,
        batch_commands_request::request::Cmd,
        batch_commands_response::{Response, response::Cmd as Reply},
    },
};
use store::{Proposal, ReadRequest, RequestContext, Responder, Store};
use types::{Command, KeyMode, Outcome, Request};

/// The answers that wait for a client.
#[derive(Clone, Default)]
pub(crate) struct Stream(Arc<Mutex<BatchCommandsResponse>>);

impl Stream {
    pub(crate) fn accept(&self, store: &Store, message: Bytes) -> Result<()> {
        let batch = Requests::parse(message)?;
        let (mut proposals, mut reads) =
            (Vec::with_capacity(batch.count()), Vec::with_capacity(batch.count()));
        for (id, request) in batch.decode() {
            match request?.cmd {
                Some(Cmd::RawGet(mut it)) => reads.push(ReadRequest {
                    context: store_context(&it.context.take().try_into()?),
                    query: it.try_into()?,
                    responder: self.responder(id, Reply::RawGet),
                }),
                Some(Cmd::RawPut(mut it)) => proposals.push(proposal(
                    it.context.take(),
                    it.try_into()?,
                    self.responder(id, Reply::RawPut),
                )?),
                Some(Cmd::Prewrite(mut it)) => proposals.push(proposal(
                    it.context.take(),
                    (*it).try_into()?,
                    self.responder(id, Reply::Prewrite),
                )?),
                Some(Cmd::Commit(mut it)) => proposals.push(proposal(
                    it.context.take(),
                    it.try_into()?,
                    self.responder(id, Reply::Commit),
                )?),
                other => bail!("no load sends {other:?}"),
            }
        }
        if reads.is_empty() {
            store.submit(proposals)
        } else {
            store.read(reads)
        }
        Ok(())
    }

    fn responder<T: TryInto<R, Error: Debug>, R: 'static>(
        &self,
        id: u64,
        wrap: fn(R) -> Reply,
    ) -> Responder<T> {
        let stream = self.clone();
        Responder::new(move |result: store::Result<T>| {
            let response =
                result.expect("no load overloads a store").try_into().expect("an answer fits its request");
            let mut answers = stream.0.lock();
            answers.request_ids.push(id);
            answers.responses.push(Response { cmd: Some(wrap(response)) });
        })
    }

    pub(crate) fn encode_answers(&self) -> Bytes {
        let mut message = Vec::new();
        Answers::Each(std::mem::take(&mut self.0.lock())).encode(&mut message, Vec::reserve);
        message.into()
    }
}

fn proposal(
    context: Option<kvrpcpb::Context>,
    command: Command,
    responder: Responder<Outcome>,
) -> Result<Proposal> {
    let context = convert::RequestContext::try_from(context)?;
    let key_mode = if command.txn().is_some() { KeyMode::Txn } else { KeyMode::Raw };
    let command = key_codec::encode_command(command, key_mode).map_err(anyhow::Error::msg)?;
    let request = Request { session: context.session, owner: context.owner, command };
    Ok(Proposal { context: store_context(&context), request, responder })
}

fn store_context(context: &convert::RequestContext) -> RequestContext {
    RequestContext {
        region_id: context.region_id,
        peer: context.peer.map(|peer| (peer.id, peer.store_id)),
        epoch: Some(context.epoch),
        timeout: context.timeout,
        ..RequestContext::default()
    }
}
