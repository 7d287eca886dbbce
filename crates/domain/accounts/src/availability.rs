//! Finds out whether an identifier is free, and if not, which account has it. Callers need this
//! because the error of a refused write does not name that account.

use holdfast_types::{AccountId, CanonicalIdentifier, IdentifierKind, Millis, Realm};

use crate::normalize::{is_same_identifier, legacy_form_as_typed, other_legacy_forms};
use crate::{ClaimState, IdentifierRef, View};

/// Whether an account can take an identifier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Availability {
    /// Any account can take the identifier.
    Free,
    /// An account has the identifier.
    Taken {
        /// The account.
        owner: AccountId,
        /// Whether the owner has verified the identifier.
        verified: bool,
    },
    /// The identifier was removed from an account, and only that account can take it back.
    Quarantined {
        /// The account.
        owner: AccountId,
        /// The end of the quarantine, in log time.
        until: Millis,
    },
}

/// Whether an account can take the identifier `typed` at log time `log_clock`. `named` is its
/// canonical form.
///
/// # Errors
/// If a row cannot be read.
pub fn availability<V: View>(
    view: &V,
    typed: &IdentifierRef,
    named: &CanonicalIdentifier,
    realm: &Realm,
    log_clock: Millis,
) -> Result<Availability, V::Error> {
    for form in canonical_forms(typed, named, realm) {
        let Some(claim) = view.claim(&form)?.map(|row| row.value) else {
            continue;
        };
        match claim.state {
            ClaimState::Held { verified } => {
                let owner = view.account(&claim.owner)?.map(|row| row.value);
                let mut listed = owner.iter().flat_map(|owner| &owner.identifiers);
                // The claim may be on an older canonical form. Older rules misread some phone
                // numbers, so the claim's owner may actually have a different number.
                if listed.any(|listed| {
                    listed.canonical.text == form.text && is_same_identifier(listed, named, &realm.config)
                }) {
                    return Ok(Availability::Taken {
                        owner: claim.owner,
                        verified,
                    });
                }
            }
            ClaimState::Quarantined { until } if log_clock < until && quarantine_applies(&form, named) => {
                return Ok(Availability::Quarantined {
                    owner: claim.owner,
                    until,
                });
            }
            ClaimState::Quarantined { .. } => {}
        }
    }
    Ok(Availability::Free)
}

/// The canonical forms of an identifier that must be checked for a quarantine.
pub(crate) fn forms_checked_for_quarantine(
    typed: &IdentifierRef,
    named: &CanonicalIdentifier,
    realm: &Realm,
) -> impl Iterator<Item = CanonicalIdentifier> {
    let forms = canonical_forms(typed, named, realm).into_iter();
    forms.filter(move |form| quarantine_applies(form, named))
}

/// Whether a quarantine on the canonical form `form` applies to the identifier `named`. A phone
/// number that is quarantined in an older form is ignored, because older normalisation rules
/// misread some numbers as those of other people.
fn quarantine_applies(form: &CanonicalIdentifier, named: &CanonicalIdentifier) -> bool {
    named.kind != IdentifierKind::Phone || form.text == named.text
}

/// The canonical forms of an identifier under the current and older normalisation rules, without
/// duplicates.
fn canonical_forms(
    typed: &IdentifierRef,
    named: &CanonicalIdentifier,
    realm: &Realm,
) -> Vec<CanonicalIdentifier> {
    let mut forms = vec![named.clone()];
    let older = other_legacy_forms(named, realm)
        .into_iter()
        .chain(legacy_form_as_typed(&typed.value, named, realm));
    for form in older {
        if forms.iter().all(|known| known.text != form.text) {
            forms.push(form);
        }
    }
    forms
}
