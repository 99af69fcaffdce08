//! `sheaf start`: the run of a store, from its data directory and a few addresses to its orderly end.

mod bootstrap;
mod duplicate;
mod events;
mod exec;
mod files;
mod greet;
mod migrate;
mod open;
mod open_files;
mod salvage;
mod settings;
mod stop;

use std::{
    backtrace::Backtrace,
    io::ErrorKind,
    net::{SocketAddr, ToSocketAddrs},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use telemetry::{Exporter, Journal, LogFormat};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle, Runtime},
};
use transport::Credentials;

pub(crate) use self::exec::fit_allocator;
use crate::{
    access,
    config::{Settings, misspelt_variables},
    connections::Connections,
    data_dir::DataDir,
    exit,
    failure::{Code, Failure, Result},
    listener, lock_resolver,
    log::{Log, last_words},
    operator, service, spool,
    state::{Phase, State},
    stats::history,
};

/// The interval at which the exporter moves samples into their buckets, and the store takes its stats.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a store until a signal stops it. With `ends_with_parent` it also stops when its standard input ends.
pub(crate) fn start(settings: Settings, commit: &'static str, ends_with_parent: bool) -> Result<()> {
    let (journal, log_filter) =
        telemetry::start_logging(settings.log_format, &settings.log_filter, || Log)
            .map_err(|error| Failure::new(Code::Usage, "start logging").because(&error))?;
    for (variable, nearest) in misspelt_variables() {
        tracing::warn!(variable, nearest, "ignoring an environment variable that is not a setting");
    }
    settings.overruled.iter().for_each(|text| tracing::warn!("{text}"));
    let (capacity, values) = settings.sizing();
    tracing::info!(configuration = values.join(", "), "{capacity}");
    let exporter = Exporter::install().map_err(|error| Failure::new(Code::Failed, error.to_string()))?;
    abort_on_panic(settings.log_format);
    let (runtime, handshakes) =
        (start_runtime("runtime", settings.runtime_thread_count)?, start_runtime("handshakes", 1)?);
    let result = runtime.block_on(run(
        settings,
        commit,
        (exporter, journal),
        log_filter,
        handshakes.handle().clone(),
        ends_with_parent,
    ));
    // All data is flushed or lost by now. Tasks that still wait on sockets need not end.
    runtime.shutdown_background();
    result
}

/// Checks what a start would check before it opens the engines. The store may be running: this takes neither its port nor its
/// directory.
pub(crate) fn check(settings: &Settings) -> Result<()> {
    for (variable, nearest) in misspelt_variables() {
        ctl::print_error(&format!(
            "warning: {variable} is not a setting, and is ignored: did you mean {nearest}?"
        ));
    }
    settings.overruled.iter().for_each(|text| ctl::print_error(&format!("warning: {text}")));
    DataDir::check(data_path(settings)?)?;
    open_files::check(&settings.engines)?;
    let credentials = access::load_credentials(settings)?;
    let mut resolved = settings
        .addr
        .to_socket_addrs()
        .map_err(|error| Failure::new(Code::Usage, format!("resolve {}", settings.addr)).because(&error))?;
    resolved.try_for_each(|address| check_exposure(settings, &credentials, address))
}

fn start_runtime(name: &str, thread_count: usize) -> Result<Runtime> {
    let runtime =
        Builder::new_multi_thread().worker_threads(thread_count).thread_name(name).enable_all().build();
    runtime.map_err(|error| Failure::new(Code::Failed, "start the runtime").because(&error))
}

fn data_path(settings: &Settings) -> Result<&Path> {
    settings.data_dir.as_deref().ok_or_else(|| {
        Failure::new(Code::Usage, "no data directory is given")
            .hint("name one with --data-dir; it is created if it is not there")
    })
}

async fn run(
    settings: Settings,
    commit: &'static str,
    telemetry: (Exporter, Journal),
    log_filter: telemetry::LogFilter,
    handshakes: Handle,
    ends_with_parent: bool,
) -> Result<()> {
    let began = Instant::now();
    let path = data_path(&settings)?.to_owned();
    let connections =
        Connections::new(open_files::check(&settings.engines)?, settings.store.memory_limit_bytes);
    let stop = stop::Signals::listen(ends_with_parent)?;
    let credentials = access::load_credentials(&settings)?;
    let listener = bind(&settings, &credentials).await?;
    let address = advertised(&settings, &listener)?;
    let data_dir = DataDir::open(&path)?;
    data_dir.make_private();
    let (state, requests) =
        State::new(settings, address, commit, credentials, telemetry, data_dir, connections);
    let stores = service::Services::new(&state);
    let listening =
        tokio::spawn(listener::serve(listener, stores.router(&state), Arc::clone(&state), handshakes));
    if let Some(tls) = state.credentials.tls() {
        tokio::spawn(access::watch_files(Arc::clone(tls)));
    }
    history::load(&state.history, &state.data_dir);
    tokio::spawn(upkeep(Arc::clone(&state)));
    tokio::spawn(settings::follow(Arc::clone(&state), log_filter));
    tracing::info!(address = %state.address, data_dir = %path.display(), "listening");

    let (engines, files) = open::engines(&state).await?;
    tokio::spawn(files.clone().watch(Arc::clone(&state)));
    tokio::select! {
        result = bootstrap::identity(&state, &engines, requests) => result?,
        signal = stop.first() => {
            tracing::info!(signal, "stopped before the store belonged to a cluster");
            return Ok(());
        }
    };
    duplicate::check(&state, &engines).await?;
    state.enter(Phase::Starting);
    let threads = open::store(&state, &engines, &stores).await?;
    state.enter(Phase::Serving);
    let elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let store = threads.ident.store_id.0;
    tracing::info!(name: telemetry::EVENT, store, elapsed_ms, "store {store} is serving");
    spawn_jobs(&state);
    let greeting = tokio::spawn(greet::greet(Arc::clone(&state), threads.ident));
    let watched = Arc::clone(&state);
    let watching = tokio::spawn(async move { duplicate::watch(&watched).await });

    let signal = tokio::select! {
        signal = stop.first() => signal,
        // A store that is not where it belongs hands nothing over. It ends as if it had not been started.
        Ok(failure) = greeting => return Err(failure),
        Ok(failure) = watching => return Err(failure),
    };
    tracing::info!(signal, "stopping");
    tokio::select! {
        result = stop::drain_and_stop(&state, listening, threads) => {
            // Memory is about to lose what the last second may have taken from the files.
            files.look(&state).await;
            history::save(&state.history, &state.data_dir).await;
            result
        }
        signal = stop.next() => Err(Failure::new(Code::Failed, format!("{signal} came twice: stopped at once"))),
    }
}

/// Starts the background jobs of a store that serves, each with the parts that it uses.
fn spawn_jobs(state: &State) {
    let running = Arc::clone(state.running().expect("the store is open"));
    let process = lock_resolver::Process {
        running: Arc::clone(&running),
        client: Arc::clone(&state.client),
        settings: state.access.settings.subscribe(),
        oldest_lock: Arc::clone(&state.oldest_lock),
    };
    tokio::spawn(lock_resolver::run(process, state.reached(Phase::Draining)));
    tokio::spawn(history::keep(Arc::clone(&state.history), Arc::clone(&state.data_dir)));
    tokio::spawn(operator::findings::watch(running, state.address.clone(), state.credentials.clone()));
}

async fn bind(settings: &Settings, credentials: &Credentials) -> Result<TcpListener> {
    let failed = |error: &std::io::Error| {
        Failure::new(Code::Failed, format!("listen on {}", settings.addr)).because(error)
    };
    let listener =
        listener::bind(&settings.addr).await.map_err(|error| failed(&error).hint(bind_hint(&error)))?;
    let bound = listener.local_addr().map_err(|error| failed(&error))?;
    check_exposure(settings, credentials, bound)?;
    Ok(listener)
}

fn check_exposure(settings: &Settings, credentials: &Credentials, address: SocketAddr) -> Result<()> {
    credentials.check(address).map_err(|error| {
Failure::new(Code::Refused, format!("listen on {}", settings.addr)).because(&error).hint("name certificates with --certs (see `sheaf cert`), or pass --insecure where the network is trusted") })
}

fn bind_hint(error: &std::io::Error) -> &'static str {
    let hints = [
        (ErrorKind::AddrInUse, "another process has the port: choose one with --addr"),
        (
            ErrorKind::AddrNotAvailable,
            "this machine does not have the address: give one that it has with --addr, and with --advertise-addr the one \
             by which others reach it",
        ),
        (ErrorKind::PermissionDenied, "ports below 1024 need privileges: choose a higher one with --addr"),
    ];
    let hint = hints.iter().find(|(kind, _)| *kind == error.kind());
    hint.map_or("give an address of this machine with --addr; its resolver must know a name", |(_, hint)| {
        hint
    })
}

/// Returns the address at which others reach this process.
fn advertised(settings: &Settings, listener: &TcpListener) -> Result<String> {
    if let Some(address) = &settings.advertise_addr {
        return Ok(address.clone());
    }
    let bound = listener.local_addr().map_err(|error| {
        Failure::new(Code::Failed, format!("listen on {}", settings.addr)).because(&error)
    })?;
    if bound.ip().is_unspecified() {
        return Err(Failure::new(
            Code::Usage,
            format!("{} is not an address that others can reach", settings.addr),
        )
        .hint("name one with --advertise-addr"));
    }
    // A host name is not resolved, because it may point elsewhere tomorrow. Only a free port is filled in.
    match settings.addr.rsplit_once(':') {
        Some((host, "0")) => Ok(format!("{host}:{}", bound.port())),
        Some(_) | None => Ok(settings.addr.clone()),
    }
}

async fn upkeep(state: Arc<State>) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        state.exporter.run_upkeep();
        state.callers.sample();
        if let Some(running) = state.running() {
            operator::sample(&state, running);
        }
    }
}

/// Ends the process on a panic of any thread: half a store is worse than none.
fn abort_on_panic(format: LogFormat) {
    const MESSAGE: &str = "sheaf panicked, which is a bug: the process exits";
    // The default hook would wait for the reader of standard error.
    std::panic::set_hook(Box::new(move |panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let account = format!("thread '{}' {panic}\n{backtrace}", thread.name().unwrap_or("<unnamed>"));
        match format {
            LogFormat::Text => {
                last_words(&account);
                tracing::error!(%panic, "{MESSAGE}");
            }
            LogFormat::Json => {
                last_words(&Failure::new(Code::Failed, format!("{MESSAGE}: {account}")).to_log_line())
            }
        }
        spool::flush_all();
        std::process::abort();
    }));
}

/// Ends the process of a running store with a failure that says what to do.
fn fatal(format: LogFormat, path: &Path, message: &str, hint: &str) {
    let message = &match salvage::on_failure(&DataDir::kv_in(path), message) {
        Some(refusal) => format!("{message}; the corrupt file cannot be removed: {refusal}"),
        None => message.to_owned(),
    };
    if format == LogFormat::Text {
        // The text of a failure has no time.
        tracing::error!(reason = message, data_dir = %path.display(), "the store cannot continue");
    }
    end_with(format, &Failure::new(Code::Failed, format!("the store cannot continue: {message}")).hint(hint));
}

/// Ends the process with a failure, which passes no log filter. In a JSON log it is one line of JSON, or a collector would
/// drop it.
pub(crate) fn end_with(format: LogFormat, failure: &Failure) -> ! {
    last_words(&match format {
        LogFormat::Text => failure.to_string(),
        LogFormat::Json => failure.to_log_line(),
    });
    exit::at_once(failure.exit_code())
}
