//! Limits and records which accounts a caller gets to see.
//!
//! Reading all accounts is an export, whichever method does it. So the rules here look at the
//! accounts in a response, not at the method:
//!
//! - A caller that may not export has an *allowance* of different accounts per day (`allowance`).
//!   For programs, only the accounts that lists and searches find count, because a program may have
//!   to read each of its users by name. For support, every account counts, also in the response to
//!   a change.
//! - Lists, searches and batches leave a record with the number of accounts. For the roles in
//!   `audit.reads_by`, each account gets a record of its own.
//!
//! Each request has an entry in `responses`, which says where its response has accounts. A method
//! without one does not compile. Streams are not covered: only callers that may export get accounts
//! from them, and they have their own records.

mod allowance;
mod responses;

use std::time::Duration;

use holdfast_api::methods::Method;
use holdfast_node_base::failure::Failure;
use holdfast_node_config::Config;
use holdfast_node_shard::rules;
use holdfast_types::Role::{self, Application, Login, Operator, Pipeline, Reader};
use holdfast_types::{OTHER_CALLERS, is_verified_name};
use holdfast_wire::status::{Problem, Reason};
use tokio::time::Instant;

pub use self::allowance::Allowances;
use self::allowance::Reserved;
pub use self::responses::Shows;
use crate::Calls;
use crate::audit;
use crate::call::Call;

/// The roles that may list accounts. Support may not: it finds them one by one.
const MAY_LIST: &[Role] = &[Reader, Pipeline, Application, Login];

/// How a request chooses its accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// It is not about accounts.
    Nothing,
    /// It names them.
    Named,
    /// It names many, only to read them.
    Batch,
    /// It finds those that match a condition.
    Found,
    /// It finds all, without a condition.
    All,
}

/// What happens to the accounts in the response of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Oversight {
    /// Each account gets a record. Otherwise the call gets one.
    by_name: bool,
    /// The caller's allowance and its setting, if these accounts count.
    limit: Option<(usize, &'static str)>,
}

impl Oversight {
    /// `None`: the call is neither limited nor recorded. Refuses a caller that may not list, if the
    /// request is a list in effect.
    pub fn of(calls: &Calls, call: &Call, reach: Reach) -> Result<Option<Self>, Failure> {
        if reach == Reach::Nothing {
            return Ok(None);
        }
        if reach == Reach::All {
            rules::require(&calls.shard, &call.caller, call.realm.as_ref(), MAY_LIST)?;
        }
        let rules = rules::enforced(&calls.shard)?.filter(|rules| !rules.value.roles.is_empty());
        let roles = rules.map(|rules| rules.value.roles_of(call.caller.as_str(), call.realm.as_ref()));
        Ok(Self::for_roles(&calls.node.config, roles.as_deref(), reach))
    }

    /// `roles`: those of the caller, or `None` if no roles are in force.
    fn for_roles(config: &Config, roles: Option<&[Role]>, reach: Reach) -> Option<Self> {
        let finds = matches!(reach, Reach::Found | Reach::All);
        let Some(roles) = roles else {
            return finds.then_some(Oversight {
                by_name: false,
                limit: None,
            });
        };
        let has = |any: &[Role]| any.iter().any(|role| roles.contains(role));
        let access = &config.access;
        let limit = if has(&[Pipeline, Operator]) {
            None
        } else if has(MAY_LIST) {
            finds.then_some((access.listed_accounts_per_day_max, "listed_accounts_per_day_max"))
        } else {
            Some((
                access.support_accounts_per_day_max,
                "support_accounts_per_day_max",
            ))
        };
        let limit = limit.filter(|(accounts, _)| *accounts > 0);
        let mut audited = config.audit.reads_by.iter();
        let by_name = audited.any(|name| roles.iter().any(|role| role.name() == name));
        (by_name || limit.is_some() || reach != Reach::Named).then_some(Oversight { by_name, limit })
    }

    /// Counts and records the accounts of a read, or refuses to show them.
    pub fn read(self, calls: &Calls, call: &Call, method: &Method, accounts: &[&str]) -> Result<(), Failure> {
        if let Some(limit) = self.limit {
            let taken = calls
                .audit
                .allowances
                .take(holder(call), accounts, limit.0, Instant::now());
            taken.map_err(|left| used_up(call, limit, left))?;
        }
        audit::accounts_shown(calls, call, method, accounts, self.by_name);
        Ok(())
    }

    /// Refuses a change if the allowance is used up. Afterwards it would be too late, because the
    /// caller must learn what it has changed.
    pub fn before_change(self, calls: &Calls, call: &Call) -> Result<Option<Reserved>, Failure> {
        let Some(limit) = self.limit else { return Ok(None) };
        let left = calls
            .audit
            .allowances
            .reserve(holder(call), limit.0, Instant::now());
        left.map(Some).map_err(|left| used_up(call, limit, left).into())
    }

    /// Counts and records the accounts in the response to a change.
    pub fn changed(self, calls: &Calls, call: &Call, method: &Method, accounts: &[&str]) {
        if self.limit.is_some() {
            calls.audit.allowances.add(holder(call), accounts, Instant::now());
        }
        audit::accounts_shown(calls, call, method, accounts, self.by_name);
    }
}

/// Whose allowance a call uses. Callers without a certificate share one, because they choose their
/// names.
fn holder(call: &Call) -> &str {
    match call.caller.as_str() {
        name if !is_verified_name(name) => OTHER_CALLERS,
        name => name,
    }
}

/// The refusal of a caller whose allowance is used up, and is renewed after `left`.
fn used_up(call: &Call, (limit, setting): (usize, &str), left: Duration) -> Problem {
    let caller = call.caller.as_str();
    let minutes = left.as_secs().div_ceil(60);
    let message = format!(
        "this needs the role pipeline, because {caller:?} would see more than {limit} accounts within a day, which is \
         an export (access.{setting}); the count begins again in {} h {} min",
        minutes / 60,
        minutes % 60
    );
    Problem::new(Reason::RoleMissing, message)
        .fact("caller", caller)
        .fact("missing_role", Pipeline.name())
        .fact("sufficient_roles", "pipeline,operator")
        .fact("limit", limit)
}

#[cfg(test)]
mod tests {
    use holdfast_types::Role::Support;

    use super::*;

    #[test]
    fn the_roles_and_the_reach_decide() {
        let config = Config::default();
        let decided = |roles: Option<&[Role]>, reach| {
            let oversight = Oversight::for_roles(&config, roles, reach)?;
            Some((oversight.by_name, oversight.limit.map(|(limit, _)| limit)))
        };
        let counted = Some((false, None));
        assert_eq!(decided(None, Reach::Batch), None);
        assert_eq!(decided(None, Reach::All), counted);
        for role in [Reader, Application, Login] {
            assert_eq!(decided(Some(&[role]), Reach::Named), None);
            assert_eq!(decided(Some(&[role]), Reach::Batch), counted);
            assert_eq!(decided(Some(&[role]), Reach::Found), Some((false, Some(100_000))));
            assert_eq!(decided(Some(&[role, Pipeline]), Reach::All), counted);
        }
        for reach in [Reach::Named, Reach::Batch, Reach::Found] {
            assert_eq!(decided(Some(&[Support]), reach), Some((true, Some(10_000))));
        }
        assert_eq!(
            decided(Some(&[Support, Operator]), Reach::Named),
            Some((true, None))
        );
    }
}
