//! Real nodes run with the files, variables and arguments that the chart renders.
//!
//! The test does the work of the kubelet. It changes only two things: each pod's host name and
//! `0.0.0.0` become a loopback address of its own, and the volumes become directories.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_tests::api::http_get;
use holdfast_tests::cli::CommandOutput;
use holdfast_tests::cluster::{ROOT_KEY, binary, fresh_address};
use holdfast_tests::{eventually, skip};
use serde_json::Value;

use super::helm::{Helm, ONE_REGION, list, named, of_kind, succeeded, text};
use super::process::Process;
use crate::certificates::Authority;

/// No test can reach the bucket of the values.
const NO_BUCKET: &str = "backup.bucket=,backup.keySecret=,backup.environmentSecret=";
/// The ID of a cluster that was restored.
const RESTORED: &str = "0e7a1c52-3b9d-4c6e-8f10-2a4b6c8d0e1f";

/// A number in the output of a command, where large ones are text.
fn number(value: &Value) -> u64 {
    let digits = value.to_string();
    digits
        .trim_matches('"')
        .parse()
        .unwrap_or_else(|_| panic!("{value} is no number"))
}

/// A pod of a StatefulSet, before anything is replaced.
struct Pod {
    name: String,
    id: u64,
    spec: Value,
    /// All objects of its release.
    objects: Vec<Value>,
}

impl Pod {
    fn container(&self) -> &Value {
        &self.spec["containers"][0]
    }

    fn environment(&self) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::<String, String>::new();
        for variable in list(&self.container()["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => self.name.clone(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => self.id.to_string(),
                Some(other) => panic!("the test does not know the field {other}"),
                None => variables
                    .iter()
                    .fold(text(&variable["value"]).to_owned(), |value, (name, known)| {
                        value.replace(&format!("$({name})"), known)
                    }),
            };
            variables.insert(text(&variable["name"]).to_owned(), value);
        }
        variables
    }

    fn host(&self) -> String {
        self.environment()["HOLDFAST_NODE__HOST"].clone()
    }
}

/// The pods of all regions, by the ids in their configuration.
struct Machines {
    running: BTreeMap<u64, Process>,
    pods: BTreeMap<u64, Pod>,
    /// The loopback address of each host name.
    addresses: BTreeMap<String, String>,
    authority: Authority,
    helm: Helm,
}

impl Machines {
    fn new(helm: Helm) -> Self {
        Machines {
            running: BTreeMap::new(),
            pods: BTreeMap::new(),
            addresses: BTreeMap::new(),
            authority: Authority::new(helm.address, "90d"),
            helm,
        }
    }

    /// Installs or upgrades the release of a region. This starts no pod.
    fn apply(&mut self, set: &str) {
        let objects = self.helm.render(set);
        for set in of_kind(&objects, "StatefulSet") {
            let first = set["spec"]["ordinals"]["start"].as_u64().unwrap();
            for id in first..first + set["spec"]["replicas"].as_u64().unwrap() {
                let pod = Pod {
                    name: format!("{}-{id}", text(&set["metadata"]["name"])),
                    id,
                    spec: set["spec"]["template"]["spec"].clone(),
                    objects: objects.clone(),
                };
                self.addresses
                    .entry(pod.host())
                    .or_insert_with(|| fresh_address().to_string());
                self.pods.insert(id, pod);
            }
        }
    }

    fn address(&self, id: u64) -> &str {
        &self.addresses[&self.pods[&id].host()]
    }

    /// The directory of one of a pod's volumes. All pods share a claim that the chart only names.
    fn volume(&self, id: u64, name: &str) -> PathBuf {
        let volume = list(&self.pods[&id].spec["volumes"])
            .iter()
            .find(|volume| volume["name"] == name);
        let shared = volume.and_then(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        self.helm.file(shared.unwrap_or(&format!("{id}-{name}"))).into()
    }

    /// Replaces host names and paths.
    fn local(&self, id: u64, original: &str) -> String {
        let mut local = original.replace("0.0.0.0", self.address(id));
        for (host, address) in &self.addresses {
            local = local.replace(host, address);
        }
        for mount in list(&self.pods[&id].container()["volumeMounts"]) {
            let directory = self.volume(id, text(&mount["name"]));
            local = local.replace(text(&mount["mountPath"]), directory.to_str().unwrap());
        }
        assert!(!local.contains(".svc."), "a host belongs to no pod: {local}");
        local
    }

    /// A key of a Secret. The certificate has the names that the chart asks cert-manager for.
    fn secret(&self, id: u64, secret: &str, key: &str) -> String {
        let certificate = &named(&self.pods[&id].objects, "Certificate", "holdfast")["spec"];
        let read = |name: &str| fs::read_to_string(self.authority.file(name)).unwrap();
        let file = format!("pod{id}");
        if !Path::new(&self.authority.file(&format!("{file}.pem"))).exists() {
            let names: Vec<&str> = list(&certificate["dnsNames"]).iter().map(text).collect();
            let (peer_name, hosts) = names.split_last().unwrap();
            let create = [
                "create-node",
                "--file",
                &file,
                "--peer-name",
                peer_name,
                self.address(id),
            ];
            self.authority.create(&[&create, hosts].concat());
        }
        match (secret, key) {
            ("keys", "root.key") => ROOT_KEY.to_owned(),
            ("keys", "backup.key") => "7e57".repeat(16),
            _ if certificate["secretName"] != secret => panic!("there is no Secret {secret}"),
            (_, "ca.crt") => read("ca.pem"),
            (_, "tls.crt") => read(&format!("{file}.pem")),
            (_, "tls.key") => read(&format!("{file}.key")),
            _ => panic!("the Secret {secret} has no {key}"),
        }
    }

    /// Mounts a pod's volumes, and starts or restarts its node.
    fn start(&mut self, id: u64) {
        let pod = &self.pods[&id];
        for mount in list(&pod.container()["volumeMounts"]) {
            fs::create_dir_all(self.volume(id, text(&mount["name"]))).unwrap();
        }
        for volume in list(&pod.spec["volumes"]) {
            let directory = self.volume(id, text(&volume["name"]));
            for source in list(&volume["projected"]["sources"]) {
                if let Some(name) = source["configMap"]["name"].as_str() {
                    for (file, content) in named(&pod.objects, "ConfigMap", name)["data"]
                        .as_object()
                        .unwrap()
                    {
                        fs::write(directory.join(file), self.local(id, text(content))).unwrap();
                    }
                }
                for item in list(&source["secret"]["items"]) {
                    let content = self.secret(id, text(&source["secret"]["name"]), text(&item["key"]));
                    fs::write(directory.join(text(&item["path"])), content).unwrap();
                }
            }
        }
        self.running.remove(&id);
        let mut command = self.command(id);
        command.args(
            list(&pod.container()["args"])
                .iter()
                .map(|arg| self.local(id, text(arg))),
        );
        let process = Process::start(&mut command, Path::new(&self.helm.file(&format!("{id}.log"))));
        self.running.insert(id, process);
    }

    /// Ends a pod, and deletes its claim.
    fn lose(&mut self, id: u64) {
        self.running.remove(&id);
        fs::remove_dir_all(self.volume(id, "data")).unwrap();
    }

    /// The program with the environment of a pod.
    fn command(&self, id: u64) -> Command {
        let mut command = Command::new(binary());
        command.env_clear().stdin(Stdio::null());
        for (name, value) in self.pods[&id].environment() {
            command.env(name, self.local(id, &value));
        }
        command
    }

    /// What `kubectl exec POD -- holdfast LINE` does.
    fn exec(&self, id: u64, line: &str) -> CommandOutput {
        self.command(id).args(line.split(' ')).output().unwrap().into()
    }

    /// Waits until these are the voters and the learners.
    async fn has_members(&self, voters: &[u64], learners: &[u64]) {
        eventually(&format!("{voters:?} vote and {learners:?} learn"), async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let status = self.exec(20, "cluster status --output json --timeout 2s").stdout;
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let ids = |role: &str| -> Vec<u64> {
                let members = list(&status["nodes"][0]["shards"][0]["membership"]["members"]).iter();
                let members = members.filter(|member| text(&member["role"]).ends_with(role));
                members.map(|member| number(&member["node_id"])).collect()
            };
            ids("VOTER") == voters && ids("LEARNER") == learners
        })
        .await;
    }

    /// Expects that a pod's node has the account, and passes the three probes.
    async fn serves(&self, id: u64) {
        let (pod, address) = (&self.pods[&id], self.address(id));
        // The certificate must be valid for the pod's real name.
        let read = format!(
            "account get ada --endpoints {address}:7100 --tls-server-name {}",
            pod.host()
        );
        assert!(succeeded(self.exec(id, &read)).stdout.contains("ada@example.com"));
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let get = &pod.container()[probe]["httpGet"];
            let port = list(&pod.container()["ports"])
                .iter()
                .find(|port| port["name"] == get["port"]);
            http_get(
                &format!("{address}:{}", port.unwrap()["containerPort"]),
                text(&get["path"]),
            )
            .await;
        }
    }
}

#[tokio::test]
async fn nodes_found_a_cluster_join_it_and_return_without_their_volume() {
    let mut machines = match Helm::new(&[]) {
        Ok(helm) => Machines::new(helm),
        Err(why) => {
            return skip(
                "nodes_found_a_cluster_join_it_and_return_without_their_volume",
                &why,
            );
        }
    };
    for region in ["eu", "us"] {
        machines.apply(&format!("region={region},{NO_BUCKET}"));
    }
    for id in [110, 40, 30, 20, 10] {
        machines.start(id);
    }
    machines.has_members(&[10, 20, 30], &[40, 110]).await;
    // The pod in the other region knows only its own region's endpoints.
    succeeded(machines.exec(110, "account create --id ada --email ada@example.com"));
    for id in [10, 20, 30, 40, 110] {
        machines.serves(id).await;
    }
    let is_sound =
        |status: String| status.contains("zone us-a: read replica 110") && !status.contains("ALARM");
    eventually("there is no alarm", async || {
        is_sound(machines.exec(110, "cluster status").stdout)
    })
    .await;

    // A voter, a replica, and a node that is no member any more.
    succeeded(machines.exec(10, "cluster remove 40"));
    for id in [30, 40, 110] {
        machines.lose(id);
        machines.start(id);
    }
    machines
        .has_members(&[10, 20, 1_000_030], &[1_000_040, 1_000_110])
        .await;
    for id in [30, 40, 110] {
        machines.serves(id).await;
    }
}

#[tokio::test]
async fn one_region_is_restored_from_its_backup_and_grows_to_five_voters() {
    let mut machines = match Helm::new(&[]) {
        Ok(helm) => Machines::new(helm),
        Err(why) => {
            return skip(
                "one_region_is_restored_from_its_backup_and_grows_to_five_voters",
                &why,
            );
        }
    };
    machines.helm.values = ONE_REGION;
    let set =
        "backup.bucket=,backup.environmentSecret=,backup.claim=shared,config.backup.log_interval_seconds=1";
    machines.apply(set);
    for id in [10, 20, 30] {
        machines.start(id);
    }
    machines.has_members(&[10, 20, 30], &[]).await;
    succeeded(machines.exec(10, "account create --id ada --email ada@example.com"));
    let status = succeeded(machines.exec(10, "cluster status --output json")).json();
    let indexes = list(&status["nodes"])
        .iter()
        .map(|node| number(&node["shards"][0]["committed_index"]));
    let committed = indexes.max().unwrap();
    let source = machines.local(10, "/mnt/backups --key-file /etc/holdfast/backup.key");
    eventually("an encrypted backup has the account", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let verified = machines.exec(10, &format!("backup verify {source} --output json"));
        verified.code == Some(0) && number(&verified.json()["log_index"]) >= committed
    })
    .await;

    for id in [10, 20, 30] {
        machines.lose(id);
    }
    let set = format!("{set},clusterId={RESTORED}");
    machines.apply(&set);
    let host = machines.pods[&10].host();
    let first = format!(
        "node.data_dir = '/var/lib/holdfast/data'\nroot_key.file = '/etc/holdfast/root.key'\n\
         [cluster]\nid = '{RESTORED}'\n\
         initial_members = [{{ id = 10, peer = '{host}:7300', client = '{host}:7100', admin = '{host}:7200' }}]\n"
    );
    let first = machines.helm.write("first.toml", &machines.local(10, &first));
    succeeded(machines.exec(10, &format!("backup restore {source} --config {first}")));
    for id in [10, 20, 30] {
        machines.start(id);
    }
    machines.has_members(&[10, 20, 30], &[]).await;

    machines.apply(&format!(
        "{set},regions.eu.groups.a.count=2,regions.eu.groups.b.count=2"
    ));
    let now = machines.helm.succeed("date", &["--utc", "+%FT%T.%3NZ"]).stdout;
    for id in [11, 21] {
        machines.start(id);
    }
    machines.has_members(&[10, 20, 30], &[11, 21]).await;
    // The new number of voters applies once the leader has been restarted.
    let next = format!(
        "cluster upgrade --output json --timeout 30s --started-before {}",
        now.trim()
    );
    for _ in 0..3 {
        let id = number(&machines.exec(11, &next).json()["node_id"]);
        machines.start(id);
    }
    machines.has_members(&[10, 11, 20, 21, 30], &[]).await;
    machines.serves(21).await;
}
