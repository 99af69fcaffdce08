#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "I/O shell: the terminal, the wall clock and connections"
)]
//! The operator's command line: `sheaf NOUN VERB`, one file for each noun.
//!
//! ```text
//!   Verb ── arguments ──▶ Context ── admin service of any live store ──▶ Answer ──▶ text or JSON
//! ```
//!
//! It talks to stores as any other program could: through the services of `proto` and through `client`. It must not know the
//! insides of a store or of placement, and it decides nothing about the cluster.
//!
//! Start with [`Verb`], then `context.rs` (how a question reaches a store), then the file of a noun.

mod backup;
mod cert;
mod change;
mod check;
mod clients;
mod cluster;
mod connection;
mod console;
mod context;
mod debug;
mod escape;
mod etcd;
mod events;
mod explain;
mod failure;
mod feed;
mod generate;
mod history;
mod identity;
mod init;
mod key;
mod key_format;
mod keyspace;
mod keyspace_args;
mod lines;
mod links;
mod list_item;
mod lock;
mod machines;
mod moment;
mod op;
mod output;
mod presplit;
mod print;
mod recover;
mod region;
mod request;
mod restart;
mod role;
mod safe_point;
mod setting;
mod settle;
mod slow;
mod status;
mod store;
mod table;
mod top;
mod units;
mod until;
mod upgrade;
mod verdict;
mod wait;
mod zones;

use clap::Subcommand;

pub use self::{
    backup::KEY_FILE_VARIABLE,
    change::{Changing, ask_consent, print_dry_run},
    check::finding_kinds,
    console::{Question, View},
    context::{CERTS_VARIABLE, CLUSTER_ID_VARIABLE, Context, ENDPOINTS_VARIABLE, Endpoints, parse_addresses},
    etcd::{Etcd, Leader as EtcdLeader},
    failure::{Code, Failure, Result},
    generate::{Verb as Generate, generate},
    identity::check_cluster,
    init::{Keys, init},
    key::{delete_prefix, delete_prefix_in, restore_keys},
    key_format::shell_word,
    keyspace_args::KeyspaceArgs,
    moment::Moment,
    output::Output,
    print::{print_error, print_line},
    table::{Cell, Column, Table},
    units::{count, counted, size},
};

/// The commands that ask a running cluster for something.
#[derive(Subcommand)]
pub enum Verb {
    /// Initialise a new cluster. Safe to run again: it then prints the existing cluster's id.
    Init(init::Args),
    /// Show the health of the cluster and its stores.
    Status(status::Args),
    /// List everything that needs attention, and the bottleneck of a slow cluster.
    Check(check::Args),
    /// Show the busiest stores and regions, or clients, each second.
    Top(top::Args),
    /// List the slowest recent requests, with the time of each stage.
    Slow(slow::Args),
    /// Show throughput, latency, errors and disks over the last minutes or hours.
    History(history::Args),
    /// List the events of the cluster, or its audit trail.
    Events(events::Args),
    /// List, show, drain, retire and introduce stores.
    #[command(subcommand)]
    Store(store::Verb),
    /// List, show, split, merge and move regions.
    #[command(subcommand)]
    Region(region::Verb),
    /// List, watch and cancel operations: changes of regions, and drains.
    #[command(subcommand)]
    Op(op::Verb),
    /// Show and change the settings of the cluster.
    #[command(subcommand)]
    Setting(setting::Verb),
    /// Create, list and drop feeds: the key ranges whose changes can be watched.
    #[command(subcommand)]
    Feed(feed::Verb),
    /// Read, write, count, export, import, copy and watch keys.
    #[command(subcommand)]
    Key(key::Verb),
    /// Create and list keyspaces, which keep applications apart.
    #[command(subcommand)]
    Keyspace(keyspace::Verb),
    /// List and end the locks of transactions.
    #[command(subcommand)]
    Lock(lock::Verb),
    /// List and release the safe points with which services hold back garbage collection.
    #[command(subcommand)]
    SafePoint(safe_point::Verb),
    /// Take, verify, prune and restore backups, and promote a standby.
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Make, list and check certificates.
    #[command(subcommand)]
    Cert(cert::Verb),
    /// Grant and revoke the roles of certificates, and set the quotas of clients.
    #[command(subcommand)]
    Role(role::Verb),
    /// Recover regions that have permanently lost a majority of their replicas.
    #[command(subcommand)]
    Recover(recover::Verb),
    /// Show and finalize an upgrade to a newer binary.
    #[command(subcommand)]
    Upgrade(upgrade::Verb),
    /// Collect diagnostics for a bug report.
    #[command(subcommand)]
    Debug(debug::Verb),
    /// Explain a problem code or other term from output, a log line or a metric, and what to do about it.
    Explain(explain::Args),
}

impl Verb {
    /// Runs the command to its end, and returns the exit code.
    pub fn run(self) -> Result<Code> {
        block_on(async {
            match self {
                Verb::Init(args) => init::run(args).await,
                Verb::Status(args) => status::run(args).await,
                Verb::Check(args) => check::run(args).await,
                Verb::Top(args) => top::run(args).await,
                Verb::Slow(args) => slow::run(args).await,
                Verb::History(args) => history::run(args).await,
                Verb::Events(args) => events::run(args).await,
                Verb::Store(verb) => store::run(verb).await,
                Verb::Region(verb) => region::run(verb).await,
                Verb::Op(verb) => op::run(verb).await,
                Verb::Setting(verb) => setting::run(verb).await,
                Verb::Key(verb) => key::run(verb).await,
                Verb::Keyspace(verb) => keyspace::run(verb).await,
                Verb::Feed(verb) => Box::pin(feed::run(verb)).await,
                Verb::Lock(verb) => lock::run(verb).await,
                Verb::SafePoint(verb) => safe_point::run(verb).await,
                Verb::Backup(verb) => backup::run(verb).await,
                Verb::Cert(verb) => cert::run(verb).await,
                Verb::Role(verb) => role::run(verb).await,
                Verb::Recover(verb) => recover::run(verb).await,
                Verb::Upgrade(verb) => upgrade::run(verb).await,
                Verb::Debug(verb) => debug::run(verb).await,
                Verb::Explain(args) => explain::run(args).await,
            }
        })
    }
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::new(Code::Failed, "start the runtime").because(&error))?.block_on(work)
}
