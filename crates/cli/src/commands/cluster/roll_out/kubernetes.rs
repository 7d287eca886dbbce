//! The calls to the API server of Kubernetes. The chart's `rollout.yaml` allows exactly these.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::{Value, json};

use crate::terminal::exit::{Exit, Failure};

/// Where a pod finds the files of its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// How long the server may take to answer.
const ANSWER: Duration = Duration::from_secs(20);
const CORE: &str = "api/v1";

/// A pod that a stateful set asks for.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    /// Whether it has another revision than its set. False if it is missing or stopping, because
    /// its successor will have the right one.
    pub(super) is_outdated: bool,
    /// Whether the node's container runs.
    pub(super) is_running: bool,
    pub(super) is_ready: bool,
    /// What Kubernetes says about it, for people.
    pub(super) state: String,
}

impl Pod {
    /// `pod` is null if it does not exist.
    fn new(name: String, pod: &Value, revision: &Value) -> Self {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        if pod.is_null() || !metadata["deletionTimestamp"].is_null() {
            return Pod {
                name,
                state: "stopping, or not created yet".to_owned(),
                ..Pod::default()
            };
        }
        let container = find(&status["containerStatuses"], "/name", "holdfast");
        let state = [
            &status["phase"],
            &find(&status["conditions"], "/type", "PodScheduled")["message"],
            &container["state"]["waiting"]["reason"],
            &container["lastState"]["terminated"]["message"],
        ];
        let state = state.into_iter().filter_map(|part| text(part).lines().last());
        Pod {
            name,
            uid: text(&metadata["uid"]).to_owned(),
            is_outdated: metadata["labels"]["controller-revision-hash"] != *revision,
            is_running: container["state"]["running"].is_object(),
            is_ready: find(&status["conditions"], "/type", "Ready")["status"] == "True",
            state: Vec::from_iter(state).join(", "),
        }
    }
}

/// The objects of one release.
pub(super) struct Api {
    client: Client,
    server: String,
    namespace: String,
    release: String,
    job_uid: String,
    /// The UID and the generation of each stateful set, at the first look.
    generations: Option<Vec<Value>>,
}

impl Api {
    pub(super) fn of_this_pod(release: &str, job_uid: &str) -> Result<Self, Failure> {
        let address = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(std::env::var);
        let [Ok(host), Ok(port)] = address else {
            return Err(
                Failure::usage("this command runs only in a job of the Helm chart")
                    .hint("set the chart's value rollout.enabled, or use `holdfast cluster upgrade`"),
            );
        };
        // This fails if the process has a default provider already, which is fine.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = Client::builder()
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .timeout(ANSWER);
        let client = Certificate::from_pem_bundle(account_file("ca.crt")?.as_bytes())
            .and_then(|authorities| builder.tls_certs_only(authorities).build())
            .map_err(|error| Failure::usage(format!("{ACCOUNT}/ca.crt: {}", cause(&error))))?;
        Ok(Api {
            client,
            server: format!("https://{host}:{port}"),
            namespace: account_file("namespace")?,
            release: release.to_owned(),
            job_uid: job_uid.to_owned(),
            generations: None,
        })
    }

    /// The pods of all stateful sets.
    ///
    /// # Errors
    /// Also if a later upgrade or rollback has overtaken this job.
    pub(super) async fn pods(&mut self) -> Result<Vec<Pod>, Failure> {
        let path = format!("jobs/{}-rollout", self.release);
        let job = self.call(Method::GET, "apis/batch/v1", &path, None).await?;
        let sets = self.list("apis/apps/v1", "statefulsets").await?;
        let generation = |set: &Value| json!([set["metadata"]["uid"], set["metadata"]["generation"]]);
        let generations: Vec<Value> = items(&sets).iter().map(generation).collect();
        if text(&job["metadata"]["uid"]) != self.job_uid
            || !job["metadata"]["deletionTimestamp"].is_null()
            || *self.generations.get_or_insert_with(|| generations.clone()) != generations
        {
            let why = "the release has changed since this job began";
            return Err(Failure::new(Exit::Conflict, why));
        }
        pods_of(&sets, &self.list(CORE, "pods").await?)
    }

    /// The names of the pods that have a claim, whether or not these pods exist.
    pub(super) async fn pods_with_claims(&self) -> Result<Vec<String>, Failure> {
        let claims = self.list(CORE, "persistentvolumeclaims").await?;
        let names = items(&claims)
            .iter()
            .map(|claim| text(&claim["metadata"]["name"]));
        Ok(names
            .filter_map(|name| name.strip_prefix("data-"))
            .map(str::to_owned)
            .collect())
    }

    /// Asks whether the disruption budget lets this pod go.
    pub(super) async fn check_eviction(&self, pod: &Pod) -> Result<(), Failure> {
        self.eviction(pod, "?dryRun=All").await
    }

    pub(super) async fn evict(&self, pod: &Pod) -> Result<(), Failure> {
        self.eviction(pod, "").await
    }

    pub(super) async fn delete(&self, pod: &Pod) -> Result<(), Failure> {
        let path = format!("pods/{}", pod.name);
        self.call(Method::DELETE, CORE, &path, Some(only(pod)))
            .await
            .map(drop)
    }

    async fn eviction(&self, pod: &Pod, query: &str) -> Result<(), Failure> {
        let body = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": pod.name },
            "deleteOptions": only(pod),
        });
        let path = format!("pods/{}/eviction{query}", pod.name);
        self.call(Method::POST, CORE, &path, Some(body)).await.map(drop)
    }

    async fn list(&self, group: &str, kind: &str) -> Result<Value, Failure> {
        let labels = "app.kubernetes.io/name%3Dholdfast,app.kubernetes.io/instance%3D";
        let path = format!("{kind}?labelSelector={labels}{}", self.release);
        let list = self.call(Method::GET, group, &path, None).await?;
        Ok(list["items"].clone())
    }

    async fn call(
        &self,
        method: Method,
        group: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let url = format!("{}/{group}/namespaces/{}/{path}", self.server, self.namespace);
        // The kubelet renews the token.
        let mut request = self
            .client
            .request(method, url)
            .bearer_auth(account_file("token")?);
        if let Some(body) = body {
            request = request
                .header("content-type", "application/json")
                .body(body.to_string());
        }
        let silent =
            |error: reqwest::Error| wait(format!("{} does not answer: {}", self.server, cause(&error)));
        let response = request.send().await.map_err(silent)?;
        let status = response.status();
        let answer: Value =
            serde_json::from_slice(&response.bytes().await.map_err(silent)?).unwrap_or_default();
        if status.is_success() && answer.is_object() {
            return Ok(answer);
        }
        let why = format!(
            "Kubernetes answers {status} for {path}: {}",
            text(&answer["message"])
        );
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Failure::new(Exit::Denied, why)
                .hint("the job loses its rights when Helm stops waiting; repeat with a longer --timeout"),
            _ => wait(why),
        })
    }
}

/// A reason to try again in the next round.
pub(super) fn wait(why: impl Into<String>) -> Failure {
    Failure::new(Exit::Unavailable, why)
}

fn pods_of(sets: &Value, existing: &Value) -> Result<Vec<Pod>, Failure> {
    let mut pods = Vec::new();
    for set in items(sets) {
        let (metadata, spec, status) = (&set["metadata"], &set["spec"], &set["status"]);
        let group = text(&metadata["name"]);
        // Until then, the revision in the status is the previous one.
        if status["observedGeneration"] != metadata["generation"] {
            return Err(wait(format!(
                "Kubernetes has not taken up the change of {group} yet"
            )));
        }
        let first = spec["ordinals"]["start"].as_u64().unwrap_or_default();
        // The annotation also counts nodes that are stopped.
        let count = text(&metadata["annotations"]["holdfast/count"])
            .parse::<u64>()
            .ok();
        for id in first..first + count.max(spec["replicas"].as_u64()).unwrap_or_default() {
            let name = format!("{group}-{id}");
            let pod = find(existing, "/metadata/name", &name);
            pods.push(Pod::new(name, pod, &status["updateRevision"]));
        }
    }
    Ok(pods)
}

/// Options that keep a deletion from hitting the pod's successor, which has the same name.
fn only(pod: &Pod) -> Value {
    json!({ "preconditions": { "uid": pod.uid } })
}

fn account_file(name: &str) -> Result<String, Failure> {
    let path = Path::new(ACCOUNT).join(name);
    let text = std::fs::read_to_string(&path).map_err(|error| Failure::io(path.display(), &error))?;
    Ok(text.trim().to_owned())
}

fn cause(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => cause(source),
        None => error.to_string(),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The item that has this text at `pointer`, or null.
fn find<'v>(list: &'v Value, pointer: &str, wanted: &str) -> &'v Value {
    let has = |item: &&Value| item.pointer(pointer).map(text) == Some(wanted);
    items(list).iter().find(has).unwrap_or(&Value::Null)
}
