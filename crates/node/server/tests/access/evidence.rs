//! The audit records of holds, purges and account reads, and the daily limit of accounts per
//! caller.

use holdfast_wire::v1;
use holdfast_wire::v1::credential_service_client::CredentialServiceClient;
use holdfast_wire::v1::lifecycle_service_client::LifecycleServiceClient;
use holdfast_wire::v1::realm_service_client::RealmServiceClient;
use holdfast_wire::v1::search_accounts_request::Query;
use tonic::Status;

use super::{AccessCluster, context_with_reason, missing_role};
use crate::common::http::send_request;
use crate::common::{create, eventually, reason, request_id};

impl AccessCluster {
    /// The records that name an account, oldest first: kind, caller, method and reason.
    async fn records_of(&self, account: &str) -> Vec<String> {
        let request = v1::ListAuditRecordsRequest {
            account: account.into(),
            ..v1::ListAuditRecordsRequest::default()
        };
        let page = self.access(1, "ops").list_audit_records(request).await;
        let line = |record: v1::AuditRecord| {
            let kind = record.kind();
            let (method, reason) = (
                record.method.rsplit('/').next().unwrap(),
                record.context.unwrap().reason,
            );
            format!("{kind:?} {} {method} {reason}", record.caller)
        };
        page.unwrap()
            .into_inner()
            .records
            .into_iter()
            .rev()
            .map(line)
            .collect()
    }

    async fn change_realm(&self, path: &str, config: v1::RealmConfig) {
        let mut realms = RealmServiceClient::new(self.admin_port(1, "ops"));
        let get = v1::GetRealmRequest {
            name: "realms/default".into(),
            ..v1::GetRealmRequest::default()
        };
        let realm = realms.get_realm(get).await.unwrap().into_inner().realm.unwrap();
        let update = v1::UpdateRealmRequest {
            etag: realm.etag.clone(),
            realm: Some(v1::Realm {
                config: Some(config),
                ..realm
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec![format!("config.{path}")],
            }),
            ..v1::UpdateRealmRequest::default()
        };
        realms.update_realm(update).await.unwrap();
    }

    /// Adds `a1` to `a5`, and an index of email addresses.
    async fn add_five_accounts(&self) {
        for number in 1..=5 {
            let request = v1::CreateAccountRequest {
                account_id: format!("a{number}"),
                ..create(&format!("a{number}@example.com"))
            };
            self.accounts(1, "shop").create_account(request).await.unwrap();
        }
        let config = v1::RealmConfig {
            search_indexes: vec!["email".into()],
            ..v1::RealmConfig::default()
        };
        self.change_realm("search_indexes", config).await;
        eventually("the index is built", || async {
            self.search("ops", None).await.is_ok()
        })
        .await;
    }

    /// The number of accounts that a search finds.
    async fn search(&self, caller: &str, prefix: Option<&str>) -> Result<usize, Status> {
        let request = v1::SearchAccountsRequest {
            parent: "realms/default".into(),
            field: "email".into(),
            query: prefix.map(|prefix| Query::Prefix(prefix.into())),
            ..v1::SearchAccountsRequest::default()
        };
        let page = self.accounts(2, caller).search_accounts(request).await?;
        Ok(page.into_inner().accounts.len())
    }

    /// Lists at most this many pages of two accounts.
    async fn list(&self, caller: &str, pages: usize) -> Result<(), Status> {
        let mut request = v1::ListAccountsRequest {
            parent: "realms/default".into(),
            page_size: 2,
            ..v1::ListAccountsRequest::default()
        };
        for _ in 0..pages {
            let page = self.accounts(2, caller).list_accounts(request.clone()).await?;
            request.page_token = page.into_inner().next_page_token;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_and_purges_are_recorded_and_a_purge_hides_the_other_reasons() {
    let world = AccessCluster::with_rules().await;
    let name = world.account.clone();
    let login = v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        identifier: "ann@example.com".into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        context: context_with_reason("Ann Example phoned"),
        ..v1::GetLoginRecordRequest::default()
    };
    let mut credentials = CredentialServiceClient::new(world.client_port(1, "door"));
    credentials.get_login_record(login).await.unwrap();
    eventually("the reason is shown", || async {
        world.records_of(&name).await == ["CredentialRead door.example GetLoginRecord Ann Example phoned"]
    })
    .await;

    let mut lifecycle = LifecycleServiceClient::new(world.client_port(1, "ops"));
    let hold = v1::PlaceLegalHoldRequest {
        name: name.clone(),
        case_reference: "case-1".into(),
        request_id: request_id(),
        context: context_with_reason("Example v. Shop"),
        read_mask: None,
    };
    lifecycle.place_legal_hold(hold).await.unwrap();
    let lift = v1::LiftLegalHoldRequest {
        name: name.clone(),
        case_reference: "case-1".into(),
        request_id: request_id(),
        context: None,
        read_mask: None,
    };
    lifecycle.lift_legal_hold(lift).await.unwrap();
    let purge = v1::PurgeAccountRequest {
        name: name.clone(),
        request_id: request_id(),
        context: context_with_reason("request 17"),
        ..v1::PurgeAccountRequest::default()
    };
    lifecycle.purge_account(purge).await.unwrap();
    eventually("all three acts are there", || async {
        world.records_of(&name).await.len() == 4
    })
    .await;
    let expected = [
        "CredentialRead door.example GetLoginRecord ",
        "Act ops.example PlaceLegalHold ",
        "Act ops.example LiftLegalHold ",
        "Act ops.example PurgeAccount request 17",
    ];
    assert_eq!(world.records_of(&name).await, expected);
    eventually("a gauge has the age of the oldest act", || async {
        let port = tokio::net::TcpStream::connect(world.secured.cluster.configs[&1].listen_metrics());
        let metrics = send_request(port.await.unwrap(), "GET /metrics", &[], b"")
            .await
            .body;
        String::from_utf8_lossy(&metrics).contains("holdfast_audit_oldest_record_age_seconds{kind=\"act\"}")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_after_the_grace_period_is_recorded() {
    let world = AccessCluster::with_rules().await;
    let config = v1::RealmConfig {
        deletion_grace: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        ..v1::RealmConfig::default()
    };
    world.change_realm("deletion_grace", config).await;
    let delete = v1::DeleteAccountRequest {
        name: world.account.clone(),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    world.accounts(1, "shop").delete_account(delete).await.unwrap();
    eventually("the purge is in the audit log", || async {
        world.records_of(&world.account).await == ["Purge holdfast PurgeAccount "]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_searches_are_recorded_and_only_exporters_get_all_accounts() {
    let world =
        AccessCluster::with_rules_and_config(|config| config.access.listed_accounts_per_day_max = 4).await;
    world.add_five_accounts().await;
    // The same pages can be read again and again.
    for _ in 0..3 {
        world.list("crm", 2).await.unwrap();
    }
    let by_list = world.list("crm", 3).await.unwrap_err();
    let by_search = world.search("crm", Some("a")).await.unwrap_err();
    for refusal in [by_list, by_search, world.search("shop", None).await.unwrap_err()] {
        assert_eq!(missing_role(&refusal), "pipeline");
        assert!(refusal.message().contains("more than 4 accounts"), "{refusal:?}");
    }
    world.get(2, "crm").await.unwrap();
    world.list("lake", 3).await.unwrap();
    eventually("the records say how many accounts were read", || async {
        let records = world.audit_log().await;
        let read_by = |caller: &str| {
            let records = records.iter().filter(|record| record.caller == caller);
            records.map(|record| record.accounts_read).sum::<u64>()
        };
        (read_by("crm.example"), read_by("lake.example")) == (16, 6)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn support_gets_few_accounts_by_any_method_and_each_is_recorded() {
    let world =
        AccessCluster::with_rules_and_config(|config| config.access.support_accounts_per_day_max = 3).await;
    world.add_five_accounts().await;
    assert_eq!(
        missing_role(&world.search("desk", None).await.unwrap_err()),
        "reader"
    );
    assert_eq!(
        reason(&world.search("desk", Some(" ")).await.unwrap_err()),
        "INVALID_FIELD"
    );
    assert_eq!(
        missing_role(&world.search("desk", Some("a")).await.unwrap_err()),
        "pipeline"
    );

    let name = |number: u32| format!("realms/default/accounts/a{number}");
    let batch = async |number| {
        let request = v1::BatchGetAccountsRequest {
            parent: "realms/default".into(),
            names: vec![name(number)],
            ..v1::BatchGetAccountsRequest::default()
        };
        world.accounts(2, "desk").batch_get_accounts(request).await
    };
    // The response to a change shows the account, too.
    let change = async |number| {
        let request = v1::UpdateAccountRequest {
            account: Some(v1::Account {
                name: name(number),
                display_name: "Ann".into(),
                ..v1::Account::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["display_name".into()],
            }),
            request_id: request_id(),
            ..v1::UpdateAccountRequest::default()
        };
        world.accounts(2, "desk").update_account(request).await
    };
    assert_eq!(world.search("desk", Some("a1")).await.unwrap(), 1);
    batch(2).await.unwrap();
    change(3).await.unwrap();
    assert_eq!(missing_role(&batch(4).await.unwrap_err()), "pipeline");
    assert_eq!(missing_role(&change(4).await.unwrap_err()), "pipeline");
    assert_eq!(missing_role(&world.get(2, "desk").await.unwrap_err()), "pipeline");
    for (number, method) in (1..).zip(["SearchAccounts", "BatchGetAccounts", "UpdateAccount"]) {
        eventually("the record names the account", || async {
            world.records_of(&name(number)).await == [format!("Read desk.example {method} ")]
        })
        .await;
    }
    assert_eq!(world.records_of(&name(4)).await, [""; 0]);
}
