//! Conversions of the messages of read barriers.

use proto::{convert::Result, raft as wire};
use store::{BarrierId, BarrierMessage, BarrierRequest, BarrierResponse};
use types::{Index, RegionId, txn::Timestamp};
use wire::store_message::Message as Body;

use super::{non_zero, required};

pub(super) fn encode(message: BarrierMessage) -> Body {
    match message {
        BarrierMessage::Request(BarrierRequest { id, version, ts }) => {
            Body::BarrierRequest(wire::BarrierRequest { id: Some(encode_id(id)), version, ts: ts.0 })
        }
        BarrierMessage::Response(BarrierResponse { id, index }) => {
            Body::BarrierResponse(wire::BarrierResponse {
                id: Some(encode_id(id)),
                index: index.unwrap_or_default().0,
            })
        }
    }
}

pub(super) fn decode_request(request: wire::BarrierRequest) -> Result<BarrierMessage> {
    let id = decode_id(required(request.id, "BarrierRequest", "id")?)?;
    Ok(BarrierMessage::Request(BarrierRequest { id, version: request.version, ts: Timestamp(request.ts) }))
}

pub(super) fn decode_response(response: wire::BarrierResponse) -> Result<BarrierMessage> {
    let id = decode_id(required(response.id, "BarrierResponse", "id")?)?;
    let index = (response.index != 0).then_some(Index(response.index));
    Ok(BarrierMessage::Response(BarrierResponse { id, index }))
}

fn encode_id(id: BarrierId) -> wire::BarrierId {
    wire::BarrierId { region_id: id.region_id.0, run: id.run, number: id.number }
}

fn decode_id(id: wire::BarrierId) -> Result<BarrierId> {
    let region_id = RegionId(non_zero(id.region_id, "BarrierId", "region_id")?);
    Ok(BarrierId { run: id.run, number: id.number, region_id })
}

#[cfg(test)]
mod tests {
    use store::StoreMessage;

    use super::*;
    use crate::codec;

    #[test]
    fn every_message_comes_back_as_it_was() {
        let id = BarrierId { run: 1, number: 2, region_id: RegionId(3) };
        let messages = [
            BarrierMessage::Request(BarrierRequest { id, version: 4, ts: Timestamp(5) }),
            BarrierMessage::Response(BarrierResponse { id, index: Some(Index(6)) }),
            BarrierMessage::Response(BarrierResponse { id, index: None }),
        ];
        for message in messages.map(StoreMessage::Barrier) {
            assert_eq!(codec::encode(message.clone()).and_then(codec::decode).ok(), Some(message));
        }
    }
}
