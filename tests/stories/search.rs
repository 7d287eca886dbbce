//! Support searches for accounts on the command line, while a node of the cluster is missing.

use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;

/// The ids of the accounts that a command lists.
async fn ids(cluster: &Cluster, args: &[&str]) -> Vec<String> {
    let args = [args, &["--output", "json"]].concat();
    let output = cli::run(cluster, &args).await;
    assert_eq!(output.code, Some(0), "{args:?}: {}", output.stderr);
    let id = |line: &str| {
        let account: serde_json::Value = serde_json::from_str(line).unwrap();
        account["account_id"].as_str().unwrap().to_owned()
    };
    output.stdout.lines().map(id).collect()
}

async fn succeeds(cluster: &Cluster, args: &[&str]) {
    let output = cli::run(cluster, args).await;
    assert_eq!(output.code, Some(0), "{args:?}: {}", output.stderr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_are_found_once_their_index_is_complete() {
    let mut cluster = Cluster::start().await;
    for (id, name) in [("ann", "Ann Müller"), ("ben", "Ben Smith")] {
        succeeds(
            &cluster,
            &["account", "create", "--id", id, "--display-name", name],
        )
        .await;
    }
    let search = ["account", "search", "display_name", "muller"];
    let refused = cli::run(&cluster, &search).await;
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    let advice = "holdfast realm update --add-search-index display_name";
    assert!(refused.stderr.contains(advice), "{}", refused.stderr);

    let declare: Vec<&str> = advice.split(' ').skip(1).collect();
    succeeds(&cluster, &declare).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.leader_other_than(leader).await;
    // The client waits for an index that is being built.
    let patient = [&search[..], &["--timeout", "60s"]].concat();
    assert_eq!(ids(&cluster, &patient).await, ["ann"]);
    let restrict = ["account", "update", "ben", "--add-restriction", "fraud"];
    succeeds(&cluster, &restrict).await;
    let suspended = ["account", "search", "display_name", "--state", "suspended"];
    assert_eq!(ids(&cluster, &suspended).await, ["ben"]);

    succeeds(
        &cluster,
        &["realm", "update", "--drop-search-index", "display_name"],
    )
    .await;
    assert_eq!(cli::run(&cluster, &search).await.code, Some(4));
}

/// A name has several index rows, and a search has two forms. Each account is still found once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn punctuation_does_not_hide_a_name() {
    let cluster = Cluster::single().await;
    succeeds(
        &cluster,
        &["realm", "update", "--add-search-index", "display_name"],
    )
    .await;
    for (id, name) in [
        ("a", "Eva-Maria Berg"),
        ("b", "Eva Maria (Mia) Roe"),
        ("c", "佐藤花子"),
    ] {
        succeeds(
            &cluster,
            &["account", "create", "--id", id, "--display-name", name],
        )
        .await;
    }
    for (typed, expected) in [("eva maria", "ba"), ("Eva-M", "ba"), ("mia", "b"), ("花子", "c")] {
        let search = ["account", "search", "display_name", typed, "--timeout", "60s"];
        assert_eq!(ids(&cluster, &search).await.concat(), expected, "{typed}");
    }
}
