//! The Rust client, when an advertised address does not lead to its node.

use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, TlsOptions};
use holdfast_wire::v1;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tonic::Code;
use uuid::Uuid;

use crate::common::{Cluster, create, fresh_address};

/// One node that listens at `real`, and advertises another address.
async fn start_node(id: u128, real: &str, advertised: &str) -> Cluster {
    let mut cluster = Cluster::new(1);
    let config = cluster.configs.get_mut(&1).unwrap();
    config.cluster.id = Uuid::from_u128(id);
    config.listen.client = real.parse().ok();
    config.cluster.initial_members[0].client = advertised.into();
    cluster.start(1).await;
    cluster.wait_ready().await;
    cluster
}

fn client(address: &str) -> Client {
    let endpoints = vec![address.to_owned()];
    Client::connect(ClientConfig {
        endpoints,
        ..Default::default()
    })
    .unwrap()
}

async fn sign_up(client: &Client, name: &str, attempts: u32) -> Result<(), ClientError> {
    let options = CallOptions {
        attempts_max: Some(attempts),
        ..Default::default()
    };
    client
        .create_account(create(&format!("{name}@example.com")), &options)
        .await
        .map(drop)
}

async fn count_accounts(address: &str) -> usize {
    let request = v1::ListAccountsRequest {
        parent: "realms/default".into(),
        ..Default::default()
    };
    client(address)
        .list_accounts(request, &CallOptions::default())
        .await
        .unwrap()
        .accounts
        .len()
}

#[tokio::test(start_paused = true)]
async fn an_advertised_address_that_is_silent_or_of_another_cluster_costs_no_attempt() {
    let [silent, foreign] = [(); 2].map(|()| fresh_address().to_string());
    let _listener = TcpListener::bind(&silent).await.unwrap();
    let _other = start_node(2, &foreign, &foreign).await;
    for advertised in [&silent, &foreign] {
        let real = fresh_address().to_string();
        let _own = start_node(1, &real, advertised).await;
        let clients = [client(&real), client(&real).gathering()];
        for number in 0..10 {
            sign_up(&clients[number % 2], &format!("a{number}"), 1)
                .await
                .unwrap();
            sleep(Duration::from_millis(600)).await;
        }
        assert_eq!(
            (count_accounts(&real).await, count_accounts(&foreign).await),
            (10, 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_handshake_never_ends_had_no_effect() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let config = ClientConfig {
        endpoints: vec![silent.local_addr().unwrap().to_string()],
        tls: Some(TlsOptions {
            ca_pem: authority.cert.pem(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let error = sign_up(&Client::connect(config).unwrap(), "ann", 1)
        .await
        .unwrap_err();
    assert!(error.had_no_effect(), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn another_cluster_at_a_known_address_gets_no_write() {
    let address = fresh_address().to_string();
    let mut own = start_node(1, &address, &address).await;
    let clients = [client(&address), client(&address).gathering()];
    sign_up(&clients[0], "ann", 1).await.unwrap();
    sign_up(&clients[1], "bob", 1).await.unwrap();
    own.stop(1).await;
    let _other = start_node(2, &address, &address).await;
    for client in &clients {
        let error = sign_up(client, "cy", 5).await.unwrap_err();
        assert_eq!(
            (error.code, &*error.reason),
            (Code::PermissionDenied, "WRONG_CLUSTER")
        );
        for id in [1, 2].map(Uuid::from_u128) {
            assert!(error.message.contains(&id.to_string()), "{error}");
        }
    }
    assert_eq!(count_accounts(&address).await, 0);
}
