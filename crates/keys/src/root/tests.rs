//! Root keys from files, commands and a small transit server on loopback.

use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

fn file_source(path: &Path) -> RootKeySource {
    RootKeySource {
        file: Some(path.into()),
        ..RootKeySource::default()
    }
}

fn transit_source(url: &str) -> RootKeySource {
    RootKeySource {
        transit_url: Some(url.into()),
        ..RootKeySource::default()
    }
}

fn root_keys(source: &RootKeySource) -> RootKeys {
    RootKeys::new(source.clone(), None)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, RootKeyError>, words: &[&str], may_pass: bool) {
    let error = result.unwrap_err();
    assert!(
        words.iter().all(|word| error.to_string().contains(word)),
        "{error}"
    );
    assert_eq!(error.may_be_transient(), may_pass, "{error}");
}

#[tokio::test]
async fn the_newest_version_wraps_and_every_version_unwraps() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("root.key");
    let (root, keys) = (
        root_keys(&file_source(&path)),
        [DataKey::random(), DataKey::random()],
    );
    assert_fails(root.wrap(&keys).await, &["root.key", "does not exist"], false);
    let first = key_file::create(&path).unwrap();
    let with_first = std::fs::read(&path).unwrap();
    let mut wrapped = root.wrap(&keys[..1]).await.unwrap();
    let second = key_file::add_version(&path).unwrap();
    wrapped.extend(root.wrap(&keys[1..]).await.unwrap());
    assert_eq!([&wrapped[0].root_key, &wrapped[1].root_key], [&first, &second]);
    assert_eq!(root.unwrap(&wrapped).await.unwrap(), keys);

    let command = root_keys(&RootKeySource {
        command: Some(vec!["cat".into(), path.display().to_string()]),
        ..RootKeySource::default()
    });
    // Only futures that are `Send` can be spawned.
    let (all, again) = (wrapped.clone(), keys.clone());
    let both = tokio::spawn(async move { (command.unwrap(&all).await, command.wrap(&again).await) });
    let (unwrapped, again) = both.await.unwrap();
    assert_eq!(unwrapped.unwrap(), keys);
    assert_eq!(again.unwrap()[0].root_key, second);

    std::fs::write(&path, with_first).unwrap();
    assert_fails(
        root.unwrap(&wrapped).await,
        &[&second, "lacks version 2", &first],
        false,
    );
    std::fs::write(&path, "ab".repeat(32)).unwrap();
    assert_fails(
        root.unwrap(&wrapped).await,
        &[&first, "another key as version 1"],
        false,
    );
    assert_fails(
        root_keys(&file_source(folder.path())).wrap(&keys).await,
        &["not a regular file"],
        false,
    );
}

#[tokio::test]
async fn a_stored_key_unwraps_unless_a_byte_is_changed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("root.key");
    std::fs::write(&path, format!("2 {}", "ab".repeat(32))).unwrap();
    let root = root_keys(&file_source(&path));
    let stored = "AQAAAALKWAQLAAECAwQFBgcICQoLDA0OD1x/jy0LpRA7wParny/u0vgK1fLJLkweHfKAhTVRX1naZWK5xCM1u7kMHzeHsaMCfQ==";
    let stored = BASE64_STANDARD.decode(stored).unwrap();
    let unwrap = async |bytes: &[u8]| {
        let (root_key, bytes) = (String::new(), bytes.to_vec());
        root.unwrap(&[WrappedDataKey { root_key, bytes }]).await
    };
    let keys = unwrap(&stored).await.unwrap();
    assert_eq!(keys, [DataKey::from([7; 32])]);
    assert_eq!(
        root.wrap(&keys).await.unwrap()[0].root_key,
        "version 2 (ca58040b)"
    );
    for at in 0..stored.len() {
        let mut changed = stored.clone();
        changed[at] ^= 1;
        let is_in_fingerprint = (5..9).contains(&at);
        let cause = if is_in_fingerprint {
            "another key"
        } else {
            "were changed"
        };
        assert_fails(unwrap(&changed).await, &[cause], false);
        assert_fails(unwrap(&stored[..at]).await, &["were changed"], false);
    }
}

/// An HTTP status and body that replace the responses to `decrypt`.
type InjectedResponse = Option<(u16, String)>;

/// A transit server whose ciphertext is the reversed plaintext.
struct MockTransitServer {
    source: RootKeySource,
    trouble: Arc<Mutex<InjectedResponse>>,
    task: tokio::task::JoinHandle<()>,
    folder: tempfile::TempDir,
}

impl MockTransitServer {
    async fn start(with_tls: bool) -> MockTransitServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (scheme, address) = (
            if with_tls { "https" } else { "http" },
            listener.local_addr().unwrap(),
        );
        let mut source = transit_source(&format!("{scheme}://{address}/v1/team/transit/keys/holdfast"));
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| {
            std::fs::write(folder.path().join(name), content).unwrap();
            Some(folder.path().join(name))
        };
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        source.transit_token_file = write("token", "\u{feff}s.token\r\n");
        source.transit_ca_file = write("ca.pem", &own.cert.pem()).filter(|_| with_tls);
        let key = own.signing_key.serialize_der().try_into().unwrap();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(crate::tls::provider()));
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let trouble = Arc::new(Mutex::new(None));
        let shared = trouble.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let trouble = shared.lock().clone();
                if !with_tls {
                    serve_request(stream, trouble).await;
                } else if let Ok(stream) = acceptor.accept(stream).await {
                    serve_request(stream, trouble).await;
                }
            }
        });
        MockTransitServer {
            source,
            trouble,
            task,
            folder,
        }
    }
}

async fn serve_request(stream: impl AsyncRead + AsyncWrite + Unpin, trouble: InjectedResponse) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").unwrap().parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    let body: Value = serde_json::from_slice(&body).unwrap();
    let reversed = |field: &str| -> String {
        let text = body[field].as_str().unwrap().trim_start_matches("vault:v3:");
        text.chars().rev().collect()
    };
    let data = |field: &str, value: String| (200, json!({"data": {field: value}}).to_string());
    let (status, body) = match (head.split(' ').nth(1).unwrap(), trouble) {
        (path, Some(trouble)) if path.contains("decrypt") => trouble,
        _ if header("x-vault-token: ") != Some("s.token") => (403, error_body("permission denied")),
        ("/v1/team/transit/encrypt/holdfast", _) => {
            data("ciphertext", format!("vault:v3:{}", reversed("plaintext")))
        }
        ("/v1/team/transit/decrypt/holdfast", _) => data("plaintext", reversed("ciphertext")),
        _ => (404, error_body("no handler for route")),
    };
    let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\nlocation: /elsewhere\r\n");
    let response = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    // The client closes the connection if the response is too long.
    let _ = stream.write_all(response.as_bytes()).await;
    let _ = stream.shutdown().await;
}

fn error_body(text: &str) -> String {
    json!({"errors": [text]}).to_string()
}

#[tokio::test]
async fn a_transit_server_wraps_and_its_refusals_are_explained() {
    let server = MockTransitServer::start(false).await;
    let (root, keys) = (root_keys(&server.source), [DataKey::random(), DataKey::random()]);
    let wrapped = root.wrap(&keys).await.unwrap();
    assert_eq!(wrapped[1].root_key, "transit key holdfast, version 3");
    assert!(wrapped[1].bytes.starts_with(b"\x02vault:v3:"));
    assert_eq!(root.unwrap(&wrapped).await.unwrap(), keys);
    let troubles = [
        (503, error_body("Vault is sealed"), "unseal it", true),
        (502, "<html>".into(), "status 502: the server cannot serve", true),
        (403, error_body("permission denied"), "token was refused", false),
        (
            400,
            error_body("cipher: message authentication failed"),
            "another key",
            false,
        ),
        (307, String::new(), "redirects are not followed", false),
        (200, "<html>".into(), "not that of a transit engine", false),
        (
            200,
            " ".repeat(text::KEY_SOURCE_BYTES_MAX + 1),
            "not that of a transit engine",
            false,
        ),
    ];
    for (status, body, cause, may_pass) in troubles {
        *server.trouble.lock() = Some((status, body));
        assert_fails(
            root.unwrap(&wrapped).await,
            &["version 3", "127.0.0.1", cause],
            may_pass,
        );
        // `wrap` fails too, because it verifies that the key can be unwrapped again.
        assert_fails(root.wrap(&keys).await, &[cause], may_pass);
    }
    *server.trouble.lock() = None;
    for (token, cause) in [("s.expired", "token was refused"), ("token = x", "one token")] {
        std::fs::write(server.folder.path().join("token"), token).unwrap();
        assert_fails(root.unwrap(&wrapped).await, &[cause], false);
    }
}

#[tokio::test]
async fn a_transit_server_needs_a_certificate_of_the_given_authority() {
    let (server, other) = (
        MockTransitServer::start(true).await,
        MockTransitServer::start(true).await,
    );
    let keys = [DataKey::random()];
    let wrapped = root_keys(&server.source).wrap(&keys).await.unwrap();
    assert_eq!(root_keys(&server.source).unwrap(&wrapped).await.unwrap(), keys);
    let mut source = server.source.clone();
    source.transit_ca_file = other.source.transit_ca_file.clone();
    assert_fails(
        root_keys(&source).unwrap(&wrapped).await,
        &["invalid peer certificate"],
        false,
    );
    source.transit_ca_file = source.transit_token_file.clone();
    assert_fails(
        root_keys(&source).unwrap(&wrapped).await,
        &["no certificates"],
        false,
    );
}

#[tokio::test]
async fn the_previous_source_unwraps_and_may_fail_when_it_is_not_needed() {
    let server = MockTransitServer::start(false).await;
    let path = server.folder.path().join("root.key");
    key_file::create(&path).unwrap();
    let keys = [DataKey::random()];
    let old = root_keys(&server.source).wrap(&keys).await.unwrap();
    assert_fails(
        root_keys(&file_source(&path)).unwrap(&old).await,
        &["wrapped by a transit server"],
        false,
    );
    let moving = RootKeys::new(file_source(&path), Some(server.source.clone()));
    let new = moving.wrap(&moving.unwrap(&old).await.unwrap()).await.unwrap();
    server.task.abort();
    server.task.await.unwrap_err();
    assert_eq!(moving.unwrap(&new).await.unwrap(), keys);
    assert_fails(
        moving.unwrap(&old).await,
        &["root.key", "previous root key", "is down"],
        true,
    );
}

#[test]
fn wrong_settings_are_named_without_their_secrets() {
    let fields = |source: &RootKeySource| -> Vec<_> { source.problems().iter().map(|one| one.0).collect() };
    assert_eq!(fields(&RootKeySource::default()), ["file"]);
    let mut source = file_source(Path::new("root.key"));
    assert!(fields(&source).is_empty());
    source.command = Some(Vec::new());
    source.transit_ca_file = Some("ca.pem".into());
    assert_eq!(fields(&source), ["command", "command", "transit_ca_file"]);
    let urls = [
        ("http://[::1]:8200/v1/transit/keys/holdfast/", None),
        (
            "https://bao.example/v1/transit/keys/holdfast",
            Some("transit_token_file"),
        ),
        ("http://bao.example/v1/transit/keys/holdfast", Some("transit_url")),
        (
            "http://localhost.example/v1/transit/keys/holdfast",
            Some("transit_url"),
        ),
        (
            "https://me:secret@bao.example/v1/transit/keys/holdfast",
            Some("transit_url"),
        ),
        (
            "https://bao.example/v1/transit/keys/holdfast?token=secret",
            Some("transit_url"),
        ),
        (
            "https://bao.example/v1/transit/encrypt/holdfast",
            Some("transit_url"),
        ),
        ("https://bao.example/transit/keys/holdfast", Some("transit_url")),
        ("bao.example:8200", Some("transit_url")),
    ];
    for (url, field) in urls {
        let source = transit_source(url);
        assert_eq!(fields(&source), Vec::from_iter(field), "{url}");
        assert!(!format!("{source:?} {:?}", source.problems()).contains("secret"));
    }
    let command = Some(vec!["print-key".into(), "--password=secret".into()]);
    let source = RootKeySource {
        command,
        ..RootKeySource::default()
    };
    assert_eq!(format!("{source:?}"), "RootKeySource(\"command print-key\")");
}
