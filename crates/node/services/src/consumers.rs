//! The registered consumers of changes: AcknowledgeChanges, ListConsumers and DeleteConsumer.
//!
//! A consumer's position is stored as a log timestamp (`Stamp`), so that it can be compared with
//! the times of the purges in the erasure ledger. Unlike a cursor, a timestamp also keeps its
//! meaning in a restored cluster.

mod proof;

use std::sync::Arc;

use holdfast_backup::time_text;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::purged::LiveOrPurgedRealm;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_node_shard::{Shard, rules};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::consumer::{self, Consumer};
use holdfast_storage::schema::realm;
use holdfast_types::{FieldViolation, Millis, RealmNumber, Rejection, Role, Stamp};
use holdfast_wire::convert::cursor::Cursor;
use holdfast_wire::convert::{privacy as messages, time};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::Service;
use crate::leader_reads::Read;

/// Maximum number of registered change consumers per realm. An erasure receipt lists all of them.
const CONSUMERS_MAX: usize = 100;

fn to_message(id: String, consumer: Consumer) -> v1::Consumer {
    let acknowledged = Some(Stamp(consumer.acknowledged_stamp)).filter(|stamp| stamp.0 > 0);
    v1::Consumer {
        id,
        create_time: Some(time::timestamp(Millis(consumer.create_time_ms))),
        acknowledged_time: acknowledged.map(|stamp| time::timestamp(stamp.millis())),
        caller: consumer.caller,
    }
}

impl ExecuteOnLeader<Service> for v1::AcknowledgeChangesRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let ((name, cursor), shard) = (messages::acknowledge_changes(&self)?, &calls.shard);
        let decide = |view: &Arc<dyn View>| {
            let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
            let meant = (&name, cursor.as_ref().map(|cursor| cursor.realm));
            let known = LiveOrPurgedRealm::find(shard, view, meant, (&call.caller, &[Role::Pipeline]))?;
            let (number, mut missed) = (known.number(), None);
            let mut row = consumer::read(&**view, number, &self.consumer).map_err(unreadable)?;
            let before = row.stamp.map(|_| row.value.clone());
            if before.is_none() {
                known.require_in_use()?;
                check_consumer_limit(consumer::all(&**view, number).map_err(unreadable)?.len())?;
                // Use the log's clock, because erasure receipts compare this registration time with
                // the times of purges.
                row.value.create_time_ms = shard.group.state().stamp.millis().0;
            }
            if let Some(cursor) = &cursor {
                check_cursor_origin(shard, number, cursor)?;
                require_owner(calls, call, &row.value)?;
                let proven = proof::confirmed_purge_progress(&**view, &known, &row.value, cursor)
                    .map_err(unreadable)?;
                row.value.acknowledged_stamp = row.value.acknowledged_stamp.max(proven.through.0);
                missed = proven.missed;
                call.caller.as_str().clone_into(&mut row.value.caller);
            }
            if before.as_ref() == Some(&row.value) {
                return Ok(WriteDecision::keep((number, row.value, missed)));
            }
            let mut mutation = row.mutation();
            if let LiveOrPurgedRealm::Present(found) = &known {
                mutation.guards.push(realm::guard(found));
            }
            Ok(WriteDecision::write(mutation, (number, row.value, missed)))
        };
        let changed = calls
            .writer
            .change("the consumer", ReadFreshness::Acknowledged(call.deadline), decide)
            .await?;
        let (number, consumer, missed) = changed.value;
        let gap = missed.map(|missed| describe_missed_purge(&self.consumer, &missed));
        // The operator must learn of the gap too, even if the consumer ignores it.
        if let Some(why) = gap.as_ref().filter(|_| changed.is_written) {
            tracing::warn!(realm = %name, why, "a consumer has missed a purge");
        }
        Ok(v1::AcknowledgeChangesResponse {
            consistency_token: shard.token(number, changed.index),
            consumer: Some(to_message(self.consumer, consumer)),
            gap: gap.unwrap_or_default(),
        })
    }
}

fn describe_missed_purge(consumer: &str, missed: &proof::MissedPurge) -> String {
    let proof::MissedPurge::Purge(purge) = missed else {
        return format!(
            "the realm was purged before this cluster was restored, so the consumer {consumer} may have accounts that \
             the cluster does not know. Empty its copy, and run `holdfast consumer remove {consumer}`"
        );
    };
    format!(
        "the consumer {consumer} was not sent the purge, merge or undoing of a merge of {}, so receipts name it as \
         pending from then on. Follow all of these from that time, or begin with a snapshot that includes the accounts \
         in every state. If its copy was emptied since, run `holdfast consumer remove {consumer}`",
        time_text(purge.millis())
    )
}

fn check_cursor_origin(shard: &Shard, realm: RealmNumber, cursor: &Cursor) -> Result<(), Rejection> {
    let wrong = if (cursor.cluster, cursor.realm) != (shard.node.cluster_id_prefix(), realm) {
        "is of another cluster or realm"
    } else if cursor.position.index > shard.group.applied_index() + 1 {
        "is ahead of this cluster, which was restored from an older copy; begin with a snapshot"
    } else {
        return Ok(());
    };
    Err(Rejection::Invalid(vec![FieldViolation::new("cursor", wrong)]))
}

fn check_consumer_limit(consumers: usize) -> Result<(), Problem> {
    if consumers < CONSUMERS_MAX {
        return Ok(());
    }
    let why = format!("a realm has at most {CONSUMERS_MAX} consumers; delete those that no longer run");
    let problem = Problem::over_limit("consumer", why);
    Err(problem
        .fact("what", "consumers")
        .fact("limit", CONSUMERS_MAX)
        .fact("actual", consumers + 1))
}

/// Refuses a caller that does not own the consumer. Erasure receipts rely on acknowledgements, so
/// one caller must not acknowledge for another.
fn require_owner(calls: &Calls, call: &Call, consumer: &Consumer) -> Result<(), Failure> {
    let (caller, owner) = (call.caller.as_str(), &consumer.caller);
    if owner.is_empty() || owner == caller || rules::enforced_rules(&calls.shard)?.is_none() {
        return Ok(());
    }
    let why = format!(
        "{owner:?} acknowledges for this consumer, not {caller:?}; choose another name, or have an operator delete it"
    );
    Err(Problem::new(Reason::RoleMissing, why)
        .fact("caller", caller)
        .into())
}

impl Read for v1::ListConsumersRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let (realm, freshness) = messages::parse_realm_read(&self.parent, self.consistency)?;
        let shard = &calls.shard;
        let fresh = fresh_view(shard, &freshness, call.deadline).await?;
        let roles = [Role::Support, Role::Pipeline];
        let number =
            LiveOrPurgedRealm::find(shard, &fresh.view, (&realm, None), (&call.caller, &roles))?.number();
        let all =
            consumer::all(&*fresh.view, number).map_err(|error| shard.stop_on_unreadable_row(&error))?;
        Ok(v1::ListConsumersResponse {
            consumers: all.into_iter().map(|(id, one)| to_message(id, one)).collect(),
            consistency_token: shard.token(number, fresh.index),
        })
    }
}

impl ExecuteOnLeader<Service> for v1::DeleteConsumerRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (name, shard) = (messages::delete_consumer(&self)?, &calls.shard);
        let changed = calls.writer.change(
            "the consumer",
            ReadFreshness::Acknowledged(call.deadline),
            |view| {
                let number =
                    LiveOrPurgedRealm::find(shard, view, (&name, None), (&call.caller, &[]))?.number();
                let row = consumer::read(&**view, number, &self.consumer)
                    .map_err(|error| shard.stop_on_unreadable_row(&error))?;
                Ok(row.stamp.map_or(WriteDecision::keep(number), |_| {
                    WriteDecision::write(row.removal(), number)
                }))
            },
        );
        let changed = changed.await?;
        Ok(v1::DeleteConsumerResponse {
            existed: changed.is_written,
            consistency_token: shard.token(changed.value, changed.index),
        })
    }
}
