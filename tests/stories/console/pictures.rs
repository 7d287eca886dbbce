//! The pictures of the console in the manual.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;

use super::browser::{browse, browser, serve_copy, title};
use crate::regions::{add_replica, in_zones};

/// Width of the page in its pictures, in pixels.
const PICTURE_WIDTH: u32 = 1380;

/// What clients do in the pictures, as arguments of `holdfast`.
const LOAD: [&str; 4] = [
    "bench --caller shop --workload mix --accounts 2000 --rate 120 --clients 16 --seconds 600 --no-progress",
    "bench --caller login --workload login-record --accounts 2000 --rate 40 --clients 8 --seconds 600 --no-progress",
    "bench --caller sign-up --workload sign-up-storm --rate 5 --clients 4 --seconds 600 --no-progress",
    "watch --consumer warehouse",
];

/// Takes the pictures for `docs/monitoring.md`. Other work on this machine makes requests slow, and
/// the pictures show that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes to docs/pictures; run it after a change of the page"]
async fn take_pictures() {
    let browser = browser().expect("Chromium must be installed (Debian's package chromium)");
    let mut cluster = in_zones(3, "").await;
    add_replica(&mut cluster, 4).await;
    let backups = cluster.path().join("backups");
    for args in [
        &["bench", "--prepare", "2000"][..],
        &["realm", "share", "--stored-bytes-max", "8388608"],
        &["backup", "create", backups.to_str().unwrap()],
    ] {
        let output = cli::run(&cluster, args).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }
    // The clients begin one after the other, so that the graphs have something to show.
    let mut load = Vec::new();
    for line in LOAD {
        load.push(Background::start(&cluster, line));
        tokio::time::sleep(Duration::from_secs(40)).await;
    }
    let measure = format!(
        "<iframe src='/' width='{PICTURE_WIDTH}'></iframe><script>setTimeout(() => \
         document.title = frames[0].document.documentElement.scrollHeight, 2000)</script>"
    );
    // With a copy, both pictures show the same moment, and the browser slows down no request.
    let copy = serve_copy(&cluster.metrics_address(1), measure).await;
    drop(load);

    let files = tempfile::tempdir().unwrap();
    let measured = browse(browser, files.path(), &["--dump-dom"], &format!("{copy}extra")).await;
    let size = format!("--window-size={PICTURE_WIDTH},{}", title(&measured));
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
        let clients = cluster.running().into_iter().map(|id| cluster.client_address(id));
        command.env("HOLDFAST_ENDPOINTS", clients.collect::<Vec<_>>().join(","));
        Self(command.stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
