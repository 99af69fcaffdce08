//! A stand-in for Kubernetes' scheduler, kubelet and name server. It runs the pods that the controller has made.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    engine::{Container, Engine, Spec},
    items, shell, text,
};

/// Does `kubectl --namespace NAME exec POD -- COMMAND` itself, because the API server would need a real kubelet for it.
const KUBECTL: &str = r#"#!/bin/sh
if [ "$3" = exec ]; then pod=$4 && shift 5 && exec sh "$HOME/bin/$pod" "$@"; fi
PATH=${PATH#*:} exec kubectl "$@"
"#;

pub(super) struct Kubelet {
    pub(super) engine: Engine,
    pods: BTreeMap<String, Pod>,
    /// The names of the pods whose nodes are down.
    lost: BTreeSet<String>,
    /// The pods that were deleted, in order.
    pub(super) deleted: Vec<String>,
    /// The complaints of hooks about deletions.
    objections: Vec<String>,
}

struct Pod {
    object: Value,
    container: Option<Container>,
    is_ready: bool,
}

pub(super) fn get(folder: &Path, object: &str) -> Result<Value> {
    Ok(serde_json::from_str(&shell(folder, &format!("kubectl -n db get {object} -o json"))?)?)
}

impl Kubelet {
    pub(super) fn new(engine: Engine) -> Result<Kubelet> {
        shell(
            engine.folder(),
            &format!("mkdir bin && cat >bin/kubectl <<'END'\n{KUBECTL}END\nchmod +x bin/kubectl"),
        )?;
        let (pods, lost, deleted, objections) = Default::default();
        Ok(Kubelet { engine, pods, lost, deleted, objections })
    }

    fn folder(&self) -> &Path {
        self.engine.folder()
    }

    /// Starts new pods, ends deleted ones, and reports their readiness.
    pub(super) async fn sync(&mut self) -> Result<()> {
        for object in items(&get(self.folder(), "pods")?["items"]) {
            let name = &text(&object["metadata"]["name"]);
            if object["metadata"]["deletionTimestamp"].is_string() {
                self.end(name).await?;
                continue;
            }
            if object["spec"]["nodeName"].is_null() {
                let binding = json!({ "apiVersion": "v1", "kind": "Binding", "metadata": { "name": name }, "target": { "name": "node" } });
                shell(
                    self.folder(),
                    &format!(
                        "kubectl create --raw /api/v1/namespaces/db/pods/{name}/binding -f - <<<'{binding}'"
                    ),
                )?;
                self.pods
                    .insert(name.clone(), Pod { object: object.clone(), container: None, is_ready: false });
            }
            if self.pods[name].container.is_none() && !self.lost.contains(name) {
                self.start(name)?;
            }
            let is_ready = self.probe(name, "readinessProbe").await.is_ok_and(|code| code == 200);
            let pod = self.pods.get_mut(name).context("a pod")?;
            if std::mem::replace(&mut pod.is_ready, is_ready) != is_ready {
                let condition = json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" } });
                let patch = json!({ "status": { "phase": "Running", "conditions": [condition] } });
                shell(
                    self.folder(),
                    &format!("kubectl -n db patch pod {name} --subresource status -p '{patch}'"),
                )?;
            }
        }
        Ok(())
    }

    fn start(&mut self, name: &str) -> Result<()> {
        let object = self.pods[name].object.clone();
        let container = self.engine.start(self.spec(&object["spec"], name)?)?;
        let service =
            get(self.folder(), &format!("service {}", text(&object["spec"]["subdomain"])))?["spec"].take();
        let mut selector = service["selector"].as_object().context("a selector")?.iter();
        let is_named = service["publishNotReadyAddresses"] == true
            && selector.all(|(label, value)| object["metadata"]["labels"][label] == *value);
        self.engine.set_name(&host_name(name), Some(&container).filter(|_| is_named))?;
        self.engine.set_name("sheaf.db.svc", Some(&container))?;
        fs::write(self.folder().join("bin").join(name), self.engine.exec_script(&container)?)?;
        self.pods.get_mut(name).context("a pod")?.container = Some(container);
        Ok(())
    }

    async fn end(&mut self, name: &str) -> Result<()> {
        if let Some(Pod { object, container, .. }) = self.pods.remove(name) {
            self.deleted.push(name.to_owned());
            if let Some(container) = container {
                let hook = &object["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
                let said = self.engine.exec(&container, &Vec::from_iter(items(hook).iter().map(text))).await;
                let ended = self.engine.stop(container).await;
                if !said.as_ref().is_ok_and(|said| said.starts_with("Yes")) || ended.is_err() {
                    self.objections.push(format!("{name}: {said:?}, {ended:?}"));
                }
                self.engine.set_name(&host_name(name), None)?;
            }
        }
        shell(
            self.folder(),
            &format!("kubectl -n db delete pod {name} --force --grace-period 0 --wait=false"),
        )
        .map(drop)
    }

    /// Fails if a store was deleted that was needed, or has not ended well.
    pub(super) fn check_deletions(&self) -> Result<()> {
        ensure!(self.objections.is_empty(), "{:?}", self.objections);
        Ok(())
    }

    /// Takes a pod's machine away. Neither it nor its successor runs until the nodes are mended.
    pub(super) fn lose_node(&mut self, name: &str) -> Result<()> {
        self.lost.insert(name.to_owned());
        self.engine
            .lose(self.pods.get_mut(name).and_then(|pod| pod.container.take()).context("a container")?)?;
        self.engine.set_name(&host_name(name), None)
    }

    pub(super) fn mend_nodes(&mut self) {
        self.lost.clear();
    }

    pub(super) fn running_count(&self) -> usize {
        self.pods.values().filter(|pod| pod.container.is_some()).count()
    }

    pub(super) fn ready_count(&self) -> usize {
        self.pods.values().filter(|pod| pod.is_ready).count()
    }

    pub(super) fn logs(&self) -> String {
        self.pods.values().filter_map(|pod| pod.container.as_ref()).map(Container::log).collect()
    }

    /// Returns the status code that a probe gets from a pod.
    pub(super) async fn probe(&self, name: &str, kind: &str) -> Result<u16> {
        let Pod { object, container, .. } = &self.pods[name];
        let (spec, host) =
            (&object["spec"]["containers"][0], self.engine.host(container.as_ref().context("it is down")?));
        let (request, port) = (&spec[kind]["httpGet"], &spec["ports"][0]);
        ensure!(request["port"] == port["name"] && request["scheme"] == "HTTP");
        let mut stream = TcpStream::connect(format!("{host}:{}", port["containerPort"])).await?;
        let question =
            format!("GET {} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n", text(&request["path"]));
        stream.write_all(question.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer.split(' ').nth(1).context("a status")?.parse()?)
    }

    /// Returns the values of a Secret.
    fn secret(&self, name: &Value) -> Result<Vec<(String, String)>> {
        let secret = get(self.folder(), &format!("secret {}", text(name)))?;
        let decode = |(key, value): (&String, &Value)| {
            Ok((key.clone(), shell(self.folder(), &format!("base64 -d <<<{value}"))?))
        };
        secret["data"].as_object().context("data")?.iter().map(decode).collect()
    }

    /// Returns the container of a pod.
    pub(super) fn spec(&self, pod: &Value, name: &str) -> Result<Spec> {
        let ordinal: u64 = name.rsplit('-').next().context("an ordinal")?.parse()?;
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
                Some("metadata.name") => name.to_owned(),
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
            let volume = volume.with_context(|| format!("{mount} has no volume"))?;
            let source = match volume["persistentVolumeClaim"]["claimName"].as_str() {
                Some(claim) => self.engine.volume(claim)?,
                None => self.engine.empty_volume()?,
            };
            if let Some(secret) = volume.get("secret") {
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

fn host_name(pod: &str) -> String {
    format!("{pod}.sheaf-stores.db.svc")
}
