//! Opens the console in headless Chromium.

use std::path::Path;
use std::process::{Command, Stdio};

use axum::Router;
use axum::http::header;
use axum::response::Html;
use axum::routing::get;
use holdfast_tests::api::http_get;

/// Serves a copy of a node's page at one moment, and returns its URL. `/extra` is the page `extra`.
pub(super) async fn serve_copy(node: &str, extra: String) -> String {
    let mut router: Router = Router::new().route("/extra", get(Html(extra)));
    let files = ["/", "/console.css", "/console.js", "/view.js", "/graphs.js"];
    for path in ["/overview.json", "/history.json"].into_iter().chain(files) {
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
pub(super) fn browser() -> Option<&'static str> {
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
pub(super) async fn browse(browser: &'static str, profile: &Path, options: &[&str], url: &str) -> String {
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

/// The title of a page, in which a test's script leaves its result.
pub(super) fn title(page: &str) -> &str {
    let (_, rest) = page.split_once("<title>").unwrap();
    rest.split_once("</title>").unwrap().0
}
