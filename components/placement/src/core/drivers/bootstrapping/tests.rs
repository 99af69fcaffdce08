//! Several processes without a cluster, under seeds: they start in any order, crash, lose their disks, are given lists that
//! contradict one another, and their messages are lost, late and repeated.

use std::collections::{BTreeMap, BTreeSet};

use types::Random;

use super::*;

const LATEST: ClusterVersion = ClusterVersion::LATEST;

const STORES: usize = 4;

/// A cluster as `Found` makes it, and the ids that it has given out, by nonce.
type Cluster = BTreeMap<u64, StoreId>;

#[derive(Default)]
struct Store {
    join: Vec<String>,
    /// On disk: the cluster, and the nonce under which the store registers.
    cluster_id: Option<ClusterId>,
    nonce: Option<u64>,
    process: Option<Process>,
}

struct Process {
    bootstrapping: Bootstrapping,
    /// Requests for a cluster that no store has read yet.
    requests: usize,
    step: Step,
}

enum Step {
    /// The disk has not been read.
    Starting,
    Idle,
    /// Says hello to the others, one after another.
    Greeting {
        is_requested: bool,
        answers: Greetings,
        left: Vec<String>,
    },
    Registering(Member),
    Serving,
}

struct World {
    random: Random,
    /// In per cent, of each step and of each message.
    fault_rate: usize,
    stores: Vec<Store>,
    clusters: Vec<Cluster>,
    /// Stores to which a request for a cluster is on its way.
    forwarded: Vec<usize>,
}

fn address_of(store: usize) -> String {
    format!("store-{store}:1")
}

fn place_of(address: &str) -> usize {
    (0..STORES).find(|store| address_of(*store) == address).expect("only stores are named")
}

impl World {
    fn new(seed: u64) -> World {
        let stores = (0..STORES).map(|_| Store::default()).collect();
        let mut world = World {
            random: Random::new(seed),
            fault_rate: 10,
            stores,
            clusters: Vec::new(),
            forwarded: Vec::new(),
        };
        // Any two lists have a store in common, and agree on nothing else.
        let common = world.random.place(STORES);
        for store in 0..STORES {
            let is_named = |other: &usize| *other == store || *other == common || world.random.place(2) == 0;
            world.stores[store].join = (0..STORES).filter(is_named).map(address_of).collect();
        }
        world
    }

    fn is_fault(&mut self) -> bool {
        self.random.place(100) < self.fault_rate
    }

    fn start(&mut self, store: usize) {
        let bootstrapping = Bootstrapping::new(&address_of(store), &self.stores[store].join, LATEST);
        self.stores[store].process = Some(Process { bootstrapping, requests: 0, step: Step::Starting });
    }

    fn request(&mut self, store: usize) {
        if let Some(process) = &mut self.stores[store].process {
            process.requests += 1;
        }
    }

    fn greet(&mut self, address: &str) -> Greeting {
        let is_lost = self.is_fault();
        let Some(process) = self.stores[place_of(address)].process.as_ref().filter(|_| !is_lost) else {
            return Greeting::Silent("no answer".to_owned());
        };
        match process.step {
            Step::Starting => Greeting::Starting,
            Step::Serving => {
                Greeting::Member(self.stores[place_of(address)].cluster_id.expect("it serves a cluster"))
            }
            Step::Idle | Step::Greeting { .. } | Step::Registering(_) => {
                let bootstrap_store = process.bootstrapping.bootstrap_store().to_owned();
                Greeting::Waiting {
                    address: address.to_owned(),
                    founder: bootstrap_store,
                    version_max: LATEST,
                }
            }
        }
    }

    /// Lets one store go one step further, or something else happen.
    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let store = self.random.place(STORES);
            if self.is_fault() {
                self.stores[store].process = None;
            } else if self.stores[store].process.is_none() {
                self.start(store);
            } else {
                self.advance(store);
            }
            if !self.forwarded.is_empty() {
                let at = self.random.place(self.forwarded.len());
                self.request(self.forwarded[at]);
                // Else it arrives once more.
                if !self.is_fault() {
                    self.forwarded.swap_remove(at);
                }
            }
            assert!(self.clusters.len() <= 1, "a second cluster was bootstrapped");
        }
    }

    fn advance(&mut self, store: usize) {
        let join = self.stores[store].join.clone();
        let cluster_id = self.stores[store].cluster_id;
        let process = self.stores[store].process.as_mut().expect("it runs");
        let next = match std::mem::replace(&mut process.step, Step::Idle) {
            Step::Serving => Step::Serving,
            Step::Starting if cluster_id.is_some() => Step::Serving,
            Step::Starting => Step::Idle,
            Step::Idle => {
                let is_requested = process.requests > 0;
                process.requests = process.requests.saturating_sub(1);
                let left = join.into_iter().filter(|address| *address != address_of(store)).collect();
                Step::Greeting { is_requested, answers: Vec::new(), left }
            }
            Step::Greeting { is_requested, mut answers, mut left } => match left.pop() {
                Some(address) => {
                    answers.push((address.clone(), self.greet(&address)));
                    Step::Greeting { is_requested, answers, left }
                }
                None if is_requested => self.decide(store, Event::InitRequested(KeyMode::Raw, answers)),
                None => self.decide(store, Event::Looked(answers)),
            },
            Step::Registering(member) => self.register(store, member),
        };
        if let Some(process) = &mut self.stores[store].process {
            process.step = next;
        }
    }

    fn decide(&mut self, store: usize, event: Event) -> Step {
        let process = self.stores[store].process.as_ref().expect("it runs");
        match process.bootstrapping.on(event) {
            Action::Wait | Action::Postpone(_) | Action::Refuse(_) | Action::AnswerExisting(_) => Step::Idle,
            Action::Register(member) => Step::Registering(member),
            Action::Join(registration) => self.write(store, registration.cluster_id),
            Action::Found(..) => {
                self.clusters.push(Cluster::new());
                self.write(store, ClusterId(self.clusters.len() as u64))
            }
            Action::Forward(address) => {
                self.forwarded.push(place_of(&address));
                Step::Idle
            }
            Action::Fail(error) => panic!("store {store}: {error}"),
        }
    }

    fn write(&mut self, store: usize, cluster_id: ClusterId) -> Step {
        self.stores[store].cluster_id = Some(cluster_id);
        // It may crash before it says so.
        if self.is_fault() {
            self.stores[store].process = None;
        }
        Step::Serving
    }

    fn register(&mut self, store: usize, member: Member) -> Step {
        let nonce = self.stores[store].nonce.unwrap_or_else(|| self.random.draw());
        self.stores[store].nonce = Some(nonce);
        if self.greet(&member.address) != Greeting::Member(member.cluster_id) {
            return Step::Idle;
        }
        let cluster = &mut self.clusters[0];
        let new_id = StoreId(1_001 + cluster.len() as u64);
        let store_id = *cluster.entry(nonce).or_insert(new_id);
        if self.is_fault() {
            return Step::Idle;
        }
        let registration = Registration {
            cluster_id: member.cluster_id,
            store_id,
            key_mode: KeyMode::Raw,
            version: LATEST,
            stores: Vec::new(),
        };
        self.decide(store, Event::Registered(member, registration))
    }

    /// Runs without faults until every store serves.
    fn settle(&mut self) {
        let fault_rate = std::mem::take(&mut self.fault_rate);
        for _ in 0..100 {
            let store = self.random.place(STORES);
            self.request(store);
            self.run(50);
        }
        let serves = |store: &Store| {
            store.process.as_ref().is_some_and(|process| matches!(process.step, Step::Serving))
        };
        assert!(self.stores.iter().all(serves), "a store belongs to no cluster");
        self.fault_rate = fault_rate;
    }

    fn run_with_requests(&mut self, steps: usize) {
        for _ in 0..steps / 10 {
            let store = self.random.place(STORES);
            self.request(store);
            self.run(10);
        }
    }
}

#[test]
fn one_cluster_comes_to_be_whatever_happens() {
    let mut bootstrapped_before = BTreeSet::new();
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run_with_requests(300);
        bootstrapped_before.insert(world.clusters.len());
        // The operator corrects the lists, and starts one store after another again.
        let first = world.random.place(STORES);
        for store in (0..STORES).map(|at| (first + at) % STORES) {
            world.stores[store].join = (0..STORES).map(address_of).collect();
            world.start(store);
            world.run_with_requests(50);
        }
        world.settle();
        // A store that has lost its disk joins again, and bootstraps nothing.
        for _ in 0..3 {
            let lost = world.random.place(STORES);
            let join = std::mem::take(&mut world.stores[lost].join);
            world.stores[lost] = Store { join, ..Store::default() };
            world.run_with_requests(200);
            world.settle();
        }
    }
    assert_eq!(bootstrapped_before, BTreeSet::from([0, 1]), "some lists agree enough, others do not");
}

fn waiting(address: &str, bootstrap_store: &str) -> (String, Greeting) {
    let greeting = Greeting::Waiting {
        address: address.to_owned(),
        founder: bootstrap_store.to_owned(),
        version_max: LATEST,
    };
    (address.to_owned(), greeting)
}

fn bootstrapping(address: &str, join: &[&str]) -> Bootstrapping {
    Bootstrapping::new(address, &join.iter().map(|&address| address.to_owned()).collect::<Vec<_>>(), LATEST)
}

#[test]
fn the_store_whose_address_sorts_first_bootstraps_the_cluster() {
    let join = ["b:1", "a:2", "a:10"];
    let first = bootstrapping("a:10", &join);
    let greetings = vec![waiting("b:1", "a:10"), waiting("a:2", "a:10")];
    assert_eq!(first.on(Event::InitRequested(KeyMode::Txn, greetings)), Action::Found(KeyMode::Txn, LATEST));
    let greetings = vec![waiting("b:1", "a:10"), waiting("a:10", "a:10")];
    let forwarded = bootstrapping("a:2", &join).on(Event::InitRequested(KeyMode::Txn, greetings));
    assert_eq!(forwarded, Action::Forward("a:10".to_owned()));
    let alone = bootstrapping("a:1", &[]);
    assert_eq!(alone.on(Event::InitRequested(KeyMode::Raw, vec![])), Action::Found(KeyMode::Raw, LATEST));
    assert_eq!(alone.on(Event::Looked(vec![])), Action::Wait);
}

#[test]
fn a_refusal_names_the_store_that_does_not_agree() {
    let request =
        |store: &Bootstrapping, greeting| store.on(Event::InitRequested(KeyMode::Raw, vec![greeting]));
    let (first, second) = (bootstrapping("a:1", &["a:1", "b:1"]), bootstrapping("b:1", &["a:1", "b:1"]));
    let text = |action| {
        let (Action::Refuse(text) | Action::Postpone(text)) = action else { panic!("{action:?}") };
        text
    };
    assert!(text(request(&first, waiting("b:1", "b:1"))).contains("the store at b:1 lets b:1 bootstrap"));
    let silent = ("b:1".to_owned(), Greeting::Silent("refused".to_owned()));
    assert!(
        text(request(&first, silent))
            .contains("the store at b:1, which --join names, does not answer: refused")
    );
    let starting = ("a:1".to_owned(), Greeting::Starting);
    assert!(text(request(&second, starting)).contains("a:1, which --join names, is still starting"));
    // A request that went to this address would come back for ever.
    let renamed = ("a:1".to_owned(), waiting("b:1", "a:1").1);
    assert!(text(request(&second, renamed)).contains("the store at a:1, which calls itself b:1"));
}

#[test]
fn stores_of_two_clusters_are_a_mistake() {
    let member = |address: &str, id| (address.to_owned(), Greeting::Member(ClusterId(id)));
    let store = bootstrapping("c:1", &["a:1", "b:1", "c:1"]);
    let Action::Fail(error) = store.on(Event::Looked(vec![member("a:1", 7), member("b:1", 8)])) else {
        panic!("it must not choose");
    };
    assert_eq!(error.to_string(), "the store at a:1 belongs to cluster 7, the store at b:1 to cluster 8");
    let action = store.on(Event::Looked(vec![member("a:1", 7), waiting("b:1", "a:1")]));
    let Action::Register(member) = action else { panic!("{action:?}") };
    let wrong = Registration {
        cluster_id: ClusterId(8),
        store_id: StoreId(1_001),
        key_mode: KeyMode::Raw,
        version: LATEST,
        stores: vec![],
    };
    let action = store.on(Event::Registered(member, wrong));
    assert!(matches!(action, Action::Fail(BootstrapError::WrongRegistration { .. })), "{action:?}");
}

#[test]
fn a_cluster_begins_at_the_highest_version_that_all_initial_stores_know() {
    let knowing = |address: &str, version| {
        let (bootstrap_store, version_max) = ("a:1".to_owned(), ClusterVersion(version));
        (
            address.to_owned(),
            Greeting::Waiting { address: address.to_owned(), founder: bootstrap_store, version_max },
        )
    };
    for ([own, second, third], first_version) in [([5, 5, 5], 5), ([5, 4, 6], 4), ([4, 5, 5], 4)] {
        let bootstrap_store =
            Bootstrapping::new("a:1", &["a:1", "b:1", "c:1"].map(str::to_owned), ClusterVersion(own));
        let request = Event::InitRequested(KeyMode::Raw, vec![knowing("b:1", second), knowing("c:1", third)]);
        assert_eq!(bootstrap_store.on(request), Action::Found(KeyMode::Raw, ClusterVersion(first_version)));
    }
}
