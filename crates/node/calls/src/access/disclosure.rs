//! Limits and audits which accounts are disclosed to a caller.
//!
//! Reading all accounts is an export, whichever method does it. So the rules here look at the
//! accounts in a response, not at the method:
//!
//! - A caller that may not export has a daily *allowance* of distinct accounts (`allowance`). For
//!   applications, only the results of lists and searches count, because an application may have to
//!   read each of its users by name. For the support role, every account counts, also in the
//!   response to a write.
//! - Lists, searches and batches leave an audit record with the number of accounts. For the roles
//!   in `audit.reads_by`, each account gets a record of its own.
//!
//! Each request has an entry in `responses`, which extracts the accounts from its response. A
//! method without one does not compile. Streams are not covered: only callers that may export get
//! accounts from them, and they have their own audit records.

mod allowance;
mod responses;

use std::time::Duration;

use holdfast_api::methods::Method;
use holdfast_node_base::config::Config;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::rules;
use holdfast_types::Role::{self, Application, Login, Operator, Pipeline, Reader};
use holdfast_types::{OTHER_CALLERS, is_verified_name};
use holdfast_wire::status::{Problem, Reason};
use tokio::time::Instant;

pub use self::allowance::DisclosureQuotas;
use self::allowance::Reservation;
pub use self::responses::DisclosesAccounts;
use crate::Calls;
use crate::audit;
use crate::call::Call;

/// The roles that may list accounts. The support role may only find them one by one.
const LISTING_ROLES: &[Role] = &[Reader, Pipeline, Application, Login];

/// How a request selects its accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountSelection {
    /// The response discloses no account.
    Nothing,
    /// The request identifies each of its accounts explicitly.
    Named,
    /// The request is a batch read of explicitly identified accounts.
    Batch,
    /// The request searches for the accounts that match a condition.
    Found,
    /// The request lists all accounts.
    All,
}

/// How the accounts in the response of one call are limited and audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisclosurePolicy {
    /// Whether each account gets an audit record. Otherwise the call gets one, with a count.
    by_name: bool,
    /// The caller's daily limit of accounts and the name of its setting, if these accounts count
    /// against it.
    limit: Option<(usize, &'static str)>,
}

impl DisclosurePolicy {
    /// How the accounts that a call returns are limited and audited. `None`: they are neither
    /// limited nor audited. Fails if the request lists all accounts and the caller may not.
    pub fn of(calls: &Calls, call: &Call, selection: AccountSelection) -> Result<Option<Self>, Failure> {
        if selection == AccountSelection::Nothing {
            return Ok(None);
        }
        if selection == AccountSelection::All {
            rules::require(&calls.shard, &call.caller, call.realm.as_ref(), LISTING_ROLES)?;
        }
        let rules = rules::enforced_rules(&calls.shard)?.filter(|rules| !rules.value.roles.is_empty());
        let roles = rules.map(|rules| rules.value.roles_of(call.caller.as_str(), call.realm.as_ref()));
        Ok(Self::for_roles(&calls.node.config, roles.as_deref(), selection))
    }

    /// The policy for a caller with these roles. `roles` is `None` if no roles are enforced.
    fn for_roles(config: &Config, roles: Option<&[Role]>, selection: AccountSelection) -> Option<Self> {
        let finds = matches!(selection, AccountSelection::Found | AccountSelection::All);
        let Some(roles) = roles else {
            return finds.then_some(DisclosurePolicy {
                by_name: false,
                limit: None,
            });
        };
        let has = |any: &[Role]| any.iter().any(|role| roles.contains(role));
        let access = &config.access;
        let limit = if has(&[Pipeline, Operator]) {
            None
        } else if has(LISTING_ROLES) {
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
        (by_name || limit.is_some() || selection != AccountSelection::Named)
            .then_some(DisclosurePolicy { by_name, limit })
    }

    /// Counts and audits the accounts that a read returns. Fails if they exceed the caller's daily
    /// limit.
    pub fn charge(self, calls: &Calls, call: &Call, method: &Method, names: &[&str]) -> Result<(), Failure> {
        if let Some(limit) = self.limit {
            let taken = calls
                .audit
                .allowances
                .take(quota_caller_name(call), names, limit.0, Instant::now());
            taken.map_err(|left| quota_exceeded(call, limit, left))?;
        }
        audit::record_disclosure(calls, call, method, names, self.by_name);
        Ok(())
    }

    /// Reserves room for one account in the caller's daily disclosure limit, or refuses the write.
    /// This runs before the write, because the response to a completed write cannot be withheld.
    pub fn reserve_quota_for_write(self, calls: &Calls, call: &Call) -> Result<Option<Reservation>, Failure> {
        let Some(limit) = self.limit else { return Ok(None) };
        let left = calls
            .audit
            .allowances
            .reserve(quota_caller_name(call), limit.0, Instant::now());
        left.map(Some)
            .map_err(|left| quota_exceeded(call, limit, left).into())
    }

    /// Counts and audits the accounts in the response to a write.
    pub fn record_write(self, calls: &Calls, call: &Call, method: &Method, accounts: &[&str]) {
        if self.limit.is_some() {
            calls
                .audit
                .allowances
                .count_accounts(quota_caller_name(call), accounts, Instant::now());
        }
        audit::record_disclosure(calls, call, method, accounts, self.by_name);
    }
}

/// The caller name whose daily limit of accounts a call counts against. Unauthenticated callers
/// share one limit, because they can choose any name.
fn quota_caller_name(call: &Call) -> &str {
    match call.caller.as_str() {
        name if !is_verified_name(name) => OTHER_CALLERS,
        name => name,
    }
}

/// The error for a caller that has reached its daily limit of accounts. Its count resets after
/// `left`.
fn quota_exceeded(call: &Call, (limit, setting): (usize, &str), left: Duration) -> Problem {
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
        let decided = |roles: Option<&[Role]>, selection| {
            let policy = DisclosurePolicy::for_roles(&config, roles, selection)?;
            Some((policy.by_name, policy.limit.map(|(limit, _)| limit)))
        };
        let counted = Some((false, None));
        assert_eq!(decided(None, AccountSelection::Batch), None);
        assert_eq!(decided(None, AccountSelection::All), counted);
        for role in [Reader, Application, Login] {
            assert_eq!(decided(Some(&[role]), AccountSelection::Named), None);
            assert_eq!(decided(Some(&[role]), AccountSelection::Batch), counted);
            assert_eq!(
                decided(Some(&[role]), AccountSelection::Found),
                Some((false, Some(100_000)))
            );
            assert_eq!(decided(Some(&[role, Pipeline]), AccountSelection::All), counted);
        }
        for selection in [
            AccountSelection::Named,
            AccountSelection::Batch,
            AccountSelection::Found,
        ] {
            assert_eq!(decided(Some(&[Support]), selection), Some((true, Some(10_000))));
        }
        assert_eq!(
            decided(Some(&[Support, Operator]), AccountSelection::Named),
            Some((true, None))
        );
    }
}
