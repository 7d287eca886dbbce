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
use crate::base::failure::Failure;
use crate::base::methods;
use crate::calls::call::Call;
use crate::calls::leader_reads::Read;
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::shard::reads::{fresh_view, read_barrier};
use crate::shard::realms;
use crate::write::feature_level;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome, propose};

/// How many times a change is attempted while other requests change the rules, too. After such a
/// change, the next attempt finds that the etag is stale.
const ATTEMPTS: u32 = 3;

#[tonic::async_trait]
impl RealmService for Service {
    async fn get_realm(
        &self,
        request: Request<v1::GetRealmRequest>,
    ) -> Result<Response<v1::GetRealmResponse>, Status> {
        self.read(&methods::GET_REALM, request).await
    }

    async fn update_realm(
        &self,
        request: Request<v1::UpdateRealmRequest>,
    ) -> Result<Response<v1::UpdateRealmResponse>, Status> {
        self.mutate(&methods::UPDATE_REALM, request, messages::update_realm)
            .await
    }
}

impl Read for v1::GetRealmRequest {
    type Response = v1::GetRealmResponse;

    async fn answer(self, core: &Core, call: &Call) -> Result<v1::GetRealmResponse, Failure> {
        let read = reads::get_realm(self)?;
        let fresh = fresh_view(core, &read.freshness, call.deadline).await?;
        let realm = &realms::by_name(core, &fresh.view, &read.realm)?.value;
        let mut message = messages::to_message(realm);
        add_progress(core, &*fresh.view, realm, &mut message)?;
        Ok(v1::GetRealmResponse {
            realm: Some(message),
            consistency_token: core.token(realm.number, fresh.index),
        })
    }
}

impl Mutation for v1::UpdateRealmRequest {
    type Response = v1::UpdateRealmResponse;
    /// There is no request id, and a repeated request fails because its etag is stale.
    const REPEATABLE: bool = false;

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::UpdateRealmResponse, Failure> {
        let mut update = messages::update_realm(self)?;
        call.complete(&mut update.actor);
        for _ in 0..ATTEMPTS {
            // The etag must be compared with the latest acknowledged rules.
            read_barrier(core, call.deadline).await?;
            let term = write_path::leading(core)?;
            let (view, index) = core
                .group
                .view_at()
                .map_err(|error| core.stop_on_unreadable_row(&error))?;
            let found = realms::by_name(core, &view, &update.realm)?;
            let current = messages::etag(&found.value);
            if current != update.etag {
                let message = "the realm's rules have changed since this etag was read";
                return Err(Problem::new(Reason::EtagMismatch, message)
                    .fact("current_etag", current)
                    .into());
            }
            let config = update.apply(&found.value.config);
            let mut violations = check_config(&config);
            violations.extend(fixed_by_accounts(core, &*view, &found.value, &config)?);
            if !violations.is_empty() {
                return Err(Rejection::Invalid(violations).into());
            }
            let realm = Realm {
                config,
                revision: found.value.revision + 1,
                ..found.value.clone()
            };
            let answer = |index| v1::UpdateRealmResponse {
                realm: Some(messages::to_message(&realm)),
                consistency_token: core.token(realm.number, index),
            };
            if update.validate_only {
                return Ok(answer(index));
            }
            feature_level::ensure_for_rules(core, &realm.config, call.deadline).await?;
            let mutation = schema::realm::change(&found, &realm);
            if let ProposalOutcome::Applied { index } =
                proposal_outcome(propose(core, mutation, term, ()).await)?
            {
                tracing::info!(
                    realm = %realm.id,
                    revision = realm.revision,
                    actor = update.actor.actor,
                    reason = update.actor.reason,
                    "the realm's rules were changed"
                );
                return Ok(answer(index));
            }
        }
        Err(Failure::new(
            Reason::Contention,
            "other requests keep changing the realm's rules",
        ))
    }
}

/// Refuses to change some rules once the realm has had an account. They determine the names of
/// claims, the rows that reserve identifiers. The proposal has a guard for the same condition.
fn fixed_by_accounts(
    core: &Core,
    view: &dyn View,
    realm: &Realm,
    config: &RealmConfig,
) -> Result<Option<FieldViolation>, Failure> {
    if !renames_claims(&realm.config, config) {
        return Ok(None);
    }
    let inhabited = schema::inhabited::read(view, realm.number);
    if !inhabited.map_err(|error| core.stop_on_unreadable_row(&error))? {
        return Ok(None);
    }
    Ok(Some(FieldViolation::new(
        "realm.config.email_local_part_case_insensitive",
        "cannot change once the realm has had an account",
    )))
}
