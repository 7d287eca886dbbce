//! Streams of changes and the history of accounts, on nodes in one process.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_consensus::EncodedCommand;
use holdfast_machine::{Body, Command};
use holdfast_storage::command;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_types::{Clock, Millis, ShardId};
use holdfast_wire::convert::time::{duration_ms, timestamp};
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::watch_accounts_request::Start;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};

use crate::common::time::TestClock;
use crate::common::{Cluster, account_name, create, eventually, reason, request_id, update_realm};

const REALM: &str = "realms/default";

fn watch_from(start: Start) -> v1::WatchAccountsRequest {
    v1::WatchAccountsRequest {
        parent: REALM.into(),
        start: Some(start),
        include_accounts: true,
        ..v1::WatchAccountsRequest::default()
    }
}

fn watch_snapshot() -> v1::WatchAccountsRequest {
    watch_from(Start::Snapshot(v1::SnapshotStart {}))
}

/// A stream, and what it has delivered.
struct Watch {
    stream: Streaming<v1::WatchAccountsResponse>,
    changes: Vec<v1::AccountChange>,
    last: v1::WatchAccountsResponse,
}

impl Watch {
    async fn open(cluster: &Cluster, node: u64, request: v1::WatchAccountsRequest) -> Result<Self, Status> {
        let stream = cluster.changes(node).watch_accounts(request).await?;
        Ok(Watch {
            stream: stream.into_inner(),
            changes: Vec::new(),
            last: v1::WatchAccountsResponse::default(),
        })
    }

    /// Reads one message.
    async fn read_message(&mut self) {
        let message = timeout(Duration::from_secs(15), self.stream.message()).await;
        let mut message = message
            .expect("an idle stream has messages, too")
            .unwrap()
            .unwrap();
        self.changes.append(&mut message.changes);
        self.last = message;
    }

    /// Reads until there are this many changes.
    async fn read_changes(&mut self, count: usize) {
        while self.changes.len() < count {
            self.read_message().await;
        }
        assert_eq!(self.changes.len(), count, "{:?}", self.changes);
    }

    /// The ID, the kind and the revision of each delivered change.
    fn summary(&self) -> Vec<(String, v1::ChangeKind, u64)> {
        let summary = |change: &v1::AccountChange| (id_of(change), change.kind(), change.revision);
        self.changes.iter().map(summary).collect()
    }
}

fn id_of(change: &v1::AccountChange) -> String {
    change.name.rsplit('/').next().unwrap().to_owned()
}

async fn create_account(cluster: &Cluster, id: &str) -> v1::CreateAccountResponse {
    let request = v1::CreateAccountRequest {
        account_id: id.into(),
        ..create(&format!("{id}@example.com"))
    };
    let created = cluster.accounts(1).create_account(request).await;
    created.unwrap().into_inner()
}

async fn rename(cluster: &Cluster, id: &str, display_name: &str) {
    let request = v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account_name(id),
            display_name: display_name.into(),
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["display_name".into()],
        }),
        request_id: request_id(),
        context: Some(v1::RequestContext {
            actor: "clerk-7".into(),
            reason: format!("{display_name} called"),
            ..v1::RequestContext::default()
        }),
        ..v1::UpdateAccountRequest::default()
    };
    cluster.accounts(1).update_account(request).await.unwrap();
}

/// Deletes an account and waits until it is purged.
async fn purge(cluster: &Cluster, id: &str) {
    let config = v1::RealmConfig {
        deletion_grace: Some(duration_ms(0)),
        ..v1::RealmConfig::default()
    };
    update_realm(cluster, "deletion_grace", config).await;
    let delete = v1::DeleteAccountRequest {
        name: account_name(id),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    cluster.accounts(1).delete_account(delete).await.unwrap();
    eventually("the account is purged", || async {
        let get = v1::GetAccountRequest {
            name: account_name(id),
            ..v1::GetAccountRequest::default()
        };
        let read = cluster.accounts(1).get_account(get).await;
        read.is_err_and(|error| reason(&error) == "ACCOUNT_PURGED")
    })
    .await;
}

/// The stream moves from node to node while accounts change. A copy made from its messages equals
/// the accounts in the end, and no change comes twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_and_the_changes_after_it_make_an_equal_copy() {
    let cluster = Cluster::started(3).await;
    for number in 0..300 {
        create_account(&cluster, &format!("user-{number}")).await;
    }
    let mut copy: BTreeMap<String, v1::Account> = BTreeMap::new();
    let mut request = watch_snapshot();
    let mut changed = 0;
    for round in 0..30_u64 {
        rename(
            &cluster,
            &format!("user-{}", round * 7),
            &format!("Round {round}"),
        )
        .await;
        create_account(&cluster, &format!("late-{round}")).await;
        let mut watch = Watch::open(&cluster, round % 3 + 1, request.clone())
            .await
            .unwrap();
        watch.read_message().await;
        for change in watch.changes {
            changed += 1;
            let account = change.account.unwrap();
            assert!(account.revision >= change.revision);
            let before = copy.insert(account.name.clone(), account.clone());
            assert!(before.is_none_or(|before| before.revision <= account.revision));
        }
        request.start = Some(Start::Cursor(watch.last.cursor));
    }
    let mut watch = Watch::open(&cluster, 1, request).await.unwrap();
    while copy.len() < 330 || watch.last.complete_time.is_none() {
        watch.read_message().await;
        for change in watch.changes.drain(..) {
            changed += 1;
            let account = change.account.unwrap();
            copy.insert(account.name.clone(), account);
        }
    }
    // Each account came once as part of the snapshot or when it was created, and each rename at
    // most once.
    assert!((330..=360).contains(&changed), "{changed}");
    let list = v1::ListAccountsRequest {
        parent: REALM.into(),
        page_size: 1_000,
        ..v1::ListAccountsRequest::default()
    };
    let listed = cluster
        .accounts(2)
        .list_accounts(list)
        .await
        .unwrap()
        .into_inner();
    let listed: BTreeMap<_, _> = listed
        .accounts
        .into_iter()
        .map(|account| (account.name.clone(), account))
        .collect();
    assert_eq!(copy, listed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_begins_where_it_is_asked_to() {
    use v1::ChangeKind::{Created, Updated};

    let cluster = Cluster::started(1).await;
    create_account(&cluster, "ann").await;
    let token = create_account(&cluster, "bob").await.consistency_token;
    tokio::time::sleep(Duration::from_millis(20)).await;
    let time = TestClock.now();
    let request = v1::WatchAccountsRequest {
        parent: REALM.into(),
        ..v1::WatchAccountsRequest::default()
    };
    let mut now = Watch::open(&cluster, 1, request).await.unwrap();
    // The first message comes at once, so that the caller has a cursor.
    now.read_message().await;
    assert!(now.last.from_leader && now.changes.is_empty());
    rename(&cluster, "ann", "Ann Lee").await;
    now.read_changes(1).await;
    let change = &now.changes[0];
    assert_eq!(change.fields, ["display_name"]);
    assert_eq!(change.account, None, "it was not asked for");
    let context = change.context.clone().unwrap();
    assert_eq!(
        (context.actor.as_str(), context.reason.as_str()),
        ("clerk-7", "Ann Lee called")
    );

    let renamed = ("ann".to_owned(), Updated, 2);
    for start in [Start::ConsistencyToken(token), Start::StartTime(timestamp(time))] {
        let mut watch = Watch::open(&cluster, 1, watch_from(start)).await.unwrap();
        watch.read_changes(1).await;
        assert_eq!(watch.summary(), std::slice::from_ref(&renamed));
    }
    let mut all = Watch::open(&cluster, 1, watch_from(Start::StartTime(timestamp(Millis(0)))))
        .await
        .unwrap();
    all.read_changes(3).await;
    let created = |id: &str| (id.to_owned(), Created, 1);
    assert_eq!(all.summary(), [created("ann"), created("bob"), renamed]);
    let images = all.changes.iter().map(|change| change.account.as_ref().unwrap());
    let revisions: Vec<u64> = images.map(|account| account.revision).collect();
    assert_eq!(revisions, [2, 1, 2], "the accounts are as they are now");
    assert!(all.last.complete_time.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_begins_in_the_future_has_no_earlier_changes() {
    let cluster = Cluster::started(1).await;
    let begin = TestClock.now().plus(4_000);
    let start = watch_from(Start::StartTime(timestamp(begin)));
    let mut watch = Watch::open(&cluster, 1, start).await.unwrap();
    watch.read_message().await;
    // The cursor contains the time, because the stream may be resumed before it.
    let cursor = watch_from(Start::Cursor(watch.last.cursor.clone()));
    let mut resumed = Watch::open(&cluster, 1, cursor).await.unwrap();
    create_account(&cluster, "early").await;
    let wait = begin.0.saturating_sub(TestClock.now().0);
    tokio::time::sleep(Duration::from_millis(wait)).await;
    create_account(&cluster, "late").await;
    for watch in [&mut watch, &mut resumed] {
        watch.read_changes(1).await;
        assert_eq!(id_of(&watch.changes[0]), "late");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_by_state_reports_accounts_that_leave_it() {
    let cluster = Cluster::started(1).await;
    for id in ["ann", "bob"] {
        create_account(&cluster, id).await;
    }
    let suspend = v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account_name("bob"),
            restrictions: vec![v1::Restriction {
                code: "fraud".into(),
                ..v1::Restriction::default()
            }],
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["restrictions".into()],
        }),
        request_id: request_id(),
        ..v1::UpdateAccountRequest::default()
    };
    let request = v1::WatchAccountsRequest {
        states: vec![v1::AccountState::Active.into()],
        consumer: "crm".into(),
        ..watch_snapshot()
    };
    let mut watch = Watch::open(&cluster, 1, request.clone()).await.unwrap();
    watch.read_changes(2).await;
    cluster.accounts(1).update_account(suspend).await.unwrap();
    watch.read_changes(3).await;
    assert_eq!(id_of(&watch.changes[2]), "bob");
    // Changes of a suspended account are not delivered until its state may have changed again.
    rename(&cluster, "bob", "Bob Ray").await;
    rename(&cluster, "ann", "Ann Lee").await;
    watch.read_changes(4).await;
    assert_eq!(id_of(&watch.changes[3]), "ann");

    let status = cluster.cluster(1).get_status(v1::GetStatusRequest {}).await;
    let watches = status.unwrap().into_inner().node.unwrap().watches;
    assert_eq!(watches[0].consumer, "crm");
    let mut again = Watch::open(&cluster, 1, request).await.unwrap();
    again.read_changes(1).await;
    assert_eq!(id_of(&again.changes[0]), "ann");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_is_complete_and_has_no_reasons_after_a_purge() {
    use v1::ChangeKind::{Created, DeletionRequested, Purged, Updated};

    let cluster = Cluster::started(1).await;
    create_account(&cluster, "ann").await;
    for number in 0..5 {
        create_account(&cluster, &format!("other-{number}")).await;
        rename(&cluster, "ann", &format!("Ann {number}")).await;
    }
    let page = async |page_size: i32, page_token: String| {
        let request = v1::ListAccountChangesRequest {
            name: account_name("ann"),
            page_size,
            page_token,
            consistency: None,
            of_items: false,
        };
        let page = cluster.changes(1).list_account_changes(request).await;
        page.unwrap().into_inner()
    };
    let (mut revisions, mut token) = (Vec::new(), String::new());
    loop {
        let page = page(2, token).await;
        assert!(page.changes.len() <= 2 && !page.earlier_changes_expired);
        revisions.extend(page.changes.iter().map(|change| change.revision));
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
    }
    assert_eq!(revisions, [6, 5, 4, 3, 2, 1]);

    let reasons = |changes: &[v1::AccountChange]| -> Vec<String> {
        let contexts = changes.iter().filter_map(|change| change.context.clone());
        contexts.map(|context| context.reason).collect()
    };
    assert_eq!(reasons(&page(1, String::new()).await.changes), ["Ann 4 called"]);
    purge(&cluster, "ann").await;
    let all = page(0, String::new()).await.changes;
    let kinds: Vec<_> = all.iter().map(v1::AccountChange::kind).collect();
    let expected = [
        Purged,
        DeletionRequested,
        Updated,
        Updated,
        Updated,
        Updated,
        Updated,
        Created,
    ];
    assert_eq!(kinds, expected);
    assert!(reasons(&all)[1..].iter().all(String::is_empty), "{all:?}");
    assert_eq!(all[2].context.as_ref().unwrap().actor, "clerk-7");
    let start = watch_from(Start::StartTime(timestamp(Millis(0))));
    let mut replay = Watch::open(&cluster, 1, start).await.unwrap();
    replay.read_changes(13).await;
    let text = format!("{:?}", replay.changes);
    assert!(
        !text.contains("called") && !text.contains("ann@example.com"),
        "{text}"
    );

    let request = v1::ListAccountChangesRequest {
        name: account_name("nobody"),
        ..v1::ListAccountChangesRequest::default()
    };
    let error = cluster
        .changes(1)
        .list_account_changes(request)
        .await
        .unwrap_err();
    assert_eq!(reason(&error), "ACCOUNT_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_that_cannot_continue_is_refused_with_the_reason() {
    let cluster = Cluster::started(1).await;
    for number in 0..20 {
        create_account(&cluster, &format!("user-{number}")).await;
    }
    let mut watch = Watch::open(&cluster, 1, watch_from(Start::StartTime(timestamp(Millis(0)))))
        .await
        .unwrap();
    watch.read_message().await;
    let cursor = watch.last.cursor.clone();
    let refused = async |cluster: &Cluster, request: v1::WatchAccountsRequest| {
        let error = Watch::open(cluster, 1, request)
            .await
            .err()
            .expect("it is refused");
        assert_eq!(error.code(), Code::InvalidArgument);
        ErrorView::of(&error).unwrap().violations.remove(0).description
    };
    let other_filter = v1::WatchAccountsRequest {
        fields: vec!["labels".into()],
        ..watch_from(Start::Cursor(cursor.clone()))
    };
    assert!(refused(&cluster, other_filter).await.contains("another filter"));
    let damaged = watch_from(Start::Cursor(cursor.slice(1..)));
    assert!(refused(&cluster, damaged).await.contains("not a valid cursor"));

    // This cluster has the same id and a shorter log, as if it were restored from an older copy.
    let restored = Cluster::started(1).await;
    let ahead = watch_from(Start::Cursor(cursor.clone()));
    assert!(
        refused(&restored, ahead)
            .await
            .contains("restored from an older copy")
    );
    let mut other = Cluster::new(1);
    other.configs.get_mut(&1).unwrap().cluster.id = uuid::Uuid::now_v7();
    other.start(1).await;
    other.wait_ready().await;
    let foreign = watch_from(Start::Cursor(cursor));
    assert!(refused(&other, foreign).await.contains("another cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_whose_next_changes_are_deleted_is_refused() {
    let cluster = Cluster::started(1).await;
    create_account(&cluster, "ann").await;
    let mut watch = Watch::open(&cluster, 1, watch_snapshot()).await.unwrap();
    watch.read_changes(1).await;
    let old = watch.last.cursor.clone();
    drop(watch);
    create_account(&cluster, "bob").await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    create_account(&cluster, "cid").await;

    // The leader trims the log like this, too, once changes are older than the retention time. It
    // keeps the newest.
    let group = cluster.nodes[&1].group();
    let (view, applied) = group.view_at().unwrap();
    let log = ChangeLog::open(&*view, ShardId(0), applied).unwrap();
    let newest = log.last_change_before_index(applied + 1).unwrap().unwrap();
    let trim = Command {
        era: holdfast_types::Era::FIRST,
        epoch: group.state().epoch,
        wall: TestClock.now(),
        body: Body::TrimChanges { index: newest.index },
    };
    let term = group.leadership().borrow().term;
    let deadline = Instant::now() + Duration::from_secs(10);
    let trim = EncodedCommand(command::encode(&trim));
    group.propose(trim, term, deadline).await.unwrap();

    for start in [Start::Cursor(old), Start::StartTime(timestamp(Millis(5)))] {
        let error = Watch::open(&cluster, 1, watch_from(start))
            .await
            .err()
            .expect("it is refused");
        assert_eq!(
            (error.code(), reason(&error).as_str()),
            (Code::OutOfRange, "CURSOR_EXPIRED")
        );
        let oldest = ErrorView::of(&error).unwrap().metadata["oldest_time_ms"].parse();
        let start = watch_from(Start::StartTime(timestamp(Millis(oldest.unwrap()))));
        Watch::open(&cluster, 1, start).await.unwrap();
    }
    let request = v1::ListAccountChangesRequest {
        name: account_name("ann"),
        ..v1::ListAccountChangesRequest::default()
    };
    let history = cluster.changes(1).list_account_changes(request).await;
    let history = history.unwrap().into_inner();
    assert!(history.changes.is_empty() && history.earlier_changes_expired);
}
