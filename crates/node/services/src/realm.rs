//! RealmService, on the admin port: the rules of a realm. `realm_lifecycle` creates and deletes
//! realms.

use std::sync::Arc;

use holdfast_accounts::{Versioned, changes_claim_keys, check_config};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::reads::{fresh_view, read_barrier};
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_node_shard::write::declarations;
use holdfast_node_shard::{Shard, realms, rules};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{FieldViolation, Realm, RealmConfig, RealmId, Rejection};
use holdfast_wire::convert::{mirror, reads, realm_life, realms as messages};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::Service;
use super::handlers::handlers;
use super::search::add_index_progress;
use crate::leader_reads::Read;

handlers! {
    read GetRealmRequest;
    read ListRealmsRequest;
    mutate DeleteRealmRequest, realm_life::delete_realm;
    mutate UndeleteRealmRequest, realm_life::undelete_realm;
    mutate EndRealmSessionsRequest, realm_life::end_realm_sessions;
    mutate SetMirrorRequest, mirror::set_mirror;
    mutate UpdateRealmRequest, messages::update_realm;
    mutate CreateRealmRequest, realm_life::create_realm;
}

impl Read for v1::GetRealmRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetRealmResponse, Failure> {
        let read = reads::get_realm(self)?;
        let fresh = fresh_view(&calls.shard, &read.freshness, call.deadline).await?;
        let realm = &realms::by_name_even_if_deleted(&calls.shard, &fresh.view, &read.realm)?.value;
        Ok(v1::GetRealmResponse {
            realm: Some(realm_with_usage(&calls.shard, &*fresh.view, realm)?),
            consistency_token: calls.shard.token(realm.number, fresh.index),
        })
    }
}

/// A realm with its usage and the progress of its indexes.
pub(super) fn realm_with_usage(shard: &Shard, view: &dyn View, realm: &Realm) -> Result<v1::Realm, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let mut message = messages::to_message(realm);
    add_index_progress(shard, view, realm, &mut message)?;
    if let Some(usage) = schema::usage::of_realm(view, realm.number).map_err(unreadable)? {
        let callers = schema::usage::usage_by_caller(view, realm.number).map_err(unreadable)?;
        message.usage = Some(realm_life::usage_to_message(usage, callers));
    }
    Ok(message)
}

impl ExecuteOnLeader<Service> for v1::UpdateRealmRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::UpdateRealmResponse, Failure> {
        let mut update = messages::update_realm(self)?;
        call.fill_trace_id(&mut update.actor);
        Box::pin(check_collection_changes(calls, &update, call)).await?;
        let basis = ReadFreshness::Acknowledged(call.deadline);
        let decide = |view: &Arc<dyn View>| evaluate_realm_update(&calls.shard, view, &update, call);
        let changed = calls.writer.change("the realm's rules", basis, decide).await?;
        let realm = changed.value;
        if changed.is_written {
            tracing::info!(
                realm = %realm.id,
                revision = realm.revision,
                actor = update.actor.actor,
                reason = update.actor.reason,
                "the realm's rules were changed"
            );
        }
        Ok(v1::UpdateRealmResponse {
            realm: Some(messages::to_message(&realm)),
            consistency_token: calls.shard.token(realm.number, changed.index),
        })
    }
}

/// The realm, or an error if its etag differs from `etag`.
pub(super) fn realm_if_etag_matches(
    shard: &Shard,
    view: &Arc<dyn View>,
    realm: &RealmId,
    etag: &str,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let found = realms::by_name(shard, view, realm)?;
    let current = messages::etag(&found.value);
    if current != etag {
        let message = "the realm's rules have changed since this etag was read";
        return Err(Problem::new(Reason::EtagMismatch, message)
            .fact("current_etag", current)
            .into());
    }
    Ok(found)
}

/// Checks the new collection rules against the stored items. This may wait for a scan, so it runs
/// before the update is evaluated. The etag ensures that the realm's rules do not change in
/// between.
async fn check_collection_changes(
    calls: &Calls,
    update: &messages::UpdateRealm,
    call: &Call,
) -> Result<(), Failure> {
    if !update.rules.has_collections() {
        return Ok(());
    }
    read_barrier(&calls.shard, call.deadline).await?;
    let view = calls.shard.group.view();
    let realm = &realm_if_etag_matches(&calls.shard, &view, &update.realm, &update.etag)?.value;
    let after = update.rules.apply(&realm.config);
    declarations::check(&calls.writer, view, realm, &after, call.deadline).await
}

/// The previous release would drop the rules of login events, and cannot read such events.
pub(super) fn require_level_for_login_events(shard: &Shard, config: &RealmConfig) -> Result<(), Failure> {
    let limits = |config: &RealmConfig| (config.login_event_retention_ms, config.login_event_bytes_max);
    if config.records_login_events() || limits(config) != limits(&RealmConfig::default()) {
        holdfast_node_shard::write::feature_level::require(shard, holdfast_types::Feature::LoginEvents)?;
    }
    Ok(())
}

/// The previous release would drop the rule `tokens`, and a takeover would then spare them.
pub(super) fn require_level_for_tokens(shard: &Shard, config: &RealmConfig) -> Result<(), Failure> {
    match config.collections.values().any(|rules| rules.tokens.is_some()) {
        true => {
            holdfast_node_shard::write::feature_level::require(shard, holdfast_types::Feature::LoginRules)
        }
        false => Ok(()),
    }
}

/// The realm after an update.
fn evaluate_realm_update(
    shard: &Shard,
    view: &Arc<dyn View>,
    update: &messages::UpdateRealm,
    call: &Call,
) -> Result<WriteDecision<Realm>, Failure> {
    let found = realm_if_etag_matches(shard, view, &update.realm, &update.etag)?;
    let mut config = update.rules.apply(&found.value.config);
    require_level_for_tokens(shard, &config)?;
    require_level_for_login_events(shard, &config)?;
    let (stamp, safe_time) = (shard.machine_state_in(&**view)?.stamp, shard.safe_time(&**view)?);
    let mut violations = Vec::new();
    for (name, collection) in &mut config.collections {
        let before = found.value.config.collections.get(name);
        if let Some(before) = before {
            let sessions = &mut collection.session_rules;
            sessions.follow(&before.session_rules, stamp, safe_time);
            // Refuse to raise the sessions' absolute timeout during an unconfirmed clock jump.
            // Session checks use the log clock, but the raise is dated at `safe_time`, which
            // excludes the jump. So it would revive the sessions that ended between the two times.
            if sessions.raise != before.session_rules.raise && safe_time < stamp.millis() {
                violations.push(FieldViolation::new(
                    format!("realm.config.collections[\"{name}\"].ttl_max"),
                    "is the absolute timeout, which cannot be raised or removed while a clock jump is \
                     unconfirmed; check the clocks, and run `holdfast cluster confirm-time`",
                ));
            }
        } else if collection.sessions {
            collection.session_rules.declared = Some(stamp);
        }
        // A request that omits `secret` must not expose a collection that was declared secret.
        collection.secret = collection.secret.or(before.and_then(|before| before.secret));
    }
    if resource_limits(&config) != resource_limits(&found.value.config) {
        rules::require(shard, &call.caller, None, &[])?;
    }
    violations.extend(check_config(&config));
    violations.extend(check_immutable_rules(shard, &**view, &found.value, &config)?);
    if !violations.is_empty() {
        return Err(Rejection::Invalid(violations).into());
    }
    let realm = Realm {
        config,
        revision: found.value.revision + 1,
        ..found.value.clone()
    };
    if update.validate_only {
        return Ok(WriteDecision::keep(realm));
    }
    Ok(WriteDecision::write(schema::realm::change(&found, &realm), realm))
}

/// The rules that decide a realm's use of cluster resources. Only operators of the whole cluster
/// may change them.
fn resource_limits(config: &RealmConfig) -> impl PartialEq {
    let kept = (
        config.request_window_ms,
        config.change_retention_ms,
        config.change_log_bytes_max,
        config.login_event_retention_ms,
        config.login_event_bytes_max,
    );
    (config.share, &config.caller_shares, kept)
}

/// Refuses to change how identifiers map to index keys, once the realm has had an account. The Raft
/// proposal checks the same condition when it is applied.
fn check_immutable_rules(
    shard: &Shard,
    view: &dyn View,
    realm: &Realm,
    config: &RealmConfig,
) -> Result<Option<FieldViolation>, Failure> {
    if !changes_claim_keys(&realm.config, config) {
        return Ok(None);
    }
    let inhabited = schema::inhabited::read(view, realm.number);
    if !inhabited.map_err(|error| shard.stop_on_unreadable_row(&error))? {
        return Ok(None);
    }
    Ok(Some(FieldViolation::new(
        "realm.config.email_local_part_case_insensitive",
        "cannot change once the realm has had an account",
    )))
}
