//! The Helm chart in `cluster/helm/holdfast`.
//!
//! Only `tests/pods` runs containers. The tests here read what the chart renders, `control_plane`
//! gives it to a real API server, and `pods` starts real nodes from it.

mod control_plane;
mod helm;
mod machines;
mod pods;
mod process;

use holdfast_tests::skip;
use serde_json::{Value, json};

use self::helm::{CHART, Helm, list, named, of_kind, succeeded, text};

/// Options that spoil the valid values, and words of the refusal.
#[rustfmt::skip]
const REFUSALS: &[(&str, &str)] = &[
    ("clusterId=", "clusterId is required"),
    ("clusterId=production", "/clusterId"),
    ("leaderZones={us-a}", "leaderZones names us-a, which has no voter"),
    ("regions.us.groups.a.firstId=39,regions.us.groups.a.count=2", "eu/spare and us/a both have the node id 40"),
    ("regions.eu.groups.a.count=3", "the zone eu/eu-a has 3 of 5 voters"),
    ("regions.eu.groups.c.zone=eu-b", "the zone eu/eu-b has 2 of 3 voters"),
    ("regions.eu.groups.a.count=2", "there are 4 voters"),
    ("regions.eu.groups.a.firstId=1000010", "/regions/eu/groups/a/firstId"),
    ("regions.eu.groups.a.role=leader", "/regions/eu/groups/a/role"),
    ("region=", "one of: eu, us"),
    ("regions.ap.groups.a.role=replica,regions.ap.groups.a.zone=a,regions.ap.groups.a.firstId=1", "regions.ap.domain is required"),
    ("regions.ap.groups.a.role=replica,regions.ap.groups.a.zone=a,regions.ap.groups.a.firstId=1,regions.ap.domain=ap.example", "regions.ap.networks is required"),
    ("image.repository=", "image.repository is required"),
    ("tls.secret=mine", "either tls.secret or tls.issuerRef"),
    ("backup.bucket=", "settings for backups, but no backup location"),
    ("backup.claim=nfs", "only one of backup.bucket and backup.claim"),
    ("backup.bucket=,backup.claim=nfs", "other regions cannot reach backup.claim"),
    ("config.tls.metrics=true", "cannot be used with config.tls.metrics"),
    ("config.automation.voters=5", "remove config.automation.voters"),
    ("config.node.id=1", "remove config.node.id"),
    ("config.cluster.found=at-first-start", "remove config.cluster.found"),
    ("extraEnv[0].name=HOLDFAST_CLUSTER__ID", "settings go into `config`"),
    ("podLabels.holdfast/group=a", "remove holdfast/group from podLabels"),
    ("config.limits.memory_budget_mib=32768", "has a memory limit of 4Gi"),
    ("regions.eu.groups.b.resources.limits.memory=0.5G", "the group b has a memory limit of 0.5G"),
    ("resources.limits.memory=500000000", "has a memory limit of 500000000"),
    ("region=us,regions.us.groups.a.count=0", "set `stopped: true`"),
    ("dataDirectory=..", "/dataDirectory"),
    ("restore.node=110", "must be one of: 10, 20, 30, 40"),
    ("restore.place=/mnt/old", "must be one of: 10, 20, 30, 40"),
    ("restore.node=10,restore.cluster=5F1F8F5E-8a8d-4f5b-9a57-1f2f4a6f7d11", "needs a new clusterId"),
    ("restore.node=10,recover.node=10", "only one of restore, recover and load"),
    ("restore.node=10,load.node=10", "only one of restore, recover and load"),
    ("load.node=10", "either load.file or load.move"),
    ("load.node=10,load.file=-", "/load/file"),
    ("recover.node=10", "needs a new dataDirectory"),
    ("tls.ca.key=bundle.pem", "either tls.ca.secret or tls.ca.configMap"),
    ("tokens.kubernetes.enabled=true", "list each Kubernetes cluster in tokens.issuers"),
    ("rollout.wait=soon", "/rollout/wait"),
    ("replicaCount=3", "replicaCount"),
];

#[test]
fn the_chart_passes_lint_and_refuses_mistakes() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("the_chart_passes_lint_and_refuses_mistakes", &why),
    };
    for region in ["region=eu", "region=us"] {
        helm.succeed(
            "helm",
            &[
                "lint",
                "--strict",
                CHART,
                "--values",
                helm.values,
                "--set",
                region,
            ],
        );
    }
    for (mistake, words) in REFUSALS {
        let output = helm.release("template", mistake);
        assert_eq!(output.code, Some(1), "{mistake} was accepted");
        assert!(output.stderr.contains(words), "{mistake}: {}", output.stderr);
    }
    let chart = helm.succeed("helm", &["show", "chart", CHART]).stdout;
    for field in ["version", "appVersion"] {
        let line = format!("{field}: {}", env!("CARGO_PKG_VERSION"));
        assert!(
            chart.lines().any(|found| found == line),
            "Chart.yaml needs `{line}`"
        );
    }
}

#[test]
fn each_region_gets_its_own_nodes_rules_and_alerts() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("each_region_gets_its_own_nodes_rules_and_alerts", &why),
    };
    let (eu, us) = (
        helm.render("template", "region=eu"),
        helm.render("template", "region=us"),
    );
    assert_eq!(of_kind(&eu, "StatefulSet").count(), 4);
    let sets: Vec<&Value> = of_kind(&us, "StatefulSet").collect();
    assert_eq!(
        (sets.len(), &sets[0]["spec"]["ordinals"]["start"]),
        (1, &json!(110))
    );
    let machines = &sets[0]["spec"]["template"]["spec"]["nodeSelector"];
    assert_eq!(machines, &json!({ "topology.kubernetes.io/zone": "us-a" }));

    // No operators are named, so only nodes and jobs reach the admin port. An empty `from` would
    // admit all.
    let rules = named(&eu, "NetworkPolicy", "holdfast")["spec"]["ingress"].clone();
    let ports: Vec<&Value> = rules
        .as_array()
        .unwrap()
        .iter()
        .map(|rule| &rule["ports"])
        .collect();
    let [client, admin, peer, metrics] = [7100, 7200, 7300, 7400].map(|port| json!({ "port": port }));
    assert_eq!(
        json!(ports),
        json!([[client, admin, peer], [admin], [client], [metrics]])
    );
    assert_eq!(
        rules[0]["from"][1],
        json!({ "ipBlock": { "cidr": "10.2.0.0/16" } })
    );

    let file = include_str!("../../cluster/alerts.yml");
    let mut expected: Vec<&str> = file
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    let alerts = |objects: &[Value]| -> Value {
        let rules = &named(objects, "PrometheusRule", "holdfast")["spec"]["groups"][0]["rules"];
        rules
            .as_array()
            .unwrap()
            .iter()
            .map(|rule| rule["alert"].clone())
            .collect()
    };
    assert_eq!(alerts(&eu), json!(expected));
    // A region of replicas never has the leader.
    assert_eq!(expected.remove(0), "HoldfastNoLeader");
    assert_eq!(alerts(&us), json!(expected));
}

#[test]
fn another_installation_neither_raises_nor_silences_an_alert() {
    let helm = match Helm::new(&["promtool"]) {
        Ok(helm) => helm,
        Err(why) => return skip("another_installation_neither_raises_nor_silences_an_alert", &why),
    };
    let objects = helm.render("template", "region=eu");
    let scraped = &named(&objects, "PodMonitor", "holdfast")["spec"]["podMetricsEndpoints"][0];
    let label = &scraped["relabelings"][1];
    assert_eq!(label["targetLabel"], "installation");
    helm.write(
        "rules.json",
        &named(&objects, "PrometheusRule", "holdfast")["spec"].to_string(),
    );
    let stories = include_str!("kubernetes/alerts.yml").replace("OWN", text(&label["replacement"]));
    helm.succeed(
        "promtool",
        &["test", "rules", &helm.write("alerts.yml", &stories)],
    );
}

#[test]
fn a_digest_labels_and_an_affinity_add_to_what_the_chart_sets() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("a_digest_labels_and_an_affinity_add_to_what_the_chart_sets", &why),
    };
    let digest = format!("sha256:{}", "a".repeat(64));
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let values = format!(
        "image.digest={digest},commonLabels.team=id,commonLabels.app\\.kubernetes\\.io/name=mine,\
         placement.affinity.podAntiAffinity.{required}[0].topologyKey=rack"
    );
    let objects = helm.render("template", &values);
    for object in &objects {
        let labels = &object["metadata"]["labels"];
        assert!(
            labels["team"] == "id" && labels["app.kubernetes.io/name"] == "holdfast",
            "{object}"
        );
    }
    let pod = &named(&objects, "StatefulSet", "holdfast-b")["spec"]["template"]["spec"];
    assert!(text(&pod["containers"][0]["image"]).ends_with(&format!("@{digest}")));
    let terms = list(&pod["affinity"]["podAntiAffinity"][required]);
    let keys: Vec<&str> = terms.iter().map(|term| text(&term["topologyKey"])).collect();
    assert_eq!(keys, ["rack", "kubernetes.io/hostname"]);
}

#[test]
fn jobs_run_only_where_they_belong_and_do_not_count_as_nodes() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("jobs_run_only_where_they_belong_and_do_not_count_as_nodes", &why),
    };
    for (set, expected) in [
        ("region=eu", &["init", "verify"][..]),
        ("init=false", &["verify"]),
        ("stopped=true", &["verify"]),
        (
            "restore.node=10",
            &["archive", "archive", "archive", "fill", "verify"],
        ),
        ("restore.node=10,restore.args={--copy}", &["fill", "verify"]),
        ("restore.node=10,restore.acceptDataLoss=true", &["fill", "verify"]),
        ("load.node=10,load.move=/mnt/input/move.toml", &["fill", "verify"]),
        ("region=us", &[]),
        ("region=us,restore.node=10", &[]),
    ] {
        let objects = helm.render("template", set);
        let jobs = of_kind(&objects, "Job").chain(of_kind(&objects, "CronJob"));
        let jobs = jobs.filter(|job| job["metadata"]["annotations"]["helm.sh/hook"].is_null());
        let names: Vec<&str> = jobs
            .filter_map(|job| text(&job["metadata"]["name"]).split('-').nth(1))
            .collect();
        assert_eq!(names, expected, "{set}");
        // Argo CD would create this hook first, and the job would then bootstrap nothing.
        assert!(of_kind(&objects, "ConfigMap").all(|map| map["metadata"]["name"] != "holdfast.upgrading"));
    }

    let objects = helm.render("template", "region=eu");
    let config = text(&named(&objects, "ConfigMap", "holdfast-a")["data"]["node.toml"]);
    assert!(
        config.contains("holdfast-a-110."),
        "initial voters ask the replica: {config}"
    );
    let admitted = &named(&objects, "NetworkPolicy", "holdfast")["spec"]["ingress"][1]["from"][0];
    for (kind, name, containers) in [("StatefulSet", "holdfast-a", 2), ("Job", "holdfast-init", 1)] {
        let pod = &named(&objects, kind, name)["spec"]["template"];
        let labels = &pod["metadata"]["labels"];
        let has = |wanted: &Value| {
            wanted
                .as_object()
                .unwrap()
                .iter()
                .all(|(key, value)| labels[key] == *value)
        };
        assert_eq!(
            has(&named(&objects, "Service", "holdfast")["spec"]["selector"]),
            kind != "Job"
        );
        assert_eq!(has(&admitted["podSelector"]["matchLabels"]), kind == "Job");
        assert_eq!(labels["team"], "identity");
        assert_eq!(list(&pod["spec"]["containers"]).len(), containers);
        assert_eq!(pod["spec"]["initContainers"][0]["name"], "prepare");
        let mounts = list(&pod["spec"]["containers"][0]["volumeMounts"]);
        for path in ["/tmp", "/run/agent"] {
            assert!(mounts.iter().any(|mount| mount["mountPath"] == path), "{path}");
        }
    }
}

#[test]
fn a_rollout_must_be_asked_for_and_may_delete_only_its_own_pods() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => {
            return skip(
                "a_rollout_must_be_asked_for_and_may_delete_only_its_own_pods",
                &why,
            );
        }
    };
    for set in ["region=eu", "rollout.enabled=true,stopped=true"] {
        let for_argo_cd = helm.render("template", &format!("{set},protectClaims=false"));
        let for_helm = helm.render("template --is-upgrade", set);
        assert_eq!(
            of_kind(&[for_argo_cd, for_helm].concat(), "Role").count(),
            0,
            "{set}"
        );
    }
    let objects = helm.render("template", "rollout.enabled=true,region=us");
    for rule in list(&named(&objects, "Role", "holdfast-rollout")["rules"]) {
        if rule["verbs"] != json!(["list"]) && rule["verbs"] != json!(["get"]) {
            assert_eq!(rule["resourceNames"], json!(["holdfast-a-110"]));
        }
    }
}

#[test]
fn a_rollout_has_a_deadline_that_outlasts_its_steps() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("a_rollout_has_a_deadline_that_outlasts_its_steps", &why),
    };
    // This region has four pods.
    for (set, seconds) in [
        ("rollout.wait=null", 6 * 900),
        ("rollout.wait=45s", 6 * 345),
        ("rollout.wait=2h", 6 * 7500),
        ("rollout.wait=999999h", i32::MAX),
        ("regions.eu.groups.spare.count=3", 8 * 900),
    ] {
        for verb in ["template", "template --is-upgrade"] {
            let objects = helm.render(verb, &format!("rollout.enabled=true,{set}"));
            let job = named(&objects, "Job", "holdfast-rollout");
            assert_eq!(job["spec"]["activeDeadlineSeconds"], seconds, "{verb} {set}");
        }
    }
}

#[test]
fn flux_and_argo_cd_get_each_object_once() {
    let helm = match Helm::new(&["kustomize"]) {
        Ok(helm) => helm,
        Err(why) => return skip("flux_and_argo_cd_get_each_object_once", &why),
    };
    for verb in ["template", "template --is-upgrade"] {
        for set in ["region=eu", "region=us", "restore.node=10"] {
            let output = helm.release(verb, &format!("rollout.enabled=true,{set}"));
            helm.kustomize(&succeeded(output).stdout);
        }
    }
    let hooks = |objects: &[Value], kind: &'static str, name: &str| {
        named(objects, kind, name)["metadata"]["annotations"]["helm.sh/hook"].clone()
    };
    // Argo CD runs post-upgrade hooks after each sync. That run must be the one that replaces pods.
    let synced = helm.render("template", "rollout.enabled=true");
    assert_eq!(
        hooks(&synced, "Job", "holdfast-rollout"),
        "post-upgrade,post-rollback"
    );
    assert!(!json!(synced).to_string().contains("holdfast.preparing"));
    let upgraded = helm.render("template --is-upgrade", "rollout.enabled=true");
    assert_eq!(
        hooks(&upgraded, "Job", "holdfast-rollout"),
        "pre-upgrade,pre-rollback,post-upgrade,post-rollback"
    );
    assert_eq!(
        hooks(&upgraded, "ConfigMap", "holdfast.preparing"),
        "pre-install,pre-upgrade,pre-rollback"
    );
}

#[test]
fn argo_cd_waits_for_no_pod_before_it_runs_the_hooks() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("argo_cd_waits_for_no_pod_before_it_runs_the_hooks", &why),
    };
    let objects = helm.render("template", "rollout.enabled=true");
    for name in ["holdfast-rollout", "holdfast-claims"] {
        for kind in ["ServiceAccount", "Role", "RoleBinding", "Job"] {
            let annotations = &named(&objects, kind, name)["metadata"]["annotations"];
            assert_eq!(annotations["argocd.argoproj.io/hook"], "Sync", "{kind} {name}");
            assert_eq!(annotations["argocd.argoproj.io/sync-wave"], "0", "{kind} {name}");
        }
    }
}

#[test]
fn a_revision_without_nodes_checks_that_none_runs_before_a_rollback() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => {
            return skip(
                "a_revision_without_nodes_checks_that_none_runs_before_a_rollback",
                &why,
            );
        }
    };
    for (set, argo_cd) in [
        ("stopped=true", Value::Null),
        ("restore.node=10", json!("PreSync")),
        ("recover.node=10,dataDirectory=new", json!("PreSync")),
        ("load.node=10,load.file=/mnt/input/all.csv", json!("PreSync")),
    ] {
        let objects = helm.render("template", set);
        let job = named(&objects, "Job", "holdfast-stopped");
        let annotations = &job["metadata"]["annotations"];
        assert_eq!(annotations["helm.sh/hook"], "pre-rollback", "{set}");
        assert_eq!(annotations["argocd.argoproj.io/hook"], argo_cd, "{set}");
        // Before the first sync, neither the service account nor the certificate exists.
        let pod = &job["spec"]["template"]["spec"];
        assert!(
            pod["serviceAccountName"].is_null() && pod["volumes"].is_null(),
            "{pod}"
        );
    }
}

#[test]
fn the_chart_has_no_symbolic_link_because_flux_would_drop_it() {
    let mut directories = vec![std::path::PathBuf::from(CHART)];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            assert!(!path.is_symlink(), "{}", path.display());
            directories.extend(path.is_dir().then_some(path));
        }
    }
}

#[test]
fn the_values_in_the_flux_example_can_be_installed() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("the_values_in_the_flux_example_can_be_installed", &why),
    };
    let example = include_str!("../../cluster/helm/examples/flux.yaml");
    let values = helm.write("values.yaml", example.split_once("  values:\n").unwrap().1);
    let rendered = helm.succeed("helm", &["template", "holdfast", CHART, "--values", &values]);
    assert!(rendered.stdout.contains("name: holdfast-rollout"));
}

#[test]
fn an_issuer_makes_a_new_revision_that_admits_no_unknown_caller() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => {
            return skip(
                "an_issuer_makes_a_new_revision_that_admits_no_unknown_caller",
                &why,
            );
        }
    };
    let issuer = "tokens.issuers[0].name=staff,tokens.issuers[0].audience=holdfast,\
                  tokens.issuers[0].require_claims.hd=example.com,\
                  tokens.issuers[0].issuer=https://login.example";
    let [before, after] = ["region=eu", issuer].map(|set| helm.render("template", set));
    assert_ne!(
        named(&before, "StatefulSet", "holdfast-a")["spec"]["template"],
        named(&after, "StatefulSet", "holdfast-a")["spec"]["template"]
    );
    let config = text(&named(&after, "ConfigMap", "holdfast-a")["data"]["node.toml"]);
    for line in [
        "[[tls.issuers]]",
        "require_client_cert = false",
        "require_identity = true",
        r#"require_claims."hd" = "example.com""#,
    ] {
        assert!(config.contains(line), "{config}");
    }
    let one_of_two = helm.render(
        "template",
        &format!("{issuer},config.tls.require_client_cert=false"),
    );
    let config = text(&named(&one_of_two, "ConfigMap", "holdfast-a")["data"]["node.toml"]);
    assert!(config.contains("require_identity = true"), "{config}");
}

#[test]
fn the_values_in_the_manual_can_be_installed_from_a_package() {
    let helm = match Helm::new(&[]) {
        Ok(helm) => helm,
        Err(why) => return skip("the_values_in_the_manual_can_be_installed_from_a_package", &why),
    };
    helm.succeed("helm", &["package", CHART]);
    let package = format!("holdfast-{}.tgz", env!("CARGO_PKG_VERSION"));
    let mut args = vec!["template".to_owned(), "holdfast".to_owned(), package];
    args.push("--set=region=eu,monitoring.enabled=true".to_owned());
    args.push(format!("--values={CHART}/../examples/values.yaml"));
    // Each block adds to those before it.
    let blocks = include_str!("../../docs/kubernetes.md")
        .split("```yaml\n")
        .skip(1);
    for (number, block) in blocks.enumerate() {
        let file = helm.write(&format!("{number}.yaml"), block.split("```").next().unwrap());
        args.push(format!("--values={file}"));
        let rendered = helm.succeed("helm", &args.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(rendered.stdout.contains("alert: HoldfastNoLeader"));
    }
    assert!(args.len() > 6, "the page has fewer than two examples");
}
