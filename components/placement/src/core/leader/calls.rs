//! Requests of agents. The placement leader answers a question from its rows at once. A write waits for a transaction, a
//! timestamp for proof of leadership.

use types::{Region, RegionRoute, StoreId, StoreRecord, StoreStatus};

use super::{Effect, serving::Serving};
use crate::core::{
    api::{
        Error, Result, check_count,
        protocol::{Caller, Request, Response},
        request::{Call, FindRegion, LeaderAnswer, LeaderCall, LookUp, RelayedChange, RouteAnswer, ScanPage},
    },
    limits::{IDS_PER_CALL_MAX, SCAN_PAGE_REGIONS},
    state::directory::{first_page, key_bytes},
};

impl Serving {
    pub(super) fn on_request(&mut self, caller: Caller, request: Request) {
        let response = match request {
            // Any certificate of a store opens a lane, under any id that no member has.
            Request::Call(call)
                if call.is_change() && self.cluster.registry.member(caller.store_id).is_err() =>
            {
                let (change, error) = RelayedChange::refused(caller.store_id, Call::Leader(call));
                self.outbox.effects.push(Effect::Record(change));
                Err(error)
            }
            Request::Call(call) => {
                let Some(result) = self.on_call(caller, call).transpose() else { return };
                result.map(Response::Answer)
            }
            Request::Report(report) => {
                self.on_report(caller.store_id, *report).map(Box::new).map(Response::Report)
            }
        };
        self.outbox.respond(caller, response.unwrap_or_else(Response::Failed));
    }

    /// Returns the answer to a question, or `None` if the caller has to wait.
    fn on_call(&mut self, caller: Caller, call: LeaderCall) -> Result<Option<LeaderAnswer>> {
        let answer = match call {
            LeaderCall::LookUp(LookUp(FindRegion::Awaited { region_id, epoch })) => {
                return self.await_region(caller, region_id, epoch).map(|()| None);
            }
            LeaderCall::LookUp(LookUp(find)) => LeaderAnswer::LookUp(Box::new(self.look_up(&find))),
            LeaderCall::ScanPage(page) => LeaderAnswer::ScanPage(self.scan(&page)),
            LeaderCall::GetStore(args) => LeaderAnswer::GetStore(
                self.cluster.registry.find(args.store_id).map(|row| self.store_status(row)),
            ),
            LeaderCall::GetAllStores(args) => {
                let rows = self.cluster.registry.records().filter(|row| args.includes(row));
                LeaderAnswer::GetAllStores(rows.map(|row| self.store_status(row)).collect())
            }
            LeaderCall::ListOperations(args) => {
                LeaderAnswer::ListOperations(self.cluster.list_operations(args.region_id))
            }
            LeaderCall::ReportWait(args) => {
                LeaderAnswer::ReportWait(self.waits.report(self.cluster.now.monotonic, args))
            }
            LeaderCall::VerifyRegion(args) => LeaderAnswer::VerifyRegion(self.scrubber().verify(args)?),
            LeaderCall::Rehearse(args) => LeaderAnswer::Rehearse(self.rehearse(args)?),
            LeaderCall::AllocateTimestamps(args) => {
                return self.timestamps.add(caller, args.count).map(|()| None);
            }
            LeaderCall::ScatterRegions(request) => {
                self.scatters.add(self.cluster.now, caller, request.clone())?;
                self.outbox.effects.push(Effect::Record(RelayedChange::begun(caller.store_id, request)));
                self.timers.schedule_soon(self.cluster.now);
                return Ok(None);
            }
            LeaderCall::AllocateIds(args) => {
                check_count(args.count, IDS_PER_CALL_MAX, "ids")?;
                return self.enqueue(Some(caller), call).map(|()| None);
            }
            LeaderCall::ChangeSettings(ref args) => {
                self.cluster.check_settings(args)?;
                return self.enqueue(Some(caller), call).map(|()| None);
            }
            LeaderCall::RegisterStore(args)
                if args.record.id != StoreId(0) && !self.cluster.registry.may_have_lost(args.record.id) =>
            {
                let text = format!("store {} has an id and registers by its reports", args.record.id);
                return Err(Error::Invalid(text));
            }
            LeaderCall::RegisterStore(_)
            | LeaderCall::ChangeRegion(_)
            | LeaderCall::PinRegions(_)
            | LeaderCall::SetStoreState(_)
            | LeaderCall::RetireLostStore(_)
            | LeaderCall::FinalizeUpgrade(_)
            | LeaderCall::MoveSafePoints(_)
            | LeaderCall::GetRestores(_)
            | LeaderCall::CancelOperation(_) => return self.enqueue(Some(caller), call).map(|()| None),
        };
        Ok(Some(answer))
    }

    /// Returns a region as the directory has it now.
    fn look_up(&self, find: &FindRegion) -> RouteAnswer {
        let route = |region| self.route(region);
        match find {
            FindRegion::ByKey(key) => {
                RouteAnswer { route: Some(route(self.cluster.directory.find(key))), next: None }
            }
            FindRegion::BeforeKey(key) => RouteAnswer {
                route: self.cluster.directory.find_previous(key).map(route),
                next: Some(route(self.cluster.directory.find(key))),
            },
            FindRegion::ById(region_id) | FindRegion::Awaited { region_id, .. } => {
                RouteAnswer { route: self.cluster.directory.find_by_id(*region_id).map(route), next: None }
            }
        }
    }

    fn scan(&self, ScanPage { range, limit }: &ScanPage) -> Vec<RegionRoute> {
        let limit = if *limit == 0 { SCAN_PAGE_REGIONS } else { SCAN_PAGE_REGIONS.min(*limit) };
        let regions =
            first_page(self.cluster.directory.scan(range), limit as usize, |it| key_bytes(&it.range));
        regions.map(|region| self.route(region)).collect()
    }

    pub(super) fn route(&self, region: &Region) -> RegionRoute {
        self.cluster.route(region, self.pins.of(region.id).to_vec())
    }

    fn store_status(&self, record: &StoreRecord) -> StoreStatus {
        self.cluster.store_status(record, self.stuck_stores.text(record.id))
    }
}
