//! The rights of each role, their grant and revocation, and the audit trail.

use std::{fs, path::Path, time::Instant};

use anyhow::{Context, Result, ensure};
use client::KeyRange;
use proto::{
    admin::{ClusterStatusRequest, admin_client::AdminClient},
    kvrpcpb::{self, RawPutRequest},
    pdpb::{GetMembersRequest, pd_client::PdClient},
    tikvpb::tikv_client::TikvClient,
};
use tests::{Verb, eventually, streamed};
use tokio::{io::copy_bidirectional, net::TcpListener, task::JoinSet};
use tokio_rustls::rustls::version::TLS13;
use tonic::{Code, transport::Endpoint};

use super::{TIMEOUT, attacks, audited, channel, noted, start, words};

/// One caller for each role, one whose role is revoked, and one without a certificate.
const CALLERS: [&str; 6] = ["store-1", "client", "operator", "reader", "revoked", "nobody"];
const PAGES: [&str; 22] = [
    "/",
    "/console/suspects",
    "/console/answer",
    "/console/page.css",
    "/console/page.js",
    "/console/overview",
    "/metrics",
    "/config",
    "/livez",
    "/readyz",
    "/pd/api/v1/version",
    "/pd/api/v1/health",
    "/pd/api/v1/members",
    "/pd/api/v1/leader",
    "/pd/api/v1/stores",
    "/pd/api/v1/store/1",
    "/pd/api/v1/regions",
    "/pd/api/v1/regions/count",
    "/pd/api/v1/regions/key",
    "/pd/api/v1/regions/store/1",
    "/pd/api/v1/region/id/2",
    "/pd/api/v1/region/key/a",
];

/// Returns the callers that docs/manual/security.md allows.
fn allowed(path: &str) -> &'static [&'static str] {
    let has = |words: &[&str]| words.iter().any(|word| path.contains(word));
    match path {
        _ if has(&["Health/", "livez", "readyz"]) => &CALLERS,
        _ if has(&["StoreTransport/", "RegisterStore", "Survey", "Order", "Journal/"]) => &["store-1"],
        _ if has(&["/Init", "ListAudit", "ListLocks"]) => &["store-1", "operator"],
        // A store's lock resolver is a client.
        _ if has(&["BatchCommands", "GetMembers", "/Tso", "/ScanRegions"]) || path.ends_with("/GetStore") => {
            &["store-1", "client", "operator"]
        }
        _ if has(&["/pd/api/"]) => &["client", "operator", "reader"],
        _ if has(&["ClusterStatus", "/List", "GetVitals", "GetHistory", "WaitOperation"])
            || PAGES.contains(&path) =>
        {
            &["store-1", "operator", "reader"]
        }
        _ if has(&["RecordDeletion"]) => &["client", "operator"],
        _ if has(&["/sheaf.admin.", "Split", "Scatter"]) => &["operator"],
        _ => &["client", "operator"],
    }
}

/// Returns the path of every method in the .proto files.
fn methods() -> Result<Vec<&'static str>> {
    let (folder, mut paths) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto"), Vec::new());
    for file in fs::read_dir(&folder)?.chain(fs::read_dir(folder.join("tikv"))?) {
        let (text, mut package, mut service) = (fs::read_to_string(file?.path()).unwrap_or_default(), "", "");
        for line in text.lines() {
            match line.trim().split([' ', ';', '(']).collect::<Vec<_>>()[..] {
                ["package", name, ..] => package = name,
                ["service", name, ..] => service = name,
                ["rpc", name, ..] => paths.push(&*format!("/{package}.{service}/{name}").leak()),
                _ => {}
            }
        }
    }
    ensure!(paths.len() > 60, "the files are not read any more");
    Ok(paths)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_and_page_answers_its_roles_and_no_others() -> Result<()> {
    let cluster = start(1).await?;
    cluster.cert("operator revoked")?;
    cluster.sheaf("role revoke revoked --yes", 0).await?;
    for name in CALLERS {
        for path in methods()? {
            let status =
                streamed(&channel(&cluster, name, 0)?, path, futures::stream::iter([Default::default()]))
                    .await
                    .err();
            let code = status.as_ref().map_or(Code::Ok, tonic::Status::code);
            let is_unknown = status.as_ref().is_some_and(|it| it.message().contains("no such method"));
            ensure!(!is_unknown, "{path} has no rule");
            let is_refused = [Code::PermissionDenied, Code::Unauthenticated].contains(&code);
            ensure!(is_refused != allowed(path).contains(&name), "{name} calls {path}: {status:?}");
            ensure!(!is_refused || status.is_some_and(|status| status.message().contains("needs the role")));
        }
        for path in PAGES {
            let page = cluster.get_as(name, 0, path).await?;
            let status = if allowed(path).contains(&name) { 200 } else { 403 };
            ensure!(page.status == status, "{name} gets {path}: {page:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_without_a_certificate_reaches_only_the_health_checks() -> Result<()> {
    let cluster = start(1).await?;
    // gRPC's client speaks plaintext to this listener, which passes its bytes on over TLS.
    let relay = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = Endpoint::new(format!("http://{}", relay.local_addr()?))?;
    for path in methods()? {
        let (channel, accepted) = tokio::join!(endpoint.connect(), relay.accept());
        let (channel, mut inner) = (channel?, accepted?.0);
        let mut outer = attacks::connect(&cluster, &TLS13, None).await?;
        let mut copying = JoinSet::new();
        copying.spawn(async move { copy_bidirectional(&mut inner, &mut outer).await });
        let status = streamed(&channel, path, futures::stream::iter([Default::default()])).await.err();
        let is_refused = status.as_ref().is_some_and(|status| {
            status.code() == Code::Unauthenticated && status.message().contains("shows no certificate")
        });
        ensure!(is_refused != allowed(path).contains(&"nobody"), "{path}: {status:?}");
    }
    for path in PAGES {
        let response = attacks::get(&cluster, &TLS13, None, path).await?;
        let code = if allowed(path).contains(&"nobody") { "HTTP/1.1 200" } else { "HTTP/1.1 403" };
        ensure!(response.starts_with(code), "{path}: {response}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_client_writes_exactly_once_in_sessions_of_its_own() -> Result<()> {
    let cluster = start(1).await?;
    cluster.cert("client shop --prefix shop/")?;
    let epoch = cluster.first_region().await?.region.context("a region")?.region_epoch;
    let members =
        PdClient::new(channel(&cluster, "shop", 0)?).get_members(GetMembersRequest::default()).await?;
    let own: u32 = members.metadata().get(proto::SESSION_HOLDER).context("a holder")?.to_str()?.parse()?;
    let sheaf_client_id = u64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())? << 18;
    // All use the same id and number. Each has a value of its own, and the one that the key has afterwards.
    for (name, sheaf_holder, value, is_refused, stored) in [
        ("client", 0, "1", false, "1"),
        ("shop", 0, "2", true, "1"),
        ("shop", own + 1, "3", true, "1"),
        ("shop", own, "4", false, "4"),
        ("shop", own, "5", false, "4"),
        ("client", 0, "6", false, "4"),
    ] {
        let context = Some(kvrpcpb::Context {
            region_id: 2,
            region_epoch: epoch,
            sheaf_client_id,
            sheaf_sequence: 1,
            sheaf_holder,
            ..Default::default()
        });
        let put = RawPutRequest { context, key: "shop/a".into(), value: value.into(), ..Default::default() };
        let answer = TikvClient::new(channel(&cluster, name, 0)?).raw_put(put).await?.into_inner();
        assert_eq!(answer.error.contains("may not use that session"), is_refused, "{value}: {answer:?}");
        assert_eq!(cluster.client().await?.get("shop/a").await?, Some(stored.into()), "{value}: {answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_client_learns_nothing_of_other_keys() -> Result<()> {
    let cluster = start(1).await?;
    cluster.cert("client shop --prefix shop/")?;
    let (all, shop) = (cluster.client().await?, cluster.client_as("shop").await?);
    all.put("bank/there", "1").await?;
    shop.put("shop/a", "1").await?;
    assert_eq!(shop.scan(KeyRange::with_prefix(b"shop/"), 9).await?.len(), 1);

    let refusal = async |key| shop.get(key).await.err().map(|error| error.to_string()).context("refused");
    assert_eq!(refusal("bank/there").await?, refusal("bank/absent").await?);
    assert!(shop.batch_put([("shop/b", "2"), ("bank/there", "2")]).await.is_err());
    assert!(shop.delete_range(KeyRange::new("a", "shop/z")).await.is_err());
    assert!(shop.checksum(KeyRange::new("shop/", "")).await.is_err());
    assert!(shop.scan(KeyRange::ALL, 9).await.is_err());
    assert_eq!(
        all.scan(KeyRange::ALL, 9).await?,
        [("bank/there".into(), "1".into()), ("shop/a".into(), "1".into())]
    );
    noted(&cluster, "prefix", "may only use keys that begin with").await?;
    ensure!(
        cluster.sheaf_as("shop", "key scan --prefix bank/", 5).await?.error.contains("may only use keys")
    );
    ensure!(cluster.sheaf_as("shop", "key export", 5).await?.error.contains("needs the role operator"));

    cluster.sheaf("role grant shop client --prefix bank/ --yes", 0).await?;
    cluster.sheaf_as("shop", "key get bank/there", 0).await?;
    cluster.sheaf_as("shop", "key get shop/a", 5).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_ends_open_streams_on_all_stores_and_outlasts_placement() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.whole(3).await?;
    let mut streams = Vec::new();
    for at in 0..3 {
        streams.push(
            streamed(
                &channel(&cluster, "client", at)?,
                "/tikvpb.Tikv/BatchCommands",
                futures::stream::pending(),
            )
            .await?,
        );
    }
    let began = Instant::now();
    cluster.sheaf("role revoke client --yes", 0).await?;
    for stream in &mut streams {
        assert!(tokio::time::timeout(TIMEOUT, stream.message()).await?.is_err());
    }
    println!("all streams have ended {:?} after the command began", began.elapsed());

    for (name, reason) in [("operator", "last operator"), ("store-2", "uses this certificate")] {
        assert!(cluster.sheaf(&format!("role revoke {name} --yes"), 5).await?.error.contains(reason));
    }
    cluster.signal(0, rustix::process::Signal::TERM)?;
    cluster.wait(0)?;
    (1..3).try_for_each(|at| cluster.kill(at))?;
    cluster.spawn(0)?;
    eventually("the lone store to serve", TIMEOUT, async || {
        cluster.sheaf("status --local", 0).await.map(drop)
    })
    .await?;
    assert!(cluster.sheaf_as("client", "key get a", 5).await?.error.contains("is revoked"));
    noted(&cluster, "revoked", "is revoked").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_serial_number_ends_one_certificate_of_a_name_on_all_stores() -> Result<()> {
    let cluster = start(3).await?;
    cluster.whole(3).await?;
    cluster.cert("client shop --prefix shop/")?;
    let folder = cluster.certs("").display().to_string();
    let listed = words(&Verb::run(&["cert", "list", "--dir", &folder]).await?.output);
    for part in ["8 certificates, 0 with a problem", "store-2 store 127.0.0.1", "shop client \"shop/…\""] {
        assert!(listed.contains(part), "{part} is not in {listed}");
    }
    let shop = cluster.certs("shop").display().to_string();
    let listed = Verb::run(&["cert", "list", "--dir", &shop, "-o", "json"]).await?.output;
    let listed: serde_json::Value = serde_json::from_str(&listed)?;
    let serial = listed["certificates"][1]["serial"].as_str().context("a serial number")?;
    fs::rename(shop, cluster.certs("stolen"))?;
    cluster.cert("client shop --prefix shop/")?;
    let answer_everywhere = async |name, status: u16| {
        for at in 0..3 {
            ensure!(cluster.get_as(name, at, "/pd/api/v1/regions").await?.status == status, "{name} at {at}");
        }
        Ok(())
    };
    answer_everywhere("stolen", 200).await?;

    let began = Instant::now();
    cluster.sheaf(&format!("role revoke serial:{} --yes", serial.to_uppercase()), 0).await?;
    eventually("the revocation", TIMEOUT, async || answer_everywhere("stolen", 403).await).await?;
    println!("all stores refuse the certificate {:?} after the command began", began.elapsed());
    answer_everywhere("shop", 200).await?;

    // A grant to the name does not bring the certificate back.
    cluster.sheaf("role grant shop client --prefix bill/ --yes", 0).await?;
    eventually("the table", TIMEOUT, async || {
        let table = words(&cluster.sheaf("role list", 0).await?.output);
        ensure!(table.contains(&format!("NAME ROLE serial:{serial} none shop client \"bill/…\"")), "{table}");
        Ok(())
    })
    .await?;
    answer_everywhere("stolen", 403).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_refusals_are_audited_and_no_secret_leaks() -> Result<()> {
    let cluster = start(3).await?;
    cluster.sheaf("key put planted-key planted-value --yes", 0).await?;
    cluster.sheaf("region split 2 --at planted-key --yes", 0).await?;
    cluster.sheaf("region split 2 --at planted-zone --yes", 5).await?;
    cluster.sheaf("setting set balancing off --expect on --yes", 0).await?;
    cluster.sheaf_as("reader", "store drain 2 --yes", 5).await?;
    assert_eq!(cluster.get_as("nobody", 0, "/debug/pprof").await?.status, 404);
    noted(&cluster, "unknown_method", "no such method").await?;
    assert_eq!(cluster.json("setting get balancing", 0).await?["by"], "operator");
    let lines = [
        "operator operator Admin/SplitRegion region 2 accepted 127.0.0.1:",
        "operator operator Admin/SplitRegion region 2 failed",
        "operator operator Admin/ChangeSettings balancing = false accepted",
        "store Admin/RegisterStore the store at",
        "reader reader Admin/Drain - refused:",
        "anonymous none /debug/pprof - refused: there is no such method",
    ];
    audited(&cluster, "operator", &lines).await?;

    let bundle = cluster.certs("bundle.json");
    cluster.sheaf(&format!("debug bundle --out {} --yes", bundle.display()), 0).await?;
    let mut texts = vec![fs::read_to_string(bundle)?, cluster.sheaf("events --audit", 0).await?.output];
    assert!(texts[0].contains("is split into") && texts[0].contains("sheaf_log_fsyncs_total"));
    for at in 0..3 {
        texts.extend([
            cluster.log(at),
            cluster.get(at, "/config").await?,
            cluster.get(at, "/metrics").await?,
        ]);
    }
    let key = fs::read_to_string(cluster.certs("store-1").join("tls.key"))?;
    fs::write(cluster.certs("client").join("tls.key"), key.replace("-----\n", "----"))?;
    texts.push(cluster.sheaf_as("client", "status", 2).await?.error);
    for secret in key.lines().chain(["planted", "706c616e746564"]) {
        assert_eq!(texts.iter().find(|text| text.contains(secret)), None, "{secret}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_without_a_role_learns_that_it_has_reached_another_cluster_but_not_which() -> Result<()> {
    let cluster = start(1).await?;
    cluster.cert("operator revoked")?;
    cluster.sheaf("role revoke revoked --yes", 0).await?;
    for name in ["revoked", "nobody"] {
        let mut request = tonic::Request::new(ClusterStatusRequest::default());
        request.metadata_mut().insert(proto::CLUSTER_ID, 5.into());
        let answer = AdminClient::new(channel(&cluster, name, 0)?).cluster_status(request).await;
        let refusal = answer.err().context("it is answered")?;
        assert_eq!(refusal.code(), Code::FailedPrecondition, "{name}");
        assert_eq!(refusal.message(), types::OtherCluster { meant: "5", own: "?" }.to_string(), "{name}");
        assert!(!refusal.metadata().contains_key(proto::CLUSTER_ID), "{name}");
    }
    Ok(())
}
