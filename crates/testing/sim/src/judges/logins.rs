//! Logins: no secret or code works after it was used or invalidated, and no restriction is
//! shortened.
//!
//! *Properties.* They hold through every replacement, revocation, merge and undo in between.
//!
//! - A recovery code, a time step, a passkey's counter and a verification code are accepted at most
//!   once. After a step or a counter, no lower one is accepted.
//! - Redeeming a code ends the older codes with its purpose. A new password ends all older codes.
//!   The end of the account's sessions ends all but those that only verify.
//! - A session exists exactly if its login has succeeded. A restricted account gets none.
//! - Only an operator shortens a restriction. The survivor of a merge has those of both accounts.
//!
//! *Algorithm.* One call is before another if it returned before the other began. Calls that
//! overlap may have taken effect in any order, so only "at most once" applies to them.
//!
//! *What it cannot detect.* A refusal of something that is still valid, and a second use if the
//! answer to the first one was lost.

use std::collections::BTreeMap;

use super::Verdict;
use crate::history::{LoginEvent, LoginFact, RestrictionEndTimes};

const JUDGE: &str = "logins";
/// The purpose of a code that only verifies its identifier.
const VERIFY: &str = "CODE_PURPOSE_VERIFY";

/// Checks all events for the properties that this module's documentation lists.
pub fn check_logins(events: &[LoginEvent]) -> Verdict {
    let mut verdict = Verdict::default();
    let mut uses: BTreeMap<&str, Vec<(&LoginEvent, u64)>> = BTreeMap::new();
    let mut by_account: BTreeMap<&str, Vec<&LoginEvent>> = BTreeMap::new();
    for event in events {
        by_account.entry(&event.account).or_default().push(event);
    }
    let of = |account: &str| by_account.get(account).map_or(&[][..], Vec::as_slice);
    for event in events {
        let wrong = match &event.fact {
            LoginFact::Used { secret, mark } => {
                check_secret_reuse(event, *mark, uses.entry(secret).or_default())
            }
            LoginFact::CodeRedeemed { code, purpose, .. } => {
                check_secret_reuse(event, 1, uses.entry(code).or_default())
                    .or_else(|| find_event_that_invalidated_code(event, code, purpose, of(&event.account)))
            }
            &LoginFact::Completed {
                succeeded,
                has_session,
            } if succeeded != has_session => {
                Some(("a session must exist exactly if its login has succeeded", event))
            }
            LoginFact::Completed { has_session, .. } => {
                check_restrictions_kept(event, &RestrictionEndTimes::new(), of(&event.account))
                    .filter(|_| *has_session)
                    .map(|(_, restricted)| ("a restricted account got a session", restricted))
            }
            LoginFact::Seen(seen) => check_restrictions_kept(event, seen, of(&event.account)),
            LoginFact::Merged { other, restrictions } => {
                check_restrictions_kept(event, restrictions, of(&event.account))
                    .or_else(|| check_restrictions_kept(event, restrictions, of(other)))
            }
            LoginFact::CodeCreated { .. }
            | LoginFact::PasswordChanged
            | LoginFact::SessionsEnded
            | LoginFact::Restricted(_) => continue,
        };
        verdict.checked += 1;
        if let Some((what, earlier)) = wrong {
            verdict.report_violation(JUDGE, format!("{what}: {event:?}, although {earlier:?}"), []);
        }
    }
    verdict
}

/// A description of the violation, and the other event that conflicts with this one.
type ViolationWithCause<'e> = Option<(&'static str, &'e LoginEvent)>;

/// Checks that a login does not reuse a one-time secret, and adds this use to `others`.
fn check_secret_reuse<'e>(
    event: &'e LoginEvent,
    mark: u64,
    others: &mut Vec<(&'e LoginEvent, u64)>,
) -> ViolationWithCause<'e> {
    let excludes = |(other, other_mark): &&(&LoginEvent, u64)| match other_mark.cmp(&mark) {
        std::cmp::Ordering::Equal => true,
        std::cmp::Ordering::Greater => other.returned < event.invoked,
        std::cmp::Ordering::Less => event.returned < other.invoked,
    };
    let found = others.iter().find(excludes).map(|(other, _)| *other);
    others.push((event, mark));
    Some(("something that was used up was accepted", found?))
}

/// Finds an event that has invalidated a code between its creation and its redemption.
fn find_event_that_invalidated_code<'e>(
    redeemed: &LoginEvent,
    code: &str,
    purpose: &str,
    others: &[&'e LoginEvent],
) -> ViolationWithCause<'e> {
    let creates = |fact: &LoginFact| matches!(fact, LoginFact::CodeCreated { code: made } if made == code);
    let created = others.iter().find(|other| creates(&other.fact))?;
    let ends = |fact: &LoginFact| match fact {
        LoginFact::CodeRedeemed {
            purpose: other,
            sets_password,
            ..
        } => other == purpose || *sets_password,
        LoginFact::SessionsEnded => purpose != VERIFY,
        fact => *fact == LoginFact::PasswordChanged,
    };
    let mut between = others
        .iter()
        .filter(|other| created.returned < other.invoked && other.returned < redeemed.invoked);
    let end = between.find(|other| ends(&other.fact))?;
    Some(("a code that had ended was redeemed", end))
}

/// Finds an earlier event that set a restriction which `seen` lacks, or which ends sooner in
/// `seen`.
fn check_restrictions_kept<'e>(
    event: &LoginEvent,
    seen: &RestrictionEndTimes,
    others: &[&'e LoginEvent],
) -> ViolationWithCause<'e> {
    let is_longer = |fact: &LoginFact| match fact {
        LoginFact::Restricted(set) => set.iter().any(|(code, end)| seen.get(code) < Some(end)),
        _ => false,
    };
    let mut before = others.iter().filter(|other| other.returned < event.invoked);
    let set = before.find(|other| is_longer(&other.fact))?;
    Some(("a restriction was shortened", set))
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    fn event(account: &str, (invoked, returned): (u64, u64), fact: LoginFact) -> LoginEvent {
        LoginEvent {
            invoked,
            returned,
            account: account.into(),
            fact,
        }
    }

    fn judge_accepts(events: &[LoginEvent]) -> bool {
        check_logins(events).violations.is_empty()
    }

    #[test]
    fn a_mark_is_accepted_once_and_only_before_higher_ones() {
        let used = |account, time, mark| {
            let secret = "s".to_owned();
            event(account, time, LoginFact::Used { secret, mark })
        };
        assert!(judge_accepts(&[used("a", (0, 1), 4), used("b", (2, 3), 5)]));
        assert!(judge_accepts(&[used("a", (0, 2), 5), used("a", (1, 3), 4)]));
        assert!(!judge_accepts(&[used("a", (0, 2), 5), used("a", (1, 3), 5)]));
        assert!(!judge_accepts(&[used("a", (0, 1), 5), used("b", (2, 3), 4)]));
        assert!(!judge_accepts(&[used("b", (2, 3), 4), used("a", (0, 1), 5)]));
    }

    #[test]
    fn a_code_ends_with_another_of_its_purpose_and_with_the_password() {
        let redeemed = |code: &str, purpose: &str, sets_password| LoginFact::CodeRedeemed {
            code: code.into(),
            purpose: purpose.into(),
            sets_password,
        };
        let with = |account, time, between: LoginFact| {
            judge_accepts(&[
                event("a", (2, 3), LoginFact::CodeCreated { code: "old".into() }),
                event(account, time, between),
                event("a", (6, 7), redeemed("old", "log in", false)),
            ])
        };
        assert!(!with("a", (4, 7), redeemed("old", "log in", false)), "twice");
        assert!(!with("a", (4, 5), redeemed("new", "log in", false)));
        assert!(!with("a", (4, 5), redeemed("new", "set password", true)));
        assert!(!with("a", (4, 5), LoginFact::PasswordChanged));
        assert!(!with("a", (4, 5), LoginFact::SessionsEnded));
        assert!(with("a", (4, 5), redeemed("new", "verify", false)));
        assert!(with("b", (4, 5), LoginFact::PasswordChanged));
        assert!(
            with("a", (3, 5), LoginFact::PasswordChanged),
            "perhaps before the code"
        );
        assert!(
            with("a", (4, 6), LoginFact::PasswordChanged),
            "perhaps after its use"
        );
    }

    #[test]
    fn a_session_needs_a_success_and_an_account_without_restrictions() {
        let login = |account, succeeded, has_session| {
            let ban = LoginFact::Restricted([("fraud".to_owned(), 9)].into());
            let fact = LoginFact::Completed {
                succeeded,
                has_session,
            };
            judge_accepts(&[event("banned", (0, 1), ban), event(account, (2, 3), fact)])
        };
        assert!(login("a", true, true) && login("a", false, false) && login("banned", false, false));
        assert!(!login("a", true, false) && !login("a", false, true));
        assert!(!login("banned", true, true));
    }

    #[test]
    fn a_restriction_stays_and_the_later_end_wins_in_a_merge() {
        let until = |end: u64| RestrictionEndTimes::from([("fraud".to_owned(), end)]);
        let then = |fact| {
            judge_accepts(&[
                event("a", (0, 1), LoginFact::Restricted(until(10))),
                event("b", (0, 1), LoginFact::Restricted(until(20))),
                event("a", (2, 3), fact),
            ])
        };
        let merged = |end| LoginFact::Merged {
            other: "b".into(),
            restrictions: until(end),
        };
        assert!(then(LoginFact::Seen(until(10))) && then(merged(20)));
        assert!(!then(LoginFact::Seen(until(9))));
        assert!(!then(LoginFact::Seen(RestrictionEndTimes::new())));
        assert!(!then(merged(10)));
    }
}
