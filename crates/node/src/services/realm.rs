//! RealmService, on the admin port: the rules of a realm.

use std::sync::Arc;

use holdfast_accounts::{check_config, renames_claims};
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{FieldViolation, Realm, RealmConfig, Rejection};
use holdfast_wire::convert::{reads, realms as messages};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use holdfast_wire::v1::realm_service_server::RealmService;
use tonic::{Request, Response, Status};

use super::Service;
use super::search::add_progress;
use crate::base::admission::Permit;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::calls::Calls;
use crate::calls::call::Call;
use crate::calls::leader_reads::Read;
use crate::calls::router::Mutation;
use crate::shard::reads::fresh_view;
use crate::shard::{Shard, realms};
use crate::write::change::{Basis, Decision};
use crate::write::feature_level;

#[tonic::async_trait]
impl RealmService for Service {
    async fn get_realm(
        &self,
        request: Request<v1::GetRealmRequest>,
    ) -> Result<Response<v1::GetRealmResponse>, Status> {
        self.read(request).await
    }

    async fn update_realm(
        &self,
        request: Request<v1::UpdateRealmRequest>,
    ) -> Result<Response<v1::UpdateRealmResponse>, Status> {
        self.mutate(request, messages::update_realm).await
    }
}

impl Read for v1::GetRealmRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetRealmResponse, Failure> {
        let read = reads::get_realm(self)?;
        let fresh = fresh_view(&calls.shard, &read.freshness, call.deadline).await?;
        let realm = &realms::by_name(&calls.shard, &fresh.view, &read.realm)?.value;
        let mut message = messages::to_message(realm);
        add_progress(&calls.shard, &*fresh.view, realm, &mut message)?;
        Ok(v1::GetRealmResponse {
            realm: Some(message),
            consistency_token: calls.shard.token(realm.number, fresh.index),
        })
    }
}

impl Mutation for v1::UpdateRealmRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::UpdateRealmResponse, Failure> {
        let mut update = messages::update_realm(self)?;
        call.complete(&mut update.actor);
        let basis = Basis::Acknowledged(call.deadline);
        let decide = |view: &Arc<dyn View>| decide(&calls.shard, view, &update, call.deadline);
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

/// The realm after an update.
fn decide(
    shard: &Shard,
    view: &Arc<dyn View>,
    update: &messages::UpdateRealm,
    deadline: Deadline,
) -> Result<Decision<Realm>, Failure> {
    let found = realms::by_name(shard, view, &update.realm)?;
    let current = messages::etag(&found.value);
    if current != update.etag {
        let message = "the realm's rules have changed since this etag was read";
        return Err(Problem::new(Reason::EtagMismatch, message)
            .fact("current_etag", current)
            .into());
    }
    let config = update.apply(&found.value.config);
    let mut violations = check_config(&config);
    violations.extend(fixed_by_accounts(shard, &**view, &found.value, &config)?);
    if !violations.is_empty() {
        return Err(Rejection::Invalid(violations).into());
    }
    let realm = Realm {
        config,
        revision: found.value.revision + 1,
        ..found.value.clone()
    };
    if update.validate_only {
        return Ok(Decision::keep(realm));
    }
    let level = feature_level::needed_for_rules(&realm.config);
    Ok(Decision::write(schema::realm::change(&found, &realm), realm).needing(level, deadline))
}

/// Refuses to change some rules once the realm has had an account. They determine the names of
/// claims, the rows that reserve identifiers. The proposal has a guard for the same condition.
fn fixed_by_accounts(
    shard: &Shard,
    view: &dyn View,
    realm: &Realm,
    config: &RealmConfig,
) -> Result<Option<FieldViolation>, Failure> {
    if !renames_claims(&realm.config, config) {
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
