//! Accounts are unchanged after an export and an import.

use std::collections::BTreeMap;
use std::fs;

use holdfast_client::{CallOptions, ImportEvent, ImportOptions, new_request_id, v1};
use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;

use super::odd;

/// All accounts as the API returns them, by id.
async fn all_accounts(cluster: &Cluster) -> BTreeMap<String, v1::Account> {
    use v1::AccountState::{Active, Deleted, PendingDeletion, Suspended};
    let request = v1::ExportAccountsRequest {
        parent: "realms/default".to_owned(),
        states: [Active, Suspended, PendingDeletion, Deleted]
            .map(Into::into)
            .to_vec(),
        ..Default::default()
    };
    let client = cluster.client();
    let mut export = client
        .export_accounts(request, &CallOptions::default())
        .await
        .unwrap();
    let mut accounts = BTreeMap::new();
    while let Some(batch) = export.next_batch().await.unwrap() {
        accounts.extend(
            batch
                .into_iter()
                .map(|account| (account.account_id.clone(), account)),
        );
    }
    accounts
}

/// The account without the fields that every import sets anew. Times are omitted as well, unless
/// they are restored.
fn comparable(account: &v1::Account, with_times: bool) -> String {
    let mut account = account.clone();
    account.etag.clear();
    account.revision = 0;
    account.update_time = None;
    if !with_times {
        account.create_time = None;
        for identifier in &mut account.identifiers {
            identifier.create_time = None;
        }
        for attribute in account.attributes.values_mut() {
            attribute.update_time = None;
        }
        for restriction in &mut account.restrictions {
            restriction.create_time = None;
        }
    }
    // Unlike `==`, the text distinguishes 0.0 from -0.0.
    format!("{account:#?}")
}

/// A thousand accounts are unchanged after an export and an import. They contain extreme doubles,
/// the limits of 64-bit integers, the years 1 to 9999 and many scripts. A restore also keeps their
/// times, and accounts that are pending deletion stay so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_accounts_are_unchanged_after_export_and_import() {
    let origin = Cluster::single().await;
    let client = origin.client();
    let mut dice = odd::Dice::new(20_261_218);
    let items: Vec<v1::ImportItem> = (1..=1_000)
        .map(|index| v1::ImportItem {
            index,
            account_id: format!("odd-{index}"),
            account: Some(dice.account(index)),
            ..v1::ImportItem::default()
        })
        .collect();
    let options = ImportOptions::new("realms/default", new_request_id(), v1::ImportMode::Create);
    let mut import = client.import_accounts(options, futures::stream::iter(items.clone()));
    while let Some(event) = import.next().await {
        if let ImportEvent::Result(result) = event.unwrap() {
            let item = &items[result.index as usize - 1];
            assert_eq!(result.code, 0, "{result:?}\n{item:#?}");
        }
    }
    let accounts = all_accounts(&origin).await;
    assert_eq!(accounts.len(), items.len());

    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (plain, complete) = (path("plain.jsonl"), path("complete.jsonl"));
    assert_eq!(cli::run(&origin, &["export", &plain]).await.code, Some(0));

    let copy = Cluster::single().await;
    let output = cli::run(&copy, &["import", &plain]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let copied = all_accounts(&copy).await;
    assert_eq!(copied.len(), accounts.len());
    for (id, account) in &accounts {
        assert_eq!(comparable(account, false), comparable(&copied[id], false));
    }

    for id in ["odd-1", "odd-2"] {
        assert_eq!(cli::run(&origin, &["account", "delete", id]).await.code, Some(0));
    }
    let accounts = all_accounts(&origin).await;
    let update = ["realm", "update", "--default-phone-region", "CH"];
    assert_eq!(cli::run(&origin, &update).await.code, Some(0));
    assert_eq!(
        cli::run(&origin, &["export", "--restorable", &complete])
            .await
            .code,
        Some(0)
    );

    let restored = Cluster::single().await;
    let output = cli::run(&restored, &["import", "--restore", &complete]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let found = all_accounts(&restored).await;
    assert_eq!(found.len(), accounts.len());
    for (id, account) in &accounts {
        assert_eq!(comparable(account, true), comparable(&found[id], true));
    }
    let realm = cli::run(&restored, &["realm", "get", "--output", "json"])
        .await
        .json();
    assert_eq!(realm["realm"]["config"]["default_phone_region"], "CH", "{realm}");

    // An ordinary import rejects accounts that are pending deletion, so that it does not revive
    // them.
    let other = Cluster::single().await;
    let rejects = path("rejected.jsonl");
    let output = cli::run(&other, &["import", &complete, "--rejects", &rejects]).await;
    assert_eq!(output.code, Some(7), "{}", output.stderr);
    assert!(
        output.stderr.contains("default_phone_region"),
        "the differing realm rule is not reported: {}",
        output.stderr
    );
    let rejected = fs::read_to_string(&rejects).unwrap();
    assert_eq!(rejected.lines().count(), 2, "{rejected}");
    assert_eq!(all_accounts(&other).await.len(), accounts.len() - 2);
}
