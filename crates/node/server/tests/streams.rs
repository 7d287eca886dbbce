//! Imports, exports and lists on three nodes in one process.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use holdfast_types::{Clock, Millis, RequestId};
use holdfast_wire::convert::time::{duration_ms, timestamp};
use holdfast_wire::status::{ErrorView, OutcomeView};
use holdfast_wire::v1;
use holdfast_wire::v1::export_accounts_response::Payload as Exported;
use holdfast_wire::v1::import_accounts_request::Payload as Asked;
use holdfast_wire::v1::import_accounts_response::Payload as Answer;
use prost::Message;
use tonic::{Code, Status};
use uuid::Uuid;

use crate::common::time::TestClock;
use crate::common::{Cluster, create, eventually, lookup, new_uuid, reason, request_id, update_realm};

fn options(import_id: Uuid, mode: v1::ImportMode) -> v1::ImportAccountsRequest {
    options_message(import_id.to_string(), mode, false)
}

fn options_message(import_id: String, mode: v1::ImportMode, restore: bool) -> v1::ImportAccountsRequest {
    let options = v1::ImportOptions {
        parent: "realms/default".into(),
        import_id,
        mode: mode.into(),
        restore,
        ..v1::ImportOptions::default()
    };
    v1::ImportAccountsRequest {
        payload: Some(Asked::Options(options)),
    }
}

fn item(index: u64, email: &str) -> v1::ImportAccountsRequest {
    let account = create(email).account;
    let item = v1::ImportItem {
        index,
        account_id: String::new(),
        account,
        ..v1::ImportItem::default()
    };
    batch(vec![item])
}

fn batch(items: Vec<v1::ImportItem>) -> v1::ImportAccountsRequest {
    v1::ImportAccountsRequest {
        payload: Some(Asked::Batch(v1::ImportBatch { items })),
    }
}

/// The answers of an import: the position in its header, the results, and the last position.
struct ImportOutcome {
    resume_after: u64,
    results: Vec<v1::ImportItemResult>,
    answers: usize,
    position: u64,
    /// The value of `restore` in the header.
    restores: bool,
}

async fn import(
    cluster: &Cluster,
    node: u64,
    messages: Vec<v1::ImportAccountsRequest>,
) -> Result<ImportOutcome, Status> {
    let mut answers = cluster
        .accounts(node)
        .import_accounts(stream::iter(messages))
        .await?
        .into_inner();
    let mut imported = ImportOutcome {
        resume_after: 0,
        results: Vec::new(),
        answers: 0,
        position: 0,
        restores: false,
    };
    while let Some(answer) = answers.message().await? {
        imported.position = answer.resume_after_index;
        imported.answers += 1;
        match answer.payload.unwrap() {
            Answer::Header(header) => {
                imported.resume_after = header.resume_after_index;
                imported.restores = header.restore;
            }
            Answer::Batch(batch) => imported.results.extend(batch.results),
        }
    }
    Ok(imported)
}

/// Exports the accounts in these states. Without states, all accounts except DELETED ones are
/// exported.
async fn export(
    cluster: &Cluster,
    node: u64,
    states: &[v1::AccountState],
) -> (v1::ExportHeader, Vec<v1::Account>) {
    let request = v1::ExportAccountsRequest {
        parent: "realms/default".into(),
        states: states.iter().map(|state| (*state).into()).collect(),
        ..v1::ExportAccountsRequest::default()
    };
    let answers = cluster.accounts(node).export_accounts(request).await;
    let mut answers = answers.unwrap().into_inner();
    let Some(Exported::Header(header)) = answers.message().await.unwrap().unwrap().payload else {
        panic!("the header comes first")
    };
    let mut accounts = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        let Some(Exported::Batch(batch)) = answer.payload else {
            panic!("only batches follow")
        };
        accounts.extend(batch.accounts);
    }
    (header, accounts)
}

async fn list_all(cluster: &Cluster, page_size: i32) -> Vec<String> {
    let mut names = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = v1::ListAccountsRequest {
            parent: "realms/default".into(),
            page_size,
            page_token,
            ..v1::ListAccountsRequest::default()
        };
        let page = cluster
            .accounts(cluster.follower())
            .list_accounts(request)
            .await
            .unwrap()
            .into_inner();
        assert!(page.accounts.len() <= page_size as usize);
        names.extend(page.accounts.into_iter().map(|account| account.name));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return names;
        }
    }
}

/// The import goes through a follower. Every item has one result, in order, and collisions are
/// rejected. If the import is sent again, it has the same results and no further effect. The list
/// and the export contain the same accounts.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_takes_effect_once() {
    let cluster = Cluster::started(3).await;
    let follower = cluster.follower();
    let import_id = new_uuid();
    let mut messages = vec![options(import_id, v1::ImportMode::Create)];
    // Every tenth address occurs twice, and one item is malformed.
    messages.extend((1..=500_u64).map(|index| match index {
        77 => item(index, "not an email"),
        index if index % 10 == 0 => item(index, &format!("user{}@example.com", index - 1)),
        index => item(index, &format!("user{index}@example.com")),
    }));
    let first = import(&cluster, follower, messages.clone()).await.unwrap();
    assert_eq!(first.resume_after, 0);
    assert_eq!(
        first.position, 500,
        "the last position must say that all items are stored"
    );
    let indexes: Vec<_> = first.results.iter().map(|result| result.index).collect();
    assert_eq!(indexes, (1..=500).collect::<Vec<_>>());
    for result in &first.results {
        match result.index {
            77 => {
                assert_eq!(
                    (result.code, result.reason()),
                    (Code::InvalidArgument as i32, v1::Reason::InvalidField)
                );
                assert_eq!(result.violations[0].field, "account.identifiers[0].value");
            }
            // Of two items with the same address, the first gets it.
            index => assert_eq!(result.code, if index % 10 == 0 { 6 } else { 0 }, "{result:?}"),
        }
    }
    let created: BTreeSet<_> = first
        .results
        .iter()
        .filter(|result| result.code == 0)
        .map(|result| result.name.clone())
        .collect();
    assert_eq!(created.len(), 449);

    let again = import(&cluster, cluster.leader().unwrap(), messages)
        .await
        .unwrap();
    assert_eq!(again.resume_after, 500);
    assert_eq!(again.results, first.results);

    let listed = list_all(&cluster, 100).await;
    assert_eq!(listed.len(), 449, "each account must be listed once");
    assert_eq!(listed.iter().cloned().collect::<BTreeSet<_>>(), created);

    let (header, exported) = export(&cluster, follower, &[]).await;
    assert!(header.positions[0].log_index > 0);
    assert_eq!(header.realm.unwrap().name, "realms/default");
    let exported: Vec<String> = exported.into_iter().map(|account| account.name).collect();
    assert_eq!(exported, listed, "the same order, too");
}

/// Each item of an account replaces the one before it, so the last one remains.
#[tokio::test(flavor = "multi_thread")]
async fn items_of_the_same_account_take_effect_in_order() {
    const ACCOUNTS: u64 = 20;
    let cluster = Cluster::started(3).await;
    for node in [cluster.leader().unwrap(), cluster.follower()] {
        let items = (1..=400_u64).map(|index| v1::ImportItem {
            index,
            account_id: format!("user-{node}-{}", index % ACCOUNTS),
            account: Some(v1::Account {
                display_name: index.to_string(),
                ..v1::Account::default()
            }),
            ..v1::ImportItem::default()
        });
        let messages = vec![
            options(new_uuid(), v1::ImportMode::Upsert),
            batch(items.collect()),
        ];
        let imported = import(&cluster, node, messages).await.unwrap();
        for result in &imported.results {
            let expected = (result.index - 1) / ACCOUNTS + 1;
            assert_eq!((result.code, result.revision), (0, expected), "{result:?}");
        }
    }
    let (_, exported) = export(&cluster, 1, &[]).await;
    assert_eq!(exported.len() as u64, 2 * ACCOUNTS);
    for account in exported {
        let last: u64 = account.display_name.parse().unwrap();
        assert!(last > 400 - ACCOUNTS, "an earlier item won: {account:?}");
    }
}

/// Three jobs replace accounts that are only on the disk. A fourth creates accounts, for which it
/// need not wait. It wants the same emails as the first, and must not get them.
#[tokio::test(start_paused = true)]
async fn jobs_wait_for_the_disk_together_and_take_effect_in_order() {
    const STORED_ACCOUNTS: u64 = 3 * 256;
    const READ_DELAY: std::time::Duration = std::time::Duration::from_millis(10);
    let upsert = |items: u64, name: &str| {
        let items = (1..=items).map(|index| v1::ImportItem {
            index,
            account_id: format!("user-{index}"),
            account: create(&format!("{name}{}@example.com", index % STORED_ACCOUNTS)).account,
            ..v1::ImportItem::default()
        });
        vec![
            options(new_uuid(), v1::ImportMode::Upsert),
            batch(items.collect()),
        ]
    };
    let mut waits = Vec::new();
    for window in [256, 1_024] {
        let mut cluster = Cluster::started(1).await;
        import(&cluster, 1, upsert(STORED_ACCOUNTS, "old")).await.unwrap();
        cluster.stop(1).await;
        cluster.configs.get_mut(&1).unwrap().limits.import_window = window;
        cluster.start(1).await;
        cluster.wait_ready().await;
        cluster.disks[&1].configure(|faults| (faults.cold_percent, faults.read_delay) = (100, READ_DELAY));
        let began = tokio::time::Instant::now();
        let results = import(&cluster, 1, upsert(1_000, "new")).await.unwrap().results;
        waits.push(began.elapsed());
        assert_eq!(results.len(), 1_000);
        for result in results {
            let expected = if result.index <= STORED_ACCOUNTS {
                Code::Ok
            } else {
                Code::AlreadyExists
            };
            assert_eq!(result.code, expected as i32, "{result:?}");
        }
    }
    assert!(waits[1] * 3 < waits[0] * 2, "{waits:?}");
}

/// Results say which action was taken, even if items are sent again. Indexes must increase, and
/// options come first.
#[tokio::test(start_paused = true)]
async fn import_results_name_the_action_taken() {
    let cluster = Cluster::started(1).await;
    let named = |index, name: &str| {
        let account = v1::Account {
            display_name: name.into(),
            ..v1::Account::default()
        };
        let item = v1::ImportItem {
            index,
            account_id: "user-1".into(),
            account: Some(account),
            ..v1::ImportItem::default()
        };
        batch(vec![item])
    };
    let mut actions = Vec::new();
    for (mode, name) in [
        (v1::ImportMode::Upsert, "a"),
        // The account is still at revision 1, so a skip must not be mistaken for a create.
        (v1::ImportMode::Skip, "a"),
        (v1::ImportMode::Upsert, "b"),
        (v1::ImportMode::Skip, "c"),
        (v1::ImportMode::Create, "d"),
    ] {
        let messages = vec![options(new_uuid(), mode), named(1, name)];
        let imported = import(&cluster, 1, messages.clone()).await.unwrap();
        actions.push((imported.results[0].action(), imported.results[0].revision));
        let again = import(&cluster, 1, messages).await.unwrap();
        assert_eq!(again.results, imported.results);
    }
    use v1::ImportAction::{Created, Rejected, Skipped, Updated};
    assert_eq!(
        actions,
        [
            (Created, 1),
            (Skipped, 1),
            (Updated, 2),
            (Skipped, 2),
            (Rejected, 0)
        ]
    );

    let options = || options(new_uuid(), v1::ImportMode::Create);
    for bad in [
        vec![named(1, "a")],
        vec![options(), options()],
        vec![options(), named(2, "a"), named(1, "b")],
        vec![options(), named(0, "a")],
        vec![options(), batch(vec![])],
        vec![options(), batch(vec![v1::ImportItem::default(); 1001])],
    ] {
        let error = import(&cluster, 1, bad).await.err().expect("it is malformed");
        assert_eq!(
            (error.code(), reason(&error).as_str()),
            (Code::InvalidArgument, "INVALID_FIELD")
        );
    }
}

/// Once an item has been taken, a failed stream does not report that nothing was applied.
#[tokio::test(start_paused = true)]
async fn an_import_that_fails_after_an_item_has_an_unknown_outcome() {
    let mut cluster = Cluster::started(1).await;
    let begin = || options(new_uuid(), v1::ImportMode::Create);
    let told = |error: &Status| (reason(error), ErrorView::of(error).unwrap().outcome);
    for (bad, outcome) in [
        (vec![begin(), item(0, "ann@example.com")], OutcomeView::NotApplied),
        (
            vec![begin(), item(1, "ann@example.com"), item(1, "bob@example.com")],
            OutcomeView::Unknown,
        ),
    ] {
        let error = import(&cluster, 1, bad).await.err().expect("it is malformed");
        assert_eq!(told(&error), ("INVALID_FIELD".into(), outcome), "{error:?}");
    }

    let messages = stream::iter([begin(), item(1, "cid@example.com")]).chain(stream::pending());
    let answers = cluster.accounts(1).import_accounts(messages).await;
    let mut answers = answers.unwrap().into_inner();
    let header = answers.message().await.unwrap().unwrap();
    assert!(matches!(header.payload, Some(Answer::Header(_))));
    let result = answers.message().await.unwrap().unwrap();
    assert!(matches!(result.payload, Some(Answer::Batch(_))));
    let ((), end) = tokio::join!(cluster.stop(1), answers.message());
    let error = end.expect_err("the node stopped");
    assert_eq!(
        told(&error),
        ("NODE_NOT_SERVING".into(), OutcomeView::Unknown),
        "{error:?}"
    );
}

/// Ten thousand tiny items, sent as fast as possible. With one message per item, the test would
/// fail.
#[tokio::test(start_paused = true)]
async fn items_and_results_are_sent_in_batches() {
    let cluster = Cluster::started(1).await;
    let mut messages = vec![options(new_uuid(), v1::ImportMode::Skip)];
    for first in (1..=10_000_u64).step_by(1_000) {
        let items = (first..first + 1_000).map(|index| v1::ImportItem {
            index,
            account_id: format!("tiny-{}", index % 100),
            account: Some(v1::Account::default()),
            ..v1::ImportItem::default()
        });
        messages.push(batch(items.collect()));
    }
    let imported = import(&cluster, 1, messages).await.unwrap();
    let indexes: Vec<_> = imported.results.iter().map(|result| result.index).collect();
    assert_eq!(indexes, (1..=10_000).collect::<Vec<_>>());
    assert_eq!(imported.position, 10_000);
    assert!(
        imported.answers < 5_000,
        "the node must send results in batches: {}",
        imported.answers
    );
}

/// The items of one import need more memory than the node has for requests. So the node must finish
/// some of them before it takes more.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_larger_than_the_memory_budget_completes() {
    let mut cluster = Cluster::new(1);
    cluster.configs.get_mut(&1).unwrap().limits.memory_budget_mib = 64;
    cluster.start(1).await;
    cluster.wait_ready().await;
    let large = |index: u64| {
        let value = v1::attribute::Value::StringValue("x".repeat(60 * 1024));
        let attribute = v1::Attribute {
            value: Some(value),
            ..Default::default()
        };
        let attributes = (0..3).map(|number| (format!("bulk{number}"), attribute.clone()));
        let account = v1::Account {
            attributes: attributes.collect(),
            ..v1::Account::default()
        };
        batch(vec![v1::ImportItem {
            index,
            account_id: format!("large-{index}"),
            account: Some(account),
            ..v1::ImportItem::default()
        }])
    };
    let mut messages = vec![options(new_uuid(), v1::ImportMode::Create)];
    messages.extend((1..=80).map(large));
    let importing = import(&cluster, 1, messages);
    let imported = tokio::time::timeout(std::time::Duration::from_secs(60), importing)
        .await
        .expect("the import waited for memory that it held itself")
        .unwrap();
    assert!(imported.results.iter().all(|result| result.code == 0));
    assert_eq!(imported.position, 80);
}

/// An import cannot continue in another mode, because its earlier results were made in the first
/// mode.
#[tokio::test(start_paused = true)]
async fn an_import_is_resumed_in_its_own_mode() {
    let cluster = Cluster::started(1).await;
    let import_id = new_uuid();
    let begin = |mode| vec![options(import_id, mode), item(1, "ann@example.com")];
    let first = import(&cluster, 1, begin(v1::ImportMode::Create)).await.unwrap();
    assert_eq!(first.results.len(), 1);
    let error = import(&cluster, 1, begin(v1::ImportMode::Upsert))
        .await
        .err()
        .expect("another mode");
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::InvalidArgument, "INVALID_FIELD")
    );
    let view = holdfast_wire::status::ErrorView::of(&error).unwrap();
    assert_eq!(view.violations[0].field, "options.mode");
    assert!(view.violations[0].description.contains("CREATE"), "{view:?}");
    let again = import(&cluster, 1, begin(v1::ImportMode::Create)).await.unwrap();
    assert_eq!(again.results, first.results);
}

fn delete_request(id: &str) -> v1::DeleteAccountRequest {
    v1::DeleteAccountRequest {
        name: format!("realms/default/accounts/{id}"),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    }
}

const ALL_STATES: [v1::AccountState; 4] = [
    v1::AccountState::Active,
    v1::AccountState::Suspended,
    v1::AccountState::PendingDeletion,
    v1::AccountState::Deleted,
];

/// Creates three restricted accounts. `ann` stays, the deletion of `leaver` is pending, and `gone`
/// is purged.
async fn create_and_delete(cluster: &Cluster) {
    let mut accounts = cluster.accounts(1);
    for id in ["ann", "leaver", "gone"] {
        let mut request = v1::CreateAccountRequest {
            account_id: id.into(),
            ..create(&format!("{id}@example.com"))
        };
        let account = request.account.as_mut().unwrap();
        let age = v1::Attribute {
            value: Some(v1::attribute::Value::Int64Value(7)),
            ..v1::Attribute::default()
        };
        account.attributes.insert("age".into(), age);
        account.restrictions.push(v1::Restriction {
            code: "unpaid".into(),
            ..v1::Restriction::default()
        });
        accounts.create_account(request).await.unwrap();
    }
    accounts.delete_account(delete_request("leaver")).await.unwrap();
    let at_once = v1::RealmConfig {
        deletion_grace: Some(duration_ms(0)),
        ..v1::RealmConfig::default()
    };
    update_realm(cluster, "deletion_grace", at_once).await;
    accounts.delete_account(delete_request("gone")).await.unwrap();
    eventually("the account is purged", || async {
        let (_, deleted) = export(cluster, 1, &[v1::AccountState::Deleted]).await;
        deleted.len() == 1
    })
    .await;
}

/// An import without `restore` accepts only `ann`.
async fn refuses_deleted_accounts(
    cluster: &Cluster,
    exported: &[v1::Account],
    items: v1::ImportAccountsRequest,
) {
    let ordinary = vec![options(new_uuid(), v1::ImportMode::Create), items];
    let imported = import(cluster, 1, ordinary).await.unwrap();
    for (result, account) in imported.results.iter().zip(exported) {
        let fields: Vec<_> = result
            .violations
            .iter()
            .map(|wrong| wrong.field.as_str())
            .collect();
        let expected = if account.account_id == "ann" {
            &[][..]
        } else {
            &["account.state"]
        };
        assert_eq!(fields, expected, "{result:?}");
    }
}

/// A restore keeps times, pending deletions and tombstones. An ordinary import refuses deleted
/// accounts.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_brings_accounts_back_as_they_were() {
    let (old, new) = (Cluster::started(1).await, Cluster::started(1).await);
    create_and_delete(&old).await;
    let (header, exported) = export(&old, 1, &ALL_STATES).await;
    let rules = header.realm.unwrap().config.unwrap();
    assert_eq!(rules.deletion_grace, Some(duration_ms(0)));
    let items = (1..).zip(&exported).map(|(index, account)| v1::ImportItem {
        index,
        account_id: account.account_id.clone(),
        account: Some(account.clone()),
        ..v1::ImportItem::default()
    });
    let items = batch(items.collect());
    refuses_deleted_accounts(&new, &exported, items.clone()).await;
    let restore = |mode| vec![options_message(request_id(), mode, true), items.clone()];
    let ann = delete_request("ann");
    drop(new);

    let new = Cluster::started(1).await;
    let restored = import(&new, 1, restore(v1::ImportMode::Create)).await.unwrap();
    assert!(restored.restores);
    assert!(
        restored
            .results
            .iter()
            .all(|result| result.action() == v1::ImportAction::Created),
        "{:?}",
        restored.results
    );
    // A restored account is a new record, so its revision begins again, and its update time
    // differs.
    let same = |account: &v1::Account| v1::Account {
        revision: 1,
        etag: "1".into(),
        update_time: None,
        ..account.clone()
    };
    let by_id = |accounts: Vec<v1::Account>| -> std::collections::BTreeMap<String, v1::Account> {
        let accounts = accounts.iter().map(same);
        accounts
            .map(|account| (account.account_id.clone(), account))
            .collect()
    };
    assert_eq!(by_id(export(&new, 1, &ALL_STATES).await.1), by_id(exported));

    let mut accounts = new.accounts(1);
    accounts
        .lookup_account(lookup("leaver@example.com"))
        .await
        .unwrap();
    let request = v1::CreateAccountRequest {
        account_id: "gone".into(),
        ..create("new@example.com")
    };
    let error = accounts.create_account(request).await.unwrap_err();
    assert_eq!(reason(&error), "ACCOUNT_EXISTS");
    let undelete = v1::UndeleteAccountRequest {
        name: "realms/default/accounts/leaver".into(),
        request_id: request_id(),
        ..v1::UndeleteAccountRequest::default()
    };
    accounts.undelete_account(undelete).await.unwrap();
    accounts.delete_account(ann).await.unwrap();
    let again = import(&new, 1, restore(v1::ImportMode::Skip)).await.unwrap();
    assert!(
        again
            .results
            .iter()
            .all(|result| result.action() == v1::ImportAction::Skipped),
        "{:?}",
        again.results
    );
}

/// A purge that became due between export and restore is executed after the restore.
#[tokio::test(start_paused = true)]
async fn a_restored_account_is_purged_at_its_original_time() {
    let cluster = &Cluster::started(3).await;
    let now = TestClock.now();
    let day = 86_400_000;
    let account = v1::Account {
        state: v1::AccountState::PendingDeletion.into(),
        create_time: Some(timestamp(now.minus(300 * day))),
        delete_time: Some(timestamp(now.minus(40 * day))),
        purge_time: Some(timestamp(now.minus(10 * day))),
        ..create("leaver@example.com").account.unwrap()
    };
    let item = v1::ImportItem {
        index: 1,
        account_id: "leaver".into(),
        account: Some(account),
        ..v1::ImportItem::default()
    };
    let messages = vec![
        options_message(request_id(), v1::ImportMode::Create, true),
        batch(vec![item]),
    ];
    let restored = import(cluster, cluster.follower(), messages).await.unwrap();
    assert_eq!(restored.results[0].code, 0, "{:?}", restored.results);
    eventually("the account is purged", || async {
        let request = v1::GetAccountRequest {
            name: "realms/default/accounts/leaver".into(),
            ..v1::GetAccountRequest::default()
        };
        let read = cluster.accounts(1).get_account(request).await;
        read.is_err_and(|error| reason(&error) == "ACCOUNT_PURGED")
    })
    .await;
}

/// If the record of an item's first result has expired, the new result says so, and the import
/// continues.
#[tokio::test(start_paused = true)]
async fn an_expired_result_does_not_end_the_import() {
    let cluster = Cluster::started(1).await;
    // The birth time of items is that of their import, here 20 minutes ago.
    let born = Millis(TestClock.now().0 - 20 * 60_000);
    let import_id = RequestId::from_parts(born, [7; 10]);
    let options = || options_message(import_id.to_string(), v1::ImportMode::Create, false);
    let first = import(&cluster, 1, vec![options(), item(10, "ann@example.com")])
        .await
        .unwrap();
    assert_eq!((first.position, first.results[0].code), (10, 0));
    let minute = v1::RealmConfig {
        request_window: Some(duration_ms(60_000)),
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, "request_window", minute).await;
    let messages = vec![options(), item(5, "bob@example.com"), item(11, "cid@example.com")];
    let second = import(&cluster, 1, messages).await.unwrap();
    assert_eq!(second.resume_after, 10);
    let results: Vec<_> = second
        .results
        .iter()
        .map(|result| (result.index, result.action(), result.reason()))
        .collect();
    assert_eq!(
        results,
        [
            (5, v1::ImportAction::Rejected, v1::Reason::RequestIdExpired),
            (11, v1::ImportAction::Created, v1::Reason::Unspecified)
        ]
    );
}

/// A follower forwards items to the leader, so its own disk does not matter.
#[tokio::test(start_paused = true)]
async fn a_follower_with_a_nearly_full_disk_accepts_imports() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.configs.get_mut(&id).unwrap().disk.reserve_mib = 8;
        cluster.start(id).await;
    }
    cluster.wait_ready().await;
    let follower = cluster.follower();
    cluster.disks[&follower].configure(|faults| faults.capacity_bytes = Some(6 << 20));
    eventually("the follower's disk is nearly full", || async {
        let status = cluster
            .cluster(follower)
            .get_status(v1::GetStatusRequest {})
            .await;
        let alarms = status.unwrap().into_inner().node.unwrap().alarms;
        alarms.iter().any(|alarm| alarm.kind() == v1::AlarmKind::DiskFull)
    })
    .await;
    let messages = vec![
        options(new_uuid(), v1::ImportMode::Create),
        item(1, "ann@example.com"),
    ];
    let imported = import(&cluster, follower, messages).await.unwrap();
    assert_eq!(imported.results[0].code, 0, "{:?}", imported.results);
}

/// A page ends before an account that would make it too large for clients with a limit of 4 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn pages_of_large_accounts_stay_small() {
    let cluster = Cluster::started(1).await;
    let largest = v1::RealmConfig {
        max_record_bytes: 1 << 20,
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, "max_record_bytes", largest).await;
    let value = v1::attribute::Value::StringValue("x".repeat(900 << 10));
    let bulk = v1::Attribute {
        value: Some(value),
        ..v1::Attribute::default()
    };
    for number in 0..5 {
        let mut request = create(&format!("user{number}@example.com"));
        let account = request.account.as_mut().unwrap();
        account.attributes.insert("bulk".into(), bulk.clone());
        cluster.accounts(1).create_account(request).await.unwrap();
    }
    let (mut listed, mut page_token) = (BTreeSet::new(), String::new());
    loop {
        let request = v1::ListAccountsRequest {
            parent: "realms/default".into(),
            page_size: 1_000,
            page_token,
            ..v1::ListAccountsRequest::default()
        };
        let page = cluster
            .accounts(1)
            .list_accounts(request)
            .await
            .unwrap()
            .into_inner();
        assert!(page.encoded_len() <= 3 << 20, "{} bytes", page.encoded_len());
        listed.extend(page.accounts.into_iter().map(|account| account.name));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(listed.len(), 5);
}
