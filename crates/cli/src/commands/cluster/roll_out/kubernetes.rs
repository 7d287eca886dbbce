//! The calls to the Kubernetes API server. The chart's `rollout.yaml` grants permission for exactly
//! these calls.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::{Value, json};

use crate::terminal::exit::{Exit, Failure};

/// Where a pod finds the files of its service account.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The timeout of a request to the API server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const CORE_API: &str = "api/v1";

/// A pod that a StatefulSet should have. It may not exist yet.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    /// Whether the pod's revision differs from its StatefulSet's. False if the pod is missing or
    /// terminating, because its replacement will have the current revision.
    pub(super) is_outdated: bool,
    /// Whether the node's container runs.
    pub(super) is_running: bool,
    pub(super) is_ready: bool,
    /// The pod's phase and any error messages from Kubernetes, for display.
    pub(super) state: String,
}

impl Pod {
    /// Reads a pod's state from its Kubernetes JSON. `pod` is null if the pod does not exist.
    fn new(name: String, pod: &Value, revision: &Value) -> Self {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        if pod.is_null() || !metadata["deletionTimestamp"].is_null() {
            return Pod {
                name,
                state: "stopping, or not created yet".to_owned(),
                ..Pod::default()
            };
        }
        let container = find_by_pointer(&status["containerStatuses"], "/name", "holdfast");
        let state = [
            &status["phase"],
            &find_by_pointer(&status["conditions"], "/type", "PodScheduled")["message"],
            &container["state"]["waiting"]["reason"],
            &container["lastState"]["terminated"]["message"],
        ];
        let state = state.into_iter().filter_map(|part| json_str(part).lines().last());
        Pod {
            name,
            uid: json_str(&metadata["uid"]).to_owned(),
            is_outdated: metadata["labels"]["controller-revision-hash"] != *revision,
            is_running: container["state"]["running"].is_object(),
            is_ready: find_by_pointer(&status["conditions"], "/type", "Ready")["status"] == "True",
            state: Vec::from_iter(state).join(", "),
        }
    }
}

/// A client for the Kubernetes objects of one Helm release.
pub(super) struct KubeApi {
    client: Client,
    server: String,
    namespace: String,
    release: String,
    job_uid: String,
    /// The UID and the generation of each StatefulSet at the first poll.
    generations: Option<Vec<Value>>,
}

impl KubeApi {
    pub(super) fn from_service_account(release: &str, job_uid: &str) -> Result<Self, Failure> {
        let address = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(std::env::var);
        let [Ok(host), Ok(port)] = address else {
            return Err(
                Failure::usage("this command runs only in a job of the Helm chart")
                    .hint("set the chart's value rollout.enabled, or use `holdfast cluster upgrade`"),
            );
        };
        holdfast_keys::tls::install_default_provider();
        let builder = Client::builder()
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .timeout(REQUEST_TIMEOUT);
        let client = Certificate::from_pem_bundle(read_service_account_file("ca.crt")?.as_bytes())
            .and_then(|authorities| builder.tls_certs_only(authorities).build())
            .map_err(|error| {
                Failure::usage(format!("{SERVICE_ACCOUNT_DIR}/ca.crt: {}", root_cause(&error)))
            })?;
        Ok(KubeApi {
            client,
            server: format!("https://{host}:{port}"),
            namespace: read_service_account_file("namespace")?,
            release: release.to_owned(),
            job_uid: job_uid.to_owned(),
            generations: None,
        })
    }

    /// The pods of all StatefulSets of the release.
    ///
    /// # Errors
    /// If a request fails, or if a later upgrade or rollback has superseded this job.
    pub(super) async fn pods(&mut self) -> Result<Vec<Pod>, Failure> {
        let path = format!("jobs/{}-rollout", self.release);
        let job = self
            .send_request(Method::GET, "apis/batch/v1", &path, None)
            .await?;
        let sets = self.list_objects("apis/apps/v1", "statefulsets").await?;
        let generation = |set: &Value| json!([set["metadata"]["uid"], set["metadata"]["generation"]]);
        let generations: Vec<Value> = json_array(&sets).iter().map(generation).collect();
        if json_str(&job["metadata"]["uid"]) != self.job_uid
            || !job["metadata"]["deletionTimestamp"].is_null()
            || *self.generations.get_or_insert_with(|| generations.clone()) != generations
        {
            let why = "the release has changed since this job began";
            return Err(Failure::new(Exit::Conflict, why));
        }
        pods_of_stateful_sets(&sets, &self.list_objects(CORE_API, "pods").await?)
    }

    /// The names of the pods that have a PersistentVolumeClaim, whether or not these pods exist.
    pub(super) async fn pods_with_volume_claims(&self) -> Result<Vec<String>, Failure> {
        let claims = self.list_objects(CORE_API, "persistentvolumeclaims").await?;
        let names = json_array(&claims)
            .iter()
            .map(|claim| json_str(&claim["metadata"]["name"]));
        Ok(names
            .filter_map(|name| name.strip_prefix("data-"))
            .map(str::to_owned)
            .collect())
    }

    /// Checks with a dry run that the PodDisruptionBudget allows this pod's eviction.
    pub(super) async fn check_eviction(&self, pod: &Pod) -> Result<(), Failure> {
        self.post_eviction(pod, "?dryRun=All").await
    }

    pub(super) async fn evict(&self, pod: &Pod) -> Result<(), Failure> {
        self.post_eviction(pod, "").await
    }

    pub(super) async fn delete(&self, pod: &Pod) -> Result<(), Failure> {
        let path = format!("pods/{}", pod.name);
        self.send_request(Method::DELETE, CORE_API, &path, Some(uid_precondition(pod)))
            .await
            .map(drop)
    }

    async fn post_eviction(&self, pod: &Pod, query: &str) -> Result<(), Failure> {
        let body = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": pod.name },
            "deleteOptions": uid_precondition(pod),
        });
        let path = format!("pods/{}/eviction{query}", pod.name);
        self.send_request(Method::POST, CORE_API, &path, Some(body))
            .await
            .map(drop)
    }

    async fn list_objects(&self, group: &str, kind: &str) -> Result<Value, Failure> {
        let labels = "app.kubernetes.io/name%3Dholdfast,app.kubernetes.io/instance%3D";
        let path = format!("{kind}?labelSelector={labels}{}", self.release);
        let list = self.send_request(Method::GET, group, &path, None).await?;
        Ok(list["items"].clone())
    }

    async fn send_request(
        &self,
        method: Method,
        group: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let url = format!("{}/{group}/namespaces/{}/{path}", self.server, self.namespace);
        // Read the token for each request, because the kubelet rotates it.
        let mut request = self
            .client
            .request(method, url)
            .bearer_auth(read_service_account_file("token")?);
        if let Some(body) = body {
            request = request
                .header("content-type", "application/json")
                .body(body.to_string());
        }
        let silent = |error: reqwest::Error| {
            transient_failure(format!("{} does not answer: {}", self.server, root_cause(&error)))
        };
        let response = request.send().await.map_err(silent)?;
        let status = response.status();
        let answer: Value =
            serde_json::from_slice(&response.bytes().await.map_err(silent)?).unwrap_or_default();
        if status.is_success() && answer.is_object() {
            return Ok(answer);
        }
        let why = format!(
            "Kubernetes answers {status} for {path}: {}",
            json_str(&answer["message"])
        );
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Failure::new(Exit::Denied, why)
                .hint("the job loses its rights when Helm stops waiting; retry with a longer --timeout"),
            _ => transient_failure(why),
        })
    }
}

/// A transient failure, after which the rollout tries again in its next round.
pub(super) fn transient_failure(why: impl Into<String>) -> Failure {
    Failure::new(Exit::Unavailable, why)
}

fn pods_of_stateful_sets(sets: &Value, existing: &Value) -> Result<Vec<Pod>, Failure> {
    let mut pods = Vec::new();
    for set in json_array(sets) {
        let (metadata, spec, status) = (&set["metadata"], &set["spec"], &set["status"]);
        let group = json_str(&metadata["name"]);
        // Until the controller has observed the new generation, `updateRevision` is stale.
        if status["observedGeneration"] != metadata["generation"] {
            return Err(transient_failure(format!(
                "Kubernetes has not taken up the change of {group} yet"
            )));
        }
        let first = spec["ordinals"]["start"].as_u64().unwrap_or_default();
        // Unlike `replicas`, the annotation also counts nodes that are stopped.
        let count = json_str(&metadata["annotations"]["holdfast/count"])
            .parse::<u64>()
            .ok();
        for id in first..first + count.max(spec["replicas"].as_u64()).unwrap_or_default() {
            let name = format!("{group}-{id}");
            let pod = find_by_pointer(existing, "/metadata/name", &name);
            pods.push(Pod::new(name, pod, &status["updateRevision"]));
        }
    }
    Ok(pods)
}

/// Kubernetes delete options with a precondition on this pod's UID. They protect the pod's
/// replacement, which has the same name.
fn uid_precondition(pod: &Pod) -> Value {
    json!({ "preconditions": { "uid": pod.uid } })
}

fn read_service_account_file(name: &str) -> Result<String, Failure> {
    let path = Path::new(SERVICE_ACCOUNT_DIR).join(name);
    let text = std::fs::read_to_string(&path).map_err(|error| Failure::io(path.display(), &error))?;
    Ok(text.trim().to_owned())
}

fn root_cause(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => root_cause(source),
        None => error.to_string(),
    }
}

fn json_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn json_array(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The array element whose string at the JSON `pointer` equals `wanted`, or null.
fn find_by_pointer<'v>(list: &'v Value, pointer: &str, wanted: &str) -> &'v Value {
    let has = |item: &&Value| item.pointer(pointer).map(json_str) == Some(wanted);
    json_array(list).iter().find(has).unwrap_or(&Value::Null)
}
