//! Scans that a store refuses, and that its process answers all the same, as the server does. [`PastScan`] decides.

use store::{
    ReadRequest, RequestContext,
    past_scan::{self, Action, PastScan},
};
use types::{Answer, Scan};

use super::{
    AnswerBody, CallId, HostId, World,
    agenda::{Event, HostEvent},
};

/// A client's scan at a process.
pub(super) enum OpenScan {
    /// The store has the scan as the client sent it.
    Asked(RequestContext, Scan),
    /// The store has refused that, and the process reads the regions that hold the keys now.
    Followed(PastScan),
}

impl World {
    /// Takes a store's answer to a call. Returns it, unless it is a step of a scan that goes on.
    pub(super) fn follow_scan(&mut self, id: HostId, call: CallId, body: AnswerBody) -> Option<AnswerBody> {
        let process = self.hosts[id.0].process.as_mut()?;
        let AnswerBody::Read(result) = body else { return Some(body) };
        let (past, event) = match (process.scans.remove(&call), result) {
            (Some(OpenScan::Followed(past)), result) => (past, past_scan::Event::Read(result)),
            (Some(OpenScan::Asked(context, scan)), Err(refusal)) => {
                match PastScan::new(process.store.now().monotonic, &context, scan, refusal) {
                    Ok(past) => (past, past_scan::Event::Waited),
                    Err(refusal) => return Some(AnswerBody::Read(Err(refusal))),
                }
            }
            (Some(OpenScan::Asked(..)) | None, result) => return Some(AnswerBody::Read(result)),
        };
        process.scans.insert(call, OpenScan::Followed(past));
        let generation = self.hosts[id.0].generation;
        self.agenda
            .add(self.now, Event::Host(id, HostEvent::Scan { generation, call, event: Box::new(event) }));
        None
    }

    /// Carries out the next actions of a scan.
    pub(super) fn step_scan(&mut self, id: HostId, generation: u64, call: CallId, event: past_scan::Event) {
        let Some(process) = self.hosts[id.0].process_of(generation) else { return };
        let Some(OpenScan::Followed(past)) = process.scans.get_mut(&call) else { return };
        let (store, answers) = (&process.store, &process.answers);
        let responder = || answers.responder::<Answer>(call, AnswerBody::Read);
        match past.on(store.now().monotonic, event) {
            Action::Look => {
                let event = past_scan::Event::Looked(past.look(store));
                self.step_scan(id, generation, call, event);
            }
            Action::Read(region, part) => store.read(vec![ReadRequest::of_part(&region, part, responder())]),
            Action::Wait(pause) => {
                let event = Box::new(past_scan::Event::Waited);
                self.agenda
                    .add(self.now + pause, Event::Host(id, HostEvent::Scan { generation, call, event }));
            }
            Action::Finish(result) => {
                process.scans.remove(&call);
                self.counters.past_scans += u64::from(result.is_ok());
                responder().reply(result);
            }
        }
    }
}
