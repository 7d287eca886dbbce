//! Certificates: between nodes, for clients, and as the names of callers.

use std::net::SocketAddr;

use holdfast_wire::internal::ReportRequest;
use holdfast_wire::internal::forward_service_client::ForwardServiceClient;
use holdfast_wire::status::TLS_NEEDED;
use holdfast_wire::v1;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use holdfast_wire::v1::cluster_service_client::ClusterServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

use crate::common::http::send_request;
use crate::common::secured::{Authority, PEER_NAME, TlsCluster};
use crate::common::{create, eventually, lookup};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_trust_nodes_and_clients_have_names() {
    let authority = Authority::new();
    let node = authority.sign(&[PEER_NAME, "localhost"]);
    let secured = TlsCluster::started(&authority, &node).await;
    let cluster = &secured.cluster;

    let billing = authority.sign(&["billing.example"]);
    let support = authority.sign(&["support.example"]);
    let client = |id: u64, identity| {
        AccountServiceClient::new(authority.channel(cluster.configs[&id].listen_client(), identity))
    };
    let request = create("ann@example.com");
    eventually("the cluster serves over TLS", || async {
        client(1, Some(&billing))
            .create_account(request.clone())
            .await
            .is_ok()
    })
    .await;
    // On every node, and for forwarded requests too, the caller's name is that of the certificate.
    // So the same request id from another certificate is another request.
    for id in 1..=3 {
        let again = client(id, Some(&billing))
            .create_account(request.clone())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(again.revision, 1);
        let error = client(id, Some(&support))
            .create_account(request.clone())
            .await
            .unwrap_err();
        assert_eq!(error.code(), Code::AlreadyExists, "{error:?}");
    }
    // A name in the metadata is ignored if there is a certificate, whatever names the certificate
    // has.
    let unnamed = authority.sign(&[]);
    let mut pretending = tonic::Request::new(request.clone());
    pretending
        .metadata_mut()
        .insert("holdfast-caller", "billing.example".parse().unwrap());
    let error = client(1, Some(&unnamed))
        .create_account(pretending)
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::AlreadyExists, "{error:?}");
    // Clients without a certificate and clients without TLS are refused.
    assert!(client(1, None).create_account(request.clone()).await.is_err());
    assert!(
        cluster
            .accounts(1)
            .get_account(v1::GetAccountRequest::default())
            .await
            .is_err()
    );
    let port = cluster.configs[&1].listen_client();
    http_clients_have_names_too(&authority, port, &request, [&billing, &support]).await;
    // A client's certificate does not open the peer port.
    let peer = cluster.configs[&1].listen_peer();
    let report = |identity| {
        let mut client = ForwardServiceClient::new(authority.channel(peer, Some(identity)));
        async move { client.report(ReportRequest::default()).await.unwrap_err() }
    };
    let stranger = report(&billing).await;
    assert_eq!(
        (stranger.code(), stranger.message()),
        (
            Code::PermissionDenied,
            "only nodes of this cluster may use the peer port"
        )
    );
    assert_ne!(report(&node).await.message(), stranger.message());
}

/// Sends the request over HTTP with two identities. The first has sent it before, so it gets the
/// same answer. For the second, it is another request.
async fn http_clients_have_names_too(
    authority: &Authority,
    port: SocketAddr,
    request: &v1::CreateAccountRequest,
    identities: [&(String, String); 2],
) {
    let json = serde_json::json!({
        "parent": request.parent,
        "account": {
            "displayName": "Ann",
            "identifiers": [{ "kind": "IDENTIFIER_KIND_EMAIL", "value": "ann@example.com" }],
        },
        "requestId": request.request_id,
    });
    let line = "POST /holdfast.v1.AccountService/CreateAccount";
    for (identity, status) in identities.into_iter().zip([200, 409]) {
        let connection = authority.http1(port, Some(identity)).await;
        let headers = ["content-type: application/json"];
        let answer = send_request(connection, line, &headers, json.to_string().as_bytes()).await;
        assert_eq!(answer.status, status, "{answer:?}");
    }
    let plain = send_request(TcpStream::connect(port).await.unwrap(), "GET /", &[], b"").await;
    assert_eq!(plain.status, 400);
    assert!(String::from_utf8(plain.body).unwrap().contains("https://"));
    // The error of a gRPC client says the same.
    let mut plain = TcpStream::connect(port).await.unwrap();
    plain
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    let mut answer = Vec::new();
    plain.read_to_end(&mut answer).await.unwrap();
    assert!(answer.ends_with(TLS_NEEDED.as_bytes()), "{answer:?}");
}

/// An operator replaces the certificate file before the key file. Until both fit together, the node
/// keeps using the earlier certificate.
#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_is_replaced_once_its_new_key_is_there() {
    use v1::AlarmKind::{CertificateExpires, CertificateRefused};

    let authority = Authority::new();
    let old = authority.sign_for_days(&[PEER_NAME, "localhost"], 10);
    let new = authority.sign(&[PEER_NAME, "localhost", "renewed.example"]);
    let secured = TlsCluster::started(&authority, &old).await;

    let raised = async |id: u64| {
        let address = secured.cluster.configs[&id].listen_admin();
        let mut client = ClusterServiceClient::new(authority.channel(address, Some(&old)));
        let status = client.get_status(v1::GetStatusRequest {}).await.ok()?;
        let alarms = status.into_inner().node?.alarms;
        let mut kinds: Vec<_> = alarms.iter().map(v1::Alarm::kind).collect();
        kinds.retain(|kind| [CertificateExpires, CertificateRefused].contains(kind));
        Some(kinds)
    };
    let renewed = async |id: u64| {
        let address = secured.cluster.configs[&id].listen_client();
        let channel = authority.channel_to("renewed.example", address, Some(&old));
        let mut client = AccountServiceClient::new(channel);
        let answer = client.lookup_account(lookup("ann@example.com")).await;
        answer.is_err_and(|status| status.code() == Code::NotFound)
    };
    for id in 1..=3 {
        eventually("the alarm about the expiry", || async {
            raised(id).await == Some(vec![CertificateExpires])
        })
        .await;
    }

    secured.write("node.pem", &new.0);
    secured.read_certificates();
    for id in 1..=3 {
        eventually("the alarm about the missing key", || async {
            raised(id).await == Some(vec![CertificateExpires, CertificateRefused])
        })
        .await;
        assert!(!renewed(id).await);
    }

    secured.write("node.key", &new.1);
    secured.read_certificates();
    for id in 1..=3 {
        eventually("the new certificate", || renewed(id)).await;
        eventually("the end of the alarms", || async {
            raised(id).await == Some(Vec::new())
        })
        .await;
    }
}
