//! Attacks without a certificate, with a client's, and with that of another store.

use std::fs;

use anyhow::{Context, Result, ensure};
use proto::{
    admin::{DrainRequest, ForgetStoreRequest, admin_client::AdminClient},
    placement::{RegisterStore, StoreRow, StoreState},
    raft::{
        Beat, Frame, Hello, HelloRequest, Lane, LaneOpen, StoreMessage, store_message::Message,
        store_transport_client::StoreTransportClient,
    },
    vocabulary::{Peer, Region},
};
use tests::{Cluster, eventually, refusal};
use tonic::Code;

use super::{
    TIMEOUT, audited, channel,
    forgeries::{Forgery, NOWHERE, grant},
    start, words,
};

/// The attackers' certificates, each with the code of its refusals.
pub(crate) const ATTACKERS: [(&str, Code); 3] = [
    ("nobody", Code::Unauthenticated),
    ("client", Code::PermissionDenied),
    ("intruder", Code::PermissionDenied),
];

/// A made-up peer on the store for which the certificate `intruder` may speak.
const INTRUDER: Peer = Peer { id: 77_000, store_id: 77, role: 0 };

/// A cluster of three stores with the key `a`, and everything that an attacker may know of it.
pub(crate) struct Target {
    pub(crate) cluster: Cluster,
    pub(crate) hellos: Vec<Hello>,
    region: Region,
}

impl Target {
    pub(crate) async fn start() -> Result<Target> {
        let cluster = start(3).await?;
        cluster.whole(3).await?;
        cluster.cert("store intruder --hosts 127.0.0.1")?;
        cluster.client().await?.put("a", "true").await?;
        let mut target = Target { region: cluster.region(2).await?.0, cluster, hellos: Vec::new() };
        for at in 0..3 {
            target.hellos.push(target.greet("intruder", at, Hello::default()).await?);
        }
        Ok(target)
    }

    pub(crate) async fn greet(&self, name: &str, at: usize, hello: Hello) -> Result<Hello> {
        let mut store = StoreTransportClient::new(channel(&self.cluster, name, at)?);
        store.hello(HelloRequest { hello: Some(hello) }).await?.into_inner().hello.context("an answer")
    }

    pub(crate) async fn register(&self, name: &str, address: &str, registration_nonce: u64) -> Result<()> {
        let cluster_version_max = types::ClusterVersion::LATEST.0;
        let store = Some(StoreRow {
            address: address.to_owned(),
            registration_nonce,
            cluster_version_max,
            ..StoreRow::default()
        });
        AdminClient::new(channel(&self.cluster, name, 0)?).register_store(RegisterStore { store }).await?;
        Ok(())
    }

    fn peer(&self, at: usize) -> Peer {
        let store_id = self.hellos[at % 3].store_id;
        *self.region.peers.iter().find(|peer| peer.store_id == store_id).expect("the region is whole")
    }

    /// Opens a lane as the store of `from`, in its highest incarnation. Returns when the receiver has read the messages.
    async fn send(&self, name: &str, from: Peer, at: usize, messages: Vec<Message>) -> Result<()> {
        let Hello { cluster_id, store_id: to_store_id, cluster_version, .. } = self.hellos[at];
        let open = LaneOpen {
            lane: Lane::Append.into(),
            cluster_id,
            from_store_id: from.store_id,
            from_incarnation: u64::MAX,
            to_store_id,
            cluster_version,
            ..LaneOpen::default()
        };
        let messages = messages.into_iter().map(|message| StoreMessage { message: Some(message) }).collect();
        // A refusal comes after the first frame, and must not race with a long upload.
        let (frames, sent) = futures::channel::mpsc::unbounded();
        frames.unbounded_send(Frame { sequence: 1, open: Some(open), messages: Vec::new() })?;
        let mut store = StoreTransportClient::new(channel(&self.cluster, name, at)?);
        let mut acks = store.lane(sent).await?.into_inner();
        frames.unbounded_send(Frame { sequence: 2, open: None, messages })?;
        drop(frames);
        while acks.message().await?.is_some() {}
        Ok(())
    }

    /// Checks that the stores run and know one another, and that the region has its peers and its data.
    pub(crate) async fn check_unharmed(&self) -> Result<()> {
        eventually("the cluster to be as before", TIMEOUT, async || {
            let client = self.cluster.client().await?;
            client.put("b", "later").await?;
            ensure!(client.get("a").await?.context("the key is lost")? == "true");
            ensure!(self.cluster.region(2).await?.0 == self.region);
            ensure!(self.cluster.status().await?.settings.context("settings")?.grants.is_empty());
            let stores = self.cluster.stores().await?;
            for (at, hello) in self.hellos.iter().enumerate() {
                let mut live = stores.iter().filter(|view| view.is_alive).flat_map(|view| &view.store);
                let row = live.find(|row| row.id == hello.store_id).context("a store is down")?;
                ensure!(row.state() == StoreState::Up && row.address == hello.address, "{row:?}");
                let book = self.greet("intruder", at, Hello::default()).await?.address_book;
                ensure!(book.iter().all(|entry| entry.address != NOWHERE), "{book:?}");
            }
            Ok(())
        })
        .await
    }

    /// Checks the same before and after a restart, which shows the harm that has reached a disk.
    async fn finish(mut self) -> Result<()> {
        self.check_unharmed().await?;
        (0..3).try_for_each(|at| self.cluster.kill(at))?;
        (0..3).try_for_each(|at| self.cluster.spawn(at))?;
        self.check_unharmed().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_forgery_in_the_name_of_a_member_is_believed() -> Result<()> {
    let target = Target::start().await?;
    for at in 0..3 {
        let (member, mut named_count) = (target.peer(at + 1), 0);
        for (name, code) in ATTACKERS {
            let beat = vec![Message::Beat(Beat { incarnation: u64::MAX, number: 1, ..Beat::default() })];
            assert_eq!(refusal(target.send(name, member, at, beat).await)?.code(), code, "{name}");
        }
        for forgery in Forgery::ALL {
            let messages = forgery.messages(&target.region, member, target.peer(at));
            named_count += messages
                .iter()
                .filter(|it| matches!(it, Message::Raft(_) | Message::SnapshotHeader(_)))
                .count();
            for (name, code) in ATTACKERS {
                let sent = target.send(name, INTRUDER, at, messages.clone()).await;
                match name {
                    "intruder" => sent.with_context(|| format!("{forgery:?}"))?,
                    _ => assert_eq!(refusal(sent)?.code(), code, "{forgery:?} of {name}"),
                }
            }
        }
        let refused = format!("sheaf_raft_messages_refused_total{{reason=\"sender\"}} {named_count}\n");
        assert!(target.cluster.get(at, "/metrics").await?.contains(&refused), "{refused}");
    }
    target.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_forgery_of_another_store_in_its_own_name_is_believed() -> Result<()> {
    let target = Target::start().await?;
    for forgery in Forgery::ALL {
        for at in 0..3 {
            let messages = forgery.messages(&target.region, INTRUDER, target.peer(at));
            target.send("intruder", INTRUDER, at, messages).await?;
        }
        target.check_unharmed().await.with_context(|| format!("{forgery:?}"))?;
    }
    assert!(target.cluster.get(0, "/metrics").await?.contains("reason=\"stranger\""));
    let refusals = [
        "store 77 store Placement/ChangeSettings role of intruder = operator refused: store 77 is not a member",
        "store 77 store Placement/SetStoreState store",
        "store 77 store Placement/SplitRegion region 2 refused",
    ];
    audited(&target.cluster, "operator", &refusals).await?;
    target.finish().await
}

/// The steps of SECURITY.md after a theft.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stolen_key_of_a_member_leaves_a_trace_and_a_new_ca_ends_its_power() -> Result<()> {
    let mut target = Target::start().await?;
    target.cluster.kill(2)?;
    let (cluster, stolen) = (&target.cluster, target.peer(2));
    let revoke = async |name, at| target.send(name, stolen, at, vec![grant("operator", "none")]).await;
    eventually("the thief to lock out the operator", TIMEOUT, async || {
        revoke("store-3", 0).await?;
        revoke("store-3", 1).await?;
        cluster.sheaf("status", 5).await.map(drop)
    })
    .await?;

    cluster.cert("ca --rotate")?;
    for name in ["store-3", "intruder", "operator", "client", "reader"] {
        fs::rename(cluster.certs(name), cluster.certs(&format!("../old-{name}")))?;
    }
    for line in ["store store-1 --renew", "store store-2 --renew", "operator successor", "ca --retire"] {
        cluster.cert(line)?;
    }
    eventually("the stores to refuse the thief", TIMEOUT, async || {
        for at in 0..2 {
            ensure!(refusal(revoke("../old-store-3", at).await)?.message().contains("of another CA"));
        }
        Ok(())
    })
    .await?;
    let line = format!(
        "store {} store Placement/ChangeSettings role of operator = none begun for \"ada\"",
        stolen.store_id
    );
    audited(cluster, "successor", &[&line]).await?;
    assert!(words(&cluster.sheaf_as("successor", "role list", 0).await?.output).contains("operator none"));
    cluster.cert("operator operator")?;
    eventually("the operator to return", TIMEOUT, async || {
        cluster.sheaf_as("successor", "role grant operator operator --yes", 0).await?;
        Ok(cluster.client().await?.put("b", "later").await?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_store_opens_no_lane() -> Result<()> {
    let target = Target::start().await?;
    let open = async || target.send("intruder", INTRUDER, 0, Vec::new()).await;
    open().await?;
    target.cluster.sheaf("role revoke intruder --yes", 0).await?;
    eventually("the refusal", TIMEOUT, async || {
        ensure!(refusal(open().await)?.message().contains("is revoked"));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_hello_registration_or_operators_call_of_an_attacker_changes_the_stores() -> Result<()> {
    let target = Target::start().await?;
    for (name, code) in ATTACKERS {
        for at in 0..3 {
            let mut poison = Hello { address: NOWHERE.to_owned(), ..target.hellos[(at + 1) % 3].clone() };
            for entry in &mut poison.address_book {
                (entry.address, entry.incarnation) = (NOWHERE.to_owned(), u64::MAX);
            }
            let store_id = poison.store_id;
            assert_eq!(refusal(target.greet(name, at, poison.clone()).await)?.code(), code);
            let as_itself = target.greet(name, at, Hello { store_id: INTRUDER.store_id, ..poison }).await;
            assert_eq!(as_itself.is_ok(), name == "intruder");

            let mut admin = AdminClient::new(channel(&target.cluster, name, at)?);
            let drained = admin.drain(DrainRequest { store_id, is_undone: false }).await.err();
            let forgotten = admin.forget_store(ForgetStoreRequest { store_id }).await.err();
            assert_eq!([drained, forgotten].map(|status| status.map(|it| it.code())), [Some(code); 2]);
        }
        let code = if name == "intruder" { Code::FailedPrecondition } else { code };
        for (nonce, address) in (1..=128).zip([NOWHERE, &target.hellos[1].address].into_iter().cycle()) {
            assert_eq!(refusal(target.register(name, address, nonce).await)?.code(), code);
        }
    }
    assert_eq!(target.cluster.stores().await?.len(), 3);
    target.finish().await
}
