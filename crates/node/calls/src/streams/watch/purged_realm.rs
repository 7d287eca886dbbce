//! The end of a stream whose realm is purged.
//!
//! The stream stops reading the change log, and delivers a purge for each account that the realm
//! had. So every consumer empties its copy with its existing code for single purges. That also
//! works for a consumer that was offline for longer than changes are kept.

use std::sync::Arc;
use std::time::Duration;

use crate::call::Call;
use holdfast_accounts::ChangeKind;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::purged::LiveOrPurgedRealm;
use holdfast_node_shard::{SHARD, Shard, reads};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::consumer;
use holdfast_storage::schema::purged_realm::{FormerAccount, PurgedRealm};
use holdfast_types::{
    Account, AccountId, Deletion, Millis, RealmId, SnapshotDelivery, Stamp, StreamPosition,
};
use holdfast_wire::convert::cursor::Cursor;
use holdfast_wire::convert::{accounts, changes, time};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;

use super::subscription::Subscription;
use crate::streams::Streams;
use crate::streams::outbox::Outbox;

/// The most purges in one message.
const PURGES_PER_MESSAGE_MAX: usize = 256;
/// The pause after a message without changes.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Sends the purges after this position. The stream then ends with an error, so that clients do not
/// resume it.
pub(super) async fn send_purges(
    streams: &Streams,
    subscription: &Subscription,
    mut position: StreamPosition,
    call: &Call,
    outbox: &Outbox<v1::WatchAccountsResponse>,
) -> Result<(), Failure> {
    let shard = &streams.shard;
    let LiveOrPurgedRealm::Purged(realm) = subscription.realm(shard, call)? else {
        return Err(Failure::new(
            Reason::RealmNotFound,
            "the realm was purged, and a new one has its name",
        ));
    };
    let kinds = &subscription.filter.kinds;
    if !kinds.is_empty() && !kinds.contains(&ChangeKind::Purged) {
        return Err(realm_purged_error(
            &realm,
            "this stream has no purges, so empty its copy yourself",
        ));
    }
    let realm = Arc::new(realm);
    while !call.deadline.has_passed() {
        let (view, purged) = (shard.group.view(), realm.clone());
        let read =
            move |position: &mut StreamPosition| next_accounts(&*view, &purged, &mut position.accounts);
        let (reached, found) = streams.node.budget.run(Priority::Low, position, read).await;
        position = reached;
        let found = found.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        let is_idle = found.is_empty();
        let cursor = Cursor {
            cluster: shard.node.cluster_id_prefix(),
            realm: realm.number,
            shard: SHARD,
            purges_after: Stamp(0),
            position: position.clone(),
        };
        let purges = found
            .into_iter()
            .map(|(id, former)| purge_change_message(&realm.id, id, former, subscription.include_accounts));
        let message = v1::WatchAccountsResponse {
            changes: purges.collect(),
            cursor: cursor.encode(&subscription.filter),
            complete_time: position
                .accounts
                .is_complete()
                .then(|| time::timestamp(realm.stamp.millis())),
            from_leader: shard.leadership().is_me,
            cluster_id: shard.node.cluster_id().to_string(),
        };
        reads::wait_confirmed(shard, call.deadline).await?;
        outbox.send(message).await?;
        if is_idle {
            tokio::time::sleep(IDLE_PAUSE).await;
            super::require_recent_quorum(shard)?;
            if position.accounts.is_complete() && !needs_consumer_ack(shard, &realm, &subscription.consumer)?
            {
                outbox.wait_until_read().await?;
                return Err(realm_purged_error(
                    &realm,
                    "this stream has delivered the purges of all its accounts",
                ));
            }
        }
    }
    Err(Problem::deadline(OutcomeView::NotApplied).into())
}

/// Reads the next accounts of a purged realm, or none until the leader has stored the complete list
/// of its accounts.
fn next_accounts(
    view: &dyn View,
    realm: &PurgedRealm,
    delivered: &mut SnapshotDelivery,
) -> Result<Vec<(AccountId, FormerAccount)>, EngineError> {
    let found = match delivered {
        SnapshotDelivery::Through(last) if realm.is_complete(view)? => {
            realm.accounts_after(view, last.as_ref(), PURGES_PER_MESSAGE_MAX)?
        }
        _ => return Ok(Vec::new()),
    };
    let last = found.get(PURGES_PER_MESSAGE_MAX - 1);
    *delivered = last.map_or(SnapshotDelivery::All, |(id, _)| {
        SnapshotDelivery::Through(Some(id.clone()))
    });
    Ok(found)
}

/// Whether the realm's erasure receipt still needs this consumer's acknowledgement. The stream then
/// stays open, because an error might stop the consumer before it acknowledges.
fn needs_consumer_ack(shard: &Shard, realm: &PurgedRealm, name: &str) -> Result<bool, Failure> {
    let all = shard.read_applied(|view| consumer::all(view, realm.number))?;
    Ok(all
        .iter()
        .any(|(id, one)| id == name && one.acknowledged_stamp < realm.stamp.0))
}

fn realm_purged_error(realm: &PurgedRealm, result: &str) -> Failure {
    let why = format!("the realm {} was purged; {result}", realm.id);
    Problem::new(Reason::RealmDeleted, why)
        .fact("purge_time_ms", realm.stamp.millis().0)
        .into()
}

fn purge_change_message(
    realm: &RealmId,
    id: AccountId,
    former: FormerAccount,
    with_account: bool,
) -> v1::AccountChange {
    let time = Millis(former.purge_time_ms);
    let tombstone = Account {
        deletion: Some(Deletion {
            request_time: time,
            purge_time: time,
            purged: true,
        }),
        ..Account::without_data(id, former.revision, Millis(former.create_time_ms), time)
    };
    let change = changes::snapshot_to_message(realm, &tombstone);
    v1::AccountChange {
        kind: v1::ChangeKind::Purged.into(),
        fields: vec!["deletion".into()],
        caller: "holdfast".into(),
        context: Some(v1::RequestContext {
            reason: "the realm was purged".into(),
            ..Default::default()
        }),
        account: with_account.then(|| accounts::to_message(realm, tombstone)),
        ..change
    }
}
