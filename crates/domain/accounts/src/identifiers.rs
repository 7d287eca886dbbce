//! The list of an account's identifiers, and the claims on them. A claim is the row that reserves
//! an identifier for one account.
//!
//! An operation only describes the new list, and [`IdentifierList::finish_and_update_claims`]
//! changes the claims to match. Claims are written nowhere else, so they cannot contradict the
//! accounts.

use std::collections::BTreeMap;

use holdfast_markers::{planted, reached};
use holdfast_types::{
    CanonicalIdentifier, CodePurpose, Identifier, IdentifierKind, IdentifierOrigin, Millis, Realm, Refusal,
    Verification,
};

use crate::check::{IdentifierToAdd, RequestedIdentifier};
use crate::draft::{OpResult, OperationError, PlanDraft};
use crate::limits::IDENTIFIERS_MAX;
use crate::normalize::{
    current_canonical_form, is_legacy_form, is_same_identifier, is_same_mailbox, legacy_form_as_typed,
    other_legacy_forms,
};
use crate::operation::{LOCKED_OUT, check_count_limit};
use crate::{Claim, ClaimState, IdentifierOperation, NewVerification, Operation, Row, RowKey, View};

/// The origin of a new identifier, until `side_effects::origins` completes it.
const LOCAL: IdentifierOrigin = IdentifierOrigin {
    is_local: true,
    gain_time: None,
};

/// The new list of an account's identifiers, while an operation builds it.
/// [`IdentifierList::finish_and_update_claims`] chooses the primary ones.
#[derive(Default)]
pub(crate) struct IdentifierList {
    entries: Vec<IdentifierEntry>,
}

struct IdentifierEntry {
    identifier: Identifier,
    /// Whether the request marks the identifier as primary. `None` if the request does not say.
    wish: Option<bool>,
    /// The identifier's position in the request, if the request adds it.
    index: Option<u32>,
}

impl IdentifierList {
    /// The current identifiers of an account.
    pub(crate) fn of(identifiers: &[Identifier]) -> Self {
        let entry = |identifier: &Identifier| IdentifierEntry {
            identifier: identifier.clone(),
            wish: None,
            index: None,
        };
        IdentifierList {
            entries: identifiers.iter().map(entry).collect(),
        }
    }

    /// Adds an identifier from a request. `before` is the identifier that it replaces, if any. The
    /// new identifier becomes primary if `before` was. If an identifier replaces itself, in any
    /// spelling, it keeps its creation time. It also keeps `login_enabled` and its verification,
    /// unless the request sets them.
    pub(crate) fn push(&mut self, wanted: IdentifierToAdd<'_>, before: Option<Identifier>, now: Millis) {
        let IdentifierToAdd { named, new, index } = wanted;
        let primary = before.as_ref().is_some_and(|before| before.primary);
        let same = before.filter(|before| named.refers_to(before));
        let verification = match &new.verification {
            None => same
                .as_ref()
                .filter(|same| is_same_mailbox(&same.value, &new.value))
                .and_then(|same| same.verification.clone()),
            Some(NewVerification::Unverified) => None,
            Some(NewVerification::Verified { method, time }) => Some(Verification {
                method: method.clone(),
                time: time.unwrap_or(now),
            }),
        };
        let same_login = same.as_ref().is_none_or(|same| same.login_enabled);
        let identifier = Identifier {
            value: new.value.clone(),
            canonical: match &same {
                Some(same) if named.keeps_old_canonical_form(same) => same.canonical.clone(),
                _ => named.canonical,
            },
            primary,
            login_enabled: new.login_enabled.unwrap_or(same_login),
            verification,
            origin: same.as_ref().map_or(LOCAL, |same| same.origin),
            create_time: same.map_or(now, |same| same.create_time),
        };
        self.entries.push(IdentifierEntry {
            identifier,
            wish: new.primary,
            index: Some(index),
        });
    }

    /// Adds an identifier that was taken from another account. It is unchanged, except that it is
    /// primary only if the list has no other of its kind. `index` is its position in the request.
    pub(crate) fn push_moved_identifier(&mut self, moved: Identifier, index: u32, now: Millis) {
        let identifier = Identifier {
            primary: false,
            create_time: now,
            ..moved
        };
        self.entries.push(IdentifierEntry {
            identifier,
            wish: None,
            index: Some(index),
        });
    }

    /// Replaces the verification of an identifier in the list.
    pub(crate) fn verify(&mut self, claimed: &CanonicalIdentifier, proof: &Verification) {
        let entries = self.entries.iter_mut();
        for entry in entries.filter(|entry| entry.identifier.canonical == *claimed) {
            entry.identifier.verification = Some(proof.clone());
        }
    }

    /// Removes an identifier. `None` if it is not in the list.
    pub(crate) fn remove(&mut self, named: &RequestedIdentifier<'_>) -> Option<Identifier> {
        let at = self.position(named)?;
        Some(self.entries.remove(at).identifier)
    }

    /// Removes the identifier whose `claim_bytes` equal `claim`. Returns whether it was in the
    /// list.
    pub(crate) fn remove_by_claim_bytes(&mut self, claim: &[u8]) -> bool {
        let count = self.entries.len();
        self.entries
            .retain(|entry| entry.identifier.canonical.claim_bytes() != claim);
        self.entries.len() < count
    }

    /// Whether the list contains the identifier.
    pub(crate) fn contains(&self, named: &RequestedIdentifier<'_>) -> bool {
        self.position(named).is_some()
    }

    /// The position of the identifier that a request names. An exact spelling takes precedence over
    /// an equivalent one.
    fn position(&self, named: &RequestedIdentifier<'_>) -> Option<usize> {
        let identifiers = || self.entries.iter().map(|entry| &entry.identifier);
        identifiers()
            .position(|identifier| named.is_spelt_like(identifier))
            .or_else(|| identifiers().position(|identifier| named.refers_to(identifier)))
    }

    /// Chooses the primary identifiers, sorts the list, and updates the claims. `before` is the
    /// account's current list.
    pub(crate) fn finish_and_update_claims<V: View>(
        mut self,
        draft: &mut PlanDraft<'_, V>,
        before: &[Identifier],
    ) -> OpResult<Vec<Identifier>, V> {
        check_count_limit(IDENTIFIERS_MAX, "identifiers", self.entries.len())?;
        self.choose_primaries();
        self.update_claims(draft, before)?;
        let mut identifiers: Vec<Identifier> =
            self.entries.into_iter().map(|entry| entry.identifier).collect();
        identifiers.sort_by(|a, b| a.canonical.cmp(&b.canonical));
        Ok(identifiers)
    }

    /// The identifiers that remain after another account has taken some. No claims are updated,
    /// because the other account takes them over.
    pub(crate) fn into_remaining_identifiers(mut self) -> Vec<Identifier> {
        self.choose_primaries();
        self.entries.into_iter().map(|entry| entry.identifier).collect()
    }

    /// Makes exactly one identifier of each kind primary: the one that the request marks, otherwise
    /// the current one, otherwise the oldest. An identifier that the request marks as not primary
    /// is chosen only if there is no other.
    fn choose_primaries(&mut self) {
        let candidate = |(at, entry): (usize, &IdentifierEntry)| {
            (entry.identifier.canonical.kind, entry.primary_rank(), at)
        };
        let candidates: Vec<_> = self.entries.iter().enumerate().map(candidate).collect();
        for (entry, own) in self.entries.iter_mut().zip(&candidates) {
            // The first of equal candidates wins, so the request's order decides between new
            // identifiers.
            let best = candidates.iter().filter(|other| other.0 == own.0).min();
            entry.identifier.primary = best == Some(own);
        }
    }

    /// Releases the claims of identifiers that are only in `before`, and takes claims on those that
    /// are only in this list. Also updates the claims of identifiers whose verification was added
    /// or removed.
    fn update_claims<V: View>(&self, draft: &mut PlanDraft<'_, V>, before: &[Identifier]) -> OpResult<(), V> {
        let mut had: BTreeMap<Vec<u8>, &Identifier> = before
            .iter()
            .map(|identifier| (identifier.canonical.claim_bytes(), identifier))
            .collect();
        // Visit the identifiers in the request's order, so that a refusal names the first
        // unavailable one.
        let mut entries: Vec<&IdentifierEntry> = self.entries.iter().collect();
        entries.sort_by_key(|entry| entry.index);
        let mut taken: Vec<&Identifier> = Vec::new();
        for entry in entries {
            let identifier = &entry.identifier;
            match had.remove(&identifier.canonical.claim_bytes()) {
                None => {
                    acquire_claim(draft, identifier, entry.index.unwrap_or_default())?;
                    taken.push(identifier);
                }
                Some(had) if had.verification.is_some() != identifier.verification.is_some() => {
                    require_own_claim(draft, &identifier.canonical)?;
                    write_held_claim(draft, identifier);
                }
                Some(_) => {}
            }
        }
        for identifier in had.values() {
            release_claim(draft, &identifier.canonical)?;
        }
        taken.retain(|taken| is_legacy_form(&taken.canonical));
        record_oldest_normalizer_version(draft, &taken);
        // For identifiers in an older canonical form, also write the claim on the current form.
        // This comes last, because the account may have taken the current form too. That claim has
        // then been written already, and a plan may write each row only once.
        for identifier in taken {
            touch_claim_on_current_form(draft, identifier)?;
        }
        Ok(())
    }
}

impl RequestedIdentifier<'_> {
    /// Whether the request refers to the stored identifier. The stored spelling always matches,
    /// even if the current rules normalise it differently.
    fn refers_to(&self, stored: &Identifier) -> bool {
        self.is_spelt_like(stored) || is_same_identifier(stored, &self.canonical, self.config)
    }

    /// Whether the request spells the identifier like the stored value or like its canonical form.
    /// With `match_canonical_only`, only the canonical forms are compared.
    fn is_spelt_like(&self, stored: &Identifier) -> bool {
        let CanonicalIdentifier {
            kind, issuer, text, ..
        } = &stored.canonical;
        let is_alike = match self.match_canonical_only {
            true => self.canonical.text == *text,
            false => [&stored.value, text].iter().any(|stored| *stored == self.value),
        };
        (self.canonical.kind, &self.canonical.issuer) == (*kind, issuer) && is_alike
    }

    /// Whether the stored identifier keeps its canonical form even though the current normalisation
    /// rules give a different one. A phone number keeps it only if its spelling is unchanged,
    /// because older rules may have misread the number.
    fn keeps_old_canonical_form(&self, stored: &Identifier) -> bool {
        let differs = stored.canonical.text != self.canonical.text;
        differs && (stored.canonical.kind != IdentifierKind::Phone || self.is_spelt_like(stored))
    }
}

impl IdentifierEntry {
    /// A lower rank is a better candidate for primary.
    fn primary_rank(&self) -> (u8, Millis) {
        let by_wish = match (self.wish, self.identifier.primary) {
            (Some(true), _) => 0,
            (None, true) => 1,
            (None, false) => 2,
            (Some(false), _) => 3,
        };
        (by_wish, self.identifier.create_time)
    }
}

fn acquire_claim<V: View>(
    draft: &mut PlanDraft<'_, V>,
    identifier: &Identifier,
    index: u32,
) -> OpResult<(), V> {
    let request = draft.request;
    match draft.claim(&identifier.canonical)? {
        Some(claim) if !is_claimable(draft, &claim)? => {
            if matches!(claim.state, ClaimState::Quarantined { .. }) {
                reached!("claim.in-quarantine");
            }
            if !try_take_identifier_from_owner(draft, &claim, identifier)? {
                return Err(OperationError::Refused(Refusal::IdentifierUnavailable {
                    kind: identifier.canonical.kind,
                    index,
                }));
            }
        }
        Some(claim) if claim.owner == request.account => reached!("claim.taken-back"),
        Some(_) => reached!("claim.quarantine-over"),
        None => {}
    }
    if is_claimed_in_other_canonical_form(draft, identifier)? {
        reached!("claim.in-an-older-form");
        return Err(OperationError::Refused(Refusal::IdentifierUnavailable {
            kind: identifier.canonical.kind,
            index,
        }));
    }
    write_held_claim(draft, identifier);
    Ok(())
}

/// Whether the request's account may take the identifier that `claim` reserves. A quarantine does
/// not apply in two cases. One is mirroring, where the source database decides. The other is a
/// redeemed `Return` code, which proves control of the identifier, unless the former owner has a
/// ban or a legal hold.
fn is_claimable<V: View>(draft: &PlanDraft<'_, V>, claim: &Claim) -> OpResult<bool, V> {
    if claim.is_claimable_by(&draft.request.account, draft.ctx.safe_time()) {
        return Ok(true);
    }
    match (&draft.request.operation, claim.state) {
        (Operation::Mirror(_), ClaimState::Quarantined { .. }) => Ok(true),
        (
            Operation::Identifier(IdentifierOperation::RedeemCode(redemption)),
            ClaimState::Quarantined { .. },
        ) if redemption.purpose == CodePurpose::Return => {
            let former = draft.read_account_unguarded(&claim.owner)?;
            // Anyone can bring about a lockout, so it reserves nothing.
            Ok(former.is_none_or(|former| {
                former.restrictions.iter().all(|one| one.code == LOCKED_OUT) && former.legal_holds.is_empty()
            }))
        }
        _ => Ok(false),
    }
}

/// Tries to take an identifier from its current owner, and returns whether that was allowed. It is
/// allowed if the request moves the identifier, or if the realm allows displacement and only the
/// request's account has verified the identifier. A restored or mirrored account never takes one.
fn try_take_identifier_from_owner<V: View>(
    draft: &mut PlanDraft<'_, V>,
    claim: &Claim,
    identifier: &Identifier,
) -> OpResult<bool, V> {
    let request = draft.request;
    if draft.takes_identifier_from(&claim.owner, &identifier.canonical) {
        return Ok(true);
    }
    let displaces = draft.ctx.realm.config.displace_unverified
        && claim.state == ClaimState::Held { verified: false }
        && claim.owner != request.account
        && identifier.verification.is_some()
        && !matches!(
            request.operation,
            Operation::Restore { .. } | Operation::Mirror(_)
        )
        && !is_look_alike_of_held(draft, claim, identifier)?;
    if displaces {
        draft.take_unverified_identifier_from(&claim.owner, &identifier.canonical)?;
    }
    Ok(displaces)
}

/// Whether a verified address is only a look-alike of the one that `claim` reserves, as `mıke@` is
/// of `mike@`. It may be a stranger's mailbox. The plain spelling still wins, or a stranger could
/// reserve it with a look-alike.
fn is_look_alike_of_held<V: View>(
    draft: &PlanDraft<'_, V>,
    claim: &Claim,
    verified: &Identifier,
) -> OpResult<bool, V> {
    if is_same_mailbox(&verified.value, &verified.canonical.text) || planted!("look-alike-displaces") {
        return Ok(false);
    }
    let (name, holder) = (
        verified.canonical.claim_bytes(),
        draft.read_account_unguarded(&claim.owner)?,
    );
    let mut held = holder.iter().flat_map(|holder| &holder.identifiers);
    Ok(held.any(|one| one.canonical.claim_bytes() == name && !is_same_mailbox(&one.value, &verified.value)))
}

/// Whether another account has claimed the same identifier in a different canonical form, from
/// older or newer normalisation rules. Restores are an exception: two accounts may share an
/// identifier if older rules considered their spellings different.
fn is_claimed_in_other_canonical_form<V: View>(
    draft: &mut PlanDraft<'_, V>,
    identifier: &Identifier,
) -> OpResult<bool, V> {
    let realm = draft.ctx.realm;
    let config = &realm.config;
    let named = current_canonical_form(identifier, config);
    let is_restored = is_legacy_form(&identifier.canonical);
    let mut forms = match is_restored {
        true => vec![named.clone()],
        false => other_legacy_forms(&named, realm),
    };
    forms.extend(legacy_form_as_typed(&identifier.value, &named, realm).filter(|_| !is_restored));
    forms.retain(|form| form.text != identifier.canonical.text);
    for form in forms {
        let Some(claim) = draft.read_claim_unguarded(&form)? else {
            continue;
        };
        let account = &draft.request.account;
        // The other account may have the identifier in both the old and the current canonical form.
        // There is no conflict if this request takes this form from it too.
        let is_lost = draft.takes_identifier_from(&claim.owner, &form);
        if claim.owner == *account || is_lost || is_claimable(draft, &claim)? {
            continue;
        }
        let is_it = match claim.state {
            ClaimState::Held { .. } => {
                let owner = draft.read_account_unguarded(&claim.owner)?;
                let mut listed = owner.iter().flat_map(|owner| &owner.identifiers);
                listed.any(|listed| {
                    listed.canonical.text == form.text
                        && is_same_identifier(listed, &named, config)
                        && !(is_restored && is_legacy_form(&listed.canonical))
                })
            }
            // Ignore the quarantine of a phone number in another canonical form. Old normalisation
            // rules misread some numbers as those of other people. Only the typed spelling could
            // show whether that happened here, and it was deleted with the identifier.
            ClaimState::Quarantined { .. } => named.kind != IdentifierKind::Phone,
        };
        if is_it {
            // Reads the claim again with a guard, because the recorded refusal depends on it.
            draft.claim(&form)?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Marks the realm as having identifiers in older canonical forms, so that later claims and lookups
/// check those forms too. Every plan has a guard on the realm's row, so a plan that was evaluated
/// before this change fails its guard and is evaluated again.
fn record_oldest_normalizer_version<V: View>(draft: &mut PlanDraft<'_, V>, taken: &[&Identifier]) {
    let realm = draft.ctx.realm;
    let oldest = taken.iter().map(|taken| taken.canonical.normalizer).min();
    if let Some(oldest_normalizer) = oldest.filter(|oldest| *oldest < realm.oldest_normalizer) {
        let realm = Realm {
            oldest_normalizer,
            ..realm.clone()
        };
        draft.put(RowKey::Realm(realm.number), Row::Realm(Box::new(realm)));
    }
}

/// Writes the claim on today's form of an identifier that was taken in an older form. The claim's
/// meaning does not change: if it does not exist, it is written as a quarantine that has already
/// ended.
///
/// At the same time, another account may be taking the identifier in today's form. The two plans
/// claim different forms, so without this write neither would change a row that the other guards,
/// and both would be applied.
fn touch_claim_on_current_form<V: View>(
    draft: &mut PlanDraft<'_, V>,
    identifier: &Identifier,
) -> OpResult<(), V> {
    let form = current_canonical_form(identifier, &draft.ctx.realm.config);
    if draft.writes_claim(&form) {
        return Ok(());
    }
    let claim = draft.claim(&form)?.unwrap_or_else(|| Claim {
        owner: draft.request.account.clone(),
        state: ClaimState::Quarantined {
            until: draft.ctx.safe_time(),
        },
    });
    draft.put(RowKey::Claim(form), Row::Claim(claim));
    Ok(())
}

fn write_held_claim<V: View>(draft: &mut PlanDraft<'_, V>, identifier: &Identifier) {
    let state = ClaimState::Held {
        verified: identifier.verification.is_some(),
    };
    let claim = Claim {
        owner: draft.request.account.clone(),
        state,
    };
    draft.put(RowKey::Claim(identifier.canonical.clone()), Row::Claim(claim));
}

/// Puts the claim into quarantine, or deletes it if the realm has no quarantine.
fn release_claim<V: View>(draft: &mut PlanDraft<'_, V>, canonical: &CanonicalIdentifier) -> OpResult<(), V> {
    require_own_claim(draft, canonical)?;
    if planted!("claim-not-released") {
        return Ok(());
    }
    let key = RowKey::Claim(canonical.clone());
    match draft.ctx.realm.config.identifier_quarantine_ms(canonical.kind) {
        0 => draft.delete(key),
        _ if matches!(draft.request.operation, Operation::Mirror(_)) => draft.delete(key),
        quarantine_ms => {
            let state = ClaimState::Quarantined {
                until: draft.ctx.now.plus(quarantine_ms),
            };
            let claim = Claim {
                owner: draft.request.account.clone(),
                state,
            };
            draft.put(key, Row::Claim(claim));
        }
    }
    Ok(())
}

/// Reads the claim of an identifier that the account lists, and checks that the account holds it.
fn require_own_claim<V: View>(
    draft: &mut PlanDraft<'_, V>,
    canonical: &CanonicalIdentifier,
) -> OpResult<(), V> {
    let account = &draft.request.account;
    match draft.claim(canonical)? {
        Some(Claim {
            owner,
            state: ClaimState::Held { .. },
        }) if owner == *account => Ok(()),
        _ => Err(OperationError::Inconsistent(format!(
            "account {account} lists an identifier of kind {} that it does not hold",
            canonical.kind.name()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identifier_becomes_primary() {
        let entry = |(wish, primary, time): (Option<bool>, bool, u64)| IdentifierEntry {
            identifier: Identifier {
                value: String::new(),
                canonical: CanonicalIdentifier {
                    kind: IdentifierKind::Email,
                    issuer: String::new(),
                    text: String::new(),
                    normalizer: 2,
                },
                primary,
                login_enabled: true,
                verification: None,
                create_time: Millis(time),
                origin: Default::default(),
            },
            wish,
            index: None,
        };
        for (why, entries, expected) in [
            ("marked", [(None, true, 1), (Some(true), false, 2)], 1),
            ("current", [(None, false, 1), (None, true, 2)], 1),
            ("oldest", [(None, false, 2), (None, false, 1)], 1),
            ("first", [(None, false, 1), (None, false, 1)], 0),
            ("unwanted", [(Some(false), true, 1), (None, false, 2)], 1),
            ("no other", [(Some(false), false, 2), (Some(false), true, 1)], 1),
        ] {
            let list = IdentifierList {
                entries: entries.map(entry).into(),
            };
            let primary: Vec<bool> = list
                .into_remaining_identifiers()
                .iter()
                .map(|kept| kept.primary)
                .collect();
            assert_eq!(primary, [expected == 0, expected == 1], "{why}");
        }
    }
}
