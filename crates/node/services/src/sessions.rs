//! The methods that end sessions. EndSessions and EndRealmSessions each write one row, however many
//! sessions there are. EndSession looks for its session first.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_accounts::{self as accounts, Found, ItemAction, ItemKey, Operation, SessionAction};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random_source_failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::realms;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{Realm, SessionStampScope};
use holdfast_wire::convert::mutations::{TargetAccount, WriteRequest};
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::convert::{lifecycle, realm_life, transactions};
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use holdfast_wire::v1;

use super::Service;

/// Maximum number of times that EndSession scans for its session while the account's sessions keep
/// changing.
const SESSION_SCANS_MAX: u32 = 16;

impl ExecuteOnLeader<Service> for v1::EndSessionRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (mut request, mut scans) = (transactions::end_session(self)?, 0);
        let (_, done) = loop {
            Box::pin(find_session(calls, call, &mut request)).await?;
            scans += 1;
            match execute(calls, request.clone(), call, permit.clone()).await {
                Err(failure) if failure.reason() == Reason::Contention && scans < SESSION_SCANS_MAX => {}
                ended => break ended?,
            }
        };
        Ok(v1::EndSessionResponse {
            ended: done.items.number > 0,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

/// Finds the session's current key, and adds it to an EndSession request. An invalid request is
/// left unchanged, so that evaluation reports the error.
async fn find_session(calls: &Calls, call: &Call, request: &mut WriteRequest) -> Result<(), Failure> {
    let (TargetAccount::Named(account), Operation::Transact(transaction)) =
        (&request.account, &mut request.operation)
    else {
        return Ok(());
    };
    let (shard, step) = (&calls.shard, &mut transaction.steps[0]);
    let ItemAction::Session(SessionAction::End {
        id: Some(id),
        key,
        revision,
    }) = &mut step.action
    else {
        return Ok(());
    };
    let fresh = fresh_rows(shard, &request.realm, &Freshness::default(), call.deadline).await?;
    if !fresh.realm().config.is_session_collection(&step.place.collection) {
        return Ok(());
    }
    collections::require(
        shard,
        &call.caller,
        fresh.realm(),
        &step.place.collection,
        CollectionAccess::Write,
    )?;
    let found = fresh.read(|rows| accounts::find_inventory(rows, rows.realm(), account));
    let Found::In(account, inventory) = found.await? else {
        return Ok(());
    };
    let (mut state, mut after) = ((fresh.view.clone(), Box::new(fresh.realm().clone())), None);
    while !call.deadline.has_passed() {
        let (ring, collection, id) = (shard.keys.ring.clone(), ItemKey::new(&account, &step.place), *id);
        let search = move |(view, realm): &mut (Arc<dyn View>, Box<Realm>)| {
            schema::item::find_session(&**view, (&ring, realm), (&collection, id), after)
        };
        let searched;
        (state, searched) = shard.node.budget.run(Priority::Normal, state, search).await;
        match searched.map_err(|error| shard.stop_on_unreadable_row(&error))? {
            ControlFlow::Continue(position) => after = Some(position),
            ControlFlow::Break(found) => {
                (*key, *revision) = (found, inventory.revision);
                return Ok(());
            }
        }
    }
    Err(Problem::deadline(OutcomeView::NotApplied).into())
}

impl ExecuteOnLeader<Service> for v1::EndSessionsRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (_, done) = execute(calls, lifecycle::end_sessions(self)?, call, permit).await?;
        let view = calls.shard.group.view_at();
        let (view, _) = view.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
        let realm = realms::by_number(&calls.shard, &view, done.realm)?;
        let reach = SessionStampScope::of_account(&realm.value.config);
        Ok(v1::EndSessionsResponse {
            reach: Some(lifecycle::session_reach_to_message(reach)),
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

impl ExecuteOnLeader<Service> for v1::EndRealmSessionsRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (request, basis) = (
            realm_life::end_realm_sessions(self)?,
            ReadFreshness::Acknowledged(call.deadline),
        );
        let changed = calls.writer.change("the realm's sessions", basis, |view| {
            let realm = realms::by_name(&calls.shard, view, &request.realm)?;
            let mutation = schema::realm::end_sessions(&realm, realm.value.code_generation)
                .map_err(random_source_failure)?;
            let ended = (
                realm.value.number,
                SessionStampScope::of_realm(&realm.value.config),
            );
            Ok(WriteDecision::write(mutation, ended))
        });
        let (changed, actor) = (changed.await?, &request.actor);
        tracing::info!(realm = %request.realm, actor = actor.actor, reason = actor.reason, "all sessions were ended");
        let (number, reach) = changed.value;
        Ok(v1::EndRealmSessionsResponse {
            reach: Some(lifecycle::session_reach_to_message(reach)),
            consistency_token: calls.shard.token(number, changed.index),
        })
    }
}
