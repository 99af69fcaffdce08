//! Conversions of messages about support.

use std::num::NonZeroU64;

use proto::{convert::Result, raft as wire};
use store::{
    Confirmation, Follower, Question, ReleaseStep, StoreMessage, SupportEpoch, SupportMessage, SupportRequest,
};
use types::{Instant, PeerId, RegionId, Term};
use wire::store_message::Message as Body;

use super::{ITEM_OVERHEAD_BYTES, non_zero, required};

/// Returns the approximate size of a message, without the bytes that every message counts.
pub(super) fn size_of(message: &SupportMessage) -> usize {
    match message {
        SupportMessage::Answer { .. } | SupportMessage::Question(_) | SupportMessage::Confirmation(_) => 0,
        SupportMessage::Release(_, followers) => followers.len() * 2 * ITEM_OVERHEAD_BYTES,
    }
}

pub(super) fn encode(message: SupportMessage) -> Body {
    match message {
        SupportMessage::Answer { request, epoch, held_micros } => Body::SupportAnswer(wire::SupportAnswer {
            request: Some(encode_request(request)),
            epoch: encode_epoch(epoch),
            held_micros,
        }),
        SupportMessage::Question(question) => Body::EpochQuestion(encode_question(question)),
        SupportMessage::Confirmation(Confirmation { question, epoch }) => {
            Body::EpochConfirmation(wire::EpochConfirmation {
                question: Some(encode_question(question)),
                epoch: encode_epoch(epoch),
            })
        }
        SupportMessage::Release(step, followers) => {
            let encode = |it: Follower| wire::Follower {
                region_id: it.region_id.0,
                peer_id: it.peer_id.0,
                term: it.term.0,
            };
            let list = wire::Followers { followers: followers.into_iter().map(encode).collect() };
            match step {
                ReleaseStep::Asked => Body::SupportQuestion(list),
                ReleaseStep::Granted => Body::SupportRelease(list),
                ReleaseStep::Acknowledged => Body::SupportReleased(list),
            }
        }
    }
}

pub(super) fn decode_answer(answer: wire::SupportAnswer) -> Result<StoreMessage> {
    let request = decode_request(required(answer.request, "SupportAnswer", "request")?);
    Ok(StoreMessage::Support(SupportMessage::Answer {
        request,
        epoch: decode_epoch(answer.epoch),
        held_micros: answer.held_micros,
    }))
}

pub(super) fn decode_release(step: ReleaseStep, list: wire::Followers) -> Result<StoreMessage> {
    let decode = |it: wire::Follower| {
        Ok(Follower {
            region_id: RegionId(non_zero(it.region_id, "Follower", "region_id")?),
            peer_id: PeerId(non_zero(it.peer_id, "Follower", "peer_id")?),
            term: Term(it.term),
        })
    };
    Ok(StoreMessage::Support(SupportMessage::Release(
        step,
        list.followers.into_iter().map(decode).collect::<Result<_>>()?,
    )))
}

fn encode_question(Question { run, asker, number }: Question) -> wire::EpochQuestion {
    wire::EpochQuestion { run, asker, number }
}

pub(super) fn decode_question(wire::EpochQuestion { run, asker, number }: wire::EpochQuestion) -> Question {
    Question { run, asker, number }
}

pub(super) fn decode_confirmation(answer: wire::EpochConfirmation) -> Result<StoreMessage> {
    let question = decode_question(required(answer.question, "EpochConfirmation", "question")?);
    Ok(StoreMessage::Support(SupportMessage::Confirmation(Confirmation {
        question,
        epoch: decode_epoch(answer.epoch),
    })))
}

pub(super) fn encode_request(request: SupportRequest) -> wire::SupportRequest {
    wire::SupportRequest { run: request.run, sent_at_nanos: request.sent_at.0 }
}

pub(super) fn decode_request(request: wire::SupportRequest) -> SupportRequest {
    SupportRequest { run: request.run, sent_at: Instant(request.sent_at_nanos) }
}

pub(super) fn encode_epoch(epoch: Option<SupportEpoch>) -> u64 {
    epoch.map_or(0, |epoch| epoch.0.get())
}

pub(super) fn decode_epoch(number: u64) -> Option<SupportEpoch> {
    NonZeroU64::new(number).map(SupportEpoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn every_message_comes_back_as_it_was() {
        let request = SupportRequest { run: 1, sent_at: Instant(2) };
        let follower = Follower { region_id: RegionId(3), peer_id: PeerId(4), term: Term(5) };
        let answers = [0, 6].map(|number| SupportMessage::Answer {
            request,
            epoch: decode_epoch(number),
            held_micros: 7,
        });
        let steps = [ReleaseStep::Asked, ReleaseStep::Granted, ReleaseStep::Acknowledged];
        let releases = steps.map(|step| SupportMessage::Release(step, vec![follower]));
        let question = Question { run: 8, asker: 9, number: 10 };
        let confirmation = Confirmation { question, epoch: decode_epoch(11) };
        let questions = [SupportMessage::Question(question), SupportMessage::Confirmation(confirmation)];
        for message in answers.into_iter().chain(releases).chain(questions).map(StoreMessage::Support) {
            assert_eq!(codec::encode(message.clone()).and_then(codec::decode).ok(), Some(message));
        }
    }
}
