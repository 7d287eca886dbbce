//! Many accounts at once: batches of lookups and changes, read masks, and imports that patch.

use std::collections::BTreeMap;

use futures::stream;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::batched_change::Change;
use serde_json::json;
use tonic::{Code, Status};

use crate::common::http::call;
use crate::common::{Cluster, account_name, create, lookup, reason, request_id};

const REALM: &str = "realms/default";

/// Creates accounts with these ids, and an email address `ID@example.com` each.
async fn create_accounts(cluster: &Cluster, ids: &[&str]) {
    for id in ids {
        let request = v1::CreateAccountRequest {
            account_id: (*id).into(),
            ..create(&format!("{id}@example.com"))
        };
        cluster.accounts(1).create_account(request).await.unwrap();
    }
}

fn email(value: &str) -> v1::IdentifierReference {
    v1::IdentifierReference {
        kind: v1::IdentifierKind::Email.into(),
        value: value.into(),
        ..v1::IdentifierReference::default()
    }
}

fn batch_lookup(emails: &[&str]) -> v1::BatchLookupAccountsRequest {
    v1::BatchLookupAccountsRequest {
        parent: REALM.into(),
        identifiers: emails.iter().map(|value| email(value)).collect(),
        ..v1::BatchLookupAccountsRequest::default()
    }
}

fn mask(paths: &[&str]) -> Option<prost_types::FieldMask> {
    let paths = paths.iter().map(|path| (*path).to_owned()).collect();
    Some(prost_types::FieldMask { paths })
}

/// The reason of each error, or "" for a success.
fn reasons<'a>(errors: impl IntoIterator<Item = &'a Option<v1::BatchError>>) -> Vec<&'a str> {
    let errors = errors.into_iter();
    errors
        .map(|error| error.as_ref().map_or("", |error| error.reason.as_str()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_identifier_of_a_batch_has_its_result_in_order() {
    let cluster = Cluster::started(3).await;
    create_accounts(&cluster, &["ann", "ben"]).await;
    let request = batch_lookup(&[
        "BEN@example.com",
        "nobody@example.com",
        "ann@example.com",
        "no address",
        "ben@example.com",
    ]);
    for node in 1..=3 {
        let mut accounts = cluster.accounts(node);
        let answer = accounts.batch_lookup_accounts(request.clone()).await.unwrap();
        let results = answer.into_inner().results;
        let ids = results.iter().map(|result| result.account.as_ref());
        let ids: Vec<&str> = ids
            .map(|account| account.map_or("", |account| account.account_id.as_str()))
            .collect();
        assert_eq!(ids, ["ben", "", "ann", "", "ben"]);
        let errors = results.iter().map(|result| &result.error);
        assert_eq!(
            reasons(errors),
            ["", "IDENTIFIER_NOT_FOUND", "", "INVALID_FIELD", ""]
        );
        let matched = results[0].matched_identifier.as_ref().unwrap();
        assert_eq!(matched.value, "ben@example.com");
        let wrong = &results[3].error.as_ref().unwrap().violations;
        assert_eq!(wrong[0].field, "identifier.value");
    }

    let answer = call(
        cluster.configs[&1].listen_client(),
        "AccountService/BatchLookupAccounts",
        &json!({
            "parent": REALM,
            "identifiers": [{ "kind": "IDENTIFIER_KIND_EMAIL", "value": "ann@example.com" }],
            "readMask": "displayName",
        }),
    )
    .await;
    let found = answer.json()["results"][0]["account"].clone();
    assert_eq!(
        found,
        json!({ "name": account_name("ann"), "displayName": "Ann" })
    );
}

/// Each account has 250 KiB, and a response holds about 3 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn accounts_that_do_not_fit_into_a_response_are_named() {
    let cluster = Cluster::started(1).await;
    let mut accounts = cluster.accounts(1);
    let value = v1::attribute::Value::StringValue("x".repeat(250 * 1024));
    let emails: Vec<String> = (0..14).map(|at| format!("user{at}@example.com")).collect();
    for email in &emails {
        let mut request = create(email);
        let large = v1::Attribute {
            value: Some(value.clone()),
            ..v1::Attribute::default()
        };
        let account = request.account.as_mut().unwrap();
        account.attributes.insert("large".into(), large);
        accounts.create_account(request).await.unwrap();
    }
    let emails: Vec<&str> = emails.iter().map(String::as_str).collect();
    let results = async |request: v1::BatchLookupAccountsRequest| {
        let answer = cluster.accounts(1).batch_lookup_accounts(request).await;
        answer.unwrap().into_inner().results
    };
    let found = results(batch_lookup(&emails)).await;
    let errors = reasons(found.iter().map(|result| &result.error));
    assert_eq!(errors[..12], [""; 12]);
    assert_eq!(errors[12..], ["LIMIT_EXCEEDED"; 2]);
    let error = found[12].error.as_ref().unwrap();
    assert_eq!(error.metadata["what"], "response_bytes");
    let small = v1::BatchLookupAccountsRequest {
        read_mask: mask(&["account_id"]),
        ..batch_lookup(&emails)
    };
    let found = results(small).await;
    assert!(found.iter().all(|result| result.account.is_some()));
}

/// An update of the locale.
fn set_locale(id: &str, locale: &str, etag: &str) -> Change {
    Change::Update(v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account_name(id),
            locale: locale.into(),
            ..v1::Account::default()
        }),
        update_mask: mask(&["locale"]),
        etag: etag.into(),
        request_id: request_id(),
        ..v1::UpdateAccountRequest::default()
    })
}

fn batch_change(changes: Vec<Change>) -> v1::BatchChangeAccountsRequest {
    let changes = changes
        .into_iter()
        .map(|change| v1::BatchedChange { change: Some(change) });
    v1::BatchChangeAccountsRequest {
        parent: REALM.into(),
        changes: changes.collect(),
    }
}

/// Sends the same batch to each node. It takes effect once, although an account has changed since.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_a_batch_are_independent() {
    let cluster = &Cluster::started(3).await;
    create_accounts(cluster, &["ann", "ben", "cid"]).await;
    let delete = v1::DeleteAccountRequest {
        name: account_name("nobody"),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    let changes = batch_change(vec![
        set_locale("ann", "de", "1"),
        Change::Delete(delete),
        set_locale("ben", "de", "7"),
        set_locale("cid", "no locale", ""),
        Change::Create(create("dan@example.com")),
        Change::Create(create("ben@example.com")),
    ]);
    for (round, node) in (1..).zip([cluster.follower(), 1, 2, 3]) {
        let mut accounts = cluster.accounts(node);
        let answer = accounts.batch_change_accounts(changes.clone()).await;
        let answer = answer.unwrap().into_inner();
        assert!(!answer.consistency_token.is_empty());
        let results = answer.results;
        let errors = results.iter().map(|result| &result.error);
        let expected = [
            "",
            "ACCOUNT_NOT_FOUND",
            "ETAG_MISMATCH",
            "INVALID_FIELD",
            "",
            "IDENTIFIER_UNAVAILABLE",
        ];
        assert_eq!(reasons(errors), expected);
        let revisions: Vec<u64> = results.iter().map(|result| result.revision).collect();
        assert_eq!(revisions, [2, 0, 0, 0, 1, 0]);
        let ann = results[0].account.as_ref().unwrap();
        assert_eq!(ann.revision, if round == 1 { 2 } else { 3 });
        let stale = results[2].error.as_ref().unwrap();
        assert_eq!((stale.code, stale.metadata["current_etag"].as_str()), (10, "1"));
        let wrong = &results[3].error.as_ref().unwrap().violations;
        assert_eq!(wrong[0].field, "account.locale");
        if round == 1 {
            let other = batch_change(vec![set_locale("ann", "it", "2")]);
            let answer = accounts.batch_change_accounts(other).await.unwrap();
            assert_eq!(answer.into_inner().results[0].revision, 3);
        }
    }
}

/// The fields that an invalid request violates, and their descriptions.
fn violations(status: &Status) -> Vec<(String, String)> {
    assert_eq!(
        (status.code(), reason(status).as_str()),
        (Code::InvalidArgument, "INVALID_FIELD")
    );
    let violations = ErrorView::of(status).unwrap().violations.into_iter();
    violations.map(|wrong| (wrong.field, wrong.description)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_too_many_items_is_refused_with_the_limit() {
    let cluster = Cluster::started(1).await;
    let mut accounts = cluster.accounts(1);
    let lookups = accounts
        .batch_lookup_accounts(batch_lookup(&["a@example.com"; 101]))
        .await;
    let changes = (0..101).map(|at| set_locale(&at.to_string(), "de", ""));
    let changes = accounts
        .batch_change_accounts(batch_change(changes.collect()))
        .await;
    for (field, status) in [
        ("identifiers", lookups.unwrap_err()),
        ("changes", changes.unwrap_err()),
    ] {
        let (found, why) = violations(&status).remove(0);
        assert_eq!(found, field);
        assert!(why.contains("1 to 100") && why.contains("101"), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_returns_only_the_fields_in_its_mask() {
    let cluster = Cluster::started(1).await;
    create_accounts(&cluster, &["ann"]).await;
    let mut accounts = cluster.accounts(1);
    let expected = v1::Account {
        name: account_name("ann"),
        etag: "1".into(),
        ..v1::Account::default()
    };
    for paths in [&["etag"][..], &["etag", "fax"]] {
        let read_mask = mask(paths);
        let get = v1::GetAccountRequest {
            name: account_name("ann"),
            read_mask: read_mask.clone(),
            ..v1::GetAccountRequest::default()
        };
        let batch = v1::BatchGetAccountsRequest {
            parent: REALM.into(),
            names: vec![account_name("ann")],
            read_mask: read_mask.clone(),
            ..v1::BatchGetAccountsRequest::default()
        };
        let lookup = v1::LookupAccountRequest {
            read_mask: read_mask.clone(),
            ..lookup("ann@example.com")
        };
        let list = v1::ListAccountsRequest {
            parent: REALM.into(),
            read_mask: read_mask.clone(),
            ..v1::ListAccountsRequest::default()
        };
        let export = v1::ExportAccountsRequest {
            parent: REALM.into(),
            read_mask,
            ..v1::ExportAccountsRequest::default()
        };
        let answers: [Result<Vec<v1::Account>, Status>; 5] = [
            accounts
                .get_account(get)
                .await
                .map(|answer| answer.into_inner().account.into_iter().collect()),
            accounts
                .batch_get_accounts(batch)
                .await
                .map(|answer| answer.into_inner().accounts),
            accounts
                .lookup_account(lookup)
                .await
                .map(|answer| answer.into_inner().account.into_iter().collect()),
            accounts
                .list_accounts(list)
                .await
                .map(|answer| answer.into_inner().accounts),
            export_accounts(&cluster, export).await,
        ];
        for (at, answer) in answers.into_iter().enumerate() {
            match answer {
                Ok(found) => assert_eq!((paths.len(), found), (1, vec![expected.clone()]), "{at}"),
                Err(status) => {
                    let (field, why) = violations(&status).remove(0);
                    assert_eq!((paths.len(), field.as_str()), (2, "read_mask.paths[1]"), "{at}");
                    assert!(why.contains("`fax`"), "{why}");
                }
            }
        }
    }
}

async fn export_accounts(
    cluster: &Cluster,
    request: v1::ExportAccountsRequest,
) -> Result<Vec<v1::Account>, Status> {
    use v1::export_accounts_response::Payload;
    let mut answers = cluster.accounts(1).export_accounts(request).await?.into_inner();
    let mut accounts = Vec::new();
    while let Some(answer) = answers.message().await? {
        if let Some(Payload::Batch(batch)) = answer.payload {
            accounts.extend(batch.accounts);
        }
    }
    Ok(accounts)
}

#[tokio::test(start_paused = true)]
async fn a_patching_import_changes_only_what_its_items_have() {
    use v1::import_accounts_request::Payload as Asked;
    use v1::import_accounts_response::Payload as Answer;
    let cluster = Cluster::started(1).await;
    create_accounts(&cluster, &["ann"]).await;
    let tier = v1::Attribute {
        value: Some(v1::attribute::Value::StringValue("gold".into())),
        ..v1::Attribute::default()
    };
    let patch = v1::Account {
        attributes: BTreeMap::from([("tier".to_owned(), tier)]),
        ..v1::Account::default()
    };
    let items = (1..)
        .zip(["ann", "nobody", ""])
        .map(|(index, id)| v1::ImportItem {
            index,
            account_id: id.into(),
            account: Some(patch.clone()),
            ..v1::ImportItem::default()
        });
    let options = v1::ImportOptions {
        parent: REALM.into(),
        import_id: request_id(),
        mode: v1::ImportMode::Patch.into(),
        ..v1::ImportOptions::default()
    };
    let messages = [
        Asked::Options(options),
        Asked::Batch(v1::ImportBatch {
            items: items.collect(),
        }),
    ];
    let messages = messages.map(|payload| v1::ImportAccountsRequest {
        payload: Some(payload),
    });
    let mut accounts = cluster.accounts(1);
    let answers = accounts.import_accounts(stream::iter(messages)).await;
    let mut answers = answers.unwrap().into_inner();
    let mut results = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        if let Some(Answer::Batch(batch)) = answer.payload {
            results.extend(batch.results);
        }
    }
    let told: Vec<_> = results
        .iter()
        .map(|result| (result.action(), result.reason()))
        .collect();
    assert_eq!(
        told,
        [
            (v1::ImportAction::Updated, v1::Reason::Unspecified),
            (v1::ImportAction::Rejected, v1::Reason::AccountNotFound),
            (v1::ImportAction::Rejected, v1::Reason::InvalidField),
        ]
    );
    assert_eq!(results[2].violations[0].field, "account_id");
    let found = accounts.lookup_account(lookup("ann@example.com")).await;
    let found = found.unwrap().into_inner().account.unwrap();
    assert_eq!((found.display_name.as_str(), found.revision), ("Ann", 2));
    assert!(found.attributes.contains_key("tier"));
}
