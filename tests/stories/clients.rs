//! Clients in all languages. The libraries are installed from their packages, and pass one
//! [`suite`]. The examples work, and the published service config loses no call either.

mod driver;
mod login_service;
mod networks;
mod packages;
mod secured;
mod suite;
mod toolkit;
mod zones;

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::{api, skip};
use holdfast_wire::v1;
use serde_json::Value;

use secured::Secured;
use toolkit::{Recipe, Toolkit, go_example, rust_example};
pub(crate) use toolkit::{generate_python, python, python_with, run};

/// Number of concurrent workers.
const WORKERS: usize = 300;

/// A process in which many workers make calls at the same time. See `tests/crowd`.
struct Crowd {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Crowd {
    /// Starts the process, and waits until every worker has created an account.
    fn start(recipe: &Recipe, addresses: &str, workers: usize) -> Self {
        let mut command = recipe.command();
        command.arg(addresses).arg(workers.to_string());
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut crowd = Self {
            output: BufReader::new(child.stdout.take().unwrap()),
            child,
        };
        let mut line = String::new();
        crowd.output.read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        crowd
    }

    /// Stops the workers after their current call, and returns their counts.
    fn stop(mut self) -> Value {
        drop(self.child.stdin.take());
        let mut output = String::new();
        self.output.read_to_string(&mut output).unwrap();
        assert!(self.child.wait().unwrap().success(), "{output}");
        serde_json::from_str(&output).unwrap()
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The client addresses of all nodes, in the form that the examples take.
fn addresses(cluster: &Cluster) -> String {
    let nodes = cluster.founders().into_iter();
    let addresses: Vec<String> = nodes.map(|id| cluster.client_address(id)).collect();
    addresses.join(",")
}

/// Creates an account with the example, and then the same one again. The second call must fail with
/// the reason, and say that it had no effect.
fn sign_up_twice(example: &Recipe, addresses: &str, email: &str) {
    let sign_up = || run(example.command().args([addresses, email]));
    let created = sign_up().unwrap();
    assert!(
        created.starts_with("created realms/default/accounts/"),
        "{created}"
    );
    let refused = sign_up().unwrap_err();
    // In Rust, the code and the outcome are `AlreadyExists` and `NotApplied`.
    let words = refused.to_uppercase().replace('_', "");
    let expected = "ALREADYEXISTS: IDENTIFIERUNAVAILABLE, NOTAPPLIED";
    assert!(words.contains(expected), "{refused}");
}

/// Drains `node`, so that it rejects clients, or ends the draining if `undo` is set.
async fn drain(cluster: &Cluster, node: u64, undo: bool) {
    let mut admin = api::cluster_service(&cluster.admin_address(node)).await.unwrap();
    let request = v1::DrainRequest { undo, context: None };
    admin.drain(api::request(request, api::CALL_LIMIT)).await.unwrap();
}

/// Kills the leader, and restarts it after the other nodes have worked without it for a while.
async fn kill_the_leader(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.kill(leader);
    cluster.leader_other_than(leader).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.spawn(leader);
    cluster.converge().await;
}

/// Drains one node after another, as a rolling upgrade does.
async fn drain_each(cluster: &Cluster) {
    for node in cluster.founders() {
        drain(cluster, node, false).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        drain(cluster, node, true).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The beginnings of errors after which a worker repeats its call. A call may exceed its deadline,
/// because this machine is busy.
const REPEATED: [&str; 1] = ["DEADLINE_EXCEEDED"];

/// Asserts that no call was lost. The gRPC channel retries all other failed calls by itself, as the
/// published service config says.
fn assert_nothing_lost(during: &str, counted: &Value) {
    println!("{during}: {counted}");
    assert!(counted["signed_up"].as_u64() > Some(WORKERS as u64), "{counted}");
    assert_eq!(counted["lost"].as_u64().unwrap_or(0), 0, "{during}: {counted}");
    for error in counted["errors"]
        .as_object()
        .into_iter()
        .flat_map(|errors| errors.keys())
    {
        let is_repeated = REPEATED.iter().any(|beginning| error.starts_with(beginning));
        assert!(is_repeated, "{during}: {counted}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_grpc_with_the_service_config_loses_no_call() {
    let toolkit = match Toolkit::python() {
        Ok(toolkit) => toolkit,
        Err(why) => return skip("plain_grpc_with_the_service_config_loses_no_call", &why),
    };
    for linter in &toolkit.linters {
        linter.run().unwrap();
    }
    let mut cluster = Cluster::start().await;
    let addresses = addresses(&cluster);
    sign_up_twice(&toolkit.example, &addresses, "ada@example.com");

    let crowd = Crowd::start(&toolkit.crowd, &addresses, WORKERS);
    kill_the_leader(&mut cluster).await;
    assert_nothing_lost("while the leader was killed", &crowd.stop());

    let crowd = Crowd::start(&toolkit.crowd, &addresses, WORKERS);
    drain_each(&cluster).await;
    assert_nothing_lost("while nodes were drained", &crowd.stop());
}

/// One test, because the packages take long to build, and two builds would share their directories.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_libraries_work_from_their_packages_and_lose_no_call() {
    let home = tempfile::tempdir().unwrap();
    let (libraries, missing) = packages::install(home.path());
    suite::run(&libraries).await;
    if !missing.is_empty() {
        skip(
            "all_libraries_work_from_their_packages_and_lose_no_call",
            &missing.join(" "),
        );
    }
}

/// The certificates are created with the commands of `docs/deploying.md`. All examples read them
/// from the same three environment variables.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_reach_a_cluster_with_certificates() {
    const TEST: &str = "the_examples_reach_a_cluster_with_certificates";
    let secured = Secured::start();
    let addresses = addresses(&secured.cluster);
    let python = Toolkit::python();
    for (language, example) in [
        ("rust", Ok(rust_example())),
        (
            "python",
            python
                .as_ref()
                .map(|it| it.example.clone())
                .map_err(String::clone),
        ),
        ("go", go_example()),
    ] {
        match example {
            Ok(example) => {
                let example = secured.add_certificate(example);
                sign_up_twice(&example, &addresses, &format!("{language}@example.com"));
            }
            Err(why) => skip(TEST, &format!("{language}: {why}")),
        }
    }
}
