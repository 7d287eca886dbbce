//! Checks sessions that expire, slide (are extended by use), get new keys and are evicted.
//!
//! *Properties.*
//!
//! - A session keeps its ID and its start through rotations, and ends at most
//!   [`ABSOLUTE_TIMEOUT_MS`] after that start.
//! - It lasts at most the idle timeout after the last check that slid it, however late the slide
//!   arrives.
//! - It lasts as long as an answer has promised, unless it is ended, or evicted because
//!   [`SESSIONS_MAX`] others were used more recently. No account has more sessions than that.
//! - After an acknowledged end by its ID, no check finds it under any key.
//!
//! *Algorithm.* The times are those in the cluster's answers, so wrong clocks excuse nothing. A
//! session went missing too early if a later check still shows a time before its promised expiry.
//!
//! *What it cannot detect.* An early miss that no check follows in time, and a session that is
//! found after the expiry that it shows. The judge of items covers the latter.

use std::collections::BTreeSet;

use super::last_event_showing_validity;
use crate::history::{DeviceFact, SessionEvent, SessionFact, SessionOrStamp};

/// The absolute timeout of these sessions, in milliseconds.
pub(crate) const ABSOLUTE_TIMEOUT_MS: u64 = 5_000;
/// The idle timeout of these sessions, in milliseconds.
pub(crate) const IDLE_TIMEOUT_MS: u64 = 2_500;
/// The maximum number of sessions of one account.
pub(crate) const SESSIONS_MAX: usize = 3;

type ViolationWithCause<'e> = Option<(&'static str, &'e SessionEvent)>;

/// The facts about devices among these events.
fn device_facts<'e>(
    events: impl IntoIterator<Item = &'e SessionEvent>,
) -> impl Iterator<Item = (&'e SessionEvent, &'e str, &'e DeviceFact)> {
    events.into_iter().filter_map(|event| match &event.fact {
        SessionFact::Device { device, fact } => Some((event, device.as_str(), fact)),
        _ => None,
    })
}

/// Checks one event about a device's session. Returns the violation, if any, with the event that
/// conflicts with it. `own` has all events of the same account.
pub(super) fn check_device_event<'e>(
    event: &'e SessionEvent,
    (device, fact): (&str, &DeviceFact),
    own: &[&'e SessionEvent],
    all: &'e [SessionEvent],
) -> ViolationWithCause<'e> {
    let same = device_facts(own.iter().copied()).filter(|(_, other, _)| *other == device);
    let same: Vec<_> = same.map(|(event, _, fact)| (event, fact)).collect();
    match fact {
        DeviceFact::Found {
            id,
            start_ms,
            expire_ms,
            ..
        } => check_found_session(event, (id, *start_ms, *expire_ms), &same),
        DeviceFact::Missed(ticket) => check_missing_session(event, (device, ticket), &same, (own, all)),
        DeviceFact::Listed(count) => {
            (*count > SESSIONS_MAX).then_some(("an account has too many sessions", event))
        }
        _ => None,
    }
}

fn check_found_session<'e>(
    event: &'e SessionEvent,
    (id, start_ms, expire_ms): (&str, u64, u64),
    same: &[(&'e SessionEvent, &DeviceFact)],
) -> ViolationWithCause<'e> {
    if expire_ms > start_ms + ABSOLUTE_TIMEOUT_MS {
        return Some(("a session outlives its absolute timeout", event));
    }
    let is_granted = |(other, fact): &(&SessionEvent, &DeviceFact)| {
        other.invoked <= event.returned && matches!(fact, DeviceFact::Asked(until) if expire_ms <= *until)
    };
    if !same.iter().any(is_granted) {
        return Some(("a session lasts longer than any use has asked", event));
    }
    same.iter().find_map(|(other, fact)| match fact {
        // A clock correction can only make a session's start time earlier, never later.
        DeviceFact::Began(Some(began)) if start_ms > *began => Some(("a session has started anew", *other)),
        DeviceFact::Found { id: known, .. } if known != id => Some(("a session has another ID", *other)),
        DeviceFact::Ended if other.returned < event.invoked => Some(("an ended session is found", *other)),
        _ => None,
    })
}

fn check_missing_session<'e>(
    event: &SessionEvent,
    (device, ticket): (&str, &SessionOrStamp),
    same: &[(&'e SessionEvent, &DeviceFact)],
    (own, all): (&[&'e SessionEvent], &'e [SessionEvent]),
) -> ViolationWithCause<'e> {
    last_event_showing_validity(event, ticket, own)?;
    let (mut promised, mut began) = (0, None);
    for (other, fact) in same {
        match fact {
            DeviceFact::Ended if other.invoked <= event.returned => return None,
            DeviceFact::Promised(until) if other.returned < event.invoked => promised = promised.max(*until),
            DeviceFact::Began(start) => began = *start,
            _ => {}
        }
    }
    let last_use = began?.max(promised.saturating_sub(IDLE_TIMEOUT_MS));
    let may_be_newer = |(other, name, fact): &(&SessionEvent, &str, &DeviceFact)| {
        let is_later = match fact {
            DeviceFact::Began(start) => start.is_none_or(|start| start >= last_use),
            DeviceFact::Asked(until) => *until >= last_use + IDLE_TIMEOUT_MS,
            fact => **fact == DeviceFact::Rotated,
        };
        is_later && *name != device && other.invoked <= event.returned
    };
    let devices = |is_chosen: &dyn Fn(&(&SessionEvent, &str, &DeviceFact)) -> bool| -> BTreeSet<&str> {
        let chosen = device_facts(own.iter().copied()).filter(|one| is_chosen(one));
        chosen.map(|(_, name, _)| name).collect()
    };
    // The login that evicts a session stays, even if a wrong clock makes it look older.
    let may_evict = |(other, name, fact): &(&SessionEvent, &str, &DeviceFact)| {
        let is_own_login = |(own, fact): &(&SessionEvent, &DeviceFact)| {
            matches!(fact, DeviceFact::Began(_)) && own.invoked <= other.returned
        };
        matches!(fact, DeviceFact::Began(_))
            && *name != device
            && other.invoked <= event.returned
            && same.iter().any(is_own_login)
    };
    let newer = devices(&may_be_newer);
    let fills_up = |login: &&str| newer.len() + usize::from(!newer.contains(login)) >= SESSIONS_MAX;
    if devices(&may_evict).iter().any(fills_up) {
        return None;
    }
    device_facts(all).find_map(|(other, _, fact)| match fact {
        DeviceFact::Found { check_ms, .. } if event.returned < other.invoked && *check_ms < promised => {
            Some(("a session has ended before its time", other))
        }
        _ => None,
    })
}
