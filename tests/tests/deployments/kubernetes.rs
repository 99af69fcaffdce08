//! The manifests, applied to Kubernetes' own API server and controller manager as the manual says. Its pods are real stores.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context, Result, ensure};
use client::{Client, Credentials};
use serde_json::Value;
use tests::{Load, Machines, eventually};
use tokio::process::{Child, Command};

use super::{
    TIMEOUT, block,
    engine::{Engine, MACHINE_COUNT, Spec},
    kubelet::{Kubelet, get},
    shell,
};

const PAGE: &str = "containers.md";

const CONTROLLERS: &str = "kube-controller-manager --kubeconfig .kube/config --controllers statefulset,serviceaccount \
                           --leader-elect=false --secure-port 0";

/// The API server and its etcd. They listen on the loopback interface of the test's own network namespace.
const SERVERS: [&str; 2] = [
    "etcd --data-dir etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
     --listen-peer-urls http://127.0.0.1:2380",
    "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.77.0.254 \
     --cert-dir api --token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.78.0.0/24 \
     --service-account-issuer test --service-account-key-file api/ca.crt --service-account-signing-key-file api/ca.key",
];

const CONFIGURE: &str = "
sheaf cert ca --dir api
echo 'test,test,test,system:masters' >tokens
kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority api/apiserver.crt
kubectl config set-credentials test --token test
kubectl config set-context test --cluster test --user test
kubectl config use-context test";

struct Kubernetes {
    kubelet: Kubelet,
    servers: Vec<Child>,
}

#[test]
fn a_cluster_starts_finds_a_pod_again_scales_rolls_and_is_backed_up() -> Result<()> {
    Machines::run(MACHINE_COUNT, async |machines| {
        let mut cluster = Kubernetes::start(Engine::new(machines)?).await?;
        cluster.validate()?;
        cluster.until("the pods to run", |it| Ok(it.kubelet.running_count() == 3)).await?;
        eventually("a live store", TIMEOUT, async || {
            ensure!(cluster.kubelet.probe("sheaf-0", "livenessProbe").await? == 200);
            Ok(())
        })
        .await?;
        let code = cluster.kubelet.probe("sheaf-0", "readinessProbe").await?;
        assert_eq!(code, 503, "no store is ready before the job has run");
        cluster.kubelet.engine.complete(&cluster.job("job sheaf-init", "/spec")?).await?;
        cluster.is_healthy(3).await?;
        let credentials = Credentials::load(Some(&cluster.folder().join("certs/ada")), false)?;
        let options = client::Options { credentials, ..client::Options::default() };
        let load = Load::start(Client::connect_with(&["sheaf.db.svc:20160"], options).await?, 2, 20);
        load.run_for(100).await?;

        cluster.kubelet.lose_node("sheaf-0")?;
        load.run_for(100).await?;
        cluster.kubelet.mend_nodes();
        cluster.is_healthy(3).await?;

        cluster.apply("--stores 4")?;
        cluster.is_healthy(4).await?;
        cluster.operate("sheaf store drain 4 --yes")?;
        cluster.apply("--stores 3")?;
        cluster.until("the fourth pod to end", |it| Ok(it.kubelet.running_count() == 3)).await?;
        cluster.operate("sheaf store forget 4 --yes")?;
        cluster.is_healthy(3).await?;

        cluster.kubelet.lose_node("sheaf-0")?;
        cluster.until("the load to go on", |it| Ok(it.operate("sheaf status")?.contains("down"))).await?;
        load.run_for(100).await?;
        let undetermined_count = load.undetermined();
        cluster.roll_beside_a_lost_node().await?;
        cluster.operate("sheaf upgrade finalize --yes")?;
        cluster.is_healthy(3).await?;
        assert_eq!(load.finish().await?.undetermined, undetermined_count, "the update has cut off a write");

        let backup = cluster.job("cronjob sheaf-backup", "/spec/jobTemplate/spec")?;
        cluster.kubelet.engine.complete(&backup).await?;
        let (tmp, ..) = backup.volumes.iter().find(|(_, target, _)| target == "/tmp").context("a volume")?;
        shell(tmp, "sheaf backup verify vault").map(drop)
    })
}

impl Kubernetes {
    /// Starts the API server, and follows the manual.
    async fn start(engine: Engine) -> Result<Kubernetes> {
        let folder = engine.folder();
        shell(folder, CONFIGURE)?;
        let servers = SERVERS.iter().map(|line| spawn(folder, &format!("exec {line}"), "servers.log"));
        let servers = servers.collect::<Result<_>>()?;
        let ready = "kubectl get --raw /readyz || { sleep 1; tail -n 30 servers.log; false; }";
        eventually("the API server", TIMEOUT, async || shell(folder, ready).map(drop)).await?;
        shell(folder, &block(PAGE, "Kubernetes")?.replace("s3://vault/prod", "/tmp/vault"))?;
        // The manual's lines for a further store.
        shell(folder, &block(PAGE, "Scale")?)?;
        ensure!(get(folder, "statefulset sheaf")?["spec"]["replicas"] == 4);
        let mut cluster = Kubernetes { kubelet: Kubelet::new(engine)?, servers };
        cluster.apply("--stores 3")?;
        cluster.servers.push(spawn(cluster.folder(), &format!("exec {CONTROLLERS}"), "servers.log")?);
        Ok(cluster)
    }

    fn folder(&self) -> &Path {
        self.kubelet.engine.folder()
    }

    /// Lets the API server judge the pods by its strictest standard, and shows that it finds faults.
    fn validate(&self) -> Result<()> {
        shell(
            self.folder(),
            "kubectl create namespace strict; kubectl label namespace strict pod-security.kubernetes.io/warn=restricted",
        )?;
        let judge = |edit: &str| {
            let manifests = "sheaf generate kubernetes --namespace strict --name no --stores 200 --keys txn --disk 1.5TiB --continuous-backup --backup-service-account vault";
            shell(self.folder(), &format!("{manifests} | sed '{edit}' | kubectl apply --dry-run=server -f -"))
        };
        let judged = judge("")?;
        ensure!(judged.matches("created").count() == 7 && !judged.contains("PodSecurity"), "{judged}");
        ensure!(judge("/runAsNonRoot/d")?.matches("PodSecurity").count() == 4);
        ensure!(judge("s/minReadySeconds/minReady/").is_err());
        let standby =
            "sheaf generate kubernetes --namespace strict --standby | kubectl apply --dry-run=server -f -";
        let judged = shell(self.folder(), standby)?;
        ensure!(judged.contains("sheaf-standby created") && !judged.contains("PodSecurity"), "{judged}");
        // A StatefulSet with the default strategy takes the manifests, too.
        let manifests = "sheaf generate kubernetes --namespace strict --name old";
        shell(self.folder(), &format!("{manifests} | sed /updateStrategy/d | kubectl apply -f -"))?;
        shell(self.folder(), &format!("{manifests} | kubectl apply -f -"))?;
        Ok(())
    }

    /// Applies the manifests with their recorded flags, and these.
    fn apply(&self, flags: &str) -> Result<()> {
        let lines = block(PAGE, "Scale")?.replace("--stores 4", flags);
        let (_, lines) = lines.split_once("flags=").context("the recorded flags")?;
        let template =
            || get(self.folder(), "statefulset sheaf").map(|mut set| set["spec"]["template"].take());
        let before: Value = template()?;
        shell(self.folder(), &format!("flags={lines}"))?;
        ensure!(template()? == before, "the pods are outdated");
        Ok(())
    }

    /// Lets the kubelet work until a condition holds.
    async fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> Result<bool>) -> Result<()> {
        eventually(what, TIMEOUT, async || {
            self.kubelet.sync().await?;
            ensure!(holds(self)?, "{}", self.kubelet.logs());
            Ok(())
        })
        .await?;
        self.kubelet.check_deletions()
    }

    /// Follows the manual's steps for another image, while the node of the first pod is down.
    async fn roll_beside_a_lost_node(&mut self) -> Result<()> {
        // The job is gone a minute after its end.
        shell(self.folder(), "kubectl -n db delete job --all --cascade=background")?;
        let lines = block(PAGE, "Upgrade")?;
        let (prepare, roll) = lines.trim_end().rsplit_once('\n').context("two steps")?;
        shell(self.folder(), prepare)?;
        let roll = format!("PATH=$PWD/bin:$PATH; exec {roll}");
        let said = |it: &Self| fs::read_to_string(it.folder().join("rollout.log")).unwrap_or_default();
        let deleted_count = self.kubelet.deleted.len();

        let mut rollout = spawn(self.folder(), &roll, "rollout.log")?;
        self.until("the dead pod to go", |it| Ok(said(it).contains("waiting until the new sheaf-0"))).await?;
        rollout.kill().await?;
        // A second run finds only outdated pods that the cluster needs.
        let mut rollout = spawn(self.folder(), &roll, "rollout.log")?;
        self.until("two refusals", |it| Ok(said(it).matches("No, store").count() >= 2)).await?;
        assert_eq!(self.kubelet.deleted[deleted_count..], ["sheaf-0"], "{}", said(self));

        self.kubelet.mend_nodes();
        self.until("the end of the rollout", |_| Ok(rollout.try_wait()?.is_some()))
            .await
            .with_context(|| said(self))?;
        ensure!(rollout.wait().await?.success(), "{}", said(self));
        assert_eq!(self.kubelet.deleted[deleted_count..], ["sheaf-0", "sheaf-1", "sheaf-2"]);
        ensure!(get(self.folder(), "statefulset sheaf")?["status"]["updatedReplicas"] == 3);
        Ok(())
    }

    fn operate(&self, line: &str) -> Result<String> {
        shell(self.folder(), &format!("{line} --addr sheaf-1.sheaf-stores.db.svc:20160 --certs certs/ada"))
    }

    async fn is_healthy(&mut self, store_count: usize) -> Result<()> {
        self.until("a healthy cluster", |it| {
            ensure!(it.kubelet.ready_count() == store_count, "{}", it.kubelet.logs());
            let status = it.operate("sheaf status")?;
            ensure!(
                status.contains("Any one zone may fail") && status.matches("  up  ").count() == store_count,
                "{status}"
            );
            it.operate("sheaf check --only regions,stores,config,security").map(|_| true)
        })
        .await
    }

    fn job(&self, object: &str, pointer: &str) -> Result<Spec> {
        let job = get(self.folder(), object)?;
        self.kubelet.spec(&job.pointer(pointer).context("a job")?["template"]["spec"], "job-0")
    }
}

fn spawn(folder: &Path, line: &str, log: &str) -> Result<Child> {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{line} >>{log} 2>&1")]).current_dir(folder);
    Ok(command
        .env("HOME", folder)
        .env_remove("KUBECONFIG")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()?)
}
