//! The console: the web page beside a node's metrics, and `holdfast top`.

mod browser;
mod pictures;

use holdfast_client::CallOptions;
use holdfast_tests::api::http_get;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{cli, eventually, skip};
use holdfast_wire::v1;
use serde_json::Value;

use self::browser::{browse, browser, serve_copy, title};
use crate::regions::{add_replica, in_zones};

const NO_BROWSER: &str = "Chromium is not installed (in Debian's package chromium)";

/// Text from users that would be markup if the page did not escape it.
const MARKUP: &str = "<b>nightly</b>";

/// A cluster that knows of a backup whose name looks like markup.
async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let shard = cluster.shard(leader).await.unwrap();
    let backup = v1::Backup {
        name: MARKUP.into(),
        state_time: shard.log_time,
        size_bytes: 5 << 30,
    };
    let request = v1::RecordBackupRequest {
        backup: Some(backup),
        context: None,
    };
    let options = CallOptions::deadline(LEADER_LIMIT);
    cluster.client().record_backup(request, &options).await.unwrap();
    cluster
}

/// What the page of node `id` shows, as JSON.
async fn overview(cluster: &Cluster, id: u64) -> Value {
    let response = http_get(&cluster.metrics_address(id), "/overview.json").await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.to_lowercase().contains("application/json"), "{head}");
    serde_json::from_str(body).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_serves_a_page_about_all_nodes() {
    let mut cluster = start().await;
    for id in cluster.founders() {
        let page = http_get(&cluster.metrics_address(id), "/").await;
        assert!(page.contains("<title>Holdfast</title>"), "{page}");
        let policy = page
            .to_lowercase()
            .contains("content-security-policy: default-src 'none'");
        assert!(policy, "{page}");
        eventually("all nodes respond", async || {
            let overview = overview(&cluster, id).await;
            let nodes = overview["nodes"].as_array().unwrap();
            nodes.len() == 3 && nodes.iter().all(|node| node["status"].is_object())
        })
        .await;
        assert_eq!(overview(&cluster, id).await["lastBackup"]["name"], MARKUP);
    }

    let killed = cluster.follower().await;
    cluster.kill(killed);
    let killed = killed.to_string();
    let other = cluster.running()[0];
    eventually("the page shows the loss", async || {
        let overview = overview(&cluster, other).await;
        let nodes = overview["nodes"].as_array().unwrap();
        let lost = nodes.iter().find(|node| node["nodeId"] == killed);
        lost.is_some_and(|node| node["error"].is_string())
    })
    .await;
    let top = cli::run(&cluster, &["top"]).await;
    assert_eq!(top.code, Some(0), "{}", top.stderr);
    assert!(
        top.stdout.contains("leads") && top.stdout.contains("DOWN"),
        "{}",
        top.stdout
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_shows_the_page() {
    const TEST: &str = "a_browser_shows_the_page";
    let Some(browser) = browser() else {
        return skip(TEST, NO_BROWSER);
    };
    let cluster = start().await;
    let profile = tempfile::tempdir().unwrap();
    let url = format!("http://{}/", cluster.metrics_address(1));
    eventually("the page shows the nodes", async || {
        let page = browse(browser, profile.path(), &["--dump-dom"], &url).await;
        let escaped = MARKUP.replace('<', "&lt;").replace('>', "&gt;");
        assert!(!page.contains(MARKUP), "text became markup: {page}");
        assert!(!page.contains("No zone"), "{page}");
        page.contains("reads waiting for a majority")
            && page.contains("Z</td>")
            && page.contains(&escaped)
            && page.contains(">leader<")
            && page.contains(">follower<")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_shows_callers_realms_and_events() {
    let Some(browser) = browser() else {
        return skip("a_browser_shows_callers_realms_and_events", NO_BROWSER);
    };
    let cluster = Cluster::single().await;
    for args in [
        &["account", "create", "--caller", MARKUP][..],
        &["access", "stop", MARKUP],
        &["realm", "share", "--stored-bytes-max", "1"],
    ] {
        let output = cli::run(&cluster, args).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }
    let profile = tempfile::tempdir().unwrap();
    let url = format!("http://{}/", cluster.metrics_address(1));
    let expected = [
        ("callers", "&lt;b&gt;nightly&lt;/b&gt;"),
        ("callers", ">stopped 20"),
        ("realms", "default</td><td class=\"number\">1<"),
        ("realms", "% of 1 B<"),
        ("events", "The alarm SHARE_NEARLY_USED was raised"),
        ("nodes", " %<"),
        ("nodes", " MiB<"),
    ];
    eventually("the page shows them", async || {
        let page = browse(browser, profile.path(), &["--dump-dom"], &url).await;
        assert!(!page.contains(MARKUP), "text became markup: {page}");
        expected.iter().all(|(id, text)| {
            page.split("<div id=\"")
                .any(|part| part.starts_with(id) && part.contains(text))
        })
    })
    .await;
    let metrics = http_get(&cluster.metrics_address(1), "/metrics").await;
    let name = "holdfast_realm_stored_bytes{realm=\"default\"} ";
    let stored = metrics.lines().find_map(|line| line.strip_prefix(name));
    assert!(stored.is_some_and(|bytes| bytes != "0"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_shows_zones_and_graphs() {
    let Some(browser) = browser() else {
        return skip("a_browser_shows_zones_and_graphs", NO_BROWSER);
    };
    let mut cluster = in_zones(3, "").await;
    add_replica(&mut cluster, 4).await;
    let output = cli::run(&cluster, &["account", "create", "--id", "ada"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let profile = tempfile::tempdir().unwrap();
    let url = format!("http://{}/", cluster.metrics_address(1));
    let page = async || browse(browser, profile.path(), &["--dump-dom"], &url).await;
    let replica = "Region us, zone d</th></tr><tr><td>4</td><td>read replica</td>";
    eventually("the page shows zones, and a line for each node", async || {
        let page = page().await;
        // The last graph is that of the age, which an idle node has too.
        let (_, lag) = page.rsplit_once("<figure>").unwrap_or_default();
        page.contains(replica)
            && page.contains("Region eu, zone b</th></tr><tr><td>2</td>")
            && page.contains("Read replica 4</button>")
            && page.contains("Duration of writes, 99 %: highest")
            && lag.matches(" d=\"M").count() == 4
    })
    .await;

    cluster.kill(4);
    eventually("a lost replica stays in its zone", async || {
        let page = page().await;
        page.contains(replica) && page.contains("Node 4 does not respond")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_shows_an_hour_of_fifteen_nodes() {
    let Some(browser) = browser() else {
        return skip("a_browser_shows_an_hour_of_fifteen_nodes", NO_BROWSER);
    };
    let cluster = Cluster::single().await;
    let node = cluster.metrics_address(1);
    let response = http_get(&node, "/").await;
    let (_, page) = response.split_once("\r\n\r\n").unwrap();
    let script = format!("<head><script>{}</script>", include_str!("console/an_hour.js"));
    let url = serve_copy(&node, page.replacen("<head>", &script, 1)).await + "extra";
    let profile = tempfile::tempdir().unwrap();
    let options = ["--dump-dom", "--virtual-time-budget=30000"];
    let page = browse(browser, profile.path(), &options, &url).await;
    assert_eq!(title(&page), "passed");
}
