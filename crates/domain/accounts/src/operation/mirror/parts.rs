//! Names the subfields in which an account's list differs from the source database's, such as
//! `credentials.display_name`.
//!
//! An operator may choose to ignore a subfield's differences for all users. So a subfield's name
//! must never hide other differences. If in doubt, the whole list is named.

use holdfast_types::{Credential, CredentialKind, Decision, Identifier, Millis, Restriction};

use crate::secrets::has_same_secrets;

/// A subfield's name, and a predicate for whether two entries differ in it.
type SubfieldComparison<T> = (&'static str, fn(&T, &T) -> bool);

/// The names of the subfields (`parts`) that differ between stored entries and the source
/// database's. `is_same` matches a stored entry to a source entry. Unmatched entries are reported
/// as `lost` if the source lacks them, and as `kept` if only the source has them (they may have
/// been revoked).
fn diff_lists<T>(
    [stored, source]: [&[T]; 2],
    is_same: fn(&T, &T) -> bool,
    (lost, kept): (fn(&T) -> &'static str, &'static str),
    parts: &[SubfieldComparison<T>],
) -> Vec<&'static str> {
    let (mut names, mut others) = (Vec::new(), Vec::from_iter(source));
    for one in stored {
        let other = others.extract_if(.., |other| is_same(one, other)).next();
        match other {
            Some(other) => {
                let differing = parts.iter().filter(|(_, differs)| differs(one, other));
                names.extend(differing.map(|(name, _)| *name));
            }
            None => names.push(lost(one)),
        }
    }
    names.extend(others.first().map(|_| kept));
    names
}

pub(super) fn diff_credentials(stored: &[Credential], source: &[Credential]) -> Vec<&'static str> {
    let lost = |one: &Credential| match one.value.kind() {
        CredentialKind::PasswordHash => "credentials",
        CredentialKind::Passkey => "credentials.passkey",
        CredentialKind::Totp => "credentials.totp",
        CredentialKind::RecoveryCodes => "credentials.recovery_codes",
    };
    let parts: [SubfieldComparison<Credential>; 3] = [
        ("credentials", |a, b| a.value != b.value),
        ("credentials.display_name", |a, b| {
            a.display_name != b.display_name
        }),
        // Renaming a credential also changes its update time.
        ("credentials.times", |a, b| {
            (a.create_time, a.last_use_time) != (b.create_time, b.last_use_time)
                || (a.update_time != b.update_time && a.revision == b.revision)
        }),
    ];
    let is_same = |a: &Credential, b: &Credential| has_same_secrets(&a.value, &b.value);
    diff_lists([stored, source], is_same, (lost, "credentials"), &parts)
}

pub(super) fn diff_consents(stored: &[Decision], source: &[Decision]) -> Vec<&'static str> {
    // Many sources keep only the last decision of each purpose.
    let last = |all: &[Decision]| -> Vec<Decision> {
        let is_last =
            |(at, one): &(usize, &Decision)| all[at + 1..].iter().all(|later| later.purpose != one.purpose);
        all.iter()
            .enumerate()
            .filter(is_last)
            .map(|(_, one)| one.clone())
            .collect()
    };
    let parts: [SubfieldComparison<Decision>; 4] = [
        ("consents.origin", |a, b| a.origin != b.origin),
        ("consents.source", |a, b| a.source != b.source),
        ("consents.text_version", |a, b| a.text_version != b.text_version),
        ("consents.time", |a, b| a.time != b.time),
    ];
    let is_same = |a: &Decision, b: &Decision| (&a.purpose, a.is_granted) == (&b.purpose, b.is_granted);
    let (last_stored, last_source) = (last(stored), last(source));
    let mut names = diff_lists(
        [&last_stored, &last_source],
        is_same,
        (|_| "consents.missing", "consents"),
        &parts,
    );
    let earlier = |all: &[Decision], last: &[Decision]| {
        let earlier = all.iter().filter(|one| !last.contains(one));
        earlier
            .map(|one| (one.purpose.clone(), one.is_granted, one.time))
            .collect::<Vec<_>>()
    };
    let has_history = earlier(stored, &last_stored) == earlier(source, &last_source);
    names.extend((!has_history).then_some("consents.history"));
    names
}

pub(super) fn diff_identifiers(stored: &[Identifier], source: &[Identifier]) -> Vec<&'static str> {
    let lost = |one: &Identifier| match one.primary {
        true => "identifiers",
        false => "identifiers.secondary",
    };
    let parts: [SubfieldComparison<Identifier>; 5] = [
        ("identifiers", |a, b| {
            (a.primary, a.verification.is_some()) != (b.primary, b.verification.is_some())
        }),
        ("identifiers.create_time", |a, b| a.create_time != b.create_time),
        ("identifiers.login_enabled", |a, b| {
            a.login_enabled != b.login_enabled
        }),
        ("identifiers.spelling", |a, b| a.value != b.value),
        ("identifiers.verification", |a, b| {
            let both = a.verification.as_ref().zip(b.verification.as_ref());
            both.is_some_and(|(a, b)| a != b)
        }),
    ];
    let is_same = |a: &Identifier, b: &Identifier| a.canonical.claim_bytes() == b.canonical.claim_bytes();
    diff_lists([stored, source], is_same, (lost, "identifiers"), &parts)
}

pub(super) fn diff_restrictions(stored: &[Restriction], source: &[Restriction]) -> Vec<&'static str> {
    let end = |one: &Restriction| one.expire_time.unwrap_or(Millis(u64::MAX));
    // Another restriction that the account already has cannot stand in for a missing one, because
    // it may be lifted independently.
    let is_kept = |one: &Restriction| {
        let stands_in =
            |other: &&Restriction| other.code == one.code || stored.iter().all(|any| any.code != other.code);
        source
            .iter()
            .filter(stands_in)
            .any(|other| end(other) >= end(one))
    };
    if stored.is_empty() || !stored.iter().all(is_kept) {
        return vec!["restrictions"];
    }
    let parts: [SubfieldComparison<Restriction>; 2] = [
        ("restrictions.case_reference", |a, b| {
            a.case_reference != b.case_reference
        }),
        ("restrictions.expire_time", |a, b| a.expire_time != b.expire_time),
    ];
    let mut names = diff_lists(
        [stored, source],
        |a, b| a.code == b.code,
        (|_| "restrictions.code", "restrictions.code"),
        &parts,
    );
    let last_end = |all: &[Restriction]| all.iter().map(end).max();
    names.extend((last_end(source) != last_end(stored)).then_some("restrictions.expire_time"));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ban_that_ends_sooner_is_no_mere_part() {
        let ban = |code: &str, end: Option<u64>| Restriction {
            code: code.into(),
            expire_time: end.map(Millis),
            ..Restriction::default()
        };
        let (fraud, banned) = (ban("fraud", None), ban("banned", None));
        for (stored, source, expected) in [
            (vec![fraud.clone()], vec![banned.clone()], "restrictions.code"),
            (
                vec![ban("banned", Some(9))],
                vec![banned.clone()],
                "restrictions.expire_time",
            ),
            (vec![banned.clone()], vec![ban("banned", Some(9))], "restrictions"),
            (
                vec![fraud, ban("banned", Some(9))],
                vec![ban("banned", Some(9))],
                "restrictions",
            ),
            (
                vec![ban("spam", None), banned.clone()],
                vec![banned.clone()],
                "restrictions",
            ),
            (vec![banned.clone()], vec![], "restrictions"),
            (vec![], vec![banned], "restrictions"),
        ] {
            let mut names = diff_restrictions(&stored, &source);
            names.dedup();
            assert_eq!(names, [expected], "{stored:?} {source:?}");
        }
    }

    #[test]
    fn a_lost_withdrawal_is_no_mere_part() {
        let decision = |is_granted, time| Decision {
            purpose: "ads".into(),
            is_granted,
            time: Millis(time),
            text_version: String::new(),
            source: String::new(),
            origin: Vec::new(),
        };
        let stored = [decision(true, 1), decision(false, 2)];
        assert_eq!(diff_consents(&stored, &stored[1..]), ["consents.history"]);
        assert!(diff_consents(&stored, &stored[..1]).contains(&"consents"));
    }
}
