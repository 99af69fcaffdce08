//! Machines without a store. Each runs the [`Bootstrapping`] of a real process, and an operator asks all of them for a cluster.

use std::{collections::BTreeMap, time::Duration};

use placement::{
    Answer, Bootstrapping, LeaderAnswer, RegisterStore, Registered,
    core::bootstrapping::{Action, Event, Greeting, Greetings, Member, Registration},
};
use types::{ClusterId, KeyMode};

use crate::world::{
    Alarm, AnswerBody, Answered, CallBody, CallId, HostId, Origin, World, address, network::Site,
};

/// The interval at which a machine looks for a cluster.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster's id, which is the same in each run.
/// Its high bits make peer ids as long as those of a real cluster.
const CLUSTER: ClusterId = ClusterId(0x5EAF << 48);

/// The registrations that have no answer yet.
#[derive(Default)]
pub(super) struct Joining(BTreeMap<CallId, (HostId, Member)>);

impl Joining {
    /// Lets a machine look for a cluster, until it has a store. The request for a cluster reaches it each time, even after
    /// the loss of its disk, and must never make a second one.
    pub(super) fn look(&mut self, world: &mut World, host: HostId) {
        if world.has_origin(host) {
            return;
        }
        let greetings = greet(world, host);
        self.step(world, host, Event::InitRequested(KeyMode::Raw, greetings.clone()));
        self.step(world, host, Event::Looked(greetings));
        world.alarm(world.now() + LOOK_INTERVAL, Alarm::Operator(host.0 as u64));
    }

    pub(super) fn on_answer(&mut self, world: &mut World, answered: Answered) {
        if let Some((host, member)) = self.0.remove(&answered.id)
            && let AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::RegisterStore(registered)))) =
                answered.body
        {
            let Registered { store_id, settings, stores } = registered;
            let registration = Registration {
                cluster_id: settings.cluster_id,
                store_id,
                key_mode: settings.key_mode,
                // An old binary knows nothing of later versions.
                version: settings.cluster_version.min(world.binary(host)),
                stores,
            };
            self.step(world, host, Event::Registered(member, registration));
        }
    }

    fn step(&mut self, world: &mut World, host: HostId, event: Event) {
        if world.has_origin(host) {
            return;
        }
        match bootstrapping(world, host).on(event) {
            Action::Wait | Action::Postpone(_) | Action::AnswerExisting(_) => {}
            Action::Found(_, version) => {
                assert!(!world.hosts().any(|other| world.has_origin(other)), "there is only one cluster");
                world.bootstrap(host, Origin::Init(CLUSTER, version), Vec::new());
            }
            Action::Forward(bootstrap_store) => {
                let bootstrap_store = host_at(world, &bootstrap_store);
                let greetings = greet(world, bootstrap_store);
                self.step(world, bootstrap_store, Event::InitRequested(KeyMode::Raw, greetings));
            }
            Action::Register(member) => {
                let body = CallBody::Placement(RegisterStore { record: world.applicant(host) }.into());
                let call = world.call(Site::Operator, host_at(world, &member.address), body);
                self.0.insert(call, (host, member));
            }
            Action::Join(given) => world.bootstrap(
                host,
                Origin::Join(given.cluster_id, given.store_id, given.version),
                given.stores,
            ),
            action @ (Action::Refuse(_) | Action::Fail(_)) => {
                panic!("all machines have one list: {action:?}")
            }
        }
    }
}

fn bootstrapping(world: &World, host: HostId) -> Bootstrapping {
    Bootstrapping::new(&address(host), &world.hosts().map(address).collect::<Vec<_>>(), world.binary(host))
}

fn host_at(world: &World, wanted: &str) -> HostId {
    world.hosts().find(|host| address(*host) == wanted).expect("every address is a machine's")
}

/// Returns the answers of the other machines to a hello. The network may lose each of them.
fn greet(world: &mut World, from: HostId) -> Greetings {
    let greetings = world.hosts().filter(|other| *other != from).map(|other| {
        let is_down = world.has_origin(other) && !world.is_awake(other);
        let greeting = if is_down || !world.makes_round_trip(from, other) {
            Greeting::Silent("no answer".to_owned())
        } else if world.has_origin(other) {
            Greeting::Member(CLUSTER)
        } else {
            Greeting::Waiting {
                address: address(other),
                founder: bootstrapping(world, other).bootstrap_store().to_owned(),
                version_max: world.binary(other),
            }
        };
        (address(other), greeting)
    });
    greetings.collect()
}
