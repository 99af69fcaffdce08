//! The measurements of single operations.

use anyhow::Result;

use crate::{backup, figures::Summary, idle, moving, presplit, restart, steady, stores, watch};

#[derive(clap::Parser)]
pub(crate) enum Operation {
    /// Split an empty keyspace: time until it is split, until the leaders are spread, and until every region accepts a
    /// write.
    Presplit(presplit::Options),
    /// Many regions without load: CPU and memory.
    Idle(idle::Options),
    /// Restart all stores at once: time until every region accepts a write.
    Restart(restart::Options),
    /// Move regions to an empty store: bytes per second.
    Moving(moving::Options),
    /// Grow a cluster under load, lose a zone and shrink it: times, moved bytes, and the cost of an idle store.
    Stores(stores::Options),
    /// Overwrite and read values of 1 KiB: throughput, and the peak of the disk.
    Steady(steady::Options),
    /// Back up many busy regions: the attempts at a valid cut, and the time for which writes wait.
    Cuts(backup::CutOptions),
    /// Back up and restore much data: time, memory, the upload after a change, and the cost to clients.
    Backup(backup::SizeOptions),
    /// Puts in a feed: their throughput, the delay of a watch, and the lag of a continuous backup.
    Watch(watch::Options),
}

impl Operation {
    pub(crate) async fn measure(&self) -> Result<Summary> {
        let mut summary = Summary::default();
        match self {
            Operation::Presplit(options) => presplit::measure(options, &mut summary).await?,
            Operation::Idle(options) => idle::measure(options, &mut summary).await?,
            Operation::Restart(options) => restart::measure(options, &mut summary).await?,
            Operation::Moving(options) => moving::measure(options, &mut summary).await?,
            Operation::Stores(options) => Box::pin(stores::measure(options, &mut summary)).await?,
            Operation::Steady(options) => steady::measure(options, &mut summary).await?,
            Operation::Cuts(options) => backup::measure_cuts(options, &mut summary).await?,
            Operation::Backup(options) => backup::measure_size(options, &mut summary).await?,
            Operation::Watch(options) => Box::pin(watch::measure(options, &mut summary)).await?,
        }
        Ok(summary)
    }
}
