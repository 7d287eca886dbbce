//! Who may do what.
//!
//! The rules are in one replicated row. Each node checks its calls by the rules that it has
//! applied. These may be a moment old, so some checks are repeated:
//!
//! - A refusal counts only after a read barrier, because the caller may have got its role a moment
//!   ago.
//! - The caller of a read is checked again after the read. If the read passed a barrier, this node
//!   now knows all rules that were acknowledged before the read began.
//! - The caller of a change is checked again by the leader, which knows all rules.
//! - The caller of a stream is checked every second while the stream runs.
//!
//! The same checks refuse a certificate that is revoked or out of date (`certificate`).
//!
//! [`declared`] says which roles each method needs. [`shown`] limits and records how many accounts
//! a caller gets to see, whatever the method.

pub(crate) mod certificate;
pub(crate) mod shown;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use holdfast_accounts::Versioned;
use holdfast_markers::planted;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{AccessRules, Caller, Role};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use crate::base::alarms::Condition;
use crate::base::declared::{self, Callers};
use crate::base::failure::Failure;
use crate::base::methods;
use crate::calls::audit;
use crate::calls::call::{self, Call};
use crate::core::Core;
use crate::shard::reads;
use crate::transport::{self, Shown};

/// How long the confirmation of a refusal may take. Longer than an election.
const CONFIRM: Duration = Duration::from_secs(3);
/// How often the caller of a stream is checked.
const CHECK_STREAM: Duration = Duration::from_secs(1);

/// Caches the rules, because every call needs them. The row is read once per view, and decoded
/// again only if it has changed.
#[derive(Default)]
pub(crate) struct AccessCache(Mutex<Option<LastRead>>);

struct LastRead {
    rules: Option<Arc<Versioned<AccessRules>>>,
    /// The view that the rules were read from, which is recognised by its address. While this
    /// reference exists, no other view can have the same address.
    view: Weak<dyn View>,
}

impl AccessCache {
    /// The rules in this view. `None`: there has never been one.
    pub(crate) fn read(
        &self,
        view: &Arc<dyn View>,
    ) -> Result<Option<Arc<Versioned<AccessRules>>>, EngineError> {
        let known = match &*self.lock() {
            Some(last) if std::ptr::addr_eq(last.view.as_ptr(), Arc::as_ptr(view)) => {
                return Ok(last.rules.clone());
            }
            last => last.as_ref().and_then(|last| last.rules.clone()),
        };
        let rules = schema::access::read_again(&**view, known.as_ref())?;
        *self.lock() = Some(LastRead {
            rules: rules.clone(),
            view: Arc::downgrade(view),
        });
        Ok(rules)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LastRead>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rules that this node has applied. `None`: it enforces none.
pub(crate) fn rules(core: &Core) -> Result<Option<Arc<Versioned<AccessRules>>>, Failure> {
    if !transport::knows_callers(core.tls.as_ref()) {
        return Ok(None);
    }
    let rules = core.access.read(&core.group.view());
    rules.map_err(|error| core.stop_on_unreadable_row(&error))
}

/// Refuses a caller without a valid certificate or a role for this method, by the rules that this
/// node has applied.
pub(crate) fn check(core: &Core, method: &str, call: &Call) -> Result<(), Failure> {
    certificate::check(core, call)?;
    match declared::declared(method).callers {
        Callers::All => Ok(()),
        Callers::With(roles) => require(core, &call.caller, roles),
    }
}

/// Refuses a request for the console or the metrics, if their port knows its callers. They show the
/// same as GetOverview, so they need the same role.
#[cfg_attr(madsim, allow(dead_code, reason = "there is no HTTP in simulation"))]
pub(crate) fn check_observer(core: &Core, extensions: &Extensions) -> Result<(), Status> {
    let is_guarded = core.config.tls.as_ref().is_some_and(|tls| tls.metrics);
    let tls = core.tls.as_ref().filter(|_| is_guarded);
    let caller = match tls.map_or(Shown::NotAsked, |tls| tls.shown(extensions)) {
        Shown::NotAsked => return Ok(()),
        Shown::Nothing => return Err(Status::unauthenticated("this page needs a client certificate")),
        shown => call::caller(shown, &MetadataMap::new()).map_err(|problem| problem.to_status())?,
    };
    let method = &methods::GET_OVERVIEW;
    let call = Call {
        caller,
        certificate: transport::caller_certificate(extensions),
        address: transport::caller_address(extensions),
        ..Call::of_the_cluster(method.default)
    };
    check(core, method.name, &call).map_err(|refusal| {
        audit::refused(core, &call, method, refusal.reason());
        refusal.for_node()
    })
}

/// Refuses a caller that has none of these roles, by the rules that this node has applied.
/// Operators always pass. The refusal names the first role.
pub(crate) fn require(core: &Core, caller: &Caller, roles: &[Role]) -> Result<(), Failure> {
    match rules(core)? {
        Some(rules) if !rules.value.allow(caller.as_str(), roles) => {
            Err(refusal(&rules.value, caller.as_str(), roles).into())
        }
        _ => Ok(()),
    }
}

/// Refuses a call whose caller has no role for this method. If that cannot be confirmed, the
/// failure says so.
pub(crate) async fn admit(core: &Core, method: &str, call: &Call) -> Result<(), Failure> {
    match check(core, method, call) {
        Err(refusal) if refusal.reason() == Reason::RoleMissing && !planted!("refused-by-old-rules") => {
            // Boxed. Otherwise the future of every call would reserve memory for this rare step.
            Box::pin(reads::read_barrier(core, call.deadline.at_most(CONFIRM))).await?;
            check(core, method, call)
        }
        checked => checked,
    }
}

/// Runs the work of a stream, and ends it when its caller loses the role for this method, or its
/// certificate is revoked or expires.
pub(crate) async fn while_allowed(
    core: &Core,
    method: &str,
    call: &Call,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let refused = async {
        loop {
            tokio::time::sleep(CHECK_STREAM).await;
            if let Err(refusal) = check(core, method, call) {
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

/// The refusal of a caller that has none of these roles. It names the one with the fewest rights.
fn refusal(rules: &AccessRules, caller: &str, roles: &[Role]) -> Problem {
    let missing = roles.first().copied().unwrap_or(Role::Operator).name();
    let has = match rules.roles_of(caller) {
        roles if roles.is_empty() => "no role".to_owned(),
        roles => format!("only {}", names(roles).join(", ")),
    };
    let sufficient = names(roles.iter().copied().chain([Role::Operator])).join(",");
    Problem::new(
        Reason::RoleMissing,
        format!("this needs the role {missing}, but {caller:?} has {has}"),
    )
    .fact("caller", caller)
    .fact("missing_role", missing)
    .fact("sufficient_roles", sufficient)
}

fn names(roles: impl IntoIterator<Item = Role>) -> Vec<&'static str> {
    roles.into_iter().map(Role::name).collect()
}

/// The alarm of a node that does not enforce the rules.
pub(crate) fn conditions(core: &Core) -> Option<Condition> {
    if transport::knows_callers(core.tls.as_ref()) {
        return None;
    }
    let rules = core.access.read(&core.group.view());
    let rules = rules.map_err(|error| core.stop_on_unreadable_row(&error));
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

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn a_refusal_names_the_missing_role() {
        let rules = AccessRules {
            revision: 1,
            roles: BTreeMap::from([("crm".to_owned(), BTreeSet::from([Role::Pipeline, Role::Reader]))]),
            revoked: BTreeMap::new(),
        };
        let problem = refusal(&rules, "crm", &[Role::Support, Role::Login]);
        assert!(
            problem
                .message
                .starts_with("this needs the role support, but \"crm\" has only reader, pipeline"),
            "{}",
            problem.message
        );
        assert_eq!(problem.metadata["missing_role"], "support");
        assert_eq!(problem.metadata["sufficient_roles"], "support,login,operator");
        assert_eq!(problem.retry_after, None);
        let problem = refusal(&rules, "shop", &[]);
        assert!(
            problem
                .message
                .contains("role operator, but \"shop\" has no role")
        );
    }
}
