//! ListRealms, CreateRealm, DeleteRealm and UndeleteRealm. Only operators of the whole cluster may
//! call them. The leader purges a deleted realm later, in a background task.

use std::sync::Arc;

use holdfast_accounts::{Versioned, check_config};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random_source_failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_node_shard::{Shard, realms, rules};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{Deletion, Erasure, Realm, RealmId, Rejection, SearchIndexes};
use holdfast_wire::convert::realm_life::{self, RealmChange};
use holdfast_wire::convert::realms::{self as messages, RuleUpdates};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use prost::Message;

use super::Service;
use super::account::RESPONSE_BYTES_MAX;
use super::realm::realm_with_usage;
use crate::leader_reads::Read;

/// The most realms that a cluster may have. Some background tasks read all of them every second.
const REALMS_MAX: usize = 1_000;

/// A realm after a change, and the mutation that stores it.
type RealmUpdate = (Realm, holdfast_machine::Mutation);

fn all_realms(shard: &Shard, view: &dyn View) -> Result<Vec<Realm>, Failure> {
    let all: Result<_, EngineError> = schema::realm::all(view).map(|realm| Ok(realm?.value)).collect();
    all.map_err(|error| shard.stop_on_unreadable_row(&error))
}

impl Read for v1::ListRealmsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let (list, shard) = (realm_life::list_realms(self)?, &calls.shard);
        let fresh = fresh_view(shard, &list.freshness, call.deadline).await?;
        let mut rest = all_realms(shard, &*fresh.view)?;
        rest.retain(|realm| realm.id.as_str().as_bytes() > &list.after[..]);
        rest.sort_by(|one, other| one.id.cmp(&other.id));
        let mut answer = v1::ListRealmsResponse {
            consistency_token: shard.token(realms::DEFAULT, fresh.index),
            ..Default::default()
        };
        let mut bytes = 0;
        for (count, realm) in (1..).zip(&rest) {
            let message = realm_with_usage(shard, &*fresh.view, realm)?;
            bytes += message.encoded_len();
            answer.realms.push(message);
            // A realm with the largest allowed set of rules takes about a MiB.
            if (count >= list.page_size || bytes >= RESPONSE_BYTES_MAX / 2) && count < rest.len() {
                answer.next_page_token = realm_life::token_after(&realm.id);
                break;
            }
        }
        Ok(answer)
    }
}

macro_rules! realm_mutations {
    ($($request:ident => $convert:ident, $decide:ident, $verb:literal;)*) => {
        $(
            impl ExecuteOnLeader<Service> for v1::$request {
                async fn run(self, calls: &Calls, call: &Call, _: Option<Arc<Permit>>) -> Result<Self::Response, Failure> {
                    let (realm, index) = change_realm(calls, call, realm_life::$convert(self)?, $decide, $verb).await?;
                    Ok(Self::Response {
                        consistency_token: calls.shard.token(realm.number, index),
                        realm: Some(messages::to_message(&realm)),
                    })
                }
            }
        )*
    };
}

realm_mutations! {
    CreateRealmRequest => create_realm, evaluate_realm_creation, "created";
    DeleteRealmRequest => delete_realm, evaluate_realm_deletion, "deleted";
    UndeleteRealmRequest => undelete_realm, evaluate_realm_undeletion, "undeleted";
}

/// Executes a change of a realm. Returns the realm after it, and the log index of that state.
async fn change_realm<T: Sync>(
    calls: &Calls,
    call: &Call,
    request: RealmChange<T>,
    decide: impl Fn(&Shard, &Arc<dyn View>, &RealmChange<T>) -> Result<RealmUpdate, Failure> + Sync,
    verb: &str,
) -> Result<(Realm, u64), Failure> {
    let changed = calls
        .writer
        .change("the realms", ReadFreshness::Acknowledged(call.deadline), |view| {
            rules::require(&calls.shard, &call.caller, None, &[])?;
            let (realm, mutation) = decide(&calls.shard, view, &request)?;
            Ok(match request.validate_only || mutation.writes.is_empty() {
                true => WriteDecision::keep(realm),
                false => WriteDecision::write(mutation, realm),
            })
        });
    let changed = changed.await?;
    if changed.is_written {
        let actor = &request.actor;
        tracing::info!(realm = %request.realm, actor = actor.actor, reason = actor.reason, "a realm was {verb}");
    }
    Ok((changed.value, changed.index))
}

fn evaluate_realm_creation(
    shard: &Shard,
    view: &Arc<dyn View>,
    request: &RealmChange<(Option<RealmId>, RuleUpdates)>,
) -> Result<RealmUpdate, Failure> {
    // Wait for the first leader to create the default realm, so that no other realm takes its name.
    realms::by_name(shard, view, &RealmId::default_realm())?;
    let all = all_realms(shard, &**view)?;
    if let Some(other) = all.iter().find(|other| other.id == request.realm) {
        let state = if other.deletion.is_some() {
            "is deleted, but keeps its name until it is purged"
        } else {
            "exists already"
        };
        return Err(Failure::new(
            Reason::RealmExists,
            format!("the realm {} {state}", other.id),
        ));
    }
    if all.len() >= REALMS_MAX {
        let why =
            format!("a cluster has at most {REALMS_MAX} realms, including those that wait for their purge");
        let problem = Problem::over_limit("realm", why);
        return Err(problem
            .fact("what", "realms")
            .fact("limit", REALMS_MAX)
            .fact("actual", all.len() + 1)
            .into());
    }
    let mut realm =
        schema::bootstrap::realm_with_new_keys(request.realm.clone()).map_err(random_source_failure)?;
    let (rules_of, rules) = &request.details;
    if let Some(model) = rules_of {
        realm.config = realms::by_name(shard, view, model)?.value.config.clone();
        realm.config.mirror = None;
    }
    realm.config = rules.apply(&realm.config);
    super::realm::require_level_for_tokens(shard, &realm.config)?;
    super::realm::require_level_for_login_events(shard, &realm.config)?;
    // A new realm has no accounts, so its search indexes need no build.
    let fields = std::mem::take(&mut realm.config.search.fields);
    realm.config.search = SearchIndexes {
        ready: fields.clone(),
        fields,
        sweeping: false,
    };
    let violations = check_config(&realm.config);
    if !violations.is_empty() {
        return Err(Rejection::Invalid(violations).into());
    }
    let mutation = schema::realm::create(&**view, &mut realm);
    Ok((
        realm,
        mutation.map_err(|error| shard.stop_on_unreadable_row(&error))?,
    ))
}

fn evaluate_realm_deletion(
    shard: &Shard,
    view: &Arc<dyn View>,
    request: &RealmChange<u64>,
) -> Result<RealmUpdate, Failure> {
    let found = realms::by_name(shard, view, &request.realm)?;
    // A legal hold may still be placed before the deletion takes effect, so the purge checks for
    // holds again.
    let usage = schema::usage::of_realm(&**view, found.value.number);
    let held = usage
        .map_err(|error| shard.stop_on_unreadable_row(&error))?
        .unwrap_or_default()
        .held_accounts;
    if held > 0 {
        let why = format!("legal holds forbid that this realm is deleted; accounts with a hold: {held}");
        return Err(Failure::new(Reason::LegalHold, why));
    }
    let now = shard.steady_now();
    let deletion = Deletion {
        request_time: now,
        purge_time: now.plus(request.details),
        purged: false,
    };
    let (after, mut mutation) = set_deletion(shard, &**view, &found, Some(deletion))?;
    let cause = holdfast_accounts::SessionEndCause::Deletion;
    mutation.events = schema::change::encode_realm_sessions_ended(&after, cause, &request.actor, None);
    Ok((after, mutation))
}

fn evaluate_realm_undeletion(
    shard: &Shard,
    view: &Arc<dyn View>,
    request: &RealmChange<()>,
) -> Result<RealmUpdate, Failure> {
    let found = realms::by_name_even_if_deleted(shard, view, &request.realm)?;
    if let Some(mut deletion) = found.value.deletion {
        // The leader may not have noticed yet that the grace period is over.
        deletion.purged |= deletion.purge_time <= shard.steady_now();
        if !deletion.purged {
            return set_deletion(shard, &**view, &found, None);
        }
        let deletion = Some(deletion);
        realms::require_in_use(&Realm {
            deletion,
            ..found.value.clone()
        })?;
    }
    Ok((found.value.clone(), Default::default()))
}

/// Sets or clears the deletion of a realm, and records that in the erasure ledger.
fn set_deletion(
    shard: &Shard,
    view: &dyn View,
    realm: &Versioned<Realm>,
    deletion: Option<Deletion>,
) -> Result<RealmUpdate, Failure> {
    let (after, mut mutation) = schema::realm::change_deletion_state(realm, deletion);
    let entry = schema::ledger::append(
        view,
        [(Some(&after), &Erasure::of_deletion_change(None, deletion, false))],
    );
    mutation.extend(entry.map_err(|error| shard.stop_on_unreadable_row(&error))?);
    Ok((after, mutation))
}
