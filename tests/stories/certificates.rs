//! Certificates are made with `holdfast cert`, renewed while the cluster serves, and watched for
//! their end.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, TlsOptions};
use holdfast_tests::api::{self, http_get};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options, binary, fresh_address};
use holdfast_tests::eventually;
use tempfile::TempDir;
use tokio::task::JoinHandle;

/// Number of concurrent workers.
const WORKERS: usize = 30;

/// The log line of a node that has taken new certificates.
const TAKEN: &str = "new connections use the certificates that were just read";

/// An authority with one certificate for all nodes and one for the client `shop.example`.
pub(crate) struct Authority(TempDir);

impl Authority {
    pub(crate) fn new(address: Ipv4Addr, valid: &str) -> Self {
        let authority = Self(tempfile::tempdir().unwrap());
        let address = address.to_string();
        authority.create(&["create-ca"]);
        authority.create(&["create-node", &address, "--file", "node", "--valid", valid]);
        authority.create(&["create-client", "shop.example"]);
        authority
    }

    /// Runs `holdfast cert ARGS`.
    pub(crate) fn create(&self, args: &[&str]) {
        let mut command = Command::new(binary());
        command.arg("cert").args(args).arg("--dir").arg(self.0.path());
        let output = CommandOutput::from(command.output().unwrap());
        assert_eq!(output.code, Some(0), "{args:?}: {}", output.stderr);
    }

    /// The path of a file such as `ca.pem`.
    pub(crate) fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap()
    }

    /// A command of `client`.
    pub(crate) fn command(&self, client: &str, cluster: &Cluster, args: &[&str]) -> Command {
        let mut command = cli::command(cluster, args);
        command
            .env("HOLDFAST_TLS_CA", self.file("ca.pem"))
            .env("HOLDFAST_TLS_CERT", self.file(&format!("{client}.pem")))
            .env("HOLDFAST_TLS_KEY", self.file(&format!("{client}.key")));
        command
    }

    /// Runs a command as `shop.example`.
    pub(crate) async fn run(&self, cluster: &Cluster, args: &[&str]) -> CommandOutput {
        cli::finish(self.command("shop.example", cluster, args)).await
    }
}

/// A cluster whose nodes share the certificate files in its directory.
pub(crate) struct Secured {
    pub(crate) cluster: Cluster,
}

impl Secured {
    pub(crate) fn start(authority: &Authority, address: Ipv4Addr, nodes: u64) -> Self {
        Self::start_with(authority, address, nodes, "")
    }

    /// `sections` are added to the configuration of each node.
    pub(crate) fn start_with(authority: &Authority, address: Ipv4Addr, nodes: u64, sections: &str) -> Self {
        let mut cluster = Self::lay_out(authority, address, nodes, sections);
        for id in cluster.founders() {
            cluster.spawn(id);
        }
        Self { cluster }
    }

    /// Writes the nodes' files, and starts none.
    pub(crate) fn lay_out(authority: &Authority, address: Ipv4Addr, nodes: u64, sections: &str) -> Cluster {
        let tls =
            "[tls]\ncert = \"node.pem\"\nkey = \"node.key\"\nca = \"ca.pem\"\nrequire_client_cert = true\n";
        let cluster = Cluster::lay_out(Options {
            nodes,
            extra: format!("{tls}{sections}"),
            address: Some(address),
            ..Options::default()
        });
        for name in ["node.pem", "node.key", "ca.pem"] {
            fs::write(cluster.path().join(name), authority.read(name)).unwrap();
        }
        cluster
    }

    fn replace(&self, name: &str, content: &str) {
        fs::write(self.cluster.path().join(name), content).unwrap();
    }

    fn hang_up(&self) {
        for id in self.cluster.founders() {
            self.cluster.hang_up(id);
        }
    }

    /// Waits until every node has taken new certificates `times` times.
    async fn taken(&self, times: usize) {
        for id in self.cluster.founders() {
            eventually(&format!("node {id} takes new certificates"), async || {
                self.cluster.log(id).matches(TAKEN).count() >= times
            })
            .await;
        }
    }
}

/// Workers that create accounts, and often open new connections.
struct Crowd {
    ended: Arc<AtomicBool>,
    workers: Vec<JoinHandle<Result<usize, ClientError>>>,
}

impl Crowd {
    /// Starts the workers. They trust the nodes' certificates of all `authorities`, and show one of
    /// the first.
    fn start(cluster: &Cluster, authorities: &[&Authority]) -> Self {
        let ca_pem = authorities.iter().map(|authority| authority.read("ca.pem"));
        let identity = ["shop.example.pem", "shop.example.key"].map(|name| authorities[0].read(name));
        let config = ClientConfig {
            endpoints: cluster
                .founders()
                .iter()
                .map(|id| cluster.client_address(*id))
                .collect(),
            tls: Some(TlsOptions {
                ca_pem: ca_pem.collect(),
                identity_pem: Some(identity.into()),
                server_name: None,
            }),
            ..ClientConfig::default()
        };
        let ended = Arc::new(AtomicBool::new(false));
        let worker = |_| tokio::spawn(work(config.clone(), ended.clone()));
        Self {
            workers: (0..WORKERS).map(worker).collect(),
            ended,
        }
    }

    /// Stops the workers after their current call. None of their calls may have failed.
    async fn stop(self) {
        self.ended.store(true, Ordering::Relaxed);
        for worker in self.workers {
            let created = worker.await.unwrap();
            assert!(created.as_ref().is_ok_and(|created| *created > 0), "{created:?}");
        }
    }
}

/// Creates accounts until the end. Returns their number, or the first error.
async fn work(config: ClientConfig, ended: Arc<AtomicBool>) -> Result<usize, ClientError> {
    let mut created = 0;
    while !ended.load(Ordering::Relaxed) {
        let client = Client::connect(config.clone()).unwrap();
        for _ in 0..10 {
            let id = format!("a{}", uuid::Uuid::now_v7());
            let create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
            client.create_account(create, &CallOptions::default()).await?;
            created += 1;
        }
    }
    Ok(created)
}

/// The authority, the nodes' certificates and the clients' certificates are all replaced, in the
/// order of `docs/operating.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_certificates_are_renewed_without_a_lost_call() {
    let address = fresh_address();
    let (old, new) = (Authority::new(address, "365d"), Authority::new(address, "365d"));
    let secured = Secured::start(&old, address, 3);
    let cluster = &secured.cluster;
    eventually("the cluster serves", async || {
        old.run(cluster, &["account", "list"]).await.code == Some(0)
    })
    .await;

    let crowd = Crowd::start(cluster, &[&old, &new]);
    secured.replace("ca.pem", &(old.read("ca.pem") + &new.read("ca.pem")));
    secured.hang_up();
    secured.taken(1).await;

    // No signal is sent for these files, so the node must find them by itself. It does not use the
    // key until the matching certificate is there.
    secured.replace("node.key", &new.read("node.key"));
    tokio::time::sleep(Duration::from_secs(2)).await;
    secured.replace("node.pem", &new.read("node.pem"));
    secured.taken(2).await;
    crowd.stop().await;

    let crowd = Crowd::start(cluster, &[&new]);
    secured.replace("ca.pem", &new.read("ca.pem"));
    secured.hang_up();
    secured.taken(3).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    crowd.stop().await;

    let status = new.run(cluster, &["cluster", "status"]).await;
    assert_eq!(status.code, Some(0), "{}", status.stderr);
    assert!(!status.stdout.contains("CERTIFICATE"), "{}", status.stdout);
    let stranger = old.run(cluster, &["account", "list", "--timeout", "2s"]).await;
    assert_ne!(stranger.code, Some(0), "the old authority is no longer trusted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_shows_certificates_that_expire_or_cannot_be_used() {
    let address = fresh_address();
    // A new certificate is valid from an hour ago, so this one is in the last quarter of its life.
    let authority = Authority::new(address, "996s");
    let secured = Secured::start(&authority, address, 1);
    let cluster = &secured.cluster;
    let shows = async |words: &str| {
        let status = authority.run(cluster, &["cluster", "status"]).await;
        status.stdout.contains(words)
    };
    eventually("the alarm about the expiry", async || {
        shows("CERTIFICATE_EXPIRES: tls.cert (node.pem)").await
    })
    .await;
    assert!(!shows("CERTIFICATE_REFUSED").await);
    let metrics = http_get(&cluster.metrics_address(1), "/metrics").await;
    let left = "holdfast_certificate_expiry_seconds{setting=\"cert\"} 9";
    let warning = "holdfast_certificate_warning_seconds{setting=\"cert\"} 1149";
    assert!(metrics.contains(left) && metrics.contains(warning), "{metrics}");

    let mut check = Command::new(binary());
    check
        .args(["serve", "--check-config", "--config"])
        .arg(cluster.config_path(1))
        .current_dir(cluster.path());
    let checked = CommandOutput::from(check.output().unwrap());
    assert_eq!(checked.code, Some(0), "{}", checked.stderr);
    assert!(
        checked.stderr.contains("warning: tls.cert (node.pem)"),
        "{}",
        checked.stderr
    );

    secured.replace("node.pem", "nonsense");
    // Without the signal, the node would use changed files only after reading the same content
    // twice.
    secured.hang_up();
    eventually("the alarm about the file", async || {
        shows("CERTIFICATE_REFUSED").await
    })
    .await;
    let metrics = http_get(&cluster.metrics_address(1), "/metrics").await;
    assert!(
        metrics.contains("holdfast_certificate_files_refused 1"),
        "{metrics}"
    );
    let listed = authority.run(cluster, &["account", "list"]).await;
    assert_eq!(listed.code, Some(0), "{}", listed.stderr);
}

/// systemd sends SIGHUP for a reload, and does not restart a node that this signal has ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_does_not_end_a_node_without_certificates() {
    let mut cluster = Cluster::single().await;
    cluster.hang_up(1);
    let ended = cluster.wait_stopped(1, std::time::Duration::from_secs(1));
    assert_eq!(ended, None, "{}", cluster.log(1));
    assert!(cluster.status(1).await.is_some());
}
