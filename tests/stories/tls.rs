//! TLS. Nodes refuse to listen beyond loopback without it. With it, connections between nodes, of
//! clients and of operators all use certificates.

use std::fs;
use std::path::Path;

use holdfast_tests::cli;
use holdfast_tests::cluster::{Cluster, Options, binary, fresh_address};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use tempfile::TempDir;

/// A certificate authority.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate for self-signed if it has the name of its issuer.
        params
            .distinguished_name
            .push(DnType::CommonName, "authority of a test");
        Self {
            issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
        }
    }

    pub(crate) fn ca_pem(&self) -> String {
        self.issuer.pem()
    }

    /// Signs a certificate for `names` (host names or addresses), for both servers and clients.
    /// Returns the certificate and its key in PEM format.
    pub(crate) fn sign(&self, names: Vec<String>) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(names).unwrap();
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        (
            params.signed_by(&key, &self.issuer).unwrap().pem(),
            key.serialize_pem(),
        )
    }

    /// Signs a certificate like [`sign`](Self::sign), and writes `OWNER.pem` and `OWNER.key`.
    fn certify(&self, owner: &str, names: &[&str], directory: &Path) {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let (certificate, key) = self.sign(names);
        fs::write(directory.join(format!("{owner}.pem")), certificate).unwrap();
        fs::write(directory.join(format!("{owner}.key")), key).unwrap();
    }
}

/// A cluster that requires client certificates.
struct Secured {
    cluster: Cluster,
    files: TempDir,
}

impl Secured {
    /// Starts the nodes, but does not wait for a leader.
    fn start() -> Self {
        let (authority, files) = (Authority::new(), tempfile::tempdir().unwrap());
        let file = |name: &str| path_in(&files, name);
        fs::write(file("ca.pem"), authority.ca_pem()).unwrap();
        let address = fresh_address();
        let of_node = ["hf1.internal", &address.to_string(), "node.holdfast.internal"];
        authority.certify("node", &of_node, files.path());
        authority.certify("client", &["shop"], files.path());
        let extra = format!(
            "[tls]\ncert = \"{}\"\nkey = \"{}\"\nca = \"{}\"\nrequire_client_cert = true\n",
            file("node.pem"),
            file("node.key"),
            file("ca.pem")
        );
        let mut cluster = Cluster::lay_out(Options {
            extra,
            address: Some(address),
            ..Options::default()
        });
        for id in cluster.founders() {
            cluster.spawn(id);
        }
        Self { cluster, files }
    }

    /// The path of a file: `ca.pem`, `client.pem` or `client.key`.
    fn file(&self, name: &str) -> String {
        path_in(&self.files, name)
    }
}

fn path_in(directory: &TempDir, name: &str) -> String {
    directory.path().join(name).display().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_listen_beyond_loopback_without_tls() {
    let cluster = Cluster::lay_out(Options::one_node());
    let config = fs::read_to_string(cluster.config_path(1)).unwrap();
    let open = config.replace(
        &format!("client = \"{}\"\nadmin", cluster.client_address(1)),
        "client = \"0.0.0.0:7199\"\nadmin",
    );
    assert_ne!(config, open);
    fs::write(cluster.config_path(1), open).unwrap();

    let (_, output) = cluster.expect_refusal(1);
    assert!(
        output.contains("listen.client") && output.contains("--insecure"),
        "{output}"
    );

    let check = |args: &[&str]| {
        let mut command = std::process::Command::new(binary());
        command
            .args(["serve", "--check-config", "--config"])
            .arg(cluster.config_path(1))
            .args(args);
        cli::CommandOutput::from(command.output().unwrap())
    };
    let output = check(&[]);
    assert_ne!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    let output = check(&["--insecure"]);
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
}

/// `--check-config` finds mistakes in certificates, before connections fail because of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_checked_with_the_configuration() {
    let (authority, other) = (Authority::new(), Authority::new());
    let certificates = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: &str| {
        let path = certificates.path().join(name);
        fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    let names = vec!["localhost".to_owned(), "node.holdfast.internal".to_owned()];
    let (good, key) = authority.sign(names.clone());
    let (nameless, nameless_key) = authority.sign(vec!["localhost".to_owned()]);
    let (strange, strange_key) = other.sign(names);
    let ca = file("ca.pem", &authority.ca_pem());
    let table = [
        (&good, &key, None),
        (&good, &nameless_key, Some("is the key of another certificate")),
        (
            &nameless,
            &nameless_key,
            Some("lacks the DNS name node.holdfast.internal"),
        ),
        (&strange, &strange_key, Some("was not signed by a CA in tls.ca")),
    ];
    for (cert, key, wrong) in table {
        let (cert, key) = (file("node.pem", cert), file("node.key", key));
        let cluster = Cluster::lay_out(Options {
            extra: format!("[tls]\ncert = \"{cert}\"\nkey = \"{key}\"\nca = \"{ca}\"\n"),
            ..Options::default()
        });
        let mut command = std::process::Command::new(binary());
        command
            .args(["serve", "--check-config", "--config"])
            .arg(cluster.config_path(1));
        let output = cli::CommandOutput::from(command.output().unwrap());
        match wrong {
            None => assert_eq!(output.code, Some(0), "{}", output.stderr),
            Some(wrong) => {
                assert_eq!(output.code, Some(2), "{}", output.stderr);
                assert!(output.stderr.contains(wrong), "{}", output.stderr);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_certificates_refuses_clients_without_one() {
    let secured = Secured::start();
    let call = |args: &[&str], tls: &[&str]| {
        let args = [args, tls, &["--output", "json"]].concat();
        let mut command = cli::command(&secured.cluster, &args);
        cli::CommandOutput::from(command.output().unwrap())
    };
    let ca = secured.file("ca.pem");
    let (cert, key) = (secured.file("client.pem"), secured.file("client.key"));
    let with = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let create = [
        "account",
        "create",
        "--id",
        "secret",
        "--email",
        "secret@example.com",
        "--timeout",
        "40s",
    ];
    let created = call(&create, &with).json();
    assert_eq!(
        created["account"]["name"], "realms/default/accounts/secret",
        "{created}"
    );
    call(&["account", "get", "secret"], &with).json();
    call(&["cluster", "status"], &with).json();

    // Without TLS, with TLS but no certificate, and with a certificate of another authority.
    let get = ["account", "get", "secret", "--timeout", "2s"];
    let plain = call(&get, &[]);
    assert_eq!(plain.code, Some(2), "{}", plain.stderr);
    assert!(plain.stderr.contains("add --tls-ca"), "{}", plain.stderr);
    assert_ne!(call(&get, &["--tls-ca", &ca]).code, Some(0));
    Authority::new().certify("stranger", &["shop"], secured.files.path());
    let (cert, key) = (secured.file("stranger.pem"), secured.file("stranger.key"));
    let stranger = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    assert_ne!(call(&get, &stranger).code, Some(0));
}
