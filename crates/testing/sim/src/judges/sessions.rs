//! Sessions: they end when they must, and only then.
//!
//! *Properties.* A *ticket* is a session, a pending login or a session stamp.
//!
//! - After an acknowledged ban, reset, deletion, undone merge, logout, restore or the like, no
//!   earlier ticket is valid. No read finds it, and no write succeeds with it. A session is as old
//!   as the stamp or the session that it was made from, so a login that races a ban ends, too.
//! - A ticket that was found invalid stays so.
//! - No other event ends a ticket.
//!
//! `devices` has the further properties of sessions that expire.
//!
//! *Algorithm.* One call is before another if it returned before the other began. A valid ticket is
//! wrong if a certain ending lies between its first observation and now. An invalid one is wrong if
//! no ending can have happened since its last observation.
//!
//! *What it cannot detect.* A ticket that ends without a cause while an ending of its account has
//! an unknown outcome, and a write that is refused for another reason than an ended ticket.

pub(crate) mod devices;

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use crate::history::{EndScope, SessionEvent, SessionFact, SessionOrStamp};

const JUDGE: &str = "sessions";

/// Checks all events of one realm.
pub fn check_session_events(events: &[SessionEvent]) -> Verdict {
    let mut verdict = Verdict::default();
    let mut by_account: BTreeMap<&str, Vec<&SessionEvent>> = BTreeMap::new();
    for event in events {
        by_account.entry(&event.account).or_default().push(event);
    }
    let of_realm = by_account.remove("").unwrap_or_default();
    for mut own in by_account.into_values() {
        own.extend(&of_realm);
        for event in &own {
            let wrong = match &event.fact {
                SessionFact::Device { device, fact } => {
                    devices::check_device_event(event, (device, fact), &own, events)
                }
                SessionFact::Valid(ticket) | SessionFact::Created { session: ticket, .. } => {
                    find_earlier_ending_event(event, ticket, &own)
                        .map(|end| ("an ended ticket is valid", end))
                }
                SessionFact::Invalid(ticket) => last_event_showing_validity(event, ticket, &own)
                    .map(|sight| ("nothing has ended this ticket", sight)),
                SessionFact::Ended { .. } => continue,
            };
            verdict.checked += 1;
            if let Some((what, other)) = wrong {
                verdict.report_violation(JUDGE, format!("{what}: {event:?}, although {other:?}"), []);
                // Stop at the account's first violation, because its later events would only repeat
                // it.
                break;
            }
        }
    }
    verdict
}

/// Rewinds the events to the point in time `then`, for a restore at `now` that keeps sessions.
///
/// The restore re-applies erasures, also those of earlier clusters. So it may end the sessions of
/// each account whose sessions have ever ended.
pub fn rewind_events_for_restore(events: &mut Vec<SessionEvent>, then: u64, now: u64) {
    let ends_all = |one: &&SessionEvent| {
        matches!(
            one.fact,
            SessionFact::Ended {
                ends: EndScope::All,
                ..
            }
        )
    };
    let ended = events.iter().filter(ends_all).map(|one| one.account.clone());
    let doubted: BTreeSet<_> = ended.filter(|account| !account.is_empty()).collect();
    events.retain(|event| event.invoked < then);
    events.extend(doubted.into_iter().map(|account| SessionEvent {
        invoked: now,
        returned: now,
        account,
        fact: SessionFact::Ended {
            cause: "restore that keeps sessions".into(),
            ends: EndScope::All,
            is_certain: false,
        },
    }));
}

/// The events that show the session or stamp as valid.
fn events_showing_validity<'e>(
    ticket: &SessionOrStamp,
    all: &[&'e SessionEvent],
) -> impl Iterator<Item = &'e SessionEvent> {
    all.iter().copied().filter(move |event| match &event.fact {
        SessionFact::Valid(one) | SessionFact::Created { session: one, .. } => one == ticket,
        SessionFact::Invalid(_) | SessionFact::Ended { .. } | SessionFact::Device { .. } => false,
    })
}

/// Finds an event before `event` that has certainly ended `ticket` (a session or session stamp), or
/// the one that `ticket` was created from.
fn find_earlier_ending_event<'e>(
    event: &SessionEvent,
    ticket: &'e SessionOrStamp,
    all: &[&'e SessionEvent],
) -> Option<&'e SessionEvent> {
    let mut line = vec![ticket];
    loop {
        let oldest = *line.last()?;
        let since = events_showing_validity(oldest, all)
            .map(|sight| sight.returned)
            .min()?;
        let ends_it = |other: &&SessionEvent| match &other.fact {
            SessionFact::Ended {
                ends,
                is_certain: true,
                ..
            } => match ends {
                EndScope::All => true,
                EndScope::AllBut(kept) => !line.contains(&kept),
                EndScope::Only(one) => one == ticket,
            },
            SessionFact::Invalid(one) => one == ticket && oldest == ticket,
            _ => false,
        };
        let is_between = |other: &&SessionEvent| since < other.invoked && other.returned < event.invoked;
        if let Some(end) = all.iter().copied().filter(is_between).find(ends_it) {
            return Some(end);
        }
        line.push(all.iter().find_map(|other| match &other.fact {
            SessionFact::Created { session, from } if session == oldest => Some(from),
            _ => None,
        })?);
    }
}

/// The last event before `event` that shows the session or stamp as valid. `None` if another event
/// may have ended it since.
fn last_event_showing_validity<'e>(
    event: &SessionEvent,
    ticket: &SessionOrStamp,
    all: &[&'e SessionEvent],
) -> Option<&'e SessionEvent> {
    let before = events_showing_validity(ticket, all).filter(|sight| sight.returned < event.invoked);
    let last = before.max_by_key(|sight| sight.invoked)?;
    let may_end_it = |other: &&SessionEvent| match &other.fact {
        SessionFact::Ended { ends, .. } => match ends {
            EndScope::All => true,
            EndScope::AllBut(kept) => kept != ticket,
            EndScope::Only(one) => one == ticket,
        },
        _ => false,
    };
    let overlaps = |other: &&SessionEvent| last.invoked <= other.returned && other.invoked <= event.returned;
    let cause = all.iter().copied().filter(overlaps).find(may_end_it);
    cause.is_none().then_some(last)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::SessionFact::{Invalid, Valid};
    use super::*;

    fn stamp() -> SessionOrStamp {
        SessionOrStamp::Stamp("s".into())
    }

    fn session(key: &str) -> SessionOrStamp {
        SessionOrStamp::Session(key.into())
    }

    fn event(account: &str, (invoked, returned): (u64, u64), fact: SessionFact) -> SessionEvent {
        SessionEvent {
            invoked,
            returned,
            account: account.into(),
            fact,
        }
    }

    fn created(time: (u64, u64), key: &str, from: SessionOrStamp) -> SessionEvent {
        let session = session(key);
        event("a", time, SessionFact::Created { session, from })
    }

    fn ended(account: &str, time: (u64, u64), ends: EndScope) -> SessionEvent {
        let fact = SessionFact::Ended {
            cause: String::new(),
            ends,
            is_certain: time.1 != u64::MAX,
        };
        event(account, time, fact)
    }

    /// A stamp is read until time 1, and gives the session `k` until time 5. Then `more` happens.
    fn events_after_login(more: &[SessionEvent]) -> Vec<SessionEvent> {
        let login = [event("a", (0, 1), Valid(stamp())), created((2, 5), "k", stamp())];
        [&login, more].concat()
    }

    /// Whether a read at time 20 may find the session or stamp, and whether it may miss it.
    fn may_find_and_may_miss(events: &[SessionEvent], ticket: &SessionOrStamp) -> [bool; 2] {
        [Valid(ticket.clone()), Invalid(ticket.clone())].map(|fact| {
            let events = [events, &[event("a", (20, 21), fact)]].concat();
            check_session_events(&events).violations.is_empty()
        })
    }

    const MUST_BE_VALID: [bool; 2] = [true, false];
    const MUST_BE_ENDED: [bool; 2] = [false, true];
    const MAY_BE_EITHER: [bool; 2] = [true, true];

    #[test]
    fn a_ticket_ends_with_its_account_or_realm_and_with_nothing_else() {
        for ticket in [stamp(), session("k")] {
            let after = |account, time| {
                may_find_and_may_miss(
                    &events_after_login(&[ended(account, time, EndScope::All)]),
                    &ticket,
                )
            };
            assert_eq!(after("a", (6, 7)), MUST_BE_ENDED);
            assert_eq!(after("", (6, 7)), MUST_BE_ENDED);
            assert_eq!(after("b", (6, 7)), MUST_BE_VALID);
            assert_eq!(after("a", (6, 20)), MAY_BE_EITHER);
            assert_eq!(after("a", (6, u64::MAX)), MAY_BE_EITHER);
            assert_eq!(after("a", (3, 4)), MUST_BE_ENDED, "during the login");
        }
    }

    #[test]
    fn a_logout_ends_one_session_and_a_change_can_keep_one() {
        let logout = events_after_login(&[ended("a", (6, 7), EndScope::Only(session("k")))]);
        assert_eq!(may_find_and_may_miss(&logout, &session("k")), MUST_BE_ENDED);
        assert_eq!(may_find_and_may_miss(&logout, &stamp()), MUST_BE_VALID);
        let change = events_after_login(&[
            ended("a", (6, 7), EndScope::AllBut(session("k"))),
            ended("a", (8, 9), EndScope::Only(session("k"))),
            created((8, 9), "rotated", session("k")),
        ]);
        assert_eq!(may_find_and_may_miss(&change[..3], &session("k")), MUST_BE_VALID);
        assert_eq!(may_find_and_may_miss(&change, &session("rotated")), MUST_BE_VALID);
        assert_eq!(may_find_and_may_miss(&change, &stamp()), MUST_BE_ENDED);
    }

    #[test]
    fn nothing_brings_a_ticket_back() {
        let late = events_after_login(&[
            ended("a", (6, 7), EndScope::All),
            created((8, 9), "late", stamp()),
        ]);
        assert_eq!(check_session_events(&late).violations.len(), 1);
        let missed = events_after_login(&[
            ended("a", (6, u64::MAX), EndScope::All),
            event("a", (8, 9), Invalid(session("k"))),
        ]);
        assert_eq!(may_find_and_may_miss(&missed, &session("k")), MUST_BE_ENDED);
    }

    #[test]
    fn a_restore_that_keeps_sessions_undoes_a_logout_but_perhaps_no_deletion() {
        for (ends, expected) in [
            (EndScope::Only(session("k")), MUST_BE_VALID),
            (EndScope::All, MAY_BE_EITHER),
        ] {
            let mut events = events_after_login(&[ended("a", (7, 8), ends)]);
            rewind_events_for_restore(&mut events, 6, 10);
            assert_eq!(may_find_and_may_miss(&events, &session("k")), expected);
        }
    }
}
