//! An operator introduces roles on a cluster that is in use, as `docs/access.md` describes it.

use std::time::Instant;

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, fresh_address};
use holdfast_tests::{eventually, pause};
use serde_json::Value;

use crate::certificates::{Authority, Secured};

/// The callers of the story.
const CALLERS: [&str; 4] = ["ops.internal", "shop.internal", "lake.internal", "guest.internal"];

/// Three nodes, and the certificates of their callers.
struct World {
    cluster: Cluster,
    authority: Authority,
}

impl World {
    fn start() -> Self {
        let address = fresh_address();
        let authority = Authority::new(address, "365d");
        for caller in CALLERS {
            authority.create(&["create-client", caller]);
        }
        let Secured { cluster } = Secured::start(&authority, address, 3);
        World { cluster, authority }
    }

    /// Runs a command as this caller.
    async fn run(&self, caller: &str, args: &[&str]) -> CommandOutput {
        let args = [args, &["--output", "json"]].concat();
        cli::finish(self.authority.command(caller, &self.cluster, &args)).await
    }

    /// Expects that a command is refused because of a missing role. Returns the role.
    async fn refused(&self, caller: &str, args: &[&str]) -> String {
        let output = self.run(caller, args).await;
        assert_eq!(
            output.code,
            Some(8),
            "{args:?}: {}{}",
            output.stdout,
            output.stderr
        );
        let error: Value = serde_json::from_str(output.stderr.lines().last().unwrap()).unwrap();
        let error = &error["error"];
        assert_eq!(error["reason"], "ROLE_MISSING", "{error}");
        assert_eq!(error["retryable"], false, "{error}");
        error["metadata"]["missing_role"].as_str().unwrap().to_owned()
    }

    /// Checks rules that would refuse all other callers. They do not apply, and the command must
    /// not say that they do.
    async fn checks_the_first_rules(&self) {
        let check = ["access", "set", "ops.internal=operator", "*=", "--validate-only"];
        let checked = self.run("ops.internal", &check).await;
        checked.json();
        assert!(!checked.stderr.contains("from now on"), "{}", checked.stderr);
    }

    /// Expects that a caller without any role does not even learn which nodes there are. The
    /// cluster must not seem to be down.
    async fn refuses_guests(&self) {
        for line in [&["cluster", "status"][..], &["cluster", "drain", "2"]] {
            assert_eq!(self.refused("guest.internal", line).await, "reader");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_introduces_roles_without_an_outage() {
    let mut world = World::start();
    let create = ["account", "create", "--id", "ann", "--timeout", "40s"];
    world.run("shop.internal", &create).await.json();
    let me = world.run("ops.internal", &["access", "whoami"]).await.json();
    assert_eq!(me["name"], "ops.internal", "{me}");
    assert_eq!(me["enforced"], false, "{me}");

    world.checks_the_first_rules().await;

    // The rule for all others lets the applications work on while they get rules of their own.
    let first = ["access", "set", "ops.internal=operator", "*=application,pipeline"];
    world.run("ops.internal", &first).await.json();
    world
        .run("shop.internal", &["account", "get", "ann"])
        .await
        .json();
    let own = [
        "access",
        "set",
        "shop.internal=application",
        "lake.internal=pipeline",
        "*=",
    ];
    let rules = world.run("ops.internal", &own).await.json();
    assert_eq!(rules["rules"].as_array().unwrap().len(), 3, "{rules}");

    world
        .run("shop.internal", &["account", "get", "ann"])
        .await
        .json();
    let export = world.run("lake.internal", &["export", "-"]).await;
    assert_eq!(export.code, Some(0), "{}", export.stderr);
    let create = ["account", "create", "--id", "bob"];
    assert_eq!(world.refused("lake.internal", &create).await, "application");
    assert_eq!(world.refused("shop.internal", &["export", "-"]).await, "pipeline");
    assert_eq!(
        world.refused("shop.internal", &["cluster", "drain", "2"]).await,
        "operator"
    );

    world.refuses_guests().await;

    let alone = world
        .run("ops.internal", &["access", "set", "ops.internal="])
        .await;
    assert_eq!(alone.code, Some(4), "{}", alone.stderr);
    assert!(alone.stderr.contains("OPERATOR_NEEDED"), "{}", alone.stderr);

    // The rules and the audit log survive the loss of a node.
    world.cluster.kill(1);
    let limit = ["--timeout", "40s"];
    let drain = [&["cluster", "drain", "2"][..], &limit].concat();
    assert_eq!(world.refused("shop.internal", &drain).await, "operator");
    let end = Instant::now() + LEADER_LIMIT;
    let refusals = ["access", "audit", "--kind", "refusal", "--by", "shop.internal"];
    let refusals = [&refusals[..], &limit].concat();
    loop {
        let output = world.run("ops.internal", &refusals).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        // Equal calls in a row are one record.
        let records = output
            .stdout
            .lines()
            .map(|line| serde_json::from_str(line).unwrap());
        let drains = records.filter(|record: &Value| record["method"] == "holdfast.v1.ClusterService/Drain");
        if drains
            .map(|drain| drain["count"].as_u64().unwrap_or(1))
            .sum::<u64>()
            >= 2
        {
            break;
        }
        assert!(Instant::now() < end, "a refusal is missing: {}", output.stdout);
        pause().await;
    }
    let acts = world
        .run("ops.internal", &["access", "audit", "--kind", "act"])
        .await;
    assert!(acts.stdout.contains("shop.internal"), "{}", acts.stdout);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_certificate_is_revoked_and_no_log_level_hides_it() {
    let world = World::start();
    let whoami = ["access", "whoami", "--timeout", "40s"];
    let lost = world.run("shop.internal", &whoami).await.json();
    let serial = lost["certificate_serial_number"].as_str().unwrap();
    for node in ["1", "2", "3"] {
        let off = ["cluster", "log-level", node, "off"];
        world.run("ops.internal", &off).await.json();
    }
    let file = world.authority.file("shop.internal.pem");
    let revoked = world.run("ops.internal", &["cert", "revoke", &file]).await.json();
    assert_eq!(revoked["serial_number"], serial);
    let rules = world.run("ops.internal", &["access", "list"]).await.json();
    assert_eq!(rules["revoked_certificates"][0]["serial_number"], serial);

    let refused = world.run("shop.internal", &whoami).await;
    assert_eq!(refused.code, Some(8), "{}", refused.stderr);
    assert!(refused.stderr.contains("was revoked on"), "{}", refused.stderr);
    eventually("the logs have the act and the refusal", async || {
        let logs: String = (1..=3).map(|node| world.cluster.log(node)).collect();
        logs.contains("AccessService/RevokeCertificate") && logs.contains("CERTIFICATE_REVOKED")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_ends_say_why_a_certificate_is_refused() {
    let address = fresh_address();
    let authority = Authority::new(address, "365d");
    authority.create(&["create-client", "short.internal", "--valid", "1s"]);
    let Secured { cluster } = Secured::start(&authority, address, 1);
    let whoami = ["access", "whoami", "--timeout", "2s"];
    let says = |output: &CommandOutput, words: &str| output.code == Some(8) && output.stderr.contains(words);
    eventually("the error names the expiry", async || {
        let output = cli::finish(authority.command("short.internal", &cluster, &whoami)).await;
        says(&output, "expired on") && says(&output, "does not help")
    })
    .await;
    assert!(cluster.log(1).contains("expired on"), "{}", cluster.log(1));

    let other = Authority::new(address, "365d");
    eventually("the error names the authority", async || {
        let mut command = other.command("shop.example", &cluster, &whoami);
        command.env("HOLDFAST_TLS_CA", authority.file("ca.pem"));
        says(&cli::finish(command).await, "not from a CA that the node trusts")
    })
    .await;
    assert!(
        cluster.log(1).contains("no CA in tls.ca has signed it"),
        "{}",
        cluster.log(1)
    );
}
