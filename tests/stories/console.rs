//! The console: the web page beside a node's metrics, and `holdfast top`.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use axum::Router;
use axum::http::header;
use axum::response::Html;
use axum::routing::get;
use holdfast_client::CallOptions;
use holdfast_tests::api::http_get;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::{cli, eventually, skip};
use holdfast_wire::v1;
use serde_json::Value;

/// Text from users that would be markup if the page did not escape it.
const MARKUP: &str = "<b>nightly</b>";

/// Width of the page in its pictures, in pixels.
const PICTURE_WIDTH: u32 = 1200;

/// What clients do in the pictures, as arguments of `holdfast`.
const LOAD: [&str; 4] = [
    "bench --workload mix --accounts 2000 --rate 300 --clients 16 --seconds 600 --no-progress",
    "bench --workload login-record --accounts 2000 --rate 80 --clients 8 --seconds 600 --no-progress",
    "bench --workload sign-up-storm --rate 10 --clients 4 --seconds 600 --no-progress",
    "watch --consumer warehouse",
];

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
        return skip(TEST, "Chromium is not installed (in Debian's package chromium)");
    };
    let cluster = start().await;
    let profile = tempfile::tempdir().unwrap();
    let url = format!("http://{}/", cluster.metrics_address(1));
    eventually("the page shows the nodes", async || {
        let page = browse(browser, profile.path(), &["--dump-dom"], &url).await;
        let escaped = MARKUP.replace('<', "&lt;").replace('>', "&gt;");
        assert!(!page.contains(MARKUP), "text became markup: {page}");
        page.contains("reads waiting for a majority")
            && page.contains("Z</td>")
            && page.contains(&escaped)
            && page.contains(">leader<")
            && page.contains(">follower<")
    })
    .await;
}

/// Takes the pictures for `docs/monitoring.md`. Other work on this machine makes requests slow, and
/// the pictures show that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes to docs/pictures; run it after a change of the page"]
async fn take_pictures() {
    let browser = browser().expect("Chromium must be installed (Debian's package chromium)");
    let cluster = Cluster::start().await;
    let backups = cluster.path().join("backups");
    for args in [
        &["bench", "--prepare", "2000"][..],
        &["backup", "create", backups.to_str().unwrap()],
    ] {
        let output = cli::run(&cluster, args).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }
    let load = LOAD.map(|line| Background::start(&cluster, line));
    // The page shows the requests of the last ten seconds. Wait until the preparation is older.
    tokio::time::sleep(Duration::from_secs(15)).await;
    let copy = serve_copy(&cluster.metrics_address(1)).await;
    drop(load);

    let files = tempfile::tempdir().unwrap();
    let measured = browse(browser, files.path(), &["--dump-dom"], &format!("{copy}height")).await;
    let (_, height) = measured.split_once("<title>").unwrap();
    let (height, _) = height.split_once("</title>").unwrap();
    let size = format!("--window-size={PICTURE_WIDTH},{height}");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/pictures");
    fs::create_dir_all(&folder).unwrap();
    for (name, theme) in [
        ("console-light.png", None),
        ("console-dark.png", Some("--force-dark-mode")),
    ] {
        let taken = files.path().join(name);
        let screenshot = format!("--screenshot={}", taken.display());
        let mut options = vec![size.as_str(), &screenshot];
        options.extend(theme);
        browse(browser, files.path(), &options, &copy).await;
        fs::copy(taken, folder.join(name)).unwrap();
    }
}

/// A `holdfast` command that runs until this is dropped.
struct Background(Child);

impl Background {
    fn start(cluster: &Cluster, line: &str) -> Self {
        let args: Vec<&str> = line.split(' ').collect();
        let mut command = cli::command(cluster, &args);
        Self(command.stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Serves a copy of a node's page, and returns its URL. With a copy, both pictures show the same
/// moment, and the browser does not slow down the requests in them. The title of `/height` is the
/// height of the page in pixels.
async fn serve_copy(node: &str) -> String {
    let measure = format!(
        "<iframe src='/' width='{PICTURE_WIDTH}'></iframe><script>setTimeout(() => \
         document.title = frames[0].document.documentElement.scrollHeight, 2000)</script>"
    );
    let mut router: Router = Router::new().route("/height", get(Html(measure)));
    for path in ["/overview.json", "/", "/console.css", "/console.js", "/view.js"] {
        let response = http_get(node, path).await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let mut lines = head.lines();
        let media_type = lines
            .find_map(|line| line.strip_prefix("content-type: "))
            .unwrap();
        let file = ([(header::CONTENT_TYPE, media_type.to_owned())], body.to_owned());
        router = router.route(path, get(file));
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    url
}

/// The first browser that is installed.
fn browser() -> Option<&'static str> {
    let works = |name: &&str| {
        let version = Command::new(name).arg("--version").output();
        version.is_ok_and(|output| output.status.success())
    };
    ["chromium", "chromium-browser", "google-chrome"]
        .into_iter()
        .find(works)
}

/// Opens a page, runs its scripts, does what `options` say, and returns what the browser prints.
/// With `--dump-dom`, that is the page.
async fn browse(browser: &'static str, profile: &Path, options: &[&str], url: &str) -> String {
    let mut command = Command::new(browser);
    command
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args([
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ])
        .arg(format!("--user-data-dir={}", profile.display()))
        .args(["--virtual-time-budget=3000", "--hide-scrollbars"])
        .args(options)
        .arg(url)
        .stderr(Stdio::null());
    if rustix::process::geteuid().is_root() {
        // Chromium does not start as root with its sandbox.
        command.arg("--no-sandbox");
    }
    let output = tokio::task::spawn_blocking(move || command.output());
    let output = output.await.unwrap().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}
