//! The registered consumers of changes: AcknowledgeChanges, ListConsumers and DeleteConsumer.
//!
//! A consumer's position is stored as a stamp, because the entry of a purge in the ledger has the
//! stamp of its change. Unlike a cursor, a stamp also keeps its meaning in a restored cluster.

use std::sync::Arc;

use holdfast_accounts::SAFEGUARDS_LEVEL;
use holdfast_markers::planted;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::change::ChangeLog;
use holdfast_storage::schema::consumer::{self, Consumer};
use holdfast_storage::schema::realm;
use holdfast_types::{Delivered, FieldViolation, Millis, Rejection, Stamp, StreamPosition};
use holdfast_wire::convert::{privacy as messages, time};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::calls::Calls;
use crate::calls::call::Call;
use crate::calls::leader_reads::Read;
use crate::calls::router::Mutation;
use crate::shard::rows::fresh_rows;
use crate::shard::{SHARD, realms, rules};
use crate::write::change::{Basis, Decision};

/// The most consumers of a realm. A receipt names all of them.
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

/// The stamp up to which a stream at this position has had all changes. 0: that is not known.
fn stamp_before(view: &dyn View, position: &StreamPosition) -> Result<u64, EngineError> {
    let log = ChangeLog::open(view, SHARD, position.index)?;
    let has_begun = match position.accounts {
        Delivered::Since(time) => time <= log.state.stamp.millis(),
        ref delivered => *delivered == Delivered::All,
    };
    if !has_begun || position.index < log.state.change_floor {
        return Ok(0);
    }
    let next = log
        .changes_from(position.index, position.sequence)
        .next()
        .transpose()?;
    let next = next.filter(|_| !planted!("sent-counts-as-acknowledged"));
    Ok(next.map_or(log.state.stamp.0, |next| next.event.stamp.0 - 1))
}

impl Mutation for v1::AcknowledgeChangesRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let ((name, cursor), shard) = (messages::acknowledge_changes(&self)?, &calls.shard);
        let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
        let changed = calls
            .writer
            .change("the consumer", Basis::Acknowledged(call.deadline), |view| {
                let found = realms::by_name(shard, view, &name)?;
                let number = found.value.number;
                let mut row = consumer::read(&**view, number, &self.consumer).map_err(unreadable)?;
                let before = row.stamp.map(|_| row.value.clone());
                if before.is_none() {
                    require_room(consumer::all(&**view, number).map_err(unreadable)?.len())?;
                    // Receipts compare it with the times of purges.
                    row.value.create_time_ms = shard.group.state().stamp.millis().0;
                }
                if let Some(cursor) = &cursor {
                    if (cursor.cluster, cursor.realm) != (shard.node.token_cluster(), number) {
                        let violation = FieldViolation::new("cursor", "is of another cluster or realm");
                        return Err(Rejection::Invalid(vec![violation]).into());
                    }
                    require_owner(calls, call, &row.value)?;
                    let stamp = stamp_before(&**view, &cursor.position).map_err(unreadable)?;
                    row.value.acknowledged_stamp = row.value.acknowledged_stamp.max(stamp);
                    call.caller.as_str().clone_into(&mut row.value.caller);
                }
                if before.as_ref() == Some(&row.value) {
                    return Ok(Decision::keep((number, row.value)));
                }
                let mut mutation = row.mutation();
                mutation.guards.push(realm::guard(&found));
                Ok(Decision::write(mutation, (number, row.value)).needing(SAFEGUARDS_LEVEL, call.deadline))
            });
        let changed = changed.await?;
        Ok(v1::AcknowledgeChangesResponse {
            consistency_token: shard.token(changed.value.0, changed.index),
            consumer: Some(to_message(self.consumer, changed.value.1)),
        })
    }
}

fn require_room(consumers: usize) -> Result<(), Problem> {
    if consumers < CONSUMERS_MAX {
        return Ok(());
    }
    let why = format!("a realm has at most {CONSUMERS_MAX} consumers; delete those that no longer run");
    let problem = Problem::new(Reason::LimitExceeded, why.clone()).violation("consumer", why);
    Err(problem
        .fact("what", "consumers")
        .fact("limit", CONSUMERS_MAX)
        .fact("actual", consumers + 1))
}

/// A receipt must not rest on what one pipeline says about another.
fn require_owner(calls: &Calls, call: &Call, consumer: &Consumer) -> Result<(), Failure> {
    let (caller, owner) = (call.caller.as_str(), &consumer.caller);
    if owner.is_empty() || owner == caller || rules::enforced(&calls.shard)?.is_none() {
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
        let (realm, freshness) = messages::about_realm(&self.parent, self.consistency)?;
        let fresh = fresh_rows(&calls.shard, &realm, &freshness, call.deadline).await?;
        let all = fresh
            .read(|rows| consumer::all(rows.stored(), rows.realm().number))
            .await?;
        Ok(v1::ListConsumersResponse {
            consumers: all.into_iter().map(|(id, one)| to_message(id, one)).collect(),
            consistency_token: fresh.token(),
        })
    }
}

impl Mutation for v1::DeleteConsumerRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (name, shard) = (messages::delete_consumer(&self)?, &calls.shard);
        let changed = calls
            .writer
            .change("the consumer", Basis::Acknowledged(call.deadline), |view| {
                let number = realms::by_name(shard, view, &name)?.value.number;
                let row = consumer::read(&**view, number, &self.consumer)
                    .map_err(|error| shard.stop_on_unreadable_row(&error))?;
                Ok(row
                    .stamp
                    .map_or(Decision::keep(number), |_| Decision::write(row.removal(), number)))
            });
        let changed = changed.await?;
        Ok(v1::DeleteConsumerResponse {
            existed: changed.is_written,
            consistency_token: shard.token(changed.value, changed.index),
        })
    }
}
