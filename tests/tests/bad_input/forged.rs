//! False claims of one faulty store about others, sent to each of them. No store believes them.

use std::time::Duration;

use anyhow::{Result, ensure};
use prost::Message;
use proto::raft::{Hello, HelloRequest, StoreAddress};
use tests::{Cluster, Options, eventually, unary};

use super::{messages::HELLO, twins::who_is};

/// An address on which no process listens.
const NOWHERE: &str = "127.0.0.1:9";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_find_one_another_whatever_a_hello_says_of_them() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    for at in 0..3 {
        let channel = cluster.channel(at).await?;
        let own = who_is(&channel).await?;
        let others = own.address_book.iter().filter(|entry| entry.store_id != own.store_id);
        let forged: Vec<_> = others
            .map(|entry| StoreAddress { address: NOWHERE.to_owned(), incarnation: u64::MAX, ..entry.clone() })
            .collect();
        ensure!(forged.len() == 2, "{own:?}");
        // The claim comes once from a third store, and once in the name of each store itself.
        for entry in &forged {
            let hello = Hello {
                store_id: entry.store_id,
                incarnation: entry.incarnation,
                address: entry.address.clone(),
                address_book: forged.clone(),
                ..own.clone()
            };
            unary(&channel, HELLO, HelloRequest { hello: Some(hello) }.encode_to_vec()).await?;
        }
    }
    for round in ["running", "restarted"] {
        eventually("the stores to serve", Duration::from_secs(60), async || {
            Ok(cluster.client().await?.put(round, "1").await?)
        })
        .await?;
        for at in 0..3 {
            let book = who_is(&cluster.channel(at).await?).await?.address_book;
            assert!(book.iter().all(|entry| entry.address != NOWHERE), "{round}: {book:?}");
        }
        if round == "running" {
            for at in 0..3 {
                cluster.kill(at)?;
            }
            for at in 0..3 {
                cluster.spawn(at)?;
            }
        }
    }
    Ok(())
}
