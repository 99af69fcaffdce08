//! The bootstrap of a cluster, and the way of a new store into one.
//!
//! [`Bootstrapping`] decides for one process that has no identity on disk. It has no clock and no connection: the process says
//! hello to every other address of `--join`, reports the answers as an [`Event`], and carries out the [`Action`].
//!
//! An operator who wants one cluster must never get two. So each store names one *bootstrap store*: the address that sorts first
//! in its own `--join`. The bootstrap store creates the cluster only if every other store of its list answers, belongs to no
//! cluster, and names the same bootstrap store. Two bootstrap stores would need the consent of each store that both lists name,
//! and a store names only one. The rule holds for lists that differ, for stores that have lost their disks, and for messages that
//! are lost, late or repeated, because a silent store does not consent.
//!
//! The cluster begins at the highest version that the bootstrap store and all stores of its list know.
//!
//! Caveats: two lists without a common store make two clusters, because no store can see the other list. And a store that gets
//! another `--join` while a cluster is being bootstrapped may consent twice.

use types::{ClusterId, ClusterVersion, KeyMode, StoreId, StoreRecord};

/// The decisions of a process that belongs to no cluster yet.
#[derive(Clone, Debug)]
pub struct Bootstrapping {
    /// The address at which others reach this process.
    address: String,
    bootstrap_store: String,
    /// The highest cluster version that this binary knows.
    version_max: ClusterVersion,
}

/// The answer to a hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// No answer came, for this reason.
    Silent(String),
    /// The process has not read yet whether it belongs to a cluster.
    Starting,
    /// The process belongs to no cluster. It calls itself `address`, lets `founder` make one, and knows the versions
    /// up to `version_max`.
    Waiting { address: String, founder: String, version_max: ClusterVersion },
    /// The store belongs to this cluster.
    Member(ClusterId),
}

/// The answers of all other addresses that `--join` names, each with its address.
pub type Greetings = Vec<(String, Greeting)>;

/// A store of a cluster that this process can join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub address: String,
    pub cluster_id: ClusterId,
}

/// A cluster's answer to a process that registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub cluster_id: ClusterId,
    pub store_id: StoreId,
    pub key_mode: KeyMode,
    /// The active version of the cluster.
    pub version: ClusterVersion,
    /// Every store of the cluster.
    pub stores: Vec<StoreRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The process has looked for a cluster, as it does at an interval.
    Looked(Greetings),
    /// An operator, or a store on an operator's behalf, asks for a cluster with these keys.
    InitRequested(KeyMode, Greetings),
    /// The store that [`Action::Register`] names has answered.
    Registered(Member, Registration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Look again after the interval.
    Wait,
    /// Ask this store for an id, and report [`Event::Registered`] if it gives one.
    Register(Member),
    /// Write the identity that the cluster has given. The last action.
    Join(Registration),
    /// Make a cluster with these keys and this version, and answer the request with its id. The last action.
    Found(KeyMode, ClusterVersion),
    /// Pass the request on to the bootstrap store at this address, and answer with its answer.
    Forward(String),
    /// Answer the request: the cluster was there before.
    AnswerExisting(ClusterId),
    /// Try the request again after the interval. When the operator has waited long enough, answer with this reason.
    Postpone(String),
    /// Answer the request: the stores disagree, for this reason, and will not agree by themselves.
    Refuse(String),
    /// End the process.
    Fail(BootstrapError),
}

/// The reason why a process cannot become a member of any cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    #[error(
        "the store at {} belongs to cluster {}, the store at {} to cluster {}",
        .0.address, .0.cluster_id, .1.address, .1.cluster_id
    )]
    TwoClusters(Member, Member),
    #[error(
        "the store at {} belongs to cluster {}, and registered this store as {store_id} of cluster {cluster_id}",
        .member.address, .member.cluster_id
    )]
    WrongRegistration { member: Member, cluster_id: ClusterId, store_id: StoreId },
}

impl Bootstrapping {
    /// Begins with the address of this process and the addresses of `--join`. Without any, the process bootstraps a cluster alone.
    #[must_use]
    pub fn new(address: &str, join: &[String], version_max: ClusterVersion) -> Bootstrapping {
        let bootstrap_store = join.iter().min().map_or(address, String::as_str);
        Bootstrapping {
            address: address.to_owned(),
            bootstrap_store: bootstrap_store.to_owned(),
            version_max,
        }
    }

    /// Returns the address of the only store that may bootstrap a cluster, as far as this process is concerned.
    #[must_use]
    pub fn bootstrap_store(&self) -> &str {
        &self.bootstrap_store
    }

    /// Returns what the process does about an event.
    #[must_use]
    pub fn on(&self, event: Event) -> Action {
        match event {
            Event::Looked(greetings) => match find_member(&greetings) {
                Ok(Some(member)) => Action::Register(member),
                Ok(None) => Action::Wait,
                Err(error) => Action::Fail(error),
            },
            Event::InitRequested(key_mode, greetings) => match find_member(&greetings) {
                Ok(Some(member)) => Action::AnswerExisting(member.cluster_id),
                Ok(None) if self.bootstrap_store == self.address => self.bootstrap(key_mode, &greetings),
                Ok(None) => self.forward(&greetings),
                Err(error) => Action::Refuse(error.to_string()),
            },
            Event::Registered(member, registration) => {
                let Registration { cluster_id, store_id, .. } = registration;
                if cluster_id == member.cluster_id && store_id != StoreId(0) {
                    Action::Join(registration)
                } else {
                    Action::Fail(BootstrapError::WrongRegistration { member, cluster_id, store_id })
                }
            }
        }
    }

    /// Bootstraps a cluster if every other store agrees.
    fn bootstrap(&self, key_mode: KeyMode, greetings: &Greetings) -> Action {
        let mut objections =
            greetings.iter().filter_map(|(address, greeting)| self.objection(address, greeting));
        let versions = greetings.iter().filter_map(|(_, greeting)| match greeting {
            Greeting::Waiting { version_max, .. } => Some(*version_max),
            Greeting::Silent(_) | Greeting::Starting | Greeting::Member(_) => None,
        });
        objections
            .next()
            .unwrap_or_else(|| Action::Found(key_mode, versions.fold(self.version_max, Ord::min)))
    }

    /// Passes a request on if the bootstrap store knows that it is one.
    fn forward(&self, greetings: &Greetings) -> Action {
        let bootstrap_store = greetings.iter().find(|(address, _)| *address == self.bootstrap_store);
        let objection = bootstrap_store.and_then(|(address, greeting)| match greeting {
            Greeting::Waiting { address: own, .. } if own != address => Some(Action::Refuse(format!(
                "--join names the store at {address}, which calls itself {own}: name each store in --join by its \
                 --advertise-addr, and start the stores again"
            ))),
            Greeting::Waiting { .. } | Greeting::Silent(_) | Greeting::Starting | Greeting::Member(_) => {
                self.objection(address, greeting)
            }
        });
        objection.unwrap_or_else(|| Action::Forward(self.bootstrap_store.clone()))
    }

    /// Returns why a store does not agree that the bootstrap store makes a cluster now.
    fn objection(&self, address: &str, greeting: &Greeting) -> Option<Action> {
        match greeting {
            Greeting::Waiting { founder: bootstrap_store, .. }
                if *bootstrap_store == self.bootstrap_store =>
            {
                None
            }
            Greeting::Waiting { founder: bootstrap_store, .. } => Some(Action::Refuse(format!(
                "the store at {address} lets {bootstrap_store} bootstrap the cluster, this one {}: start all stores with the same --join",
                self.bootstrap_store
            ))),
            Greeting::Silent(cause) => Some(Action::Postpone(format!(
                "the store at {address}, which --join names, does not answer: {cause}; start it, and run `sheaf init` again"
            ))),
            Greeting::Starting | Greeting::Member(_) => Some(Action::Postpone(format!(
                "the store at {address}, which --join names, is still starting: run `sheaf init` again"
            ))),
        }
    }
}

/// Returns a store that belongs to a cluster, if there is one. Stores of two clusters are a mistake in `--join`.
fn find_member(greetings: &Greetings) -> Result<Option<Member>, BootstrapError> {
    let mut members = greetings.iter().filter_map(|(address, greeting)| match greeting {
        Greeting::Member(cluster_id) => Some(Member { address: address.clone(), cluster_id: *cluster_id }),
        Greeting::Silent(_) | Greeting::Starting | Greeting::Waiting { .. } => None,
    });
    let Some(first) = members.next() else { return Ok(None) };
    match members.find(|member| member.cluster_id != first.cluster_id) {
        Some(other) => Err(BootstrapError::TwoClusters(first, other)),
        None => Ok(Some(first)),
    }
}

#[cfg(test)]
mod tests;
