//! The manifests, applied to Kubernetes' own API server as the manual says. The test then acts as its controllers and its kubelet.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt, path::Path, process::Stdio};

use anyhow::{Context, Result, bail, ensure};
use client::{Client, Credentials};
use serde_json::Value;
use tests::{Load, Machines, eventually};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, Command},
};

use super::{
    TIMEOUT, block,
    engine::{Container, Engine, MACHINE_COUNT, Spec},
    items, shell, text,
};

const PAGE: &str = "containers.md";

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
    engine: Engine,
    /// The pods of the StatefulSet, by their ordinals.
    pods: BTreeMap<u64, Container>,
    set: Value,
    _servers: Vec<Child>,
}

#[test]
fn a_cluster_starts_finds_a_pod_again_scales_rolls_and_is_backed_up() -> Result<()> {
    Machines::run(MACHINE_COUNT, async |machines| {
        let mut cluster = Kubernetes::start(Engine::new(machines)?).await?;
        cluster.validate()?;
        cluster.apply("").await?;
        assert_eq!(
            cluster.probe(0, "readinessProbe").await?,
            503,
            "no store is ready before the job has run"
        );
        cluster.engine.complete(&cluster.job("job sheaf-init", "/spec")?).await?;
        cluster.is_healthy(3).await?;
        let credentials = Credentials::load(Some(&cluster.folder().join("certs/ada")), false)?;
        let options = client::Options { credentials, ..client::Options::default() };
        let load = Load::start(Client::connect_with(&["sheaf.db.svc:20160"], options).await?, 2, 20);
        load.run_for(100).await?;

        cluster.engine.lose(cluster.pods.remove(&0).context("a pod")?)?;
        cluster.engine.set_name(&cluster.name(0), None)?;
        load.run_for(100).await?;
        cluster.apply("").await?;
        cluster.is_healthy(3).await?;

        cluster.apply("--stores 4").await?;
        cluster.is_healthy(4).await?;
        cluster.operate("sheaf store drain 4 --yes")?;
        cluster.apply("--stores 3").await?;
        cluster.operate("sheaf store forget 4 --yes")?;
        cluster.is_healthy(3).await?;

        let undetermined_count = load.undetermined();
        cluster.apply("--image registry.example.com/sheaf:2").await?;
        cluster.operate("sheaf upgrade finalize --yes")?;
        cluster.is_healthy(3).await?;
        assert_eq!(load.finish().await?.undetermined, undetermined_count, "the update has cut off a write");

        let backup = cluster.job("cronjob sheaf-backup", "/spec/jobTemplate/spec")?;
        cluster.engine.complete(&backup).await?;
        let (tmp, ..) = backup.volumes.iter().find(|(_, target, _)| target == "/tmp").context("a volume")?;
        shell(tmp, "sheaf backup verify vault").map(drop)
    })
}

impl Kubernetes {
    /// Starts the API server, and follows the manual.
    async fn start(engine: Engine) -> Result<Kubernetes> {
        let folder = engine.folder();
        shell(folder, CONFIGURE)?;
        let start = |line: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("exec {line} >>servers.log 2>&1")]).current_dir(folder);
            command.stdin(Stdio::null()).kill_on_drop(true).spawn()
        };
        let _servers = SERVERS.into_iter().map(start).collect::<Result<_, _>>()?;
        let ready = "kubectl get --raw /readyz || { sleep 1; tail -n 30 servers.log; false; }";
        eventually("the API server", TIMEOUT, async || shell(folder, ready).map(drop)).await?;
        shell(folder, &block(PAGE, "Kubernetes")?.replace("s3://vault/prod", "/tmp/vault"))?;
        // The manual's lines for a further store.
        shell(folder, &block(PAGE, "Scale")?)?;
        Ok(Kubernetes { engine, pods: BTreeMap::new(), set: Value::Null, _servers })
    }

    fn folder(&self) -> &Path {
        self.engine.folder()
    }

    /// Lets the API server judge the pods by its strictest standard, and shows that it finds faults.
    fn validate(&self) -> Result<()> {
        shell(
            self.folder(),
            "kubectl create namespace strict; kubectl label namespace strict pod-security.kubernetes.io/warn=restricted",
        )?;
        let judge = |edit: &str| {
            let manifests = "sheaf generate kubernetes --namespace strict --name no --stores 200 --keys txn --disk 1.5TiB";
            shell(self.folder(), &format!("{manifests} | sed '{edit}' | kubectl apply --dry-run=server -f -"))
        };
        let judged = judge("")?;
        ensure!(judged.matches("created").count() == 6 && !judged.contains("PodSecurity"), "{judged}");
        ensure!(judge("/runAsNonRoot/d")?.matches("PodSecurity").count() == 3);
        ensure!(judge("s/minReadySeconds/minReady/").is_err());
        Ok(())
    }

    fn get(&self, object: &str) -> Result<Value> {
        Ok(serde_json::from_str(&shell(self.folder(), &format!("kubectl -n db get {object} -o json"))?)?)
    }

    /// Applies the manifests, and brings the pods to what they say.
    async fn apply(&mut self, flags: &str) -> Result<()> {
        let image = if flags.contains("--image") { "" } else { "--image registry.example.com/sheaf:1" };
        // The job is gone a minute after its end.
        let apply = format!(
            "kubectl -n db delete job --all --cascade=background; sheaf generate kubernetes --namespace db {image} {flags} | kubectl apply -f -"
        );
        shell(self.folder(), &apply)?;
        let set = self.get("statefulset sheaf")?["spec"].take();
        let is_changed = !self.pods.is_empty() && set["template"] != self.set["template"];
        ensure!(is_changed == image.is_empty(), "only another image may restart the pods");
        let replicas = set["replicas"].as_u64().context("replicas")?;
        self.set = set;
        for (ordinal, pod) in self.pods.split_off(&replicas) {
            self.delete(ordinal, pod).await?;
        }
        for ordinal in 0..replicas {
            if !self.pods.contains_key(&ordinal) {
                self.create(ordinal).await?;
            }
            if self.set["podManagementPolicy"] != "Parallel" {
                self.wait_for(ordinal, "readinessProbe").await?;
            }
        }
        for ordinal in (0..replicas).rev().filter(|_| is_changed) {
            let pod = self.pods.remove(&ordinal).context("a pod")?;
            self.delete(ordinal, pod).await?;
            self.create(ordinal).await?;
            self.wait_for(ordinal, "readinessProbe").await?;
        }
        Ok(())
    }

    fn name(&self, ordinal: u64) -> String {
        format!("sheaf-{ordinal}.{}.db.svc", text(&self.set["serviceName"]))
    }

    fn container(&self) -> &Value {
        &self.set["template"]["spec"]["containers"][0]
    }

    async fn create(&mut self, ordinal: u64) -> Result<()> {
        let pod = self.engine.start(self.spec(&self.set["template"]["spec"], ordinal)?)?;
        let service = self.get(&format!("service {}", text(&self.set["serviceName"])))?["spec"].take();
        let is_named = service["publishNotReadyAddresses"] == true
            && service["selector"] == self.set["selector"]["matchLabels"];
        self.engine.set_name(&self.name(ordinal), Some(&pod).filter(|_| is_named))?;
        self.engine.set_name("sheaf.db.svc", Some(&pod))?;
        self.pods.insert(ordinal, pod);
        self.wait_for(ordinal, "livenessProbe").await
    }

    async fn delete(&mut self, ordinal: u64, pod: Container) -> Result<()> {
        let hook: Vec<_> =
            items(&self.container()["lifecycle"]["preStop"]["exec"]["command"]).iter().map(text).collect();
        ensure!(self.engine.exec(&pod, &hook).await?.starts_with("Yes"));
        self.engine.stop(pod).await?;
        self.engine.set_name(&self.name(ordinal), None)
    }

    /// Returns the status code that a probe gets from a pod.
    async fn probe(&self, ordinal: u64, kind: &str) -> Result<u16> {
        let (request, port) = (&self.container()[kind]["httpGet"], &self.container()["ports"][0]);
        ensure!(request["port"] == port["name"] && request["scheme"] == "HTTP");
        let mut stream = TcpStream::connect(format!(
            "{}:{}",
            self.engine.host(&self.pods[&ordinal]),
            port["containerPort"]
        ))
        .await?;
        stream
            .write_all(
                format!("GET {} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n", text(&request["path"]))
                    .as_bytes(),
            )
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer.split(' ').nth(1).context("a status")?.parse()?)
    }

    async fn wait_for(&self, ordinal: u64, kind: &str) -> Result<()> {
        let passes = async || {
            Some(self.probe(ordinal, kind).await?).filter(|code| *code == 200).map(drop).context("it fails")
        };
        eventually(kind, TIMEOUT, passes).await.with_context(|| self.pods[&ordinal].log())
    }

    fn operate(&self, line: &str) -> Result<String> {
        shell(self.folder(), &format!("{line} --addr {}:20160 --certs certs/ada", self.name(1)))
    }

    async fn is_healthy(&self, store_count: usize) -> Result<()> {
        for ordinal in self.pods.keys() {
            self.wait_for(*ordinal, "readinessProbe").await?;
        }
        eventually("a healthy cluster", TIMEOUT, async || {
            let status = self.operate("sheaf status")?;
            ensure!(
                status.contains("Any one zone may fail") && status.matches("  up  ").count() == store_count,
                "{status}"
            );
            self.operate("sheaf check --only regions,stores,config,security").map(drop)
        })
        .await
    }

    fn job(&self, object: &str, pointer: &str) -> Result<Spec> {
        self.spec(&self.get(object)?.pointer(pointer).context("a job")?["template"]["spec"], 0)
    }

    /// Returns the values of a Secret.
    fn secret(&self, name: &Value) -> Result<Vec<(String, String)>> {
        let secret = self.get(&format!("secret {}", text(name)))?;
        let decode = |(key, value): (&String, &Value)| {
            Ok((key.clone(), shell(self.folder(), &format!("base64 -d <<<{value}"))?))
        };
        secret["data"].as_object().context("data")?.iter().map(decode).collect()
    }

    /// Returns the container of a pod, as a kubelet would set it up.
    fn spec(&self, pod: &Value, ordinal: u64) -> Result<Spec> {
        let container = &pod["containers"][0];
        let mut spec = Spec { user: text(&pod["securityContext"]["runAsUser"]), ..Spec::default() };
        for source in items(&container["envFrom"]) {
            spec.environment.extend(self.secret(&source["secretRef"]["name"])?);
        }
        let expanded = |value: &Value, known: &[(String, String)]| {
            known.iter().fold(text(value), |text, (name, value)| text.replace(&format!("$({name})"), value))
        };
        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                None => expanded(&variable["value"], &spec.environment),
                Some("metadata.name") => format!("sheaf-{ordinal}"),
                Some("spec.nodeName") => format!("node-{ordinal}"),
                Some("metadata.labels['topology.kubernetes.io/zone']") => format!("zone-{}", ordinal % 3),
                Some(other) => bail!("no kubelet knows {other}"),
            };
            spec.environment.push((text(&variable["name"]), value));
        }
        spec.command =
            items(&container["command"]).iter().map(|word| expanded(word, &spec.environment)).collect();
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&pod["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            let source = match volume {
                Some(_) => self.engine.empty_volume()?,
                None if self.set["volumeClaimTemplates"][0]["metadata"]["name"] == mount["name"] => {
                    self.engine.volume(&format!("data-{ordinal}"))?
                }
                None => bail!("{mount} has no volume"),
            };
            if let Some(secret) = volume.and_then(|volume| volume.get("secret")) {
                let mode = secret["defaultMode"].as_u64().context("a mode")?.try_into()?;
                for (name, content) in self.secret(&secret["secretName"])? {
                    fs::write(source.join(&name), content)?;
                    fs::set_permissions(source.join(name), fs::Permissions::from_mode(mode))?;
                }
            }
            spec.volumes.push((source, text(&mount["mountPath"]), mount["readOnly"] == true));
        }
        Ok(spec)
    }
}
