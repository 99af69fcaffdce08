//! Requests of agents. The host answers a question from its rows at once. A write waits for a transaction, a timestamp for
//! proof of leadership.

use types::{KeyRange, Region, RegionRoute, StoreId, StorePicture, StoreRecord};

use super::{
    Effect,
    serving::Serving,
    writes::{Write, check_room},
};
use crate::core::{
    api::{Error, check_count},
    ask::{
        AllocateTimestamps, Call, FindRegion, Found, GetStore, HostAnswer, HostCall, ListOperations, LookUp,
        RegisterStore, RelayedChange, ScanPage,
    },
    directory::key_bytes,
    limits::{IDS_PER_CALL_MAX, MESSAGE_KEY_BYTES_MAX, SCAN_PAGE_REGIONS, TSO_BATCH_MAX},
    protocol::{Caller, Request, Response},
};

impl Serving {
    pub(super) fn on_request(&mut self, caller: Caller, request: Request) {
        let response = match request {
            // Any certificate of a store opens a lane, under any id that no member has.
            Request::Call(call) if call.is_change() && self.registry.member(caller.store_id).is_err() => {
                let (change, error) = RelayedChange::refused(caller.store_id, Call::Host(call));
                self.effects.push(Effect::Record(change));
                Response::Failed(error)
            }
            Request::Call(call) => match self.on_call(caller, call) {
                Ok(Some(answer)) => Response::Answer(answer),
                Ok(None) => return,
                Err(error) => Response::Failed(error),
            },
            Request::Report(report) => match self.on_report(caller.store_id, *report) {
                Ok(answer) => Response::Report(Box::new(answer)),
                Err(error) => Response::Failed(error),
            },
        };
        self.effects.push(Effect::Respond(caller, response));
    }

    /// Returns the answer to a question, or `None` if the caller has to wait.
    fn on_call(&mut self, caller: Caller, call: HostCall) -> Result<Option<HostAnswer>, Error> {
        let write = match call {
            HostCall::LookUp(LookUp(FindRegion::Awaited { region_id, epoch })) => {
                self.await_region(caller, region_id, epoch)?;
                return Ok(None);
            }
            HostCall::LookUp(LookUp(find)) => {
                return Ok(Some(HostAnswer::LookUp(Box::new(self.look_up(&find)))));
            }
            HostCall::ScanPage(ScanPage { range, limit }) => {
                return Ok(Some(HostAnswer::ScanPage(self.scan(&range, limit))));
            }
            HostCall::GetStore(GetStore { store_id }) => {
                let picture = self.registry.find(store_id).map(|record| self.store_picture(record));
                return Ok(Some(HostAnswer::GetStore(picture)));
            }
            HostCall::GetAllStores(ask) => {
                let records = self.registry.records().filter(|record| ask.includes(record));
                let pictures = records.map(|record| self.store_picture(record)).collect();
                return Ok(Some(HostAnswer::GetAllStores(pictures)));
            }
            HostCall::ListOperations(ListOperations { region_id }) => {
                return Ok(Some(HostAnswer::ListOperations(match region_id {
                    Some(region_id) => self.operation_of(region_id).into_iter().collect(),
                    None => self.all_operations(),
                })));
            }
            HostCall::Rehearse(ask) => return Ok(Some(HostAnswer::Rehearse(self.rehearse(ask)?))),
            HostCall::AllocateTimestamps(AllocateTimestamps { count }) => {
                check_count(u64::from(count), u64::from(TSO_BATCH_MAX), "timestamps")?;
                check_room(self.timestamps.waiting.len())?;
                self.timestamps.waiting.push((caller, count));
                self.timestamps.is_used = true;
                return Ok(None);
            }
            HostCall::ScatterRegions(request) => {
                self.scatters.add(self.now, caller, request.clone())?;
                self.effects.push(Effect::Record(RelayedChange::begun(caller.store_id, request)));
                self.timers.schedule_soon(self.now);
                return Ok(None);
            }
            HostCall::AllocateIds(ask) => {
                check_count(ask.count, IDS_PER_CALL_MAX, "ids")?;
                Write::AllocateIds(ask)
            }
            HostCall::RegisterStore(RegisterStore { record }) => {
                if record.id != StoreId(0) {
                    let text = format!("store {} has an id and registers by its reports", record.id);
                    return Err(Error::Invalid(text));
                }
                Write::Register(record)
            }
            HostCall::ChangeSettings(ask) => {
                self.check_settings(&ask)?;
                Write::ChangeSettings(ask)
            }
            HostCall::ChangeRegion(request) => Write::ChangeRegion(request),
            HostCall::SetStoreState(ask) => Write::SetStoreState(ask),
            HostCall::RetireLostStore(ask) => Write::RetireLostStore(ask.store_id),
            HostCall::CancelOperation(ask) => Write::CancelOperation(ask),
        };
        self.enqueue(Some(caller), write)?;
        Ok(None)
    }

    /// Returns a region as the directory has it now.
    fn look_up(&self, find: &FindRegion) -> Found {
        let route = |region| self.soft.route(self.now, region);
        match find {
            FindRegion::ByKey(key) => Found { route: Some(route(self.directory.find(key))), next: None },
            FindRegion::BeforeKey(key) => Found {
                route: self.directory.find_previous(key).map(route),
                next: Some(route(self.directory.find(key))),
            },
            FindRegion::ById(region_id) | FindRegion::Awaited { region_id, .. } => {
                Found { route: self.directory.find_by_id(*region_id).map(route), next: None }
            }
        }
    }

    fn scan(&self, range: &KeyRange, limit: u32) -> Vec<RegionRoute> {
        let limit = if limit == 0 { SCAN_PAGE_REGIONS } else { limit.min(SCAN_PAGE_REGIONS) };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let has_room = |region: &&Region| {
            let is_first_or_fits = bytes < MESSAGE_KEY_BYTES_MAX;
            bytes += key_bytes(&region.range);
            is_first_or_fits
        };
        self.directory
            .scan(range)
            .take(limit)
            .take_while(has_room)
            .map(|region| self.soft.route(self.now, region))
            .collect()
    }

    fn store_picture(&self, record: &StoreRecord) -> StorePicture {
        self.soft.store_picture(self.now, record, self.stuck_stores.text(record.id))
    }
}
