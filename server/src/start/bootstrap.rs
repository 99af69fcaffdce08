//! The identity of a new store. The process bootstraps a cluster (`init`) or joins one.
//!
//! [`placement::core::bootstrapping`] decides which. Here its actions are carried out: hellos, calls and writes.

use std::{sync::Arc, time::Duration};

use engine::LogEngine;
use futures::future::join_all;
use placement::{
    Bootstrapping,
    core::bootstrapping::{Action, BootstrapError, Event, Greeting, Greetings, Member, Registration},
};
use proto::{
    admin::{self, admin_client::AdminClient},
    convert,
    placement::{KeysMode, RegisterStore, RegisterStoreResponse},
    raft::Hello,
};
use store::bootstrap;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, Interval, interval, interval_at, timeout},
};
use tonic::{Request, Status};
use transport::HelloError;
use types::{ClusterId, ClusterVersion, Incarnation, KeyMode, StoreId, StoreRecord};

use super::{
    migrate::refuse_old,
    open::{Engines, blocking},
};
use crate::{
    access::Access,
    failure::{Code, Failure, Result},
    local_rows::LocalRows,
    random::random_number,
    state::{InitRequest, Phase, State},
};

/// The interval at which the process asks the other stores for a cluster.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);

/// The time for which `init` waits for stores that are still starting.
const INIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The log names the stores of `--join` that do not answer after this time, and then at each interval: an address may be wrong.
const SILENCE_FIRST: Duration = Duration::from_secs(3);
const SILENCE_INTERVAL: Duration = Duration::from_secs(10);

/// The time that a registration or a forwarded `init` may take: an election, or [`INIT_TIMEOUT`], may lie in between.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// The store that bootstraps a cluster. Those that join are counted on from it.
const FIRST_STORE: StoreId = StoreId(1);

/// Returns once the store has an identity on disk.
pub(super) async fn identity(
    state: &Arc<State>,
    engines: &Engines,
    mut requests: mpsc::Receiver<InitRequest>,
) -> Result<()> {
    let log = Arc::clone(&engines.log);
    if blocking(move || log.ident()).await?.map_err(|error| disk_failure(&error))?.is_some() {
        return Ok(());
    }
    let settings = &state.settings;
    if settings.join.is_empty() && !settings.is_single {
        return Err(Failure::new(
            Code::Usage,
            "this store belongs to no cluster, and does not know any other store",
        )
        .hint("name the stores that bootstrap the cluster with --join a:1,b:2,c:3, or pass --single"));
    }
    state.enter(Phase::WaitingForInit);
    tracing::info!("waiting for `sheaf init`, or for a cluster to join");
    let newcomer = Newcomer {
        state: Arc::clone(state),
        log: Arc::clone(&engines.log),
        bootstrapping: state.bootstrapping(),
    };
    let mut pending = None;
    let mut ticks = interval(DISCOVERY_INTERVAL);
    let mut silence_ticks = interval_at(Instant::now() + SILENCE_FIRST, SILENCE_INTERVAL);
    loop {
        tokio::select! {
            Some(request) = requests.recv(), if pending.is_none() => {
                pending = Some(Pending { request, deadline: Instant::now() + INIT_TIMEOUT });
            }
            () = next_look(&mut ticks, &state.cluster_seen) => {}
            _ = silence_ticks.tick() => {
                newcomer.report_silent().await;
                continue;
            }
        }
        if newcomer.look(&mut pending).await? {
            return Ok(());
        }
    }
}

/// Returns at the next tick, or at once when a store of a cluster has said hello.
async fn next_look(ticks: &mut Interval, cluster_seen: &Notify) {
    tokio::select! {
        _ = ticks.tick() => {}
        () = cluster_seen.notified() => {}
    }
}

/// A process that belongs to no cluster.
struct Newcomer {
    state: Arc<State>,
    log: Arc<dyn LogEngine>,
    bootstrapping: Bootstrapping,
}

/// An `init` that has not been answered.
struct Pending {
    request: InitRequest,
    deadline: Instant,
}

/// Answers an `init`. The caller may have gone away.
fn answer(pending: &mut Option<Pending>, answer: std::result::Result<(ClusterId, bool), String>) {
    if let Some(pending) = pending.take() {
        drop(pending.request.answer.send(answer));
    }
}

impl Newcomer {
    /// Asks the other stores for a cluster, and does what follows from their answers. Returns whether this store has an identity
    /// now.
    async fn look(&self, pending: &mut Option<Pending>) -> Result<bool> {
        let greetings = self.greet_all().await?;
        let key_mode = pending.as_ref().map(|pending| pending.request.key_mode);
        let is_dry_run = pending.as_ref().is_some_and(|pending| pending.request.is_dry_run);
        let mut event = match key_mode {
            Some(key_mode) => Event::InitRequested(key_mode, greetings),
            None => Event::Looked(greetings),
        };
        loop {
            match self.bootstrapping.on(event) {
                Action::Wait => return Ok(false),
                Action::Register(member) => match self.register(&member).await? {
                    Some(registration) => event = Event::Registered(member, registration),
                    None => return Ok(false),
                },
                Action::Join(registration) => {
                    self.join(registration).await?;
                    return Ok(true);
                }
                Action::Found(..) if is_dry_run => {
                    answer(pending, Ok((ClusterId(0), false)));
                    return Ok(false);
                }
                Action::Found(key_mode, version) => {
                    let cluster_id = self.bootstrap(key_mode, version).await?;
                    answer(pending, Ok((cluster_id, false)));
                    return Ok(true);
                }
                Action::Forward(bootstrap_store) => {
                    let answered =
                        self.forward(&bootstrap_store, key_mode.unwrap_or_default(), is_dry_run).await;
                    answer(pending, answered);
                    return Ok(false);
                }
                Action::AnswerExisting(cluster_id) => {
                    answer(pending, Ok((cluster_id, true)));
                    return Ok(false);
                }
                Action::Postpone(reason) => {
                    if pending.as_ref().is_some_and(|pending| Instant::now() >= pending.deadline) {
                        answer(pending, Err(reason));
                    }
                    return Ok(false);
                }
                Action::Refuse(reason) => {
                    answer(pending, Err(reason));
                    return Ok(false);
                }
                Action::Fail(error) => return Err(failure_of(&error)),
            }
        }
    }

    async fn greet_all(&self) -> Result<Greetings> {
        let hellos = self.hello_all().await.into_iter().map(|(address, answer)| {
            answer.iter().try_for_each(|hello| refuse_old(address, hello))?;
            Ok((address.to_owned(), greeting_of(answer)))
        });
        hellos.collect()
    }

    /// Logs which stores do not answer, and why.
    async fn report_silent(&self) {
        for (address, answer) in self.hello_all().await {
            if let Err(error) = answer {
                tracing::warn!(address, %error, "a store that --join names does not answer");
            }
        }
    }

    /// Says hello to every other store that `--join` names.
    async fn hello_all(&self) -> Vec<(&str, std::result::Result<Hello, HelloError>)> {
        let state = &self.state;
        let others = state.settings.join.iter().filter(|address| **address != state.address);
        let hellos = others.map(|address| async move { (address.as_str(), state.greet(address).await) });
        join_all(hellos).await
    }

    /// Makes a cluster with this store as its only member.
    async fn bootstrap(&self, key_mode: KeyMode, version: ClusterVersion) -> Result<ClusterId> {
        self.begin_at(version).await?;
        let log = Arc::clone(&self.log);
        let bootstrapped = blocking(move || {
            // The key mode first: it must be known wherever there is a cluster.
            LocalRows::write_key_mode(&*log, key_mode)?;
            bootstrap::init(&*log, ClusterId(random_number()), FIRST_STORE)
        });
        let cluster_id = bootstrapped.await?.map_err(|error| disk_failure(&error))?.cluster_id;
        self.state.book.load(vec![self.state.record(FIRST_STORE, Incarnation(0), 0)]);
        tracing::info!(cluster = cluster_id.0, "bootstrapped a cluster");
        Ok(cluster_id)
    }

    /// Gives the directory the format and the version of its cluster. The identity follows, so no older binary starts with it.
    async fn begin_at(&self, version: ClusterVersion) -> Result<()> {
        let (state, log) = (Arc::clone(&self.state), Arc::clone(&self.log));
        blocking(move || {
            state.data_dir.raise_format(version).map_err(|error| disk_failure(&error))?;
            store::version::save(&*log, version).map_err(|error| disk_failure(&error))
        })
        .await?
    }

    /// Passes an `init` on to the bootstrap store. Returns its answer.
    async fn forward(
        &self,
        bootstrap_store: &str,
        key_mode: KeyMode,
        is_dry_run: bool,
    ) -> std::result::Result<(ClusterId, bool), String> {
        let failed = |cause: &str| {
            format!(
                "the store at {bootstrap_store}, which bootstraps the cluster, has not done so: {cause}; run `sheaf init` again"
            )
        };
        let (channel, _) =
            self.state.dial(StoreId(0), bootstrap_store).await.map_err(|status| failed(status.message()))?;
        let request = Request::new(admin::InitRequest { keys: KeysMode::from(key_mode).into(), is_dry_run });
        let answer = timeout(CALL_TIMEOUT, AdminClient::new(channel).init(request))
            .await
            .map_err(|_| failed("it has not answered in time"))?
            .map_err(|status| failed(status.message()))?
            .into_inner();
        Ok((ClusterId(answer.cluster_id), answer.was_initialized))
    }

    /// Asks a store of a cluster for an id. Returns `None` if the cluster cannot give one now.
    async fn register(&self, member: &Member) -> Result<Option<Registration>> {
        let log = Arc::clone(&self.log);
        let nonce = blocking(move || nonce(&*log)).await?.map_err(|error| disk_failure(&error))?;
        self.state.set_registration_nonce(nonce);
        match self.call_register(&member.address, nonce).await {
            Ok(answer) => registration_of(answer, &self.state.access).map(Some).map_err(|error| {
                Failure::new(Code::Failed, format!("read the registration from {}", member.address))
                    .because(&error)
                    .hint("use the same version of sheaf on every store")
            }),
            Err(status) => {
                tracing::info!(address = member.address, reason = status.message(), "not registered yet");
                Ok(None)
            }
        }
    }

    async fn call_register(
        &self,
        address: &str,
        nonce: u64,
    ) -> std::result::Result<RegisterStoreResponse, Status> {
        let record = self.state.record(StoreId(0), Incarnation(0), nonce);
        let (channel, _) = self.state.dial(StoreId(0), address).await?;
        let request = Request::new(RegisterStore { store: Some(record.into()) });
        let answer = timeout(CALL_TIMEOUT, AdminClient::new(channel).register_store(request)).await;
        Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
    }

    /// Writes the identity that a cluster has given to this store, and the addresses of the others.
    async fn join(&self, registration: Registration) -> Result<()> {
        let Registration { cluster_id, store_id, key_mode, version, stores } = registration;
        self.begin_at(version).await?;
        let (log, book) = (Arc::clone(&self.log), Arc::clone(&self.state.book));
        let settings = self.state.access.settings.borrow().clone();
        let written = blocking(move || {
            LocalRows::write_settings(&*log, settings)?;
            LocalRows::write_key_mode(&*log, key_mode)?;
            bootstrap::join(&*log, cluster_id, store_id)?;
            book.load(stores);
            LocalRows::write_book(&*log, book.records())
        });
        written.await?.map_err(|error| disk_failure(&error))?;
        tracing::info!(cluster = cluster_id.0, store = store_id.0, "joined a cluster");
        Ok(())
    }
}

/// Converts the outcome of a hello.
pub(super) fn greeting_of(answer: std::result::Result<Hello, HelloError>) -> Greeting {
    match answer {
        Ok(hello) if hello.cluster_id != 0 => Greeting::Member(ClusterId(hello.cluster_id)),
        Ok(hello) if hello.founder.is_empty() => Greeting::Starting,
        Ok(hello) => Greeting::Waiting {
            address: hello.address,
            founder: hello.founder,
            version_max: ClusterVersion::of_field(hello.cluster_version_max),
        },
        Err(error) => Greeting::Silent(error.to_string()),
    }
}

/// Converts a registration, and takes over the roles that the cluster has granted.
fn registration_of(answer: RegisterStoreResponse, access: &Access) -> convert::Result<Registration> {
    let settings = convert::required(answer.settings, "RegisterStoreResponse", "settings")?;
    access.set_settings(settings.clone().try_into()?);
    Ok(Registration {
        cluster_id: ClusterId(settings.cluster_id),
        store_id: StoreId(answer.store_id),
        key_mode: convert::key_mode_of(settings.keys)?,
        version: ClusterVersion::of_field(settings.cluster_version),
        stores: answer.stores.into_iter().map(StoreRecord::try_from).collect::<convert::Result<_>>()?,
    })
}

fn failure_of(error: &BootstrapError) -> Failure {
    match error {
        BootstrapError::TwoClusters(..) => Failure::new(Code::Refused, "--join names stores of two clusters")
            .because(error)
            .hint("name the stores of one cluster with --join"),
        BootstrapError::WrongRegistration { member, .. } => {
            Failure::new(Code::Failed, format!("the answer of {} is malformed", member.address))
                .because(error)
        }
    }
}

/// Returns the nonce of this directory, which is drawn once, so that a repeated registration gets the same id.
fn nonce(log: &dyn LogEngine) -> engine::Result<u64> {
    if let Some(nonce) = LocalRows::read(log)?.registration_nonce {
        return Ok(nonce);
    }
    let nonce = random_number();
    LocalRows::write_nonce(log, nonce)?;
    Ok(nonce)
}

fn disk_failure(error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::new(Code::Failed, "give the store an identity").because(error)
}
