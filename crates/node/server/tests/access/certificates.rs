//! Certificates that are revoked or expired, on all four ports.

use std::time::Duration;

use holdfast_types::SerialNumber;
use holdfast_wire::internal::ReportRequest;
use holdfast_wire::internal::forward_service_client::ForwardServiceClient;
use holdfast_wire::v1;
use holdfast_wire::v1::access_service_client::AccessServiceClient;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use holdfast_wire::v1::cluster_service_client::ClusterServiceClient;
use holdfast_wire::v1::import_accounts_request::Payload;
use tonic::{Code, Status, Streaming};

use super::AccessCluster;
use crate::common::http::send_request;
use crate::common::secured::PEER_NAME;
use crate::common::{create, eventually, reason, request_id};

fn serial_number(pem: &str) -> String {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
    SerialNumber::from_bytes(pem.parse_x509().unwrap().raw_serial()).to_string()
}

impl AccessCluster {
    pub(super) async fn revoke(&self, pem: &str, undo: bool) -> Result<v1::Access, Status> {
        let request = v1::RevokeCertificateRequest {
            serial_number: serial_number(pem).to_uppercase(),
            undo,
            context: None,
        };
        let revoked = self.access(1, "ops").revoke_certificate(request).await?;
        Ok(revoked.into_inner().access.unwrap())
    }

    async fn watch(&self, caller: &str) -> Streaming<v1::WatchAccountsResponse> {
        let request = v1::WatchAccountsRequest {
            parent: "realms/default".into(),
            ..v1::WatchAccountsRequest::default()
        };
        let mut changes = ChangeServiceClient::new(self.client_port(2, caller));
        changes.watch_accounts(request).await.unwrap().into_inner()
    }
}

/// The error with which a stream ends.
pub(super) async fn final_error<T>(mut stream: Streaming<T>) -> Status {
    let ended = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream has ended without an error"),
                Err(status) => return status,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), ended)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_is_refused_on_open_connections_and_its_successor_is_not() {
    let mut world = AccessCluster::with_rules().await;
    let lost = world.authority.sign(&["ops.example"]);
    world.identities.insert("lost", lost.clone());
    let whoami = v1::GetCallerRequest::default;
    let mut open = Vec::new();
    for node in 1..=3 {
        let (mut accounts, mut access) = (world.accounts(node, "lost"), world.access(node, "lost"));
        accounts
            .create_account(create(&format!("{node}@example.com")))
            .await
            .unwrap();
        let caller = access.get_caller(whoami()).await.unwrap().into_inner();
        assert_eq!(caller.certificate_serial_number, serial_number(&lost.0));
        open.push((accounts, access));
    }
    let stream = world.watch("lost").await;

    let own = world.revoke(&world.identities["ops"].0, false).await.unwrap_err();
    assert_eq!(reason(&own), "CERTIFICATE_IN_USE");
    let access = world.revoke(&lost.0, false).await.unwrap();
    assert_eq!(
        access.revoked_certificates[0].serial_number,
        serial_number(&lost.0)
    );
    for (node, (accounts, access)) in (1..).zip(&mut open) {
        let write = accounts
            .create_account(create("eve@example.com"))
            .await
            .unwrap_err();
        let read = access.get_caller(whoami()).await.unwrap_err();
        for refusal in [write, read, world.get(node, "lost").await.unwrap_err()] {
            assert_eq!(
                (refusal.code(), reason(&refusal).as_str()),
                (Code::Unauthenticated, "CERTIFICATE_REVOKED")
            );
        }
        world.get(node, "ops").await.unwrap();
    }
    assert_eq!(reason(&final_error(stream).await), "CERTIFICATE_REVOKED");
    eventually("the audit log tells the two certificates apart", || async {
        let records = world.audit_log().await;
        let has = |error: &str, pem: &str| {
            let mut records = records.iter();
            records
                .any(|record| record.error == error && record.certificate_serial_number == serial_number(pem))
        };
        has("CERTIFICATE_REVOKED", &lost.0) && has("", &world.identities["ops"].0)
    })
    .await;

    // A revocation does not depend on roles.
    let clear = v1::UpdateAccessRequest {
        remove_all: true,
        etag: access.etag,
        ..v1::UpdateAccessRequest::default()
    };
    world.access(1, "ops").update_access(clear).await.unwrap();
    assert_eq!(
        reason(&world.get(1, "lost").await.unwrap_err()),
        "CERTIFICATE_REVOKED"
    );
    world.revoke(&lost.0, true).await.unwrap();
    eventually("it is accepted again", || async {
        world.get(1, "lost").await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_revoked_certificate_neither_calls_nor_is_called() {
    let mut world = AccessCluster::with_rules().await;
    let tls = world.secured.cluster.configs[&3].tls.clone().unwrap();
    let in_use = std::fs::read_to_string(&tls.cert).unwrap();
    let refusal = world.revoke(&in_use, false).await.unwrap_err();
    assert_eq!(reason(&refusal), "CERTIFICATE_IN_USE");

    let stolen = world.authority.sign(&[PEER_NAME, "localhost"]);
    let peer = world.secured.cluster.configs[&1].listen_peer();
    let open = world.authority.channel(peer, Some(&stolen));
    // Only the service itself reports that the request does not name its cluster.
    let is_served = async |channel| {
        let answer = ForwardServiceClient::new(channel)
            .report(ReportRequest::default())
            .await;
        answer.unwrap_err().message().contains("cluster")
    };
    assert!(is_served(open.clone()).await);
    world.revoke(&stolen.0, false).await.unwrap();
    eventually("the open connection is closed", || async {
        !is_served(open.clone()).await
    })
    .await;
    assert!(!is_served(world.authority.channel(peer, Some(&stolen))).await);

    world.secured.cluster.stop(3).await;
    let request = create("bob@example.com");
    eventually("two nodes go on", || async {
        world
            .accounts(1, "shop")
            .create_account(request.clone())
            .await
            .is_ok()
    })
    .await;
    let applied = |world: &AccessCluster, node| world.secured.cluster.nodes[&node].group().applied_index();
    // After this sleep, both nodes have known the revocation for some time.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let withheld = applied(&world, 1);
    let (cert, key) = (
        world.secured.write("3.pem", &stolen.0),
        world.secured.write("3.key", &stolen.1),
    );
    let tls = holdfast_node::config::TlsSection { cert, key, ..tls };
    world.secured.cluster.configs.get_mut(&3).unwrap().tls = Some(tls);
    world.secured.cluster.start(3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(applied(&world, 3) < withheld, "the leader has sent it the log");

    world.secured.write("3.pem", &in_use);
    let key = world.secured.cluster.configs[&1].tls.as_ref().map(|tls| &tls.key);
    world
        .secured
        .write("3.key", &std::fs::read_to_string(key.unwrap()).unwrap());
    world.secured.read_certificates();
    eventually("it catches up with a valid one", || async {
        applied(&world, 3) >= withheld
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_raises_an_alarm_before_it_expires_and_an_error_that_says_so_afterwards() {
    let mut world = AccessCluster::with_rules().await;
    let short = world
        .authority
        .sign_for(&["lake.example"], Duration::from_secs(6));
    world.identities.insert("short", short.clone());
    let mut open = AccessServiceClient::new(world.admin_port(2, "short"));
    open.get_caller(v1::GetCallerRequest::default()).await.unwrap();
    let stream = world.watch("short").await;
    eventually("the alarm names the certificate", || async {
        let mut cluster = ClusterServiceClient::new(world.admin_port(2, "ops"));
        let status = cluster.get_status(v1::GetStatusRequest::default()).await;
        let alarms = status.unwrap().into_inner().node.unwrap().alarms;
        alarms.iter().any(|alarm| {
            alarm.kind() == v1::AlarmKind::ClientCertificateExpires
                && alarm.message.contains("lake.example")
                && alarm.message.contains(&serial_number(&short.0))
        })
    })
    .await;
    let on_stream = final_error(stream).await;
    let on_open = open
        .get_caller(v1::GetCallerRequest::default())
        .await
        .unwrap_err();
    for refusal in [on_stream, on_open, world.get(1, "short").await.unwrap_err()] {
        assert_eq!(reason(&refusal), "CERTIFICATE_EXPIRED");
        assert!(refusal.message().contains("expired on 2"), "{refusal:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_port_can_require_a_certificate_and_a_role() {
    let world =
        AccessCluster::with_rules_and_config(|config| config.tls.as_mut().unwrap().metrics = true).await;
    let port = world.secured.cluster.configs[&1].listen_metrics();
    let status = async |caller: Option<&str>, path: &str| {
        let identity = caller.map(|caller| &world.identities[caller]);
        let connection = world.authority.http1(port, identity).await;
        send_request(connection, &format!("GET {path}"), &[], b"")
            .await
            .status
    };
    // This read makes sure that node 1 knows the rules.
    world.get(1, "crm").await.unwrap();
    for path in ["/", "/overview.json", "/metrics"] {
        assert_eq!(status(None, path).await, 401, "{path}");
        assert_eq!(status(Some("stranger"), path).await, 403, "{path}");
        assert_eq!(status(Some("crm"), path).await, 200, "{path}");
    }
    assert_eq!(status(None, "/healthz").await, 200);
    world.revoke(&world.identities["crm"].0, false).await.unwrap();
    eventually("a revoked certificate is refused", || async {
        status(Some("crm"), "/overview.json").await == 401
    })
    .await;
    let plain = tokio::net::TcpStream::connect(port).await.unwrap();
    assert_eq!(
        send_request(plain, "GET /overview.json", &[], b"").await.status,
        400
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_through_a_follower_ends_once_its_certificate_has_expired() {
    let mut world = AccessCluster::with_rules().await;
    let short = world
        .authority
        .sign_for(&["shop.example"], Duration::from_secs(5));
    world.identities.insert("short", short);
    let (sender, requests) = futures::channel::mpsc::unbounded();
    let send = |payload| {
        let payload = Some(payload);
        sender
            .unbounded_send(v1::ImportAccountsRequest { payload })
            .unwrap();
    };
    send(Payload::Options(v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: request_id(),
        mode: v1::ImportMode::Create.into(),
        ..v1::ImportOptions::default()
    }));
    let mut accounts = world.accounts(world.secured.cluster.follower(), "short");
    let mut answers = accounts.import_accounts(requests).await.unwrap().into_inner();
    assert!(answers.message().await.unwrap().is_some());
    eventually("the certificate has expired", || async {
        let refusal = world.get(1, "short").await.err();
        refusal.is_some_and(|refusal| reason(&refusal) == "CERTIFICATE_EXPIRED")
    })
    .await;
    let item = v1::ImportItem {
        index: 1,
        account: Some(v1::Account::default()),
        ..v1::ImportItem::default()
    };
    send(Payload::Batch(v1::ImportBatch { items: vec![item] }));
    assert_eq!(reason(&final_error(answers).await), "CERTIFICATE_EXPIRED");
}
