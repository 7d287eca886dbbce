//! The access rules, as this node has applied them.

use std::sync::{Arc, Weak};

use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{AccessRules, Caller, RealmId, Role};
use holdfast_wire::status::{Problem, Reason};
use parking_lot::Mutex;

use crate::Shard;

/// Caches the rules, because every call needs them. The row is read once per view, and decoded
/// again only if it has changed.
#[derive(Default)]
pub struct AccessCache(Mutex<Option<CachedRules>>);

struct CachedRules {
    rules: Option<Arc<Versioned<AccessRules>>>,
    /// The view that the rules were read from, which is recognised by its address. While this
    /// reference exists, no other view can have the same address.
    view: Weak<dyn View>,
}

impl AccessCache {
    /// The access rules in this view. `None`: no rule was ever stored.
    pub fn read(&self, view: &Arc<dyn View>) -> Result<Option<Arc<Versioned<AccessRules>>>, EngineError> {
        let known = match &*self.0.lock() {
            Some(last) if std::ptr::addr_eq(last.view.as_ptr(), Arc::as_ptr(view)) => {
                return Ok(last.rules.clone());
            }
            last => last.as_ref().and_then(|last| last.rules.clone()),
        };
        let rules = schema::access::read_if_changed(&**view, known.as_ref())?;
        *self.0.lock() = Some(CachedRules {
            rules: rules.clone(),
            view: Arc::downgrade(view),
        });
        Ok(rules)
    }
}

/// The rules that this node has applied. `None`: it enforces none.
pub fn enforced_rules(shard: &Shard) -> Result<Option<Arc<Versioned<AccessRules>>>, Failure> {
    if !transport::authenticates_callers(shard.node.tls.as_ref()) {
        return Ok(None);
    }
    let rules = shard.access.read(&shard.group.view());
    rules.map_err(|error| shard.stop_on_unreadable_row(&error))
}

/// Refuses a caller that has none of these roles, by the rules that this node has applied.
/// Roles in `realm` count, and operators always pass. The refusal names the first role.
pub fn require(
    shard: &Shard,
    caller: &Caller,
    realm: Option<&RealmId>,
    roles: &[Role],
) -> Result<(), Failure> {
    match enforced_rules(shard)? {
        Some(rules) if !rules.value.allow(caller.as_str(), realm, roles) => {
            Err(refusal(&rules.value, caller.as_str(), realm, roles).into())
        }
        _ => Ok(()),
    }
}

/// The error for a caller that has none of these roles. It names the least privileged role that
/// would suffice.
pub fn refusal(rules: &AccessRules, caller: &str, realm: Option<&RealmId>, roles: &[Role]) -> Problem {
    let missing = roles.first().copied().unwrap_or(Role::Operator).name();
    let has = match rules.roles_of(caller, realm) {
        roles if roles.is_empty() => "no role".to_owned(),
        roles => format!("only {}", role_names(roles).join(", ")),
    };
    let place = match realm {
        _ if rules.realm_roles_of(caller).next().is_none() => String::new(),
        Some(realm) => format!(" in the realm {realm}"),
        None => " for the whole cluster".to_owned(),
    };
    let sufficient = role_names(roles.iter().copied().chain([Role::Operator])).join(",");
    Problem::new(
        Reason::RoleMissing,
        format!("this needs the role {missing}, but {caller:?} has {has}{place}"),
    )
    .fact("caller", caller)
    .fact("missing_role", missing)
    .fact("sufficient_roles", sufficient)
}

fn role_names(roles: impl IntoIterator<Item = Role>) -> Vec<&'static str> {
    roles.into_iter().map(Role::name).collect()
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
            realm_roles: Default::default(),
            stopped: BTreeMap::new(),
        };
        let problem = refusal(&rules, "crm", None, &[Role::Support, Role::Login]);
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
        let problem = refusal(&rules, "shop", None, &[]);
        assert!(
            problem
                .message
                .contains("role operator, but \"shop\" has no role")
        );
    }
}
