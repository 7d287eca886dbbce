//! Refuses calls with an expired bearer token, and all callers with a token until roles are
//! enforced.

use holdfast_node_base::failure::Failure;
use holdfast_node_shard::{Shard, rules};
use holdfast_types::TOKEN_CALLER_PREFIX;
use holdfast_wire::status::{Problem, Reason};

use crate::call::Call;

/// Refuses an expired bearer token, and any token until the cluster enforces roles. A forwarded
/// call does not carry its token, so such a caller is recognised by the prefix of its name.
pub(super) fn check(shard: &Shard, call: &Call) -> Result<(), Failure> {
    let name = call.caller.as_str();
    if !name.starts_with(TOKEN_CALLER_PREFIX) {
        return Ok(());
    }
    if let Some(token) = &call.token {
        token.check(shard.node.clock.now())?;
    }
    if rules::enforced_rules(shard)?.is_some_and(|rules| !rules.value.roles.is_empty()) {
        return Ok(());
    }
    let why = format!("{name:?} has no role, because tokens count only once roles are in force");
    Err(Problem::new(Reason::RoleMissing, why).fact("caller", name).into())
}
