//! `holdfast bench` on a real cluster: its report matches what happened.

use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;
use serde_json::Value;

/// Runs `holdfast bench ARGS` with 8 clients and returns its report.
async fn bench(cluster: &Cluster, args: &str) -> Value {
    let words = ["bench", "--clients", "8", "--warm-up", "0", "--output", "json"];
    let args: Vec<&str> = words.into_iter().chain(args.split_whitespace()).collect();
    cli::run(cluster, &args).await.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_without_errors_is_reported_correctly() {
    let cluster = Cluster::start().await;

    // Every step of a sign-up storm succeeds, and the created accounts can be exported.
    let storm = bench(&cluster, "--workload sign-up-storm --seconds 2").await;
    assert_eq!(storm["errors"], 0, "{storm}");
    assert_eq!(storm["store"], "holdfast");
    let count = |seen: &Value, operation: &str| seen["operations"][operation]["count"].as_u64().unwrap_or(0);
    let people = count(&storm, "sign_up");
    assert!(people > 0, "{storm}");
    for step in ["lookup_absent", "create", "get"] {
        // Steps that begin after the measured time do not count. So the last sign-up of each of the
        // 8 clients may be counted without its later steps.
        let steps = count(&storm, step);
        assert!(
            steps <= people && steps + 8 >= people,
            "{steps} x {step} in {storm}"
        );
    }
    let windows = storm["windows"].as_array().unwrap();
    let done: u64 = windows
        .iter()
        .map(|window| window["done"].as_u64().unwrap())
        .sum();
    assert!(
        windows.len() == 2 && done <= people && done + 8 >= people,
        "{storm}"
    );
    assert_eq!(storm["throughput"].as_f64().unwrap(), done as f64 / 2.0);
    let latency = &storm["all"];
    let percentile = |name: &str| latency[name].as_u64().unwrap();
    assert!(
        percentile("p50_us") <= percentile("p99_us") && percentile("p99_us") <= percentile("max_us"),
        "{storm}"
    );

    let exported = cluster.path().join("exported.jsonl");
    let output = cli::run(&cluster, &["export", "--out", exported.to_str().unwrap()]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let lines = std::fs::read_to_string(&exported).unwrap();
    assert_eq!(
        lines.lines().count() as u64,
        people,
        "the report must match the number of exported accounts"
    );
    assert!(lines.lines().all(|line| line.contains("bench-1-")));

    // A load on existing accounts, in an open loop: requests start at a fixed rate.
    let filled = bench(
        &cluster,
        "--workload login-storm --prepare 500 --distribution zipf --rate 100 --seconds 2",
    )
    .await;
    assert_eq!(
        (&filled["errors"], &filled["accounts"]),
        (&0.into(), &500.into()),
        "{filled}"
    );
    assert_eq!(
        filled["all"]["count"], 200,
        "100 per second for two seconds: {filled}"
    );
    assert!(count(&filled, "lookup") > count(&filled, "update"), "{filled}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_records_searches_and_overwrites_are_measured() {
    let cluster = Cluster::start().await;
    let declare = [
        "realm",
        "update",
        "--add-search-index",
        "email",
        "--output",
        "json",
    ];
    cli::run(&cluster, &declare).await.json();
    for workload in ["login-record", "search", "overwrite", "login", "gathered-login"] {
        let args = format!("--workload {workload} --prepare 200 --seconds 1");
        let seen = bench(&cluster, &args).await;
        assert_eq!(
            (&seen["errors"], &seen["workload"]),
            (&0.into(), &workload.into()),
            "{seen}"
        );
        assert!(seen["throughput"].as_f64().unwrap() > 0.0, "{seen}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_without_the_accounts_is_not_measured() {
    let cluster = Cluster::start().await;
    let args = ["bench", "--workload", "get", "--accounts", "10", "--seconds", "1"];
    let output = cli::run(&cluster, &args).await;
    assert_eq!(output.code, Some(3), "{}{}", output.stdout, output.stderr);
    assert!(output.stderr.contains("--prepare 10"), "{}", output.stderr);
}
