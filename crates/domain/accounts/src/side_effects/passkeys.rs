//! The claims on passkeys. They make a passkey's id unique in the realm, and lead from the id to
//! the account.
//!
//! Release 0.2.0 let two accounts have the same passkey. Then one of them has the claim, and both
//! can use it. So only a passkey that is new to the plan's accounts must be free.

use std::collections::BTreeMap;

use holdfast_types::{AccountId, CanonicalIdentifier, Refusal};

use crate::draft::{AccountEffect, CredentialChange, OpResult, OperationError, PlanDraft};
use crate::secrets::passkey_claims;
use crate::{ChangeKind, Claim, ClaimState, Row, RowKey, View};

pub(super) fn update_passkey_claims<V: View>(
    draft: &mut PlanDraft<'_, V>,
    effect: &AccountEffect,
    changes: &[CredentialChange],
) -> OpResult<(), V> {
    // The accounts that have each passkey, before and after.
    let mut owners: BTreeMap<CanonicalIdentifier, [Vec<&AccountId>; 2]> = BTreeMap::new();
    for change in changes {
        for (when, credentials) in [&change.before, &change.after].into_iter().enumerate() {
            for passkey in passkey_claims(credentials) {
                owners.entry(passkey).or_default()[when].push(&change.account);
            }
        }
    }
    for (passkey, [had, have]) in owners {
        if had == have {
            continue;
        }
        match draft.claim(&passkey)?.map(|claim| claim.owner) {
            Some(owner) if have.contains(&&owner) => {}
            Some(owner) if !had.contains(&&owner) => {
                if had.is_empty() && effect.kind != Some(ChangeKind::MergeUndone) {
                    return Err(OperationError::Refused(Refusal::CredentialExists));
                }
            }
            _ => match have.first() {
                Some(&owner) => {
                    let (owner, state) = (owner.clone(), ClaimState::Held { verified: false });
                    draft.put(RowKey::Claim(passkey), Row::Claim(Claim { owner, state }));
                }
                None => draft.delete(RowKey::Claim(passkey)),
            },
        }
    }
    Ok(())
}
