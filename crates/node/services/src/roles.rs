//! AccessService, on the admin port: the rules that give callers their roles. `revocation` and
//! `audit_log` have its other methods.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::node::Node;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::realms;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::schema;
use holdfast_types::{
    ACCESS_RULES_MAX, AccessChange, AccessRefusal, AccessRules, CALLER_PATTERN_PREFIX, Caller,
    FieldViolation, Role, TOKEN_CALLER_PREFIX, is_verified_name,
};
use holdfast_wire::convert::{access as messages, audit, time};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::handlers::handlers;
use super::{Service, audit_log};
use crate::jobs::Local;
use crate::leader_reads::Read;

handlers! {
    read GetAccessRequest;
    mutate UpdateAccessRequest, messages::update_access;
    mutate RevokeCertificateRequest, messages::revoke_certificate;
    mutate StopCallerRequest, messages::stop_caller;
    read ListAuditRecordsRequest;
    local GetCallerRequest;
}

impl Local for v1::GetCallerRequest {
    type Response = v1::GetCallerResponse;

    async fn answer_here(self, service: &Service, call: &Call) -> Result<v1::GetCallerResponse, Failure> {
        let freshness = messages::get_caller(self)?;
        let fresh = fresh_view(&service.shard, &freshness, call.deadline).await?;
        let rules = service.shard.access.read(&fresh.view);
        let rules = rules.map_err(|error| service.shard.stop_on_unreadable_row(&error))?;
        let none = AccessRules::default();
        let rules = rules.as_ref().map_or(&none, |rules| &rules.value);
        let certificate = call.certificate.as_ref();
        let name = call.caller.as_str();
        let roles = rules.roles_of(name, None).into_iter();
        Ok(v1::GetCallerResponse {
            name: name.to_owned(),
            realm_rules: rules
                .realm_roles_of(name)
                .map(|one| messages::realm_rule_to_message(name, one))
                .collect(),
            certified: is_authenticated(&service.node, &call.caller),
            enforced: transport::authenticates_callers(service.node.tls.as_ref()) && !rules.roles.is_empty(),
            roles: roles.map(|role| messages::role_to_message(role).into()).collect(),
            consistency_token: service.shard.token(realms::DEFAULT, fresh.index),
            certificate_serial_number: call.serial_number(),
            certificate_expire_time: certificate.map(|shown| time::timestamp(shown.valid_until)),
        })
    }
}

impl Read for v1::GetAccessRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetAccessResponse, Failure> {
        let freshness = messages::get_access(self)?;
        let fresh = fresh_view(&calls.shard, &freshness, call.deadline).await?;
        let rules = calls.shard.access.read(&fresh.view);
        let rules = rules.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
        let none = AccessRules::default();
        Ok(v1::GetAccessResponse {
            access: Some(messages::to_message(
                rules.as_ref().map_or(&none, |rules| &rules.value),
            )),
            consistency_token: calls.shard.token(realms::DEFAULT, fresh.index),
        })
    }
}

impl Read for v1::ListAuditRecordsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::ListAuditRecordsResponse, Failure> {
        audit_log::read_page(&calls.shard, audit::list_audit_records(self)?, call.deadline).await
    }
}

/// Whether the caller's name is from a certificate or a token.
pub(super) fn is_authenticated(node: &Node, caller: &Caller) -> bool {
    transport::authenticates_callers(node.tls.as_ref()) && is_verified_name(caller.as_str())
}

impl ExecuteOnLeader<Service> for v1::UpdateAccessRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::UpdateAccessResponse, Failure> {
        let update = messages::update_access(self)?;
        let basis = ReadFreshness::Acknowledged(call.deadline);
        let change = calls.writer.change("the rules", basis, |view| {
            let found = calls.shard.access.read(view);
            let found = found.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
            let none = AccessRules::default();
            let current = found.as_ref().map_or(&none, |found| &found.value);
            let etag = messages::etag(current);
            if etag != update.etag {
                let message = "the rules have changed since this etag was read";
                return Err(Problem::new(Reason::EtagMismatch, message)
                    .fact("current_etag", etag)
                    .into());
            }
            let rules = updated_rules(&calls.node, current, &update.change, &call.caller)?;
            if update.validate_only {
                return Ok(WriteDecision::keep(rules));
            }
            let mutation = schema::access::change(found.as_deref(), &rules);
            Ok(WriteDecision::write(mutation, rules))
        });
        let rules = change.await?;
        if rules.is_written {
            tracing::info!(
                caller = call.caller.as_str(),
                rules = rules.value.roles.len(),
                actor = update.actor.actor,
                reason = update.actor.reason,
                "the rules about who may do what were changed"
            );
        }
        Ok(v1::UpdateAccessResponse {
            access: Some(messages::to_message(&rules.value)),
            consistency_token: calls.shard.token(realms::DEFAULT, rules.index),
        })
    }
}

/// Rejects a caller name that no bearer token can have, because a rule that blocks that name would
/// silently have no effect. Only a rule that grants roles (`refuses` is `false`) may name a token
/// issuer that is not configured yet.
pub(super) fn check_token_caller_name(
    node: &Node,
    field: &str,
    name: &str,
    refuses: bool,
) -> Result<(), Problem> {
    let of_token = name
        .trim_start_matches(CALLER_PATTERN_PREFIX)
        .strip_prefix(TOKEN_CALLER_PREFIX);
    let Some(named) = of_token.and_then(|name| name.split(':').next()) else {
        return Ok(());
    };
    let mut issuers = node.config.tls.iter().flat_map(|tls| &tls.issuers);
    let lower = name.to_ascii_lowercase();
    let why = match issuers.find(|one| one.name == named) {
        None if refuses => format!("names the issuer {named:?}, which the leader lacks in tls.issuers"),
        Some(issuer) if issuer.names_callers_by_email() && name != lower => {
            format!("must have addresses in lower case, as in {lower:?}")
        }
        _ => return Ok(()),
    };
    Err(Problem::invalid(vec![FieldViolation::new(field, why)]))
}

/// The access rules after a change. Fails if the change could lock out the last operator.
fn updated_rules(
    node: &Node,
    rules: &AccessRules,
    change: &AccessChange,
    caller: &Caller,
) -> Result<AccessRules, Problem> {
    let name = caller.as_str();
    if !is_authenticated(node, caller) && *change != AccessChange::RemoveAll {
        let why = "roles belong to the names in client certificates, but this caller has shown none; use a connection \
                   with a certificate, to nodes with tls.ca";
        return Err(Problem::new(Reason::OperatorNeeded, why).fact("caller", name));
    }
    if let AccessChange::Set(new, _) = change {
        let mut given = new.iter().filter(|(_, roles)| !roles.is_empty());
        given.try_for_each(|(name, roles)| {
            check_token_caller_name(node, "rules", name, roles.contains(&Role::None))
        })?;
    }
    rules.changed(change, name).map_err(|refusal| match refusal {
        AccessRefusal::CallerNoOperator => {
            let why = format!(
                "{name:?} must still be an operator afterwards, so that a mistake cannot lock out the last one. Give it \
                 this role in the same change; to take it away, use the certificate of another operator"
            );
            Problem::new(Reason::OperatorNeeded, why).fact("caller", name)
        }
        AccessRefusal::NoOperatorWithCertificate => {
            let why = "a caller with a token must leave an operator with a certificate, because an issuer can be lost";
            Problem::new(Reason::OperatorNeeded, why).fact("caller", name)
        }
        AccessRefusal::TooMany { actual } => {
            let why = format!("there would be {actual} rules; at most {ACCESS_RULES_MAX} are allowed");
            Problem::over_limit("rules", why)
                .fact("what", "rules")
                .fact("limit", ACCESS_RULES_MAX)
                .fact("actual", actual)
        }
    })
}
