//! What support, fraud and legal teams do, on nodes in one process.

use std::time::Duration;

use holdfast_wire::v1;
use holdfast_wire::v1::add_restriction_request::End;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::common::{Cluster, create, eventually, lookup, reason, request_id};

/// Starts nodes and creates an account. Also returns the account's name.
async fn start_with_account(nodes: u64) -> (Cluster, String) {
    let cluster = Cluster::started(nodes).await;
    let created = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await;
    let name = created.unwrap().into_inner().account.unwrap().name;
    (cluster, name)
}

fn context_with_reason(reason: &str) -> Option<v1::RequestContext> {
    Some(v1::RequestContext {
        actor: "clerk-7".into(),
        reason: reason.into(),
        ..v1::RequestContext::default()
    })
}

async fn get_account(cluster: &Cluster, name: &str) -> Result<v1::Account, Status> {
    let get = v1::GetAccountRequest {
        name: name.into(),
        ..v1::GetAccountRequest::default()
    };
    let answer = cluster.accounts(1).get_account(get).await?;
    Ok(answer.into_inner().account.unwrap())
}

/// Sets rules of the realm.
async fn update_realm(cluster: &Cluster, paths: &[&str], config: v1::RealmConfig) {
    let name = "realms/default".to_owned();
    let get = v1::GetRealmRequest {
        name: name.clone(),
        consistency: None,
    };
    let realm = cluster.realms(1).get_realm(get).await.unwrap().into_inner().realm;
    let update = v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name,
            config: Some(config),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: paths.iter().map(|path| format!("config.{path}")).collect(),
        }),
        etag: realm.unwrap().etag,
        ..v1::UpdateRealmRequest::default()
    };
    cluster.realms(1).update_realm(update).await.unwrap();
}

fn seconds(seconds: i64) -> prost_types::Duration {
    prost_types::Duration { seconds, nanos: 0 }
}

/// Support suspends an account for a second. It comes back into use without a further request, and
/// its history has both changes.
#[tokio::test(start_paused = true)]
async fn a_restriction_ends_by_itself() {
    let (cluster, name) = start_with_account(3).await;
    let request = v1::AddRestrictionRequest {
        name: name.clone(),
        code: "fraud".into(),
        end: Some(End::Duration(seconds(1))),
        case_reference: "4711".into(),
        request_id: request_id(),
        context: context_with_reason("asked by the bank"),
        read_mask: None,
        etag: String::new(),
        shorten: false,
        clear_case_reference: false,
    };
    let follower = cluster.follower();
    let added = cluster.lifecycle(follower).add_restriction(request.clone()).await;
    let added = added.unwrap().into_inner();
    let account = added.account.unwrap();
    assert_eq!(
        (added.revision, account.state()),
        (2, v1::AccountState::Suspended)
    );
    let restriction = &account.restrictions[0];
    assert_eq!(
        (restriction.actor.as_str(), restriction.case_reference.as_str()),
        ("clerk-7", "4711")
    );
    assert!(restriction.expire_time.is_some());

    eventually("the restriction ends", || async {
        get_account(&cluster, &name).await.unwrap().state() == v1::AccountState::Active
    })
    .await;
    let history = v1::ListAccountChangesRequest {
        name: name.clone(),
        ..v1::ListAccountChangesRequest::default()
    };
    let history = cluster.changes(2).list_account_changes(history).await;
    let changes = history.unwrap().into_inner().changes;
    assert_eq!(changes.len(), 3);
    assert_eq!(changes[0].fields, ["restrictions", "restrictions.fraud"]);
    assert_eq!(changes[0].request_id, "", "Holdfast ends it by itself");
    assert_eq!(changes[1].context.as_ref().unwrap().reason, "asked by the bank");

    // A retry has no second effect, and there is nothing left to remove.
    let again = cluster.lifecycle(1).add_restriction(request).await;
    assert_eq!(again.unwrap().into_inner().revision, 2);
    let remove = v1::RemoveRestrictionRequest {
        name,
        code: "fraud".into(),
        request_id: request_id(),
        context: None,
        read_mask: None,
        etag: String::new(),
    };
    let refusal = cluster.lifecycle(1).remove_restriction(remove).await.unwrap_err();
    assert_eq!(
        (refusal.code(), reason(&refusal).as_str()),
        (Code::NotFound, "RESTRICTION_NOT_FOUND")
    );
}

/// The realm locks an account after three failures, for a second.
#[tokio::test(start_paused = true)]
async fn failed_logins_restrict_an_account_for_a_while() {
    let (cluster, name) = start_with_account(1).await;
    let rules = v1::RealmConfig {
        login_failures_max: 3,
        login_lockout: Some(seconds(1)),
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, &["login_failures_max", "login_lockout"], rules).await;
    let mut states = Vec::new();
    for _ in 0..3 {
        let failure = v1::RecordLoginRequest {
            name: name.clone(),
            result: v1::LoginResult::Failure.into(),
            method: "password".into(),
            request_id: request_id(),
            ..v1::RecordLoginRequest::default()
        };
        let recorded = cluster.credentials(1).record_login(failure).await;
        states.push(recorded.unwrap().into_inner().state());
    }
    use v1::AccountState::{Active, Suspended};
    assert_eq!(states, [Active, Active, Suspended]);
    let account = get_account(&cluster, &name).await.unwrap();
    assert_eq!(account.restrictions[0].code, "login_failures");
    assert_eq!(account.revision, 2, "only the restriction is a change");
    eventually("the account can be used again", || async {
        get_account(&cluster, &name).await.unwrap().state() == Active
    })
    .await;
}

/// While a legal hold is in place, neither the end of the grace period nor a purge at once deletes
/// the account.
#[tokio::test(start_paused = true)]
async fn a_legal_hold_blocks_purges_until_it_is_lifted() {
    let (cluster, name) = start_with_account(1).await;
    let at_once = v1::RealmConfig {
        deletion_grace: Some(seconds(0)),
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, &["deletion_grace"], at_once).await;
    let hold = v1::PlaceLegalHoldRequest {
        name: name.clone(),
        case_reference: "4711".into(),
        request_id: request_id(),
        context: context_with_reason("litigation"),
        read_mask: None,
    };
    cluster.lifecycle(1).place_legal_hold(hold).await.unwrap();
    let delete = v1::DeleteAccountRequest {
        name: name.clone(),
        request_id: request_id(),
        ..v1::DeleteAccountRequest::default()
    };
    cluster.accounts(1).delete_account(delete).await.unwrap();
    let purge = v1::PurgeAccountRequest {
        name: name.clone(),
        request_id: request_id(),
        context: context_with_reason("asked in writing"),
        ..v1::PurgeAccountRequest::default()
    };
    let refusal = cluster.lifecycle(1).purge_account(purge).await.unwrap_err();
    assert_eq!(
        (refusal.code(), reason(&refusal).as_str()),
        (Code::FailedPrecondition, "LEGAL_HOLD")
    );
    // Due purges are made every five seconds.
    sleep(Duration::from_secs(7)).await;
    let account = get_account(&cluster, &name).await.unwrap();
    assert_eq!(account.state(), v1::AccountState::PendingDeletion);
    assert_eq!(account.legal_holds[0].case_reference, "4711");

    let lift = v1::LiftLegalHoldRequest {
        name: name.clone(),
        case_reference: "4711".into(),
        request_id: request_id(),
        context: None,
        read_mask: None,
    };
    cluster.lifecycle(1).lift_legal_hold(lift).await.unwrap();
    eventually("the account is purged", || async {
        let read = get_account(&cluster, &name).await;
        read.is_err_and(|error| reason(&error) == "ACCOUNT_PURGED")
    })
    .await;
}

/// A person asks in writing that everything is deleted now.
#[tokio::test(start_paused = true)]
async fn an_account_is_purged_at_once_and_only_once() {
    let (cluster, name) = start_with_account(3).await;
    let purge = |context| v1::PurgeAccountRequest {
        name: name.clone(),
        request_id: request_id(),
        context,
        ..v1::PurgeAccountRequest::default()
    };
    let silent = cluster.lifecycle(1).purge_account(purge(None)).await.unwrap_err();
    assert_eq!(reason(&silent), "INVALID_FIELD");
    let request = purge(context_with_reason("asked in writing"));
    for node in 1..=3 {
        let purged = cluster.lifecycle(node).purge_account(request.clone()).await;
        let purged = purged.unwrap().into_inner();
        let account = purged.account.unwrap();
        assert_eq!((purged.revision, account.state()), (2, v1::AccountState::Deleted));
        assert!(account.display_name.is_empty() && account.identifiers.is_empty());
    }
    let read = get_account(&cluster, &name).await.unwrap_err();
    assert_eq!(reason(&read), "ACCOUNT_PURGED");
    let found = cluster
        .accounts(2)
        .lookup_account(lookup("ann@example.com"))
        .await;
    assert_eq!(reason(&found.unwrap_err()), "IDENTIFIER_NOT_FOUND");
    let later = purge(context_with_reason("again"));
    let later = cluster.lifecycle(1).purge_account(later).await.unwrap_err();
    assert_eq!(reason(&later), "ACCOUNT_PURGED");
}

/// A person has two accounts. Support merges the wrong way round, and undoes it. The second merge
/// becomes final at once, because the realm has no grace period.
#[tokio::test(start_paused = true)]
async fn two_accounts_are_merged_and_separated_again() {
    let (cluster, ann) = start_with_account(3).await;
    let created = cluster
        .accounts(1)
        .create_account(create("bob@example.com"))
        .await;
    let bob = created.unwrap().into_inner().account.unwrap().name;
    let merge = |name: &str, merged_account: &str| v1::MergeAccountsRequest {
        name: name.into(),
        merged_account: merged_account.into(),
        request_id: request_id(),
        context: context_with_reason("one person"),
        read_mask: None,
        keep_survivor_values: false,
    };
    let itself = cluster.lifecycle(1).merge_accounts(merge(&ann, &ann)).await;
    assert_eq!(reason(&itself.unwrap_err()), "INVALID_FIELD");

    let request = merge(&ann, &bob);
    for node in [cluster.follower(), 1] {
        let merged = cluster.lifecycle(node).merge_accounts(request.clone()).await;
        let merged = merged.unwrap().into_inner();
        assert_eq!(merged.revision, 2);
        assert_eq!(merged.account.unwrap().identifiers.len(), 2);
    }
    let found = cluster
        .accounts(2)
        .lookup_account(lookup("bob@example.com"))
        .await;
    assert_eq!(found.unwrap().into_inner().account.unwrap().name, ann);
    let left = get_account(&cluster, &bob).await.unwrap();
    assert_eq!(
        (left.state(), &left.merged_into),
        (v1::AccountState::Merged, &ann)
    );

    let undo = |name: &str| v1::UndoMergeRequest {
        name: name.into(),
        request_id: request_id(),
        context: None,
        read_mask: None,
    };
    let undone = cluster
        .lifecycle(2)
        .undo_merge(undo(&bob))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(undone.account.unwrap().state(), v1::AccountState::Active);
    let history = v1::ListAccountChangesRequest {
        name: ann.clone(),
        ..v1::ListAccountChangesRequest::default()
    };
    let history = cluster.changes(1).list_account_changes(history).await;
    let changes = history.unwrap().into_inner().changes;
    assert_eq!(changes[0].kind(), v1::ChangeKind::MergeUndone);
    assert_eq!(changes[0].other_account, bob);

    let at_once = v1::RealmConfig {
        deletion_grace: Some(seconds(0)),
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, &["deletion_grace"], at_once).await;
    cluster
        .lifecycle(1)
        .merge_accounts(merge(&bob, &ann))
        .await
        .unwrap();
    let late = cluster.lifecycle(1).undo_merge(undo(&ann)).await.unwrap_err();
    assert_eq!(reason(&late), "MERGE_FORBIDDEN");
}
