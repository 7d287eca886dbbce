//! Refuses calls with an expired bearer token. Also refuses all callers with a token until the
//! upgrade is finalized and roles are enforced.

use holdfast_node_base::failure::Failure;
use holdfast_node_shard::{Shard, rules};
use holdfast_types::{Feature, TOKEN_CALLER_PREFIX};
use holdfast_wire::status::{Problem, Reason};

use crate::call::Call;

/// Refuses an expired bearer token. Also refuses any token until the cluster supports tokens and
/// enforces roles. A forwarded call does not carry its token, so such a caller is recognised by the
/// prefix of its name.
pub(super) fn check(shard: &Shard, call: &Call) -> Result<(), Failure> {
    let name = call.caller.as_str();
    if !name.starts_with(TOKEN_CALLER_PREFIX) {
        return Ok(());
    }
    if let Some(token) = &call.token {
        token.check(shard.node.clock.now())?;
    }
    // A leader of an earlier release would give a token caller the roles of the wildcard rule `*`.
    let until = if !shard.has(Feature::Tokens) {
        "the upgrade is final"
    } else if rules::enforced_rules(shard)?.is_none_or(|rules| rules.value.roles.is_empty()) {
        "roles are in force"
    } else {
        return Ok(());
    };
    let why = format!("{name:?} has no role, because tokens count only once {until}");
    Err(Problem::new(Reason::RoleMissing, why).fact("caller", name).into())
}
