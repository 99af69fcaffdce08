//! The way of a question to a store.

use std::{error::Error, path::PathBuf, sync::Arc, time::Duration};

use client::{Client, Credentials, KeyMode, Loader, Options};
use proto::{
    admin::{Vitals, VitalsRequest, admin_client::AdminClient, inspect_client::InspectClient},
    pdpb::{GetMembersRequest, pd_client::PdClient},
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};
use tonic::{Response, Status, service::interceptor::InterceptedService, transport};

use crate::{Code, Failure, Result, connection::Connection, identity::MeantCluster, request::patiently};

/// The environment variable that names the stores to ask.
pub const ENDPOINTS_VARIABLE: &str = "SHEAF_CLUSTER";

/// The environment variable that names the certificates with which a command connects.
pub const CERTS_VARIABLE: &str = "SHEAF_CERTS";

/// The environment variable that names the id of the cluster that a command means.
pub const CLUSTER_ID_VARIABLE: &str = "SHEAF_CLUSTER_ID";

/// The time for which one store may be silent: `init` may be passed on, and wait for a store that is being opened.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The time for an answer that a store gathers from the others. Only that store sees their progress, and times them out. If it
/// falls silent itself, its connection ends.
pub(crate) const GATHER_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The time from its start in which a command waits for a store that is opening its data, and the pause between its questions.
const OPENING_WAIT: Duration = Duration::from_secs(10);
const OPENING_PAUSE: Duration = Duration::from_millis(100);

/// The exit codes of refusals; the code of any other one is [`Code::Failed`].
const CODES: [(tonic::Code, Code); 7] = [
    (tonic::Code::Unauthenticated, Code::Refused),
    (tonic::Code::PermissionDenied, Code::Refused),
    (tonic::Code::FailedPrecondition, Code::Refused),
    (tonic::Code::InvalidArgument, Code::Refused),
    (tonic::Code::ResourceExhausted, Code::Refused),
    (tonic::Code::NotFound, Code::NotFound),
    (tonic::Code::Unavailable, Code::Unavailable),
];

/// A connection whose questions name their cluster.
pub(crate) type Channel = InterceptedService<transport::Channel, MeantCluster>;

/// The operators' service of a store.
pub(crate) type Admin = AdminClient<Channel>;

/// The service of a store for its stats and events.
type Inspect = InspectClient<Channel>;

/// Flags that every command of a cluster has.
#[derive(Clone, Debug, clap::Args)]
pub struct Endpoints {
    /// Stores of the cluster, separated by commas. The first one that answers is asked.
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        env = ENDPOINTS_VARIABLE,
        default_value = "127.0.0.1:20160",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    addr: Vec<String>,
    /// Connect with TLS and the certificates in this directory.
    #[arg(long, value_name = "DIR", env = CERTS_VARIABLE, help_heading = "Cluster")]
    certs: Option<PathBuf>,
    /// Allow plaintext beyond the loopback interface.
    #[arg(long, help_heading = "Cluster")]
    insecure: bool,
    /// Refuse unless the cluster has this id.
    #[arg(long, value_name = "ID", env = CLUSTER_ID_VARIABLE, help_heading = "Cluster")]
    pub(crate) expect_cluster: Option<u64>,
    /// Shared by all contexts of the command.
    #[arg(skip)]
    pub(crate) cluster: MeantCluster,
}

/// Connections to the stores that a command may ask.
#[derive(Clone)]
pub struct Context {
    stores: Vec<Connection>,
    credentials: Credentials,
    cluster: MeantCluster,
    /// Empty until the stores that the operator has named are compared. Other lists come from the cluster itself.
    comparison: Option<Arc<OnceCell<()>>>,
    /// The end of the wait for a store that is opening its data.
    waits_until: Instant,
}

impl Endpoints {
    /// Prepares connections; each is opened with its first question. It must be called on a runtime.
    pub fn context(&self) -> Result<Context> {
        let credentials = Credentials::load(self.certs.as_deref(), self.insecure);
        let context = Context::new(
            &parse_addresses(&self.addr.join(","))?,
            &credentials.map_err(|flaw| Failure::new(Code::Usage, "read the certificates").because(&flaw))?,
        )?;
        self.expect_cluster.map_or(Ok(()), |id| self.cluster.expect(id))?;
        let comparison = (context.stores.len() > 1 || self.expect_cluster.is_some()).then(Arc::default);
        Ok(Context {
            waits_until: Instant::now() + OPENING_WAIT,
            cluster: self.cluster.clone(),
            comparison,
            ..context
        })
    }

    /// Returns the way to one store of any cluster, unless the operator has named one.
    pub(crate) fn context_at(&self, address: &str) -> Result<Context> {
        let (addr, certs, cluster) = (vec![address.to_owned()], self.certs.clone(), MeantCluster::default());
        Endpoints { addr, certs, cluster, ..*self }.context()
    }
}

impl Context {
    /// Prepares connections to these addresses; each is opened with its first question. It must be called on a runtime.
    pub fn new(addresses: &[String], credentials: &Credentials) -> Result<Context> {
        Ok(Context {
            stores: addresses
                .iter()
                .map(|address| Connection::new(address, credentials))
                .collect::<Result<_>>()?,
            credentials: credentials.clone(),
            cluster: MeantCluster::default(),
            comparison: None,
            waits_until: Instant::now(),
        })
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.stores.iter().map(|store| store.address.clone()).collect()
    }

    /// Returns the meter of the store that is asked first.
    pub(crate) fn meter(&self) -> Option<net::Meter> {
        self.stores.first().map(|store| store.meter.clone())
    }

    /// Returns the way to one store, for a request that stores do not forward.
    pub(crate) fn at(&self, address: &str) -> Result<Context> {
        Ok(Context {
            cluster: self.cluster.clone(),
            ..Context::new(&[address.to_owned()], &self.credentials)?
        })
    }

    /// Adds the stores of `other`, which the cluster has named, behind these.
    pub(crate) fn or(mut self, other: &Context) -> Context {
        self.comparison = None;
        let known = self.addresses();
        self.stores.extend(other.stores.iter().filter(|store| !known.contains(&store.address)).cloned());
        self
    }

    /// Returns the address of PD's leader. Any store of Sheaf answers for placement, but the other members of PD refuse.
    pub async fn pd_leader(&self) -> Result<String> {
        let question = async |channel| PdClient::new(channel).get_members(GetMembersRequest::default()).await;
        let leader = self.call(ANSWER_TIMEOUT, "ask for PD's leader", question).await?.leader;
        let url = leader.and_then(|leader| leader.client_urls.into_iter().next());
        url.map(|url| net::address_of(&url).to_owned())
            .ok_or_else(|| Failure::new(Code::Unavailable, "PD has no leader"))
    }

    /// Returns a client for the keys.
    pub(crate) async fn client(&self) -> Result<Client> {
        // The client's error would not tell a refusal from a store that is down.
        let question = async |channel| PdClient::new(channel).get_members(GetMembersRequest::default()).await;
        self.call(ANSWER_TIMEOUT, "use the keys", question).await?;
        let client = Client::connect_without_deadlines(&self.client_addresses().await, self.client_options())
            .await
            .map_err(unreachable)?;
        self.cluster.check(client.cluster_id().0)?;
        Ok(client)
    }

    /// Returns a writer of keys in their stored form.
    pub(crate) async fn loader(&self, key_mode: KeyMode, owner: u64) -> Result<Loader> {
        // A client waits a second for its first answer, which a new connection over a slow link may exceed.
        let connect = async || {
            Loader::connect_as(&self.client_addresses().await, self.client_options(), key_mode, owner).await
        };
        let loader = Box::pin(patiently("connect to the stores", connect)).await?;
        self.cluster.check(loader.cluster_id().0)?;
        Ok(loader)
    }

    /// A client refuses a list that mixes clusters. That is right for the operator's list, but an address may change hands
    /// during a long command.
    async fn client_addresses(&self) -> Vec<String> {
        match self.comparison {
            None if self.stores.len() > 1 => Box::pin(self.cluster.own_addresses(&self.stores)).await,
            None | Some(_) => self.addresses(),
        }
    }

    fn client_options(&self) -> Options {
        Options { credentials: self.credentials.clone(), ..Options::default() }
    }

    /// Asks like [`Context::request`] for a store's own stats.
    pub(crate) async fn stats(&self, action: &str, request: VitalsRequest) -> Result<Vitals> {
        self.call(ANSWER_TIMEOUT, action, async |channel| {
            InspectClient::new(channel).max_decoding_message_size(usize::MAX).get_vitals(request).await
        })
        .await
    }

    /// Asks like [`Context::request`] for a list that the store gathers from all.
    pub(crate) async fn gather<T>(
        &self,
        action: &str,
        question: impl AsyncFn(Inspect) -> std::result::Result<Response<T>, Status>,
    ) -> Result<T> {
        self.call(GATHER_TIMEOUT, action, async |channel| {
            question(InspectClient::new(channel).max_decoding_message_size(usize::MAX)).await
        })
        .await
    }

    /// Asks the stores in turn until one answers. `action` is the purpose in the imperative, for errors. Every question may be
    /// repeated, so a store may carry it out twice if its first answer is lost.
    pub(crate) async fn request<T>(
        &self,
        action: &str,
        question: impl AsyncFn(Admin) -> std::result::Result<Response<T>, Status>,
    ) -> Result<T> {
        self.request_within(ANSWER_TIMEOUT, action, question).await
    }

    /// Asks like [`Context::request`], and gives each store this time from its last progress.
    pub(crate) async fn request_within<T>(
        &self,
        answer_timeout: Duration,
        action: &str,
        question: impl AsyncFn(Admin) -> std::result::Result<Response<T>, Status>,
    ) -> Result<T> {
        self.call(answer_timeout, action, async |channel| {
            question(AdminClient::new(channel).max_decoding_message_size(usize::MAX)).await
        })
        .await
    }

    /// Asks like [`Context::request_within`], but any service.
    pub(crate) async fn call<T>(
        &self,
        answer_timeout: Duration,
        action: &str,
        question: impl AsyncFn(Channel) -> std::result::Result<Response<T>, Status>,
    ) -> Result<T> {
        if let Some(comparison) = &self.comparison {
            Box::pin(comparison.get_or_try_init(|| self.cluster.compare(&self.stores))).await?;
        }
        let mut last = Failure::new(Code::Usage, "no store address is given").hint("pass one with --addr");
        loop {
            let mut is_opening = false;
            for Connection { address, channel, meter } in &self.stores {
                let channel = InterceptedService::new(channel.clone(), self.cluster.clone());
                let failure = match meter.timeout(answer_timeout, Box::pin(question(channel))).await {
                    Some(Ok(answer)) => {
                        return self.cluster.note(answer.metadata()).map(|()| answer.into_inner());
                    }
                    Some(Err(status)) if self.cluster.has_left(&status) => {
                        Failure::new(Code::Unreachable, format!("another cluster answers at {address}"))
                    }
                    Some(Err(status)) => {
                        is_opening |= status.metadata().contains_key(proto::OPENING);
                        failure_of(action, address, &status)
                    }
                    None => Failure::new(
                        Code::Unreachable,
                        format!("the store at {address} accepted the request but did not answer"),
                    ),
                };
                if !failure.may_pass() {
                    return Err(failure);
                }
                last = failure;
            }
            if !is_opening || Instant::now() >= self.waits_until {
                return Err(last);
            }
            sleep(OPENING_PAUSE).await;
        }
    }
}

/// Parses the list of `--addr`, or of [`ENDPOINTS_VARIABLE`].
pub fn parse_addresses(text: &str) -> Result<Vec<String>> {
    let addresses = input::addresses(text).map_err(|reason| {
        Failure::new(Code::Usage, reason).hint(format!("correct --addr, or {ENDPOINTS_VARIABLE}"))
    })?;
    Ok(addresses.iter().map(ToString::to_string).collect())
}

fn unreachable(error: client::Error) -> Failure {
    Failure::new(Code::Unreachable, "no store answers").because(&error)
}

fn failure_of(action: &str, address: &str, status: &Status) -> Failure {
    if let Some(cause) = innermost(status) {
        let hint = format!("name stores that run with --addr, or in {ENDPOINTS_VARIABLE}");
        if cause
            .downcast_ref::<std::io::Error>()
            .is_some_and(|error| error.kind() == std::io::ErrorKind::InvalidData)
        {
            return Failure::new(Code::Unreachable, format!("TLS with {address} has failed")).because(cause);
        }
        // Any other protocol looks like this to HTTP/2, whose error type tonic does not export.
        let is_foreign = cause.to_string().contains("frame with invalid size");
        let text = match is_foreign {
            true => format!("a program answers at {address}, but it is not Sheaf"),
            false => format!("no store answers at {address}"),
        };
        return Failure::new(Code::Unreachable, text).because(cause).hint(hint);
    }
    let code = CODES.iter().find(|(said, _)| *said == status.code()).map_or(Code::Failed, |(_, code)| *code);
    Failure::new(code, format!("could not {action}"))
        .because(&std::io::Error::other(status.message().to_owned()))
}

/// Returns the first cause of a status that no store sent: the connection's error.
fn innermost(status: &Status) -> Option<&(dyn Error + 'static)> {
    let mut cause = status.source()?;
    while let Some(next) = cause.source() {
        cause = next;
    }
    Some(cause)
}
