//! Authorization of calls.
//!
//! The rules are in one replicated row. Each node checks its calls by the rules that it has
//! applied. These may be slightly stale, so some checks are repeated:
//!
//! - A refusal is final only after a read barrier, because the caller may just have been granted
//!   its role.
//! - The caller of a read is checked again after the read. If the read passed a barrier, this node
//!   now knows all rules that were acknowledged before the read began.
//! - The caller of a write is checked again by the leader, which knows all rules.
//! - The caller of a stream is checked every second while the stream runs.
//!
//! The same checks refuse a `certificate` that is revoked or expired, and an expired `token`.
//!
//! Each method declares its roles in the protocol, and each collection of items has its own
//! (`collections`). A role may be limited to the realm that a request names. [`disclosure`] limits
//! and audits how many accounts are disclosed to a caller, whatever the method.

mod certificate;
pub mod disclosure;
mod token;

use std::time::Duration;

use holdfast_api::methods::{self, Callers};
use holdfast_markers::planted;
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::{self, ClientIdentity};
use holdfast_node_shard::rules::require;
use holdfast_node_shard::{Shard, purged, reads, realms, rules};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use crate::call::{self, Call};
use crate::{Calls, audit};

/// The timeout of the read barrier that confirms a refusal. Longer than an election.
const REFUSAL_RECHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the caller of a stream is checked.
const STREAM_AUTH_INTERVAL: Duration = Duration::from_secs(1);

/// Refuses a caller whose certificate or token is no longer valid.
pub(crate) fn check_caller_certificate_and_token(shard: &Shard, call: &Call) -> Result<(), Failure> {
    certificate::check(shard, call)?;
    token::check(shard, call)
}

/// Refuses a caller without a valid identity or a role for this method, by the rules that this
/// node has applied.
pub(crate) fn authorize_locally(shard: &Shard, callers: Callers, call: &Call) -> Result<(), Failure> {
    check_caller_certificate_and_token(shard, call)?;
    match callers {
        Callers::All => Ok(()),
        Callers::With(roles) => {
            require(shard, &call.caller, call.realm.as_ref(), roles).or_else(|refusal| match &call.realm {
                Some(realm)
                    if purged::is_former_pipeline_of_purged_realm(shard, realm, &call.caller, roles) =>
                {
                    Ok(())
                }
                _ => Err(refusal),
            })
        }
    }
}

/// Authorizes a request for the console or the metrics, if their port uses mTLS. They show the same
/// data as GetOverview, so they need the same role.
pub fn authorize_monitoring_request(calls: &Calls, extensions: &Extensions) -> Result<(), Status> {
    let is_guarded = calls.node.config.tls.as_ref().is_some_and(|tls| tls.metrics);
    let tls = calls.node.tls.as_ref().filter(|_| is_guarded);
    let caller = match tls.map_or(ClientIdentity::NotAsked, |tls| tls.identity(extensions)) {
        ClientIdentity::NotAsked => return Ok(()),
        ClientIdentity::Nothing => {
            return Err(Status::unauthenticated("this page needs a client certificate"));
        }
        identity => {
            call::caller_name(identity, &MetadataMap::new()).map_err(|problem| problem.to_status())?
        }
    };
    let method = &methods::GET_OVERVIEW;
    let call = Call {
        caller,
        certificate: transport::caller_certificate(extensions),
        address: transport::caller_address(extensions),
        ..Call::internal(method.deadline)
    };
    authorize_locally(&calls.shard, method.callers, &call).map_err(|refusal| {
        audit::record_refusal(calls, &call, method, refusal.reason());
        refusal.into_peer_status()
    })
}

/// Refuses a call whose caller has no role for this method, after confirming that with a read
/// barrier. If the barrier fails, its failure is returned instead.
pub async fn admit(shard: &Shard, callers: Callers, call: &Call) -> Result<(), Failure> {
    match authorize_locally(shard, callers, call) {
        Err(refusal) if refusal.reason() == Reason::RoleMissing && !planted!("refused-by-old-rules") => {
            // Boxed. Otherwise the future of every call would reserve memory for this rare step.
            Box::pin(reads::read_barrier(
                shard,
                call.deadline.at_most(REFUSAL_RECHECK_TIMEOUT),
            ))
            .await?;
            authorize_locally(shard, callers, call)
        }
        checked => checked,
    }
}

/// Like [`admit`], for a stream that names its realm in a later message. The caller must be
/// authorized again when that message arrives.
pub(crate) async fn admit_in_any_realm(shard: &Shard, callers: Callers, call: &Call) -> Result<(), Failure> {
    let refusal = match admit(shard, callers, call).await {
        Err(refusal) if refusal.reason() == Reason::RoleMissing => refusal,
        other => return other,
    };
    let has_role = rules::enforced_rules(shard)?.is_some_and(|rules| {
        let mut roles = rules
            .value
            .realm_roles_of(call.caller.as_str())
            .flat_map(|(_, roles)| roles);
        roles.any(|role| callers.include(*role))
    });
    if has_role { Ok(()) } else { Err(refusal) }
}

/// Runs the work of a stream, and ends it when its caller loses the role for this method, its
/// certificate or token expires, or its realm is deleted.
pub(crate) async fn run_while_authorized(
    shard: &Shard,
    callers: Callers,
    call: &Call,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let number = || {
        let realm = call
            .realm
            .as_ref()
            .map(|name| realms::by_name(shard, &shard.group.view(), name));
        Ok::<_, Failure>(realm.transpose()?.map(|realm| realm.value.number))
    };
    let first = number()?;
    let allowed = || {
        authorize_locally(shard, callers, call)?;
        if number()? != first {
            let why = "the realm was purged, and a new one has its name";
            return Err(Failure::new(Reason::RealmNotFound, why));
        }
        Ok(())
    };
    run_while_check_passes(allowed, work).await
}

/// Runs the future `work` of a streaming call, and ends it when the periodic check `allowed` fails.
pub(crate) async fn run_while_check_passes(
    allowed: impl Fn() -> Result<(), Failure>,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let refused = async {
        loop {
            tokio::time::sleep(STREAM_AUTH_INTERVAL).await;
            if let Err(refusal) = allowed() {
                return refusal;
            }
        }
    };
    tokio::select! {
        biased;
        ended = work => ended,
        refusal = refused => Err(refusal),
    }
}

/// The alarm of a node that has access rules but cannot enforce them.
pub fn unenforced_roles_alarm(shard: &Shard) -> Option<Condition> {
    if transport::authenticates_callers(shard.node.tls.as_ref()) {
        return None;
    }
    let rules = shard.access.read(&shard.group.view());
    let rules = rules.map_err(|error| shard.stop_on_unreadable_row(&error));
    let rules = rules.ok().flatten()?;
    if rules.value.roles.is_empty() {
        return None;
    }
    let what = "there are rules about who may do what, but every caller may do everything here, because this node \
                does not ask for certificates; set tls.ca, or remove the rules";
    Some(Condition {
        kind: v1::AlarmKind::RolesNotEnforced,
        member: None,
        what: what.to_owned(),
    })
}
