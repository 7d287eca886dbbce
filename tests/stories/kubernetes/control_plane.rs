//! The chart is installed and upgraded on a real API server. The real controller of StatefulSets
//! makes the pods and their claims. There is no machine, so the pods stay pending.

use std::path::Path;
use std::time::Duration;

use holdfast_tests::{eventually, skip};
use serde_json::{Value, json};

use super::helm::{Helm, NAMESPACE, NEW_CLUSTER, ONE_REGION, TOKEN, list, named, of_kind, succeeded, text};
use super::machines::Machines;
use super::pods::{NO_BUCKET, VOTERS};
use super::process::Process;
use crate::certificates::Authority;

const PROGRAMS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kustomize"];
/// The kinds that other programs add to Kubernetes. Here they accept any content.
const FOREIGN_KINDS: [(&str, &str); 3] = [
    ("cert-manager.io", "Certificate"),
    ("monitoring.coreos.com", "PodMonitor"),
    ("monitoring.coreos.com", "PrometheusRule"),
];

/// Five voters, a spare and a replica.
const GROWN: &str = "image.tag=next,regions.eu.groups.a.count=2,regions.eu.groups.b.count=2,\
    regions.eu.groups.r.role=replica,regions.eu.groups.r.zone=eu-a,regions.eu.groups.r.firstId=50,\
    tls.issuerRef=null,tls.secret=mine,extraSecrets={token},config.log.level=debug";
const RENAMED: &str = "regions.eu.groups.c.count=0,regions.eu.groups.zone-c.role=voter,\
    regions.eu.groups.zone-c.zone=eu-c,regions.eu.groups.zone-c.firstId=30";
/// Changes of [`GROWN`] that would part nodes from their data, and words of the refusal.
#[rustfmt::skip]
const CHANGES: [(&str, &str); 9] = [
    (RENAMED, "must keep the name c"),
    ("regions.eu.groups.c.firstId=31", "must stay 30"),
    ("regions.eu.groups.c.zone=eu-d", "must stay eu-c"),
    ("regions.eu.groups.spare.role=replica", "cannot become replicas"),
    ("region=us", "has the nodes of the region eu"),
    ("clusterId=0e7a1c52-3b9d-4c6e-8f10-2a4b6c8d0e1f", "clusterId must stay 5f1f8f5e"),
    ("dataDirectory=other,stopped=true", "dataDirectory must stay data"),
    (NEW_CLUSTER, "dataDirectory must stay data"),
    ("restore.node=10", "nodes still run"),
];
/// What the bootstrap job prints if the release has claims already.
const HAS_CLAIMS: &str = "no cluster is bootstrapped: data-holdfast-a-10";

fn serve(helm: &Helm, program: &str, options: &str) -> Process {
    let mut command = helm.command(program);
    command.args(options.split_whitespace());
    Process::start(&mut command, Path::new(&helm.file(&format!("{program}.log"))))
}

fn start_controller(helm: &Helm) -> Process {
    let options = "--kubeconfig=kubeconfig --controllers=statefulset --leader-elect=false --secure-port=0";
    serve(helm, "kube-controller-manager", options)
}

/// Starts the control plane at the address of the kubeconfig.
async fn start(helm: &Helm, authority: &Authority) -> [Process; 3] {
    let (address, cert, key) = (
        helm.address,
        authority.file("node.pem"),
        authority.file("node.key"),
    );
    helm.trust(&authority.file("ca.pem"));
    helm.write("tokens.csv", &format!("{TOKEN},test,test,system:masters\n"));
    let (clients, peers) = (format!("http://{address}:2379"), format!("http://{address}:2380"));
    let options = format!(
        "--data-dir=etcd --listen-client-urls={clients} --advertise-client-urls={clients} \
         --listen-peer-urls={peers} --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}"
    );
    let etcd = serve(helm, "etcd", &options);
    let options = format!(
        "--etcd-servers={clients} --bind-address={address} --advertise-address={address} --secure-port=6443 \
         --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 --token-auth-file=tokens.csv \
         --authorization-mode=RBAC --tls-cert-file={cert} --tls-private-key-file={key} \
         --service-account-issuer=test --service-account-key-file={cert} --service-account-signing-key-file={key}"
    );
    let api = serve(helm, "kube-apiserver", &options);
    eventually("the API server is ready", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        helm.run("kubectl", &["get", "--raw=/readyz"]).code == Some(0)
    })
    .await;
    [start_controller(helm), api, etcd]
}

/// Creates the foreign kinds, and a namespace that admits only pods of the restricted profile.
fn prepare(helm: &Helm) {
    let labels = json!({
        "pod-security.kubernetes.io/enforce": "restricted",
        "pod-security.kubernetes.io/warn": "restricted",
    });
    let mut items = vec![
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": NAMESPACE, "labels": labels } }),
    ];
    for (group, kind) in FOREIGN_KINDS {
        let plural = format!("{}s", kind.to_lowercase());
        let schema =
            json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
        items.push(json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.{group}") },
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
            },
        }));
    }
    let all = json!({ "apiVersion": "v1", "kind": "List", "items": items });
    helm.succeed(
        "kubectl",
        &[
            "create",
            "--filename",
            &helm.write("prepared.json", &all.to_string()),
        ],
    );
    helm.succeed(
        "kubectl",
        &["wait", "--for=condition=Established", "crd", "--all"],
    );
}

fn get(helm: &Helm, kinds: &str) -> Vec<Value> {
    let found = helm.succeed("kubectl", &["get", kinds, "--output=json"]).stdout;
    list(&serde_json::from_str::<Value>(&found).unwrap()["items"]).to_vec()
}

/// Waits until there are this many pods.
async fn pods(helm: &Helm, count: usize) -> Vec<Value> {
    eventually("the controller has made the pods", async || {
        get(helm, "pods").len() == count
    })
    .await;
    get(helm, "pods")
}

/// Runs `helm VERB`, and expects no warning from the server. No hook could end here.
fn apply(helm: &Helm, verb: &str, set: &str) {
    let output = succeeded(helm.release(&format!("{verb} --no-hooks"), set));
    assert!(!output.stderr.contains("Warning"), "{}", output.stderr);
}

#[track_caller]
fn refuses(helm: &Helm, verb: &str, set: &str, words: &str) {
    let output = helm.release(&format!("{verb} --timeout=2s"), set);
    assert_eq!(output.code, Some(1), "{set} was accepted");
    assert!(output.stderr.contains(words), "{set}: {}", output.stderr);
    assert!(!output.stderr.contains("Warning"), "{}", output.stderr);
}

fn names(helm: &Helm, kinds: &str) -> String {
    helm.succeed("kubectl", &["get", kinds, "--output=name"]).stdout
}

/// How many of the pods have all of these labels.
fn selected(pods: &[Value], labels: &Value) -> usize {
    let labels = labels.as_object().unwrap();
    let matches = |pod: &&Value| {
        labels
            .iter()
            .all(|(key, value)| pod["metadata"]["labels"][key] == *value)
    };
    pods.iter().filter(matches).count()
}

#[tokio::test]
async fn an_api_server_accepts_an_installation_and_an_upgrade() {
    let helm = match Helm::new(&PROGRAMS) {
        Ok(helm) => helm,
        Err(why) => return skip("an_api_server_accepts_an_installation_and_an_upgrade", &why),
    };
    let authority = Authority::new(helm.address, "1d");
    let _servers = start(&helm, &authority).await;
    prepare(&helm);

    apply(&helm, "install", "region=eu");
    assert_eq!(names(&helm, "jobs"), "job.batch/holdfast-init\n");
    let before = pods(&helm, 4).await;
    let others = get(&helm, "configmaps,services,poddisruptionbudgets");
    let config = text(&named(&others, "ConfigMap", "holdfast-a")["data"]["node.toml"]);
    // Kubernetes gives each pod the id and the name by which the configuration knows it.
    for (pod, id) in before.iter().zip(["10", "20", "30", "40"]) {
        assert_eq!(pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"], id);
        let (host, service) = (text(&pod["spec"]["hostname"]), text(&pod["spec"]["subdomain"]));
        assert!(
            config.contains(&format!("\"{host}.{service}.{NAMESPACE}.svc.")),
            "{host}: {config}"
        );
        assert_eq!(
            named(&others, "Service", service)["spec"]["publishNotReadyAddresses"],
            true
        );
    }
    for service in ["holdfast", "holdfast-nodes"] {
        assert_eq!(
            selected(&before, &named(&others, "Service", service)["spec"]["selector"]),
            4
        );
    }

    // An upgrade adds pods, but restarts none: all voters would stop at the same moment.
    apply(&helm, "upgrade", GROWN);
    assert_eq!(names(&helm, "jobs"), "", "only an installation bootstraps");
    let after = pods(&helm, 7).await;
    for pod in &before {
        let same = named(&after, "Pod", text(&pod["metadata"]["name"]));
        assert_eq!(same["metadata"]["uid"], pod["metadata"]["uid"]);
    }
    let budgets = get(&helm, "poddisruptionbudgets");
    let covered = |budget: &Value| selected(&after, &budget["spec"]["selector"]["matchLabels"]);
    assert_eq!(budgets.iter().map(covered).collect::<Vec<_>>(), [6, 1]);
    let kept: Value = budgets
        .iter()
        .map(|budget| budget["spec"]["minAvailable"].clone())
        .collect();
    assert_eq!(kept, json!([5, 0]));

    harmful_changes_are_refused(&helm);
    a_restore_keeps_its_claim(&helm).await;
    claims_outlast_the_release(&helm);
}

/// Real nodes without data run beside the API server. Its objects decide what the job sees.
#[tokio::test]
async fn no_rollback_bootstraps_a_cluster() {
    let mut machines = match Helm::new(&PROGRAMS) {
        Ok(helm) => Machines::new(helm),
        Err(why) => return skip("no_rollback_bootstraps_a_cluster", &why),
    };
    machines.helm.values = ONE_REGION;
    let authority = Authority::new(machines.helm.address, "1d");
    let [controller, _api, _etcd] = start(&machines.helm, &authority).await;
    let mut controller = Some(controller);
    prepare(&machines.helm);
    machines.install(NO_BUCKET);
    machines.start_all(&VOTERS);
    let mut after = |steps: &[&str]| {
        for step in steps {
            match step.split_once(' ').unwrap() {
                ("stop", "controller") => controller = None,
                ("start", "controller") => controller = Some(start_controller(&machines.helm)),
                ("failing", verb) => assert_eq!(machines.helm.release(verb, NO_BUCKET).code, Some(1)),
                ("release", verb) => drop(succeeded(machines.helm.release(verb, NO_BUCKET))),
                (program, args) => drop(
                    machines
                        .helm
                        .succeed(program, &args.split(' ').collect::<Vec<_>>()),
                ),
            }
        }
        assert!(names(&machines.helm, "jobs").contains("job.batch/holdfast-init\n"));
        // The job that the server has may differ from the one that was rendered without it.
        machines.take_job(&get(&machines.helm, "jobs"), "holdfast-init");
        machines.stored = get(&machines.helm, "secrets,configmaps");
        succeeded(machines.run_job("init")).stdout
    };
    let (install, uninstall) = ("release install", "helm uninstall holdfast");
    let (upgrade, rollback) = (
        "release upgrade --no-hooks",
        "helm rollback holdfast 1 --no-hooks",
    );
    let claims = "pvc/data-holdfast-a-10 pvc/data-holdfast-b-20 pvc/data-holdfast-c-30";
    let claimed = format!("kubectl wait --for=create --timeout=2m {claims}");
    let no_job = "kubectl delete job holdfast-init";
    let pruning = format!("{rollback} --history-max=2");
    for steps in [
        &[install, &claimed, no_job, rollback][..],
        &[upgrade, rollback],
        &[upgrade, &pruning],
    ] {
        let log = after(steps);
        assert!(log.contains("no cluster is bootstrapped"), "{steps:?}: {log}");
    }
    // The claims may have data under another `dataDirectory`.
    let log = after(&[uninstall, install]);
    assert!(log.contains(HAS_CLAIMS), "{log}");
    // So may claims that were copied from another release.
    let relabel = "kubectl label pvc --all --overwrite app.kubernetes.io/instance=old";
    let log = after(&[uninstall, relabel, install]);
    assert!(log.contains(HAS_CLAIMS), "{log}");
    // No hook can end here, so these upgrades fail in theirs. Helm then prunes revision 2.
    let failing = "failing upgrade --timeout=1s --history-max=2";
    let clear = "kubectl delete pvc,pods --all --force";
    let unprotect = format!(r#"kubectl patch {claims} --patch={{"metadata":{{"finalizers":null}}}}"#);
    // A controller that lags behind would make the claims of a deleted StatefulSet again.
    let (stop, start) = ("stop controller", "start controller");
    let anew = [stop, uninstall, &unprotect, clear, start, install, &claimed];
    let pruned = [failing, failing, failing, no_job, rollback];
    let log = after(&[&anew[..], &pruned].concat());
    assert!(log.contains("not the first installation"), "{log}");
    // The nodes are still empty, and a new release without claims bootstraps again.
    let log = after(&anew);
    assert!(log.contains("created cluster"), "{log}");
    // After a failed upgrade, Helm no longer knows that job.
    let helm = &machines.helm;
    refuses(helm, "upgrade", NO_BUCKET, "pre-upgrade hooks failed");
    helm.succeed("helm", &["uninstall", "holdfast"]);
    refuses(helm, "install", NO_BUCKET, no_job);
}

fn harmful_changes_are_refused(helm: &Helm) {
    let bound = r#"--patch={"spec":{"volumeName":"disk"}}"#;
    helm.succeed("kubectl", &["patch", "pvc/data-holdfast-c-30", bound]);
    for (change, words) in CHANGES {
        refuses(helm, "upgrade", &format!("{GROWN},{change}"), words);
    }
    // Helm waits for the checks. That of the members runs only if pods would go.
    refuses(helm, "upgrade", GROWN, "pre-upgrade hooks failed");
    assert_eq!(names(helm, "jobs"), "job.batch/holdfast-settings\n");
    refuses(helm, "upgrade", "region=eu", "pre-upgrade hooks failed");
    assert!(names(helm, "jobs").contains("holdfast-members"));
    assert_eq!(get(helm, "pods").len(), 7);
}

async fn a_restore_keeps_its_claim(helm: &Helm) {
    apply(helm, "upgrade", &format!("{GROWN},stopped=true"));
    eventually("all pods are gone", async || {
        get(helm, "statefulsets")
            .iter()
            .all(|set| set["status"]["replicas"] == 0)
    })
    .await;
    let claim = "pvc/data-holdfast-a-10";
    helm.succeed(
        "kubectl",
        &["patch", claim, r#"--patch={"metadata":{"finalizers":null}}"#],
    );
    helm.succeed("kubectl", &["delete", claim]);
    let uid = || {
        helm.succeed(
            "kubectl",
            &[
                "get",
                claim,
                "--output=jsonpath={.metadata.uid}{.metadata.deletionTimestamp}",
            ],
        )
        .stdout
    };

    let restored = format!("{GROWN},{NEW_CLUSTER}");
    apply(helm, "upgrade", &format!("{restored},restore.node=10"));
    let (made, first) = (uid(), names(helm, "jobs"));
    apply(
        helm,
        "upgrade",
        &format!("{restored},restore.node=10,restore.args={{--to-index=7}}"),
    );
    assert_ne!(names(helm, "jobs"), first, "other options make another job");
    assert_eq!(names(helm, "pods"), "");
    apply(helm, "upgrade", &restored);
    pods(helm, 7).await;
    assert_eq!(uid(), made);
    assert!(!names(helm, "jobs").contains("fill"));

    // The server does warn if there is a reason.
    let as_root = helm.release(
        "upgrade --no-hooks",
        &format!("{restored},podSecurityContext.runAsUser=0"),
    );
    assert!(
        as_root.stderr.contains("Warning: would violate PodSecurity"),
        "{}",
        as_root.stderr
    );
}

fn claims_outlast_the_release(helm: &Helm) {
    // A claim without an owner is not collected.
    helm.succeed("helm", &["uninstall", "holdfast"]);
    let left = get(helm, "statefulsets,persistentvolumeclaims");
    let is_kept = |claim: &&Value| list(&claim["metadata"]["ownerReferences"]).is_empty();
    assert_eq!(
        (
            left.len(),
            of_kind(&left, "PersistentVolumeClaim").filter(is_kept).count()
        ),
        (7, 7)
    );
    refuses(
        helm,
        "install",
        &format!("{GROWN},{RENAMED}"),
        "must keep the name c",
    );
    refuses(
        helm,
        "install",
        &format!("{GROWN},regions.eu.groups.c.firstId=31"),
        "no group uses (data-holdfast-c-30)",
    );
    // The uninstalled release has left its marks. No hook may have the name of one that goes.
    assert!(names(helm, "configmaps").contains("configmap/holdfast.upgrading\n"));
    apply(
        helm,
        "install",
        &format!("{GROWN},{NEW_CLUSTER},rollout.enabled=true"),
    );
    let parts = ["hooks", "manifest"].map(|part| helm.succeed("helm", &["get", part, "holdfast"]).stdout);
    helm.kustomize(&parts.concat());
}
