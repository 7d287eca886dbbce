//! The life of an identifier on nodes in one process: it is verified, moves to another account, and
//! is released from quarantine.

use futures::future::join_all;
use holdfast_wire::v1;
use holdfast_wire::v1::ChangeKind;
use holdfast_wire::v1::IdentifierAvailability::{Free, Quarantined, Taken};
use holdfast_wire::v1::identifier_change::Change;
use tonic::{Code, Status};

use crate::common::{Cluster, account_name, create, lookup, reason, request_id, update_realm};

fn email(value: &str) -> Option<v1::IdentifierReference> {
    lookup(value).identifier
}

/// Three nodes, and accounts with these ids. Each has an email address like `ann@example.com`.
async fn start_with_accounts(ids: &[&str]) -> Cluster {
    let cluster = Cluster::started(3).await;
    for id in ids {
        let request = v1::CreateAccountRequest {
            account_id: (*id).into(),
            ..create(&format!("{id}@example.com"))
        };
        cluster.accounts(1).create_account(request).await.unwrap();
    }
    cluster
}

async fn change_identifier(cluster: &Cluster, id: &str, change: Change) -> Result<v1::Account, Status> {
    let request = v1::ChangeIdentifiersRequest {
        name: account_name(id),
        changes: vec![v1::IdentifierChange { change: Some(change) }],
        request_id: request_id(),
        ..v1::ChangeIdentifiersRequest::default()
    };
    let mut accounts = cluster.accounts(cluster.follower());
    let changed = accounts.change_identifiers(request).await?;
    Ok(changed.into_inner().account.unwrap())
}

/// The kinds of an account's changes, newest first, with their reasons.
async fn history(cluster: &Cluster, id: &str) -> Vec<(ChangeKind, String)> {
    let request = v1::ListAccountChangesRequest {
        name: account_name(id),
        ..v1::ListAccountChangesRequest::default()
    };
    let page = cluster.changes(1).list_account_changes(request).await.unwrap();
    let changes = page.into_inner().changes.into_iter();
    changes
        .map(|change| {
            let kind = change.kind();
            (kind, change.context.unwrap_or_default().reason)
        })
        .collect()
}

async fn check_identifier(cluster: &Cluster, value: &str) -> v1::CheckIdentifierResponse {
    let request = v1::CheckIdentifierRequest {
        parent: "realms/default".into(),
        identifier: email(value),
        consistency: None,
    };
    let found = cluster.identifiers(1).check_identifier(request).await;
    found.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identifier_moves_in_one_step() {
    let cluster = start_with_accounts(&["ann", "bob"]).await;
    let moved = |from: &str| {
        Change::Move(v1::IdentifierMove {
            identifier: email("BOB@example.com"),
            from_account: account_name(from),
        })
    };
    let ann = change_identifier(&cluster, "ann", moved("bob")).await.unwrap();
    let values: Vec<&str> = ann.identifiers.iter().map(|one| one.value.as_str()).collect();
    assert_eq!(
        (ann.revision, &values[..]),
        (2, &["ann@example.com", "bob@example.com"][..])
    );
    let found = cluster
        .accounts(2)
        .lookup_account(lookup("bob@example.com"))
        .await;
    assert_eq!(found.unwrap().into_inner().account, Some(ann));
    for id in ["ann", "bob"] {
        let kinds: Vec<_> = history(&cluster, id)
            .await
            .into_iter()
            .map(|(kind, _)| kind)
            .collect();
        assert_eq!(
            kinds,
            [ChangeKind::IdentifiersChanged, ChangeKind::Created],
            "{id}"
        );
    }

    let again = change_identifier(&cluster, "ann", moved("bob"))
        .await
        .unwrap_err();
    assert_eq!(
        (again.code(), reason(&again).as_str()),
        (Code::NotFound, "IDENTIFIER_NOT_FOUND")
    );
    assert!(again.message().contains("the other account"), "{again:?}");
    let itself = change_identifier(&cluster, "ann", moved("ann"))
        .await
        .unwrap_err();
    assert_eq!(reason(&itself), "INVALID_FIELD");
}

#[tokio::test(start_paused = true)]
async fn a_released_identifier_is_free_at_once() {
    let cluster = start_with_accounts(&["ann", "bob"]).await;
    let taken = check_identifier(&cluster, "ANN@example.com").await;
    assert_eq!((taken.availability(), taken.name), (Taken, account_name("ann")));
    let remove = Change::Remove(email("ann@example.com").unwrap());
    change_identifier(&cluster, "ann", remove).await.unwrap();
    let resting = check_identifier(&cluster, "ann@example.com").await;
    assert_eq!(
        (resting.availability(), resting.name),
        (Quarantined, account_name("ann"))
    );
    assert!(resting.quarantine_end_time.is_some());

    let release = |reason: &str| v1::ReleaseIdentifierRequest {
        name: account_name("ann"),
        identifier: email("ann@example.com"),
        request_id: request_id(),
        context: Some(v1::RequestContext {
            reason: reason.into(),
            ..v1::RequestContext::default()
        }),
    };
    let mut identifiers = cluster.identifiers(cluster.follower());
    let unexplained = identifiers.release_identifier(release("")).await.unwrap_err();
    assert!(
        unexplained.message().contains("context.reason"),
        "{unexplained:?}"
    );
    let request = release("ticket 7");
    for _ in 0..2 {
        let released = identifiers.release_identifier(request.clone()).await;
        assert_eq!(released.unwrap().into_inner().revision, 3);
    }
    assert_eq!(
        check_identifier(&cluster, "ann@example.com").await.availability(),
        Free
    );
    let entry = (ChangeKind::IdentifierReleased, "ticket 7".to_owned());
    assert_eq!(history(&cluster, "ann").await[0], entry);

    let add = v1::Identifier {
        kind: v1::IdentifierKind::Email.into(),
        value: "ann@example.com".into(),
        ..v1::Identifier::default()
    };
    change_identifier(&cluster, "bob", Change::Add(add))
        .await
        .unwrap();
    let late = identifiers
        .release_identifier(release("ticket 7"))
        .await
        .unwrap_err();
    assert_eq!(reason(&late), "IDENTIFIER_NOT_FOUND");
}

/// Three requests redeem the same code at once, and one of them succeeds. A retry of the creation
/// returns the same code on any node.
#[tokio::test(flavor = "multi_thread")]
async fn a_code_verifies_an_identifier_once() {
    let cluster = start_with_accounts(&["ann"]).await;
    let request = v1::CreateVerificationCodeRequest {
        name: account_name("ann"),
        identifier: email("Ann@example.com"),
        method: "email_link".into(),
        ttl: None,
        request_id: request_id(),
        context: None,
        ..Default::default()
    };
    let mut created = Vec::new();
    for node in 1..=3 {
        let mut identifiers = cluster.identifiers(node);
        let response = identifiers.create_verification_code(request.clone()).await;
        let response = response.unwrap().into_inner();
        assert!(response.expire_time.is_some());
        created.push((response.code, response.revision));
    }
    assert!(
        created.iter().all(|one| *one == created[0] && one.1 == 2),
        "{created:?}"
    );
    let redeem = |code: &str| v1::RedeemVerificationCodeRequest {
        name: account_name("ann"),
        code: code.into(),
        request_id: request_id(),
        context: None,
        ..Default::default()
    };
    let redemptions = (1..=3).map(|node| {
        let mut identifiers = cluster.identifiers(node);
        let request = redeem(&created[0].0);
        async move { identifiers.redeem_verification_code(request).await }
    });
    let (done, refused): (Vec<_>, Vec<_>) = join_all(redemptions).await.into_iter().partition(Result::is_ok);
    assert_eq!((done.len(), refused.len()), (1, 2));
    for refusal in refused {
        assert_eq!(reason(&refusal.unwrap_err()), "VERIFICATION_CODE_USED");
    }
    let found = cluster
        .accounts(2)
        .lookup_account(lookup("ann@example.com"))
        .await;
    let matched = found.unwrap().into_inner().matched_identifier.unwrap();
    assert_eq!(matched.verification.unwrap().method, "email_link");
    let unknown = cluster
        .identifiers(1)
        .redeem_verification_code(redeem("guess"))
        .await;
    assert_eq!(reason(&unknown.unwrap_err()), "VERIFICATION_CODE_NOT_FOUND");
    let kinds: Vec<_> = history(&cluster, "ann")
        .await
        .into_iter()
        .map(|(kind, _)| kind)
        .collect();
    let expected = [
        ChangeKind::IdentifiersChanged,
        ChangeKind::VerificationRequested,
        ChangeKind::Created,
    ];
    assert_eq!(kinds, expected);
}

/// A verified address displaces an unverified one, unless `displace_unverified` is off.
#[tokio::test(start_paused = true)]
async fn a_verified_identifier_displaces_an_unverified_one() {
    let cluster = start_with_accounts(&["ann", "bob"]).await;
    let verified = Change::Add(v1::Identifier {
        kind: v1::IdentifierKind::Email.into(),
        value: "bob@example.com".into(),
        verification: Some(v1::Verification {
            state: v1::VerificationState::Verified.into(),
            method: "email_link".into(),
            verify_time: None,
        }),
        ..v1::Identifier::default()
    });
    update_realm(&cluster, "displace_unverified", v1::RealmConfig::default()).await;
    let taken = change_identifier(&cluster, "ann", verified.clone())
        .await
        .unwrap_err();
    assert_eq!(reason(&taken), "IDENTIFIER_UNAVAILABLE");

    let config = v1::RealmConfig {
        displace_unverified: true,
        ..v1::RealmConfig::default()
    };
    update_realm(&cluster, "displace_unverified", config).await;

    let ann = change_identifier(&cluster, "ann", verified).await.unwrap();
    assert_eq!(ann.identifiers.len(), 2);
    let entry = (ChangeKind::IdentifierDisplaced, String::new());
    assert_eq!(history(&cluster, "bob").await[0], entry);
}
