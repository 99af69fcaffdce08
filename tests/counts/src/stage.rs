//! The stages of a request. Each has a thread, because Callgrind counts by thread. Only one of them runs at a time.

use std::{sync::mpsc, thread};

#[derive(Clone, Copy)]
pub(crate) enum Stage {
    /// Decoding of requests, and encoding of answers.
    Server,
    Raft,
    /// Frames, from the sender's queue to the receiver's mailbox.
    Network,
    Log,
    Apply,
    Read,
    /// Store heartbeats and background jobs.
    Other,
    /// The engines' own threads, which fill and flush memtables.
    Engine,
}

type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct Stages([mpsc::Sender<Job>; Stage::ALL.len()]);

impl Stage {
    pub(crate) const ALL: [Stage; 8] = [
        Stage::Server,
        Stage::Raft,
        Stage::Network,
        Stage::Log,
        Stage::Apply,
        Stage::Read,
        Stage::Other,
        Stage::Engine,
    ];

    pub(crate) fn name(self) -> &'static str {
        ["server", "raft", "network", "log", "apply", "read", "other", "engine"][self as usize]
    }

    pub(crate) fn of_actor(name: &str) -> Stage {
        Stage::ALL
            .into_iter()
            .find(|stage| name.split('-').any(|word| word == stage.name()))
            .unwrap_or(Stage::Other)
    }
}

impl Stages {
    /// Starts the threads. They must be the first of the process, because Callgrind knows them only by their order.
    pub(crate) fn start() -> Stages {
        Stages(Stage::ALL.map(|_| {
            let (sender, jobs) = mpsc::channel::<Job>();
            thread::spawn(move || jobs.into_iter().for_each(|job| job()));
            sender
        }))
    }

    /// Runs a job on the thread of a stage, and waits for its result.
    pub(crate) fn run<T: Send + 'static>(&self, stage: Stage, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = mpsc::sync_channel(1);
        self.0[stage as usize].send(Box::new(move || drop(sender.send(job())))).expect("the thread runs");
        result.recv().expect("the job does not panic")
    }
}
