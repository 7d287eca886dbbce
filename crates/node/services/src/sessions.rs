//! The methods that rotate and end sessions. EndSessions and EndRealmSessions each write one row,
//! however many sessions there are. EndSession looks for its session first.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_accounts::{self as accounts, Found, ItemAction, ItemKey, Operation, SessionAction, View as _};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random_source_failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_calls::session_scans::{self, APPLIED};
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::realms;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::schema;
use holdfast_types::{Item, ItemPlace, RealmId, Rejection, SessionStampScope};
use holdfast_wire::convert::mutations::{TargetAccount, WriteRequest};
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::convert::{accounts as messages, items, lifecycle, realm_life, time, transactions};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use super::Service;

/// Maximum number of times that EndSession scans for its session while that keeps getting new keys.
/// One scan is enough once the upgrade is final.
const SESSION_SCANS_MAX: u32 = 16;

impl ExecuteOnLeader<Service> for v1::RotateSessionRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (new_key, has_mask) = (self.new_key.clone(), self.read_mask.is_some());
        let request = transactions::rotate_session(self)?;
        let step = request.operation.transaction().and_then(|all| all.steps.first());
        let place = ItemPlace::new(step.map_or("", |step| &step.place.collection), new_key);
        let mask = has_mask.then(|| request.mask.clone());
        let (realm, done) = execute(calls, request, call, permit).await?;
        let key = ItemKey::new(&done.account.id, &place);
        let read = Box::pin(read_rotated_session(calls, call, (&realm, &key), mask.as_ref())).await;
        Ok(v1::RotateSessionResponse {
            account_id: done.account.id.to_string(),
            etag: done.items.revision.to_string(),
            expire_time: done.items.expire_time.map(time::timestamp),
            consistency_token: calls.shard.token(done.realm, done.index),
            ..read.map_err(|failure| failure.after("the session has its new key"))?
        })
    }
}

/// The fields of the response that a check of the session would return.
async fn read_rotated_session(
    calls: &Calls,
    call: &Call,
    (realm, key): (&RealmId, &ItemKey),
    mask: Option<&ReadMask>,
) -> Result<v1::RotateSessionResponse, Failure> {
    let fresh = fresh_rows(&calls.shard, realm, &APPLIED, call.deadline)
        .await?
        .with_read_mask(mask);
    let clock = fresh.expiry_clock()?;
    let read = fresh.read(|rows| {
        let account = match mask {
            Some(_) => rows.account(&key.account)?,
            None => rows.account_header(&key.account)?,
        };
        Ok((
            accounts::find_item(rows, rows.realm(), key, clock)?,
            account.map(|row| row.value),
        ))
    });
    let (item, account) = read.await?;
    let item = match item {
        Found::In(_, item) => item,
        Found::Refused(_) => None,
        Found::Moving => return Err(Rejection::ItemsMoving.into()),
    };
    let name = items::item_name(realm, &key.account, &key.place);
    let state = account.as_ref().map(|account| messages::state(account.state()));
    // A late retry must not show the account to a holder whose session has ended.
    let account = account.filter(|_| item.is_some());
    Ok(v1::RotateSessionResponse {
        item: item.map(|item| fresh.item_message(name, &key.place, item)),
        account_state: state.unwrap_or_default().into(),
        account: mask
            .zip(account)
            .map(|(mask, account)| mask.apply(messages::to_message(realm, account))),
        ..v1::RotateSessionResponse::default()
    })
}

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
    let ItemAction::Session(SessionAction::End { id: Some(id), key }) = &mut step.action else {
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
    let Found::In(account, _) = found.await? else {
        return Ok(());
    };
    let id = *id;
    let search = move |found: &mut Option<String>, place: ItemPlace, item: &Item| {
        if item.session.is_none_or(|session| session.id != id) {
            return ControlFlow::Continue(());
        }
        *found = Some(place.key);
        ControlFlow::Break(())
    };
    *key = session_scans::scan(
        (calls, call),
        &fresh,
        &ItemKey::new(&account, &step.place),
        None,
        search,
    )
    .await?;
    Ok(())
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
            let mut mutation =
                schema::realm::end_sessions(&realm, schema::realm::next_code_generation(&realm))
                    .map_err(random_source_failure)?;
            let (cause, caller) = (holdfast_accounts::SessionEndCause::Request, Some(&call.caller));
            mutation.events =
                schema::change::encode_realm_sessions_ended(&realm.value, cause, &request.actor, caller);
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
