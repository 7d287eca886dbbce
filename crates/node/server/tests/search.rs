//! SearchAccounts and its indexes, on nodes in one process.

use std::ops::Bound;

use holdfast_storage::engine::Direction;
use holdfast_types::Family;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::search_accounts_request::Query;
use tonic::{Code, Status};

use crate::common::{Cluster, create, eventually, reason, request_id};

/// Changes rules of the realm, and retries if a leader is missing.
async fn set_rules(cluster: &Cluster, node: u64, path: &str, config: v1::RealmConfig) {
    let name = "realms/default";
    eventually("the rules change", || async {
        let mut realms = cluster.realms(node);
        let read = v1::GetRealmRequest {
            name: name.into(),
            consistency: None,
        };
        let Ok(found) = realms.get_realm(read).await else {
            return false;
        };
        let update = v1::UpdateRealmRequest {
            realm: Some(v1::Realm {
                name: name.into(),
                config: Some(config.clone()),
                ..v1::Realm::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec![format!("config.{path}")],
            }),
            etag: found.into_inner().realm.unwrap().etag,
            ..v1::UpdateRealmRequest::default()
        };
        realms.update_realm(update).await.is_ok()
    })
    .await;
}

async fn declare_indexes(cluster: &Cluster, node: u64, fields: &[&str]) {
    let config = v1::RealmConfig {
        search_indexes: fields.iter().map(ToString::to_string).collect(),
        ..v1::RealmConfig::default()
    };
    set_rules(cluster, node, "search_indexes", config).await;
}

/// Waits until all indexes are complete on this node.
async fn wait_for_indexes(cluster: &Cluster, node: u64) {
    eventually("the indexes are complete", || async {
        let read = v1::GetRealmRequest {
            name: "realms/default".into(),
            consistency: None,
        };
        let found = cluster.realms(node).get_realm(read).await;
        found.is_ok_and(|found| {
            let realm = found.into_inner().realm.unwrap();
            realm.search_indexes.iter().all(|index| index.ready)
        })
    })
    .await;
}

fn search_request(field: &str, prefix: &str) -> v1::SearchAccountsRequest {
    v1::SearchAccountsRequest {
        parent: "realms/default".into(),
        field: field.into(),
        query: Some(Query::Prefix(prefix.into())),
        ..v1::SearchAccountsRequest::default()
    }
}

/// The ids of the accounts found on all pages.
async fn search_account_ids(
    cluster: &Cluster,
    node: u64,
    request: v1::SearchAccountsRequest,
) -> Result<Vec<String>, Status> {
    let mut ids = Vec::new();
    let mut request = request;
    loop {
        let page = cluster
            .accounts(node)
            .search_accounts(request.clone())
            .await?
            .into_inner();
        ids.extend(page.accounts.into_iter().map(|account| account.account_id));
        if page.next_page_token.is_empty() {
            return Ok(ids);
        }
        request.page_token = page.next_page_token;
    }
}

async fn create_named(cluster: &Cluster, node: u64, id: &str, name: &str) {
    let mut request = create(&format!("{id}@example.com"));
    request.account_id = id.into();
    request.account.as_mut().unwrap().display_name = name.into();
    cluster.accounts(node).create_account(request).await.unwrap();
}

async fn rename(cluster: &Cluster, id: &str, name: &str) {
    let request = v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: format!("realms/default/accounts/{id}"),
            display_name: name.into(),
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["display_name".into()],
        }),
        request_id: request_id(),
        ..v1::UpdateAccountRequest::default()
    };
    cluster.accounts(1).update_account(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn support_finds_people_by_what_it_hears() {
    let cluster = Cluster::started(3).await;
    for (id, name) in [("a", "Zoë Müller"), ("b", "Anna-Lena Smith"), ("c", "Zoe Smith")] {
        create_named(&cluster, 1, id, name).await;
    }
    let refusal = search_account_ids(&cluster, 1, search_request("display_name", "zoe"))
        .await
        .unwrap_err();
    assert_eq!(
        (refusal.code(), reason(&refusal).as_str()),
        (Code::FailedPrecondition, "INDEX_NOT_READY")
    );
    assert!(
        refusal.message().contains("--add-search-index display_name"),
        "{refusal}"
    );
    assert_eq!(ErrorView::of(&refusal).unwrap().metadata["field"], "display_name");

    declare_indexes(&cluster, 1, &["display_name", "email", "create_time"]).await;
    wait_for_indexes(&cluster, 1).await;
    for node in 1..=3 {
        let all = search_request("display_name", "ZOE");
        assert_eq!(
            search_account_ids(&cluster, node, all.clone()).await.unwrap(),
            ["a", "c"]
        );
        let one_by_one = v1::SearchAccountsRequest { page_size: 1, ..all };
        assert_eq!(
            search_account_ids(&cluster, node, one_by_one).await.unwrap(),
            ["a", "c"]
        );
        assert_eq!(
            search_account_ids(&cluster, node, search_request("display_name", "smith"))
                .await
                .unwrap(),
            ["b", "c"]
        );
        assert_eq!(
            search_account_ids(&cluster, node, search_request("email", "B@"))
                .await
                .unwrap(),
            ["b"]
        );
    }
    rename(&cluster, "c", "Zoe Miller").await;
    assert_eq!(
        search_account_ids(&cluster, 2, search_request("display_name", "smith"))
            .await
            .unwrap(),
        ["b"]
    );
    let masked = v1::SearchAccountsRequest {
        read_mask: Some(prost_types::FieldMask {
            paths: vec!["state".into()],
        }),
        ..search_request("email", "b@")
    };
    let page = cluster.accounts(1).search_accounts(masked).await.unwrap();
    let expected = v1::Account {
        name: "realms/default/accounts/b".into(),
        state: v1::AccountState::Active.into(),
        ..v1::Account::default()
    };
    assert_eq!(page.into_inner().accounts, [expected]);
    let by_time = v1::SearchAccountsRequest {
        query: None,
        ..search_request("create_time", "")
    };
    let mut all = search_account_ids(&cluster, 3, by_time).await.unwrap();
    all.sort();
    assert_eq!(all, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn another_leader_completes_an_index() {
    let mut cluster = Cluster::started(3).await;
    let count = 600;
    for number in 0..count {
        create_named(&cluster, 1, &format!("a{number}"), "Ann").await;
    }
    let leader = cluster.leader().unwrap();
    let other = leader % 3 + 1;
    declare_indexes(&cluster, other, &["display_name"]).await;
    cluster.stop(leader).await;
    wait_for_indexes(&cluster, other).await;
    assert_eq!(
        search_account_ids(&cluster, other, search_request("display_name", "ann"))
            .await
            .unwrap()
            .len(),
        count
    );
}

/// The number of stored rows of search indexes.
fn count_index_rows(cluster: &Cluster, node: u64) -> usize {
    let all = Bound::Unbounded;
    let view = cluster.nodes[&node].group().view();
    view.scan(Family::Search, all, all, Direction::Forward).count()
}

#[tokio::test(start_paused = true)]
async fn a_purge_and_a_dropped_index_leave_no_rows() {
    let cluster = Cluster::started(1).await;
    create_named(&cluster, 1, "before", "Ann Lee").await;
    assert_eq!(count_index_rows(&cluster, 1), 0);
    declare_indexes(&cluster, 1, &["display_name"]).await;
    wait_for_indexes(&cluster, 1).await;
    assert_eq!(
        count_index_rows(&cluster, 1),
        3,
        "two words, and the list of these rows"
    );
    create_named(&cluster, 1, "after", "Bob").await;
    let at_once = v1::RealmConfig {
        deletion_grace: Some(prost_types::Duration::default()),
        ..v1::RealmConfig::default()
    };
    set_rules(&cluster, 1, "deletion_grace", at_once).await;
    let delete = v1::DeleteAccountRequest {
        name: "realms/default/accounts/before".into(),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    cluster.accounts(1).delete_account(delete).await.unwrap();
    eventually("the account is purged", || async {
        count_index_rows(&cluster, 1) == 2
    })
    .await;
    declare_indexes(&cluster, 1, &[]).await;
    eventually("the index is deleted", || async {
        count_index_rows(&cluster, 1) == 0
    })
    .await;
}
