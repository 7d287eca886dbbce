//! Does the work of the kubelet, with processes instead of containers.
//!
//! It changes only two things: each pod's host name and `0.0.0.0` become a loopback address of its
//! own, and the volumes become directories. The pods of a stored cluster share one address, and
//! differ by their ports.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_tests::cli::CommandOutput;
use holdfast_tests::cluster::{ROOT_KEY, binary, fresh_address};
use holdfast_tests::eventually;
use serde_json::Value;

use super::helm::{Helm, list, named, of_kind, succeeded, text};
use super::process::Process;
use crate::certificates::Authority;
use crate::released;

/// The ports of a pod.
const PORTS: [u64; 4] = [7100, 7200, 7300, 7400];

/// A number in the output of a command, where large ones are text.
pub(super) fn number(value: &Value) -> u64 {
    let digits = value.to_string();
    digits
        .trim_matches('"')
        .parse()
        .unwrap_or_else(|_| panic!("{value} is no number"))
}

/// A pod, before anything is replaced.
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

    /// Empty for a job that stands for no node.
    fn host(&self) -> String {
        self.environment()
            .remove("HOLDFAST_NODE__HOST")
            .unwrap_or_default()
    }
}

/// The pods of all regions, by the ids in their configuration.
pub(super) struct Machines {
    running: BTreeMap<u64, Process>,
    pods: BTreeMap<u64, Pod>,
    /// The loopback address of each host name.
    addresses: BTreeMap<String, String>,
    /// Whether the nodes have the addresses of a sample in `tests/released`.
    is_stored: bool,
    authority: Authority,
    /// What was rendered last.
    objects: Vec<Value>,
    /// The Secrets and ConfigMaps of an API server, if the test has one.
    pub(super) stored: Vec<Value>,
    pub(super) helm: Helm,
}

impl Machines {
    pub(super) fn new(helm: Helm) -> Self {
        Machines {
            running: BTreeMap::new(),
            pods: BTreeMap::new(),
            addresses: BTreeMap::new(),
            is_stored: false,
            authority: Authority::new(helm.address, "90d"),
            objects: Vec::new(),
            stored: Vec::new(),
            helm,
        }
    }

    /// Installs the release of a region. This starts no pod.
    pub(super) fn install(&mut self, set: &str) {
        self.objects = self.helm.render("template", set);
        self.apply();
    }

    /// Gets as far as the hooks of an upgrade.
    pub(super) fn prepare_upgrade(&mut self, set: &str) {
        self.objects = self.helm.render("template --is-upgrade", set);
    }

    /// Upgrades the only release, and ends the pods that it has no more.
    pub(super) fn upgrade(&mut self, set: &str) {
        self.prepare_upgrade(set);
        self.pods.clear();
        self.apply();
        self.running.retain(|id, _| self.pods.contains_key(id));
    }

    fn apply(&mut self) {
        for set in of_kind(&self.objects, "StatefulSet") {
            let first = set["spec"]["ordinals"]["start"].as_u64().unwrap();
            for id in first..first + set["spec"]["replicas"].as_u64().unwrap() {
                let pod = Pod {
                    name: format!("{}-{id}", text(&set["metadata"]["name"])),
                    id,
                    spec: set["spec"]["template"]["spec"].clone(),
                    objects: self.objects.clone(),
                };
                self.addresses
                    .entry(pod.host())
                    .or_insert_with(|| fresh_address().to_string());
                self.pods.insert(id, pod);
            }
        }
    }

    /// Fills the volumes of the nodes 1 to 3 from a stored sample. Their pods get the addresses
    /// that its membership has.
    pub(super) fn fill_volumes(&mut self, sample: &Path) {
        let store = sample.join("store.tar.gz");
        self.helm
            .succeed("tar", &["--extract", "--file", store.to_str().unwrap()]);
        for (id, pod) in &self.pods {
            let volume = self.volume(pod, "data");
            fs::create_dir(&volume).unwrap();
            fs::rename(self.helm.file(&format!("node{id}")), volume.join("data")).unwrap();
            self.addresses.insert(pod.host(), released::ADDRESS.to_string());
        }
        self.is_stored = true;
    }

    /// The address that stands for a port of a pod.
    fn socket(&self, pod: &Pod, port: u64) -> String {
        let offset = if self.is_stored { pod.id } else { 0 };
        format!("{}:{}", self.address(pod), port + offset)
    }

    fn address(&self, pod: &Pod) -> String {
        let known = self.addresses.get(&pod.host()).cloned();
        known.unwrap_or_else(|| self.helm.address.to_string())
    }

    /// The directory of one of a pod's volumes. It is named like its claim, so pods can share it.
    fn volume(&self, pod: &Pod, name: &str) -> PathBuf {
        let volume = list(&pod.spec["volumes"])
            .iter()
            .find(|volume| volume["name"] == name);
        let shared = volume.and_then(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        self.helm
            .file(shared.unwrap_or(&format!("{name}-{}", pod.name)))
            .into()
    }

    /// Replaces host names and paths.
    fn local(&self, pod: &Pod, original: &str) -> String {
        let mut local = original.to_owned();
        for port in PORTS {
            local = local.replace(&format!("0.0.0.0:{port}"), &self.socket(pod, port));
            for other in self.pods.values() {
                local = local.replace(&format!("{}:{port}", other.host()), &self.socket(other, port));
            }
        }
        for (host, address) in &self.addresses {
            local = local.replace(host, address);
        }
        // The directories themselves are in this machine's `/tmp`.
        for mount in list(&pod.container()["volumeMounts"])
            .iter()
            .filter(|mount| mount["mountPath"] != "/tmp")
        {
            let directory = self.volume(pod, text(&mount["name"]));
            local = local.replace(text(&mount["mountPath"]), directory.to_str().unwrap());
        }
        assert!(!local.contains(".svc."), "a host belongs to no pod: {local}");
        local
    }

    /// A key of a Secret. The certificate has the names that the chart asks cert-manager for.
    fn secret(&self, pod: &Pod, secret: &str, key: &str) -> String {
        let certificate = &named(&pod.objects, "Certificate", "holdfast")["spec"];
        let read = |name: &str| fs::read_to_string(self.authority.file(name)).unwrap();
        let (file, address) = (pod.name.clone(), self.address(pod));
        if !Path::new(&self.authority.file(&format!("{file}.pem"))).exists() {
            let names: Vec<&str> = list(&certificate["dnsNames"]).iter().map(text).collect();
            let (peer_name, hosts) = names.split_last().unwrap();
            let create = ["create-node", "--file", &file, "--peer-name", peer_name, &address];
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

    /// Mounts a pod's volumes, and returns the command of its container.
    fn mount(&self, pod: &Pod) -> Command {
        for mount in list(&pod.container()["volumeMounts"]) {
            fs::create_dir_all(self.volume(pod, text(&mount["name"]))).unwrap();
        }
        for volume in list(&pod.spec["volumes"]) {
            let directory = self.volume(pod, text(&volume["name"]));
            for source in list(&volume["projected"]["sources"]) {
                if let Some(files) = self.optional_files(source) {
                    for (path, exists) in files {
                        let file = directory.join(path);
                        if exists {
                            fs::write(file, "").unwrap();
                        } else if file.exists() {
                            fs::remove_file(file).unwrap();
                        }
                    }
                    continue;
                }
                if let Some(name) = source["configMap"]["name"].as_str() {
                    for (file, content) in named(&pod.objects, "ConfigMap", name)["data"]
                        .as_object()
                        .unwrap()
                    {
                        fs::write(directory.join(file), self.local(pod, text(content))).unwrap();
                    }
                }
                for item in list(&source["secret"]["items"]) {
                    let content = self.secret(pod, text(&source["secret"]["name"]), text(&item["key"]));
                    fs::write(directory.join(text(&item["path"])), content).unwrap();
                }
            }
        }
        let mut command = match list(&pod.container()["command"]) {
            [] => self.command(pod, binary()),
            [program, before @ ..] => {
                let mut command = self.command(pod, text(program));
                for word in before.iter().map(text) {
                    match word {
                        "holdfast" => command.arg(binary()),
                        _ => command.arg(self.local(pod, word)),
                    };
                }
                command
            }
        };
        command.args(
            list(&pod.container()["args"])
                .iter()
                .map(|arg| self.local(pod, text(arg))),
        );
        command
    }

    /// The files of a source that may be absent, and whether the API server has each.
    fn optional_files<'s>(&self, source: &'s Value) -> Option<Vec<(&'s str, bool)>> {
        let (kind, source) = [("Secret", &source["secret"]), ("ConfigMap", &source["configMap"])]
            .into_iter()
            .find(|(_, source)| source["optional"] == true)?;
        let found = of_kind(&self.stored, kind).find(|object| object["metadata"]["name"] == source["name"]);
        let has = |item: &Value| found.is_some_and(|object| !object["data"][text(&item["key"])].is_null());
        let items = list(&source["items"]).iter();
        Some(items.map(|item| (text(&item["path"]), has(item))).collect())
    }

    /// Replaces a rendered job with the one of this name among those of an API server.
    pub(super) fn take_job(&mut self, jobs: &[Value], name: &str) {
        let command = "/spec/template/spec/containers/0/command";
        let stored = named(jobs, "Job", name).pointer(command).unwrap();
        let is_it = |one: &&mut Value| one["kind"] == "Job" && one["metadata"]["name"] == name;
        let rendered = self.objects.iter_mut().find(is_it).unwrap();
        rendered.pointer_mut(command).unwrap().clone_from(stored);
    }

    /// Runs the pod of the Job or CronJob whose name begins like this, after that of the release.
    pub(super) fn run_job(&self, name: &str) -> CommandOutput {
        let name = format!("holdfast-{name}");
        let mut jobs = of_kind(&self.objects, "Job").chain(of_kind(&self.objects, "CronJob"));
        let job = jobs
            .find(|job| text(&job["metadata"]["name"]).starts_with(&name))
            .unwrap();
        let job = job["spec"].get("jobTemplate").unwrap_or(job);
        let pod = Pod {
            name,
            id: 0,
            spec: job["spec"]["template"]["spec"].clone(),
            objects: self.objects.clone(),
        };
        self.mount(&pod).output().unwrap().into()
    }

    pub(super) fn start_all(&mut self, ids: &[u64]) {
        for id in ids {
            self.start(*id);
        }
    }

    /// Starts or restarts a node.
    pub(super) fn start(&mut self, id: u64) {
        self.running.remove(&id);
        let mut command = self.mount(&self.pods[&id]);
        let process = Process::start(&mut command, Path::new(&self.helm.file(&format!("{id}.log"))));
        self.running.insert(id, process);
    }

    /// Ends a pod, and deletes its claim.
    pub(super) fn lose(&mut self, id: u64) {
        self.running.remove(&id);
        fs::remove_dir_all(self.volume(&self.pods[&id], "data")).unwrap();
    }

    /// A program with the environment of a pod.
    fn command(&self, pod: &Pod, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env_clear().stdin(Stdio::null());
        for (name, value) in pod.environment() {
            command.env(name, self.local(pod, &value));
        }
        command
    }

    /// What `kubectl exec POD -- holdfast LINE` does.
    pub(super) fn exec(&self, id: u64, line: &str) -> CommandOutput {
        self.command(&self.pods[&id], binary())
            .args(line.split(' '))
            .output()
            .unwrap()
            .into()
    }

    /// Waits until these are the voters and the learners.
    pub(super) async fn has_members(&self, voters: &[u64], learners: &[u64]) {
        eventually(&format!("{voters:?} vote and {learners:?} learn"), async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let status = self
                .exec(voters[0], "cluster status --output json --timeout 2s")
                .stdout;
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

    /// Whether a pod passes this probe of its container.
    pub(super) fn passes(&self, id: u64, probe: &str) -> bool {
        let pod = &self.pods[&id];
        let get = &pod.container()[probe]["httpGet"];
        let port = list(&pod.container()["ports"])
            .iter()
            .find(|port| port["name"] == get["port"]);
        let socket = self.socket(pod, number(&port.unwrap()["containerPort"]));
        let url = format!("http://{socket}{}", text(&get["path"]));
        let options = ["--silent", "--fail", "--noproxy", "*", "--max-time", "5"];
        self.helm.run("curl", &[&options[..], &[&url]].concat()).code == Some(0)
    }

    /// Expects that a pod's node has the account, and passes the three probes.
    pub(super) fn serves(&self, id: u64) {
        let pod = &self.pods[&id];
        // The certificate must be valid for the pod's real name.
        let read = format!(
            "account get ada --endpoints {} --tls-server-name {}",
            self.socket(pod, 7100),
            pod.host()
        );
        assert!(succeeded(self.exec(id, &read)).stdout.contains("ada@example.com"));
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            assert!(self.passes(id, probe), "{probe} of node {id}");
        }
    }
}
