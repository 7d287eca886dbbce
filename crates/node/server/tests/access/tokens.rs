//! Callers that authenticate with bearer tokens, or with certificates from a client CA.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::routing::get;
use holdfast_bench::IssuerKey;
use holdfast_client::{
    CallOptions, Client, ClientConfig, ImportEvent, ImportOptions, Near, TlsOptions, TokenSource,
};
use holdfast_wire::internal::ReportRequest;
use holdfast_wire::internal::forward_service_client::ForwardServiceClient;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tonic::Request;

use super::certificates::final_error;
use super::*;
use crate::common::http::send_request;

const SIGNING_KEY: IssuerKey = IssuerKey(1);

/// A token issuer: a server with OpenID Connect Discovery.
struct Issuer {
    url: String,
    keys: Mutex<String>,
    fetches: AtomicU64,
}

impl Issuer {
    /// An issuer, and a cluster that trusts it and has no rules yet.
    async fn with_cluster() -> (Arc<Self>, AccessCluster) {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let about = json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }).to_string();
        let sections = json!([
            { "name": "sso", "issuer": url, "audience": "holdfast" },
            { "name": "people", "issuer": url, "audience": "console", "claim": "email" },
            { "name": "staff", "issuer": url, "other_spellings": ["short.example"], "audience": "desk",
              "claim": "oid", "require_claims": { "hd": "shop.example", "groups": "desk" } },
        ]);
        let issuer = Arc::new(Issuer {
            url,
            keys: Mutex::new(IssuerKey::set(&[SIGNING_KEY])),
            fetches: AtomicU64::new(0),
        });
        let served = issuer.clone();
        let keys = move |headers: axum::http::HeaderMap| {
            assert!(headers["user-agent"].as_bytes().starts_with(b"holdfast/"));
            served.fetches.fetch_add(1, Relaxed);
            std::future::ready(served.keys.lock().clone())
        };
        let routes = axum::Router::new()
            .route("/.well-known/openid-configuration", get(about))
            .route("/keys", get(keys));
        tokio::spawn(axum::serve(socket, routes).into_future());
        let world = AccessCluster::with_config(|config| {
            let tls = config.tls.as_mut().unwrap();
            (tls.require_client_cert, tls.require_identity) = (false, true);
            tls.issuers = serde_json::from_value(sections.clone()).unwrap();
        });
        (issuer, world.await)
    }

    /// The claims of a good token, with these changes.
    fn claims(&self, changes: Value) -> Value {
        let mut claims = json!({ "iss": self.url, "aud": ["other", "holdfast"], "sub": "shop.example", "exp": now_s() + 3_600 });
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        claims
    }

    fn token(&self, changes: Value) -> String {
        SIGNING_KEY.sign(&self.claims(changes))
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

impl AccessCluster {
    async fn give_roles_to_tokens(&self) {
        let rules: [(&str, &[v1::Role]); 4] = [
            ("ops", &[Operator]),
            ("match:*", &[Reader]),
            ("token:sso:boss", &[Operator]),
            ("match:token:sso:shop*", &[Application, Pipeline]),
        ];
        self.set_roles("ops", &rules).await.unwrap();
    }

    fn without_certificate(&self, node: u64) -> Channel {
        self.authority
            .channel(self.secured.cluster.configs[&node].listen_client(), None)
    }

    /// The result of a read with this token: `ok`, or the cause or else the reason of its error.
    async fn read_with_token(&self, channel: &Channel, token: &str) -> String {
        let request = v1::GetAccountRequest {
            name: self.account.clone(),
            ..Default::default()
        };
        let read = AccountServiceClient::new(channel.clone())
            .get_account(with_token(token, request))
            .await;
        let Err(refusal) = read else { return "ok".into() };
        assert!(!format!("{refusal:?}").contains(token));
        let view = ErrorView::of(&refusal).unwrap();
        view.metadata.get("cause").cloned().unwrap_or(view.reason)
    }

    async fn wait_for_result(&self, expected: &str, channel: &Channel, token: &str) {
        eventually(expected, || async {
            self.read_with_token(channel, token).await == expected
        })
        .await;
    }

    fn client_with_token(&self, token: TokenSource) -> Client {
        let nodes = || self.secured.cluster.configs.values();
        let config = ClientConfig {
            endpoints: nodes().map(|node| node.listen_client().to_string()).collect(),
            admin_endpoints: nodes().map(|node| node.listen_admin().to_string()).collect(),
            tls: Some(TlsOptions {
                ca_pem: self.authority.pem.clone(),
                identity_pem: None,
                server_name: Some("localhost".into()),
            }),
            ..ClientConfig::default()
        };
        Client::connect_with_token(config, Near::default(), token).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_has_only_the_roles_of_its_own_name() {
    let (issuer, world) = Issuer::with_cluster().await;
    let follower = world.secured.cluster.follower();
    let (bare, good) = (world.without_certificate(follower), issuer.token(json!({})));
    world.wait_for_result("ROLE_MISSING", &bare, &good).await;
    world.give_roles_to_tokens().await;
    assert_eq!(world.read_with_token(&bare, &good).await, "ok");
    let stranger = issuer.token(json!({ "sub": "ops.example" }));
    assert_eq!(
        world
            .read_with_token(&world.client_port(follower, "ops"), &stranger)
            .await,
        "ROLE_MISSING"
    );

    let (mut accounts, request) = (AccountServiceClient::new(bare), create("bob@example.com"));
    let refusal = accounts.create_account(request.clone()).await.unwrap_err();
    assert_eq!(reason(&refusal), "IDENTITY_NEEDED");
    let first = accounts
        .create_account(with_token(&good, request.clone()))
        .await
        .unwrap();
    let renewed = issuer.token(json!({ "jti": 2 }));
    let retry = accounts
        .create_account(with_token(&renewed, request))
        .await
        .unwrap();
    assert_eq!(first.into_inner().account, retry.into_inner().account);

    let admin = world.secured.cluster.configs[&follower].listen_admin();
    let headers = [
        "content-type: application/json",
        &format!("Authorization: bearer {good}"),
    ];
    let whoami = send_request(
        world.authority.http1(admin, None).await,
        "POST /holdfast.v1.AccessService/GetCaller",
        &headers,
        b"{}",
    );
    assert_eq!(whoami.await.json()["name"], "token:sso:shop.example");

    let access = world.revoke(&world.identities["crm"].0, false).await.unwrap();
    world
        .wait_for_result("CERTIFICATE_REVOKED", &world.client_port(follower, "crm"), &good)
        .await;
    let clear = v1::UpdateAccessRequest {
        remove_all: true,
        etag: access.etag,
        ..Default::default()
    };
    let clear = with_token(&issuer.token(json!({ "sub": "boss.example" })), clear);
    let refusal = world
        .access(follower, "stranger")
        .update_access(clear)
        .await
        .unwrap_err();
    assert_eq!(reason(&refusal), "OPERATOR_NEEDED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_needs_the_required_claims_and_an_expired_one_is_audited_by_name() {
    let (issuer, world) = Issuer::with_cluster().await;
    let rules: [(&str, &[v1::Role]); 2] = [("ops", &[Operator]), ("match:token:staff:*", &[Reader])];
    world.set_roles("ops", &rules).await.unwrap();
    let channel = world.without_certificate(1);
    let token = |claim: &str, value: Value| {
        let mut claims =
            json!({ "aud": "desk", "oid": "7.example", "hd": "shop.example", "groups": ["all", "desk"] });
        claims[claim] = value;
        issuer.token(claims)
    };
    world
        .wait_for_result("ok", &channel, &token("iss", json!("short.example")))
        .await;
    for (claim, value, result) in [
        ("groups", json!("desk"), "ok"),
        ("groups", json!(["all"]), "claim"),
        ("hd", json!(null), "claim"),
        ("hd", json!("other.example"), "claim"),
        ("exp", json!(now_s() - 1), "TOKEN_EXPIRED"),
    ] {
        assert_eq!(
            world.read_with_token(&channel, &token(claim, value)).await,
            result,
            "{claim}"
        );
    }
    eventually("the audit log names the holder", || async {
        let log = world.audit_log().await;
        log.iter()
            .any(|record| record.error == "TOKEN_EXPIRED" && record.caller == "token:staff:7.example")
    })
    .await;

    let mut config = world.secured.cluster.configs[&1].clone();
    config.tls.as_mut().unwrap().issuers[0].ca = Some("/absent.pem".into());
    let refusal = holdfast_node::check_certificates(&config)
        .unwrap_err()
        .to_string();
    assert!(
        refusal.contains("issuer sso: cannot read /absent.pem"),
        "{refusal}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn none_refuses_a_person_in_every_realm_and_spelling() {
    let (issuer, world) = Issuer::with_cluster().await;
    let rules: [(&str, &[v1::Role]); 2] = [("ops", &[Operator]), ("match:token:people:*", &[Reader])];
    let in_realm = v1::UpdateAccessRequest {
        etag: world.set_roles("ops", &rules).await.unwrap().etag,
        realm_rules: vec![v1::RealmRule {
            caller: "token:people:ann@shop.example".into(),
            realm: "realms/default".into(),
            roles: vec![Reader.into()],
        }],
        ..Default::default()
    };
    world.access(1, "ops").update_access(in_realm).await.unwrap();
    let ann = issuer.token(json!({ "aud": "console", "email": "Ann@shop.example", "email_verified": true }));
    let channel = world.without_certificate(1);
    world.wait_for_result("ok", &channel, &ann).await;
    let refuse = async |name: &str| world.set_roles("ops", &[(name, &[v1::Role::None])]).await;
    for mistyped in ["token:people:Ann@shop", "token:poeple:ann@shop"] {
        assert_eq!(refuse(mistyped).await.unwrap_err().code(), Code::InvalidArgument);
    }
    let stop = v1::StopCallerRequest {
        caller: "token:people:Ann@shop.example".into(),
        ..Default::default()
    };
    let refusal = world.access(1, "ops").stop_caller(stop).await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument);
    refuse("token:people:ann@shop").await.unwrap();
    assert_eq!(world.read_with_token(&channel, &ann).await, "ROLE_MISSING");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_token_is_refused_and_audited_with_its_cause_even_beside_a_good_certificate() {
    let (issuer, world) = Issuer::with_cluster().await;
    world.give_roles_to_tokens().await;
    let (channel, claims) = (world.client_port(1, "ops"), issuer.claims(json!({})));
    let good = SIGNING_KEY.sign(&claims);
    world.wait_for_result("ok", &channel, &good).await;
    let forged = IssuerKey(2).sign_with_header(&json!({ "alg": "EdDSA", "kid": "1" }), &claims);
    let table = [
        ("format", "no-jwt".to_owned()),
        (
            "format",
            SIGNING_KEY.sign_with_header(&json!({ "alg": "EdDSA", "crit": ["b64"] }), &claims),
        ),
        ("size", issuer.token(json!({ "groups": "x".repeat(10_000) }))),
        (
            "algorithm",
            SIGNING_KEY.sign_with_header(&json!({ "alg": "none" }), &claims),
        ),
        (
            "algorithm",
            SIGNING_KEY.sign_with_header(&json!({ "alg": "HS256", "kid": "1" }), &claims),
        ),
        ("issuer", issuer.token(json!({ "iss": "https://other.example" }))),
        ("audience", issuer.token(json!({ "aud": "other" }))),
        ("claim", issuer.token(json!({ "sub": 7 }))),
        ("claim", issuer.token(json!({ "sub": "x".repeat(250) }))),
        (
            "claim",
            issuer.token(json!({ "aud": "console", "email": "ann@example.com" })),
        ),
        ("claim", issuer.token(json!({ "sub": "JÖRG" }))),
        ("claim", issuer.token(json!({ "sub": "shop " }))),
        ("time", issuer.token(json!({ "exp": null }))),
        ("time", issuer.token(json!({ "nbf": now_s() + 600 }))),
        ("time", issuer.token(json!({ "nbf": "later" }))),
        ("TOKEN_EXPIRED", issuer.token(json!({ "exp": now_s() - 1 }))),
        ("signature", forged.clone()),
    ];
    for (cause, token) in &table {
        assert_eq!(world.read_with_token(&channel, token).await, *cause);
    }
    eventually("each cause is in the audit log", || async {
        let log = world.audit_log().await;
        table.iter().all(|(cause, _)| {
            log.iter().any(|record| {
                record.error == *cause
                    || record
                        .context
                        .as_ref()
                        .is_some_and(|context| context.reason == *cause)
            })
        })
    })
    .await;
    check_flood(&world, &channel, &issuer, [&good, &forged]).await;
}

async fn check_flood(world: &AccessCluster, channel: &Channel, issuer: &Issuer, [good, forged]: [&str; 2]) {
    let flood = futures::future::join_all((0..500).map(|_| world.read_with_token(channel, forged))).await;
    assert!(
        flood
            .iter()
            .filter(|result| *result == "TOKEN_NOT_CHECKED")
            .count()
            > 250
    );
    assert_eq!(world.read_with_token(channel, good).await, "ok");
    let new = issuer.token(json!({ "jti": 2 }));
    assert_eq!(
        world.read_with_token(&world.without_certificate(1), &new).await,
        "ok"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_outlast_an_outage_and_end_with_their_withdrawal() {
    let began = Instant::now();
    let (issuer, world) = Issuer::with_cluster().await;
    world.give_roles_to_tokens().await;
    let (channel, claims) = (world.without_certificate(1), issuer.claims(json!({})));
    let [old, new] = [SIGNING_KEY, IssuerKey(2)].map(|key| key.sign(&claims));
    world.wait_for_result("ok", &channel, &old).await;
    let watch = v1::WatchAccountsRequest {
        parent: "realms/default".into(),
        ..Default::default()
    };
    let stream = ChangeServiceClient::new(channel.clone())
        .watch_accounts(with_token(&old, watch))
        .await
        .unwrap();

    *issuer.keys.lock() = "<h1>Bad Gateway</h1>".into();
    eventually("the alarm is raised", || async {
        assert_ne!(world.read_with_token(&channel, &new).await, "ok");
        world
            .alarms(1)
            .await
            .iter()
            .any(|alarm| alarm.kind() == v1::AlarmKind::IssuerKeysUnreadable)
    })
    .await;
    assert_eq!(
        world
            .read_with_token(&channel, &issuer.token(json!({ "jti": 2 })))
            .await,
        "ok"
    );

    let mut of_spiffe: Value = IssuerKey::set(&[IssuerKey(2)]).parse().unwrap();
    of_spiffe["keys"][0]["use"] = json!("jwt-svid");
    *issuer.keys.lock() = of_spiffe.to_string();
    world.wait_for_result("ok", &channel, &new).await;
    world.wait_for_result("key", &channel, &old).await;
    assert_eq!(reason(&final_error(stream.into_inner()).await), "TOKEN_EXPIRED");
    // Each of the three nodes has three issuer sections, so nine fetchers run.
    assert!(issuer.fetches.load(Relaxed) <= 9 * (1 + began.elapsed().as_secs() / 5));
}

impl AccessCluster {
    async fn alarms(&self, node: u64) -> Vec<v1::Alarm> {
        let status = ClusterServiceClient::new(self.admin_port(node, "ops"))
            .get_status(v1::GetStatusRequest {})
            .await;
        status.unwrap().into_inner().node.unwrap().alarms
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_goes_on_with_a_renewed_token_and_never_calls_without_one() {
    let (issuer, world) = Issuer::with_cluster().await;
    world.give_roles_to_tokens().await;
    let options = CallOptions::default();
    let file = world.secured.write("token", "");
    let client = world.client_with_token(TokenSource::file(&file)).gathering();
    let sign_up = async || client.create_account(create("bob@example.com"), &options).await;
    assert!(
        sign_up()
            .await
            .unwrap_err()
            .message
            .starts_with("cannot read the token")
    );
    world.secured.write("token", &issuer.token(json!({ "exp": 1 })));
    assert_eq!(sign_up().await.unwrap_err().reason, "TOKEN_EXPIRED");
    world
        .secured
        .write("token", &format!("\u{feff}{}\r\n", issuer.token(json!({}))));
    sign_up().await.unwrap();
    assert!(
        Client::connect_with_token(ClientConfig::default(), Near::default(), TokenSource::file(file))
            .is_err()
    );

    let client = world.client_with_token(TokenSource::supplier(move || {
        Ok(issuer.token(json!({ "exp": now_s() + 4 })))
    }));
    let watch = v1::WatchAccountsRequest {
        parent: "realms/default".into(),
        ..Default::default()
    };
    let mut watch = client.watch_accounts(watch, &options).await.unwrap();
    let items = futures::stream::unfold(1, async |index| {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let item = v1::ImportItem {
            index,
            account_id: format!("new-{index}"),
            account: Some(v1::Account::default()),
            ..Default::default()
        };
        (index <= 6).then_some((item, index + 1))
    });
    let import = ImportOptions::new(
        "realms/default",
        holdfast_client::new_request_id(),
        v1::ImportMode::Create,
    );
    let (mut import, mut imported) = (client.import_accounts(import, items), Vec::new());
    while let Some(event) = import.next().await {
        if let ImportEvent::Result(result) = event.unwrap() {
            imported.push(result.index);
        }
    }
    assert_eq!(imported, [1, 2, 3, 4, 5, 6]);
    let mut seen = 0;
    while seen < 6 {
        let changes = watch.next().await.unwrap().changes;
        seen += changes
            .iter()
            .filter(|change| format!("{change:?}").contains("/new-"))
            .count();
    }
    assert_eq!(seen, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authority_for_clients_makes_no_nodes() {
    let (company, file) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &company.pem).unwrap();
    let mut world = AccessCluster::with_config(|config| {
        config.tls.as_mut().unwrap().client_ca = Some(file.path().into())
    })
    .await;
    world
        .identities
        .extend(["cart.example", PEER_NAME, "localhost"].map(|name| (name, company.sign(&[name]))));
    world.get(1, "cart.example").await.unwrap();
    let config = &world.secured.cluster.configs[&1];
    for name in [PEER_NAME, "localhost"] {
        assert!(world.get(1, name).await.is_err(), "{name}");
    }
    let peer = world
        .authority
        .channel(config.listen_peer(), Some(&world.identities[PEER_NAME]));
    let refusal = ForwardServiceClient::new(peer)
        .report(ReportRequest::default())
        .await
        .unwrap_err();
    assert!(
        ErrorView::of(&refusal).is_none(),
        "the handshake must fail: {refusal}"
    );

    std::fs::write(&file, &world.authority.pem).unwrap();
    let refusal = holdfast_node::check_certificates(config).unwrap_err().to_string();
    assert!(refusal.contains("use a separate CA"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_an_authority_ends_the_connections_of_its_clients() {
    let (company, file) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &company.pem).unwrap();
    let mut world = AccessCluster::with_config(|config| {
        config.tls.as_mut().unwrap().client_ca = Some(file.path().into())
    })
    .await;
    world
        .identities
        .insert("cart.example", company.sign(&["cart.example"]));
    let [removed, kept] = ["cart.example", "ops"].map(|name| world.client_port(1, name));
    assert!(world.can_read(&removed).await && world.can_read(&kept).await);
    std::fs::write(&file, Authority::new().pem).unwrap();
    eventually("the open connection ends", || async {
        assert!(world.can_read(&kept).await);
        !world.can_read(&removed).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intermediate_counts_only_within_its_dates() {
    let (company, file) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &company.pem).unwrap();
    let mut world = AccessCluster::with_config(|config| {
        config.tls.as_mut().unwrap().client_ca = Some(file.path().into())
    })
    .await;
    // One intermediate CA is sent by its client, and the other is in the CA file without its root.
    let after = |seconds| SystemTime::now() + Duration::from_secs(seconds);
    let [sent, listed] = [&company, &Authority::new()].map(|root| root.intermediate(UNIX_EPOCH, after(28)));
    let early = Authority::new().intermediate(after(3_600), after(7_200));
    std::fs::write(&file, format!("{}{}{}", company.pem, listed.pem, early.pem)).unwrap();
    let (pem, key) = sent.sign(&["sent"]);
    world.identities.extend([
        ("sent", (pem + &sent.pem, key)),
        ("listed", listed.sign(&["listed"])),
        ("early", early.sign(&["early"])),
        ("kept", company.sign(&["kept"])),
    ]);
    let channels = ["sent", "listed", "early", "kept"].map(|name| world.client_port(1, name));
    for expected in [[true, true, false, true], [false, false, false, true]] {
        eventually(&format!("the reads are {expected:?}"), || async {
            futures::future::join_all(channels.iter().map(|channel| world.can_read(channel))).await
                == expected
        })
        .await;
    }
    std::fs::write(&file, &early.pem).unwrap();
    eventually("an alarm says that no client can connect", || async {
        let alarms = world.alarms(1).await;
        format!("{alarms:?}").contains("no CA that is valid now")
    })
    .await;
}

impl AccessCluster {
    async fn can_read(&self, channel: &Channel) -> bool {
        let request = v1::GetAccountRequest {
            name: self.account.clone(),
            ..Default::default()
        };
        AccountServiceClient::new(channel.clone())
            .get_account(request)
            .await
            .is_ok()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_waits_for_a_token_as_for_a_node() {
    let (issuer, world) = Issuer::with_cluster().await;
    world.give_roles_to_tokens().await;
    let expired = issuer.token(json!({ "exp": 1 }));
    let outage: Arc<Mutex<Vec<Result<String, String>>>> = Arc::default();
    let given = Arc::clone(&outage);
    let client = world.client_with_token(TokenSource::supplier(move || {
        let next = given.lock().pop();
        next.unwrap_or_else(|| Ok(issuer.token(json!({ "exp": now_s() + 4 }))))
    }));
    let request = v1::WatchAccountsRequest {
        parent: "realms/default".into(),
        ..Default::default()
    };
    let options = CallOptions::deadline(Duration::from_secs(10));
    let mut watch = client.watch_accounts(request, &options).await.unwrap();

    // Some token suppliers fail, and others return the last token that they had.
    let away = || Err("the issuer is away".to_owned());
    *outage.lock() = vec![Ok(expired.clone()), Ok(expired), away(), away()];
    while !outage.lock().is_empty() {
        watch.next().await.unwrap();
    }

    *outage.lock() = vec![away(); 1000];
    let error = loop {
        if let Err(error) = watch.next().await {
            break error;
        }
    };
    assert!(error.is_retryable(), "{error}");
    assert!(error.message.contains("the issuer is away"), "{error}");
    outage.lock().clear();
    watch.next().await.unwrap();
}
