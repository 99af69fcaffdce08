//! The faults that the demo or its user causes on purpose.

use std::time::Duration;

use ctl::Context;
use ctl::print_line;
use rustix::process::Signal;
use tokio::time::sleep;

use super::cluster::DemoCluster;
use crate::failure::Result;

/// The time before a fault, in which the load shows its usual speed.
const CALM: Duration = Duration::from_secs(3);
const FAULT_LENGTH: Duration = Duration::from_secs(5);

/// The interval at which the demo looks for stores that have ended.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// The region that takes the demo's writes.
const WRITTEN_REGION: u64 = 2;

/// A fault of the store with this id, or of the one that leads the written region.
#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Kill(u64),
    KillLeader,
    Pause(u64),
}

/// Causes the faults one after the other, and mends each.
pub(super) async fn cause(faults: &[Fault], cluster: &DemoCluster) -> Result<()> {
    let mut asked = cluster.addresses().to_vec();
    for fault in faults {
        sleep(CALM).await;
        let context = Context::new(&asked, &client::Credentials::Loopback)?;
        let (id, state) = match *fault {
            Fault::Kill(id) => (id, "killed"),
            Fault::KillLeader => (context.leader_of(WRITTEN_REGION).await?, "killed; it was the leader"),
            Fault::Pause(id) => (id, "frozen"),
        };
        let address = context.address_of(id).await?;
        // A store that is still starting knows no other, so the next question goes to this one last.
        asked.sort_by_key(|other| *other == address);
        let store = cluster.store_at(&address)?;
        match fault {
            Fault::Kill(_) | Fault::KillLeader => store.stop(Signal::KILL).await?,
            Fault::Pause(_) => store.set_paused(true)?,
        }
        print_line(&format!("store {id} is {state}"));
        sleep(FAULT_LENGTH).await;
        match fault {
            Fault::Kill(_) | Fault::KillLeader => store.start()?,
            Fault::Pause(_) => store.set_paused(false)?,
        }
        print_line(&format!("store {id} has restarted, and is catching up"));
    }
    Ok(())
}

/// Starts each store again that the user kills. Returns only if a store fails by itself.
pub(super) async fn mend(cluster: &DemoCluster) -> Result<()> {
    loop {
        if let Some(store) = cluster.find_killed()? {
            let address = store.address();
            print_line(&format!(
                "the store at {address} has exited, and restarts in {} s",
                FAULT_LENGTH.as_secs()
            ));
            sleep(FAULT_LENGTH).await;
            store.start()?;
            print_line(&format!("the store at {address} has restarted, and is catching up"));
        }
        sleep(WATCH_INTERVAL).await;
    }
}
