//! Accounts are found by an identifier as people type it, and the answer contains the identifier
//! that matched.

use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_storage::schema;
use holdfast_types::RealmNumber;
use holdfast_wire::v1;
use tonic::Code;

use crate::common::{Cluster, create, lookup, reason, request_id};

#[tokio::test(start_paused = true)]
async fn a_login_finds_only_identifiers_with_login_enabled() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.accounts(1);
    let mut request = create("Ann@example.com");
    let identifiers = &mut request.account.as_mut().unwrap().identifiers;
    identifiers.push(v1::Identifier {
        value: "old@example.com".into(),
        login_enabled: Some(false),
        ..identifiers[0].clone()
    });
    let account = client
        .create_account(request)
        .await
        .unwrap()
        .into_inner()
        .account
        .unwrap();

    let to_log_in = |email: &str| {
        let mut request = lookup(email);
        request.identifier.as_mut().unwrap().login_only = true;
        request
    };
    for (request, value) in [
        (lookup("ＡＮＮ＠example.com"), "Ann@example.com"),
        (to_log_in("ann@example.com"), "Ann@example.com"),
        (lookup("OLD@example.com"), "old@example.com"),
    ] {
        let found = client.lookup_account(request).await.unwrap().into_inner();
        let matched = found.matched_identifier.unwrap();
        assert_eq!(matched.value, value);
        assert!(account.identifiers.contains(&matched));
        assert_eq!(found.account.as_ref(), Some(&account));
    }
    let error = client
        .lookup_account(to_log_in("old@example.com"))
        .await
        .unwrap_err();
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::NotFound, "IDENTIFIER_NOT_FOUND")
    );
}

#[tokio::test(start_paused = true)]
async fn a_uuid_finds_its_account_in_upper_and_lower_case() {
    const UUID: &str = "E621E1F8-C36C-495A-93FC-0C247A3E6E5F";
    let cluster = Cluster::started(1).await;
    let mut client = cluster.accounts(1);
    let named = |id: &str| v1::CreateAccountRequest {
        account_id: id.into(),
        request_id: request_id(),
        ..create(&format!("{id}@example.com"))
    };
    let created = client.create_account(named(UUID)).await.unwrap().into_inner();
    let account = created.account.unwrap();
    assert_eq!(account.account_id, UUID, "as it was sent");

    let lower = UUID.to_lowercase();
    let error = client.create_account(named(&lower)).await.unwrap_err();
    assert_eq!(reason(&error), "ACCOUNT_EXISTS");
    let name = |id: &str| format!("realms/default/accounts/{id}");
    for id in [UUID, &lower] {
        let request = v1::GetAccountRequest {
            name: name(id),
            ..v1::GetAccountRequest::default()
        };
        let found = client.get_account(request).await.unwrap().into_inner();
        assert_eq!(found.account.as_ref(), Some(&account));
    }
    let request = v1::BatchGetAccountsRequest {
        parent: "realms/default".into(),
        names: vec![name(&lower), name("nobody"), name(UUID)],
        ..v1::BatchGetAccountsRequest::default()
    };
    let batch = client.batch_get_accounts(request).await.unwrap().into_inner();
    let found: Vec<&str> = batch
        .accounts
        .iter()
        .map(|account| account.name.as_str())
        .collect();
    assert_eq!(found, [name(&lower), name(UUID)], "as they were asked for");
    assert_eq!(batch.not_found_names, [name("nobody")]);
}

/// No identifier of normalizer version 1 can be stored here, so creates need not look for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_no_identifiers_of_older_rules() {
    let cluster = Cluster::started(3).await;
    let group = cluster.nodes[&cluster.leader().unwrap()].group();
    assert_eq!(group.state().feature_level, holdfast_types::FEATURE_LEVEL);
    let realm = schema::realm::read(&*group.view(), RealmNumber(1))
        .unwrap()
        .unwrap();
    assert_eq!(realm.value.oldest_normalizer, NORMALIZER_VERSION);
}
