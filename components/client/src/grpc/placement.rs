//! Requests to placement, for the region of a key or the address of a store. Every store answers them.

use std::{
    collections::BTreeMap,
    ops::Range,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{Either, Fuse, select},
    stream::FuturesUnordered,
};
use net::{Credentials, address_of};
use parking_lot::Mutex;
use proto::{
    admin::{RecordDeletionRequest, RecordDeletionResponse, admin_client::AdminClient},
    metapb,
    pdpb::{self, pd_client::PdClient},
};
use tokio::time::sleep;
use tonic::{Code, Status, transport::Channel};
use types::{ClusterId, KeyMode, KeyRange, PeerIdentity, Region, RegionId, SessionStamp, StoreId};

use crate::{core::Position, limits};

/// The longest wait for a first answer, which also opens the connection.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// The wait for the other given addresses after the first answer. A later one of another cluster refuses each request.
const SEEDS_WAIT: Duration = Duration::from_millis(100);

/// The pause between the questions that look for a store of the majority. Usually the first has its answer by then.
const QUESTIONS_PAUSE: Duration = Duration::from_millis(100);

/// The interval at which a client learns new stores and addresses.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(10);

type Members = tonic::Response<pdpb::GetMembersResponse>;

/// A region, with its leader if placement knows it.
type Route = (Region, Option<PeerIdentity>);

/// The progress of a split into many regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// Per cent of the keys at which a region begins now.
    pub finished_percent: u64,
    /// The new regions.
    pub born: Vec<RegionId>,
}

/// The stores that answer for placement.
pub(super) struct Placement {
    credentials: Credentials,
    /// The holder of the client's sessions. `None`: it may have none.
    pub(super) session_holder: Option<u32>,
    pub(super) key_mode: KeyMode,
    cluster_id: ClusterId,
    /// The given addresses.
    seeds: Vec<String>,
    /// Addresses that can be asked: the given ones, and then those of the members.
    endpoints: Mutex<Arc<[String]>>,
    /// The place of the endpoint that has answered last.
    current: AtomicUsize,
    channels: Mutex<BTreeMap<String, (Channel, net::Meter)>>,
    /// The last known addresses of the stores, for times when placement does not answer.
    addresses: Mutex<BTreeMap<StoreId, String>>,
}

impl Placement {
    /// Asks the given addresses for their cluster and its members. It refuses addresses of two clusters.
    pub(super) async fn join(
        seeds: &[String],
        credentials: Credentials,
        key_mode: KeyMode,
    ) -> Result<Arc<Placement>, String> {
        let mut placement = Placement {
            credentials,
            session_holder: None,
            key_mode,
            cluster_id: ClusterId(0),
            seeds: seeds.to_vec(),
            endpoints: Mutex::default(),
            current: AtomicUsize::new(0),
            channels: Mutex::default(),
            addresses: Mutex::default(),
        };
        let (at, answer) = Box::pin(placement.greet_seeds()).await?;
        let (metadata, members, _) = answer.into_parts();
        placement.current = AtomicUsize::new(at);
        let holder = metadata.get(proto::SESSION_HOLDER).and_then(|it| it.to_str().ok()?.parse().ok());
        placement.session_holder =
            holder.or_else(|| (!metadata.contains_key(proto::NO_SESSIONS)).then_some(0));
        placement.key_mode = metadata
            .get(proto::KEY_MODE)
            .and_then(|name| KeyMode::named(name.as_bytes()))
            .unwrap_or(key_mode);
        placement.cluster_id = ClusterId(check_header(members.header)?);
        placement.learn(&members.members);
        let placement = Arc::new(placement);
        tokio::spawn(Placement::follow_members(Arc::downgrade(&placement)));
        Ok(placement)
    }

    /// Runs as long as the client, which may outlive all stores that it began with.
    async fn follow_members(placement: Weak<Placement>) {
        loop {
            sleep(MEMBERS_INTERVAL).await;
            let Some(placement) = placement.upgrade() else { return };
            let request = pdpb::GetMembersRequest { header: placement.header() };
            let question = |mut client: PdClient<Channel>| async move { client.get_members(request).await };
            if let Ok(answer) = placement.call(limits::PLACEMENT_TIMEOUT, question).await
                && check_header(answer.header) == Ok(placement.cluster_id.0)
            {
                placement.learn(&answer.members);
            }
        }
    }

    fn learn(&self, members: &[pdpb::Member]) {
        let mut endpoints = self.seeds.clone();
        for url in members.iter().flat_map(|member| &member.client_urls) {
            let address = address_of(url).to_owned();
            if !endpoints.contains(&address) {
                endpoints.push(address);
            }
        }
        self.channels.lock().retain(|address, _| endpoints.contains(address));
        *self.endpoints.lock() = endpoints.into();
    }

    /// Asks all endpoints at once. Returns the first one in their order that answers, with its answer.
    async fn greet_seeds(&self) -> Result<(usize, Members), String> {
        let mut asking: FuturesUnordered<_> = (0..self.seeds.len()).map(|at| self.greet(at)).collect();
        let (mut answers, mut reason) = (BTreeMap::new(), "no address was given".to_owned());
        let mut others_wait = pin!(Fuse::terminated());
        while let Either::Left((Some(answer), _)) = select(asking.next(), &mut others_wait).await {
            match answer {
                Ok((at, members)) => {
                    if answers.is_empty() {
                        others_wait.set(sleep(SEEDS_WAIT).fuse());
                    }
                    answers.insert(at, members);
                }
                Err(error) => reason = error,
            }
        }
        let cluster_of = |members: &Members| members.get_ref().header.as_ref().map_or(0, |it| it.cluster_id);
        let (first, members) = answers.pop_first().ok_or(reason)?;
        match answers.iter().find(|(_, other)| cluster_of(other) != cluster_of(&members)) {
            Some((at, _)) => {
                Err(format!("{} and {} belong to different clusters", self.seeds[first], self.seeds[*at]))
            }
            None => Ok((first, members)),
        }
    }

    async fn greet(&self, at: usize) -> Result<(usize, Members), String> {
        let address = &self.seeds[at];
        self.channel(address)?;
        // The lookup takes the resolver's own time. The connection reports its failure.
        drop(net::resolve(address_of(address)).await);
        let question = |channel| async move {
            pd_client(channel).get_members(pdpb::GetMembersRequest { header: None }).await
        };
        Ok((at, self.call_at(address, GREETING_TIMEOUT, question).await?))
    }

    pub(super) fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// Returns every known address that answers requests to placement.
    pub(super) fn endpoints(&self) -> Arc<[String]> {
        self.endpoints.lock().clone()
    }

    /// Returns the region at a position, and some of the regions after it.
    pub(super) async fn region_and_others(&self, position: &Position) -> Result<(Route, Vec<Route>), String> {
        let Position::At(key) = position else {
            return Ok((self.region(position).await?, Vec::new()));
        };
        let range = KeyRange { start_key: key.clone(), end_key: Bytes::new() };
        let mut routes = self.scan(range, limits::LOOKUP_REGIONS_MAX).await?.into_iter();
        let found = routes.next().filter(|(region, _)| region.range.contains_key(key));
        Ok((found.ok_or("placement knows no region there")?, routes.collect()))
    }

    /// Returns the region at a position.
    pub(super) async fn region(&self, position: &Position) -> Result<Route, String> {
        let response = match position {
            Position::At(key) => self.get_region(key.clone(), false).await?,
            // A key of this length and value lies in the last region, because no real key is greater.
            Position::Before(end) if end.is_empty() => {
                self.get_region(Bytes::from_static(&[0xff; limits::KEY_BYTES_MAX + 1]), false).await?
            }
            Position::Before(end) => {
                let response = self.get_region(end.clone(), false).await?;
                if response.region.as_ref().is_some_and(|region| region.start_key == *end) {
                    self.get_region(end.clone(), true).await?
                } else {
                    response
                }
            }
        };
        let region = response.region.ok_or("placement knows no region there")?;
        let region = Region::try_from(region).map_err(|error| error.to_string())?;
        Ok((region, response.leader.and_then(|peer| PeerIdentity::try_from(peer).ok())))
    }

    /// Returns whether another store leads a region in place of a silent one. Later requests go to the endpoint that says so.
    pub(super) async fn is_led_elsewhere(&self, region_id: RegionId, silent: StoreId) -> bool {
        let request =
            pdpb::GetRegionByIdRequest { header: self.header(), region_id: region_id.0, need_buckets: false };
        let endpoints = self.endpoints();
        let (first, count) = (self.current.load(Ordering::Relaxed), endpoints.len());
        let avoided = self.addresses.lock().get(&silent).cloned();
        for at in (first..first + count).map(|at| at % count) {
            let address = &endpoints[at];
            let question = |channel| async move { pd_client(channel).get_region_by_id(request).await };
            if avoided.as_deref() != Some(address_of(address))
                && let Ok(response) = self.call_at(address, limits::PLACEMENT_TIMEOUT, question).await
            {
                let has_moved =
                    response.into_inner().leader.is_some_and(|leader| leader.store_id != silent.0);
                if has_moved {
                    self.current.store(at, Ordering::Relaxed);
                }
                return has_moved;
            }
        }
        false
    }

    /// Returns as many regions of a range as one answer holds.
    pub(super) async fn regions(&self, range: KeyRange) -> Result<Vec<Route>, String> {
        self.scan(range, limits::LISTED_REGIONS_MAX).await
    }

    /// Returns the first `count_max` regions of a range.
    async fn scan(&self, range: KeyRange, count_max: u32) -> Result<Vec<Route>, String> {
        let KeyRange { start_key, end_key } = range;
        let limit = i32::try_from(count_max).unwrap_or(i32::MAX);
        let request = pdpb::ScanRegionsRequest { header: self.header(), start_key, limit, end_key };
        let response = self
            .call(limits::PLACEMENT_TIMEOUT, |mut client| {
                let request = request.clone();
                async move { client.scan_regions(request).await }
            })
            .await?;
        check_header(response.header)?;
        let regions = response.regions.into_iter().map(|found| {
            let region = found.region.ok_or("placement names a region without its descriptor")?;
            let region = Region::try_from(region).map_err(|error| error.to_string())?;
            Ok((region, found.leader.and_then(|peer| PeerIdentity::try_from(peer).ok())))
        });
        regions.collect()
    }

    /// Returns timestamps of the cluster, which no other caller gets.
    pub(super) async fn timestamps(&self, count: u32) -> Result<Range<u64>, String> {
        let response =
            self.call(limits::PLACEMENT_TIMEOUT, |client| self.ask_timestamps(client, count)).await?;
        check_header(response.header)?;
        // The answer names the last timestamp of the batch.
        let last = response.timestamp.and_then(|last| {
            let physical = u64::try_from(last.physical).ok()?;
            Some(SessionStamp::client_id(physical, u64::try_from(last.logical).ok()?))
        });
        let end = last.ok_or("placement answers without a timestamp")? + 1;
        Ok(end.saturating_sub(count.into())..end)
    }

    /// Returns the first endpoint from this place on that gives a timestamp, which a store that is cut off from the majority cannot.
    /// No question waits for the one before it, so dead and cut off stores cost little time, however many they are.
    pub(super) async fn find_connected(&self, endpoints: &[String], first: usize) -> Option<usize> {
        let ask = |(step, at): (u32, usize)| async move {
            sleep(QUESTIONS_PAUSE * step).await;
            let question = |channel| self.ask_timestamps(pd_client(channel), 1);
            let response = self.call_at(&endpoints[at], GREETING_TIMEOUT, question).await.ok()?;
            check_header(response.into_inner().header).ok().map(|_| at)
        };
        let places = (first..first + endpoints.len()).map(|at| at % endpoints.len());
        let questions: FuturesUnordered<_> = (0..).zip(places).map(ask).collect();
        questions.filter_map(std::future::ready).next().await
    }

    async fn ask_timestamps(
        &self,
        mut client: PdClient<Channel>,
        count: u32,
    ) -> Result<tonic::Response<pdpb::TsoResponse>, Status> {
        let request = pdpb::TsoRequest { header: self.header(), count, dc_location: String::new() };
        let answer = client.tso(futures::stream::iter([request])).await?.into_inner().message().await?;
        answer.map(tonic::Response::new).ok_or_else(|| Status::unavailable("no timestamp came"))
    }

    /// Splits regions at these keys.
    pub(super) async fn split(&self, keys: Vec<Bytes>) -> Result<Split, String> {
        let request = pdpb::SplitRegionsRequest { header: self.header(), split_keys: keys, retry_limit: 0 };
        let response = self
            .call(limits::SPLIT_TIMEOUT, |client| {
                let request = request.clone();
                let mut client = client.max_encoding_message_size(limits::MESSAGE_DECODE_BYTES_MAX);
                async move { client.split_regions(request).await }
            })
            .await?;
        check_header(response.header)?;
        Ok(Split {
            finished_percent: response.finished_percentage,
            born: response.regions_id.into_iter().map(RegionId).collect(),
        })
    }

    /// Writes a deletion into the audit trail of any store.
    pub(super) async fn record_deletion(&self, request: RecordDeletionRequest) -> Result<(), String> {
        let question = |channel| {
            let request = request.clone();
            async move {
                match AdminClient::new(channel).record_deletion(request).await {
                    // TiKV has no such trail.
                    Err(status) if status.code() == Code::Unimplemented => {
                        Ok(tonic::Response::new(RecordDeletionResponse {}))
                    }
                    answer => answer,
                }
            }
        };
        self.call_any(limits::PLACEMENT_TIMEOUT, question).await.map(drop)
    }

    /// Returns a new connection to a store.
    pub(super) async fn connect(&self, store_id: StoreId, meter: net::Meter) -> Result<Channel, String> {
        let address = match self.store(store_id).await {
            Ok(store) => {
                self.addresses.lock().insert(store_id, store.address.clone());
                store.address
            }
            Err(reason) => self.addresses.lock().get(&store_id).cloned().ok_or(reason)?,
        };
        let connected = self
            .credentials
            .dial_metered(&address, &net::Limits::default(), meter)
            .await
            .map(|(channel, _)| channel);
        connected.map_err(|error| format!("connect to {address}: {}", innermost(&error)))
    }

    async fn store(&self, store_id: StoreId) -> Result<metapb::Store, String> {
        let request = pdpb::GetStoreRequest { header: self.header(), store_id: store_id.0 };
        let response = self
            .call(limits::PLACEMENT_TIMEOUT, |mut client| async move { client.get_store(request).await })
            .await?;
        check_header(response.header)?;
        let store = response.store.filter(|store| !store.address.is_empty());
        store.ok_or_else(|| format!("placement has no address of store {store_id}"))
    }

    /// Returns the region with a key, or the one before that region.
    async fn get_region(&self, key: Bytes, is_previous: bool) -> Result<pdpb::GetRegionResponse, String> {
        let request = pdpb::GetRegionRequest { header: self.header(), region_key: key, need_buckets: false };
        let response = self
            .call(limits::PLACEMENT_TIMEOUT, |mut client| {
                let request = request.clone();
                async move {
                    if is_previous {
                        client.get_prev_region(request).await
                    } else {
                        client.get_region(request).await
                    }
                }
            })
            .await?;
        check_header(response.header.clone())?;
        Ok(response)
    }

    fn header(&self) -> Option<pdpb::RequestHeader> {
        Some(pdpb::RequestHeader { cluster_id: self.cluster_id.0, sender_id: 0 })
    }

    async fn call<T, F>(
        &self,
        time_max: Duration,
        question: impl Fn(PdClient<Channel>) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        self.call_any(time_max, |channel| question(pd_client(channel))).await
    }

    /// Asks the endpoints in turn until one answers, beginning with the one that answered last.
    async fn call_any<T, F>(&self, time_max: Duration, question: impl Fn(Channel) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let (first, endpoints) = (self.current.load(Ordering::Relaxed), self.endpoints());
        let mut reason = "no address was given".to_owned();
        for step in 0..endpoints.len() {
            let at = (first + step) % endpoints.len();
            match self.call_at(&endpoints[at], time_max, &question).await {
                Ok(response) => {
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(response.into_inner());
                }
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    async fn call_at<T, F>(
        &self,
        address: &str,
        time_max: Duration,
        question: impl Fn(Channel) -> F,
    ) -> Result<tonic::Response<T>, String>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let (channel, meter) = self.channel(address)?;
        match meter.timeout(time_max, Box::pin(question(channel))).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(status)) if std::error::Error::source(&status).is_none() => {
                // Another cluster answers. A new connection looks the name up again.
                if status.code() == Code::FailedPrecondition {
                    self.channels.lock().remove(address);
                }
                Err(format!("{address}: {}", status.message()))
            }
            Some(Err(status)) => Err(format!("{address}: {}", innermost(&status))),
            None => Err(format!("{address} is unresponsive")),
        }
    }

    /// Returns the connection to an endpoint. It is established when it is used, also after a break.
    fn channel(&self, address: &str) -> Result<(Channel, net::Meter), String> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let meter = net::Meter::default();
        let channel = (self.credentials.channel_metered(address, meter.clone())?, meter);
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

fn pd_client(channel: Channel) -> PdClient<Channel> {
    PdClient::new(channel).max_decoding_message_size(limits::MESSAGE_DECODE_BYTES_MAX)
}

/// Checks the header of a response, and returns the cluster that it names.
fn check_header(header: Option<pdpb::ResponseHeader>) -> Result<u64, String> {
    let header = header.ok_or("placement answers without a header")?;
    match header.error {
        Some(error) if error.r#type != pdpb::ErrorType::Ok as i32 => Err(error.message),
        Some(_) | None => Ok(header.cluster_id),
    }
}

/// Returns the innermost error, because the outer ones only say "transport error".
pub(super) fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
