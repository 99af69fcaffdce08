//! Scans of regions as clients know them from a while ago. [`store::past_scan`] decides; here the parts are read.

use store::{
    Error, ReadRequest, RequestContext, Store,
    past_scan::{Action, Event, PastScan},
};
use tokio::time::sleep;
use types::{Answer, Region, Scan};

use super::patience::responder;

/// Answers a scan that this store has refused, if it can; else returns the refusal.
pub(super) async fn follow(
    store: &Store,
    context: &RequestContext,
    scan: Scan,
    refusal: Error,
) -> store::Result<Answer> {
    let mut past_scan = PastScan::new(store.now().monotonic, context, scan, refusal)?;
    let mut event = Event::Waited;
    loop {
        event = match past_scan.on(store.now().monotonic, event) {
            Action::Look => Event::Looked(past_scan.look(store)),
            Action::Read(region, part) => Event::Read(read(store, &region, part).await),
            Action::Wait(pause) => {
                sleep(pause).await;
                Event::Waited
            }
            Action::Finish(result) => return result,
        };
    }
}

async fn read(store: &Store, region: &Region, scan: Scan) -> store::Result<Answer> {
    let (responder, receiver) = responder();
    store.read(vec![ReadRequest::of_part(region, scan, responder)]);
    receiver.await.map_or(Err(Error::Stopping), |(result, _)| result)
}
