//! Verification codes. Each is created for a purpose, and redeeming it carries out that purpose
//! atomically. `side_effects::codes` handles the changes that invalidate a code early.

use holdfast_markers::planted;
use holdfast_types::{
    Account, CanonicalIdentifier, CodePurpose, Identifier, Millis, PendingIdentifier, Realm, Refusal,
    Verification, VerificationCode,
};

use super::credentials::set_password;
use super::undelete::require_reversible_deletion;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::limits::VERIFICATION_CODES_MAX;
use crate::side_effects::{invalidate_codes, store_codes};
use crate::verification::{hash_of_code, hash_of_identifier, matches_stored_code, verification_code};
use crate::{
    ChangeKind, NewIdentifier, NewVerification, NewVerificationCode, Redemption, RequiredRight, View, kind,
};

const IDENTIFIER_NOT_FOUND: Refusal = Refusal::IdentifierNotFound { index: 0 };

pub(super) fn create_code<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    new: &'a NewVerificationCode,
) -> OpResult<AccountEffect, V> {
    let (named, replaced) = draft.check.validate_new_verification_code(new)?;
    let account = read_account_for_code(draft, new.purpose)?;
    let realm = draft.ctx.realm;
    let mut list = IdentifierList::of(&account.identifiers);
    let listed = list.remove(&named);
    if let Some(listed) = &listed {
        require_trusted_code_recipient(&account, listed, new.purpose)?;
    }
    let replaced = replaced
        .map(|old| list.remove(&old).ok_or(IDENTIFIER_NOT_FOUND))
        .transpose()?;
    let pending = PendingIdentifier {
        kind: new.identifier.kind,
        issuer: new.identifier.issuer.clone(),
        value: new.identifier.value.clone(),
        replaces: replaced.map(|old| hash_of_identifier(realm, &old.canonical)),
    };
    let (identifier, pending) = match listed {
        Some(listed) => (listed.canonical, pending.replaces.map(|_| pending)),
        None if code_may_add_identifier(draft, new.purpose)? => {
            let wanted = to_verified_identifier(&pending, &new.method);
            (
                draft.check.validate_pending_identifier(&wanted)?.named.canonical,
                Some(pending),
            )
        }
        None => return Err(OperationError::Refused(IDENTIFIER_NOT_FOUND)),
    };
    let mut codes = draft.read_with_pending_writes::<kind::VerificationCodes>(&account.id)?;
    evict_code_if_full(&mut codes, realm, new.purpose, draft.ctx.safe_time());
    let code = verification_code(realm, &draft.request.caller, &account.id, &new.seed);
    codes.push(VerificationCode {
        hash: hash_of_code(&code),
        identifier: hash_of_identifier(realm, &identifier),
        method: new.method.clone(),
        expire_time: draft.ctx.now.plus(new.lifetime_ms),
        use_time: None,
        purpose: new.purpose,
        pending,
        generation: realm.code_generation,
    });
    store_codes(draft, &account.id, codes);
    if new.purpose.grants_access() {
        draft.add_required_right(RequiredRight::LetIn);
    }
    Ok(AccountEffect::for_identifier_event(
        ChangeKind::VerificationRequested,
        account,
        identifier.kind,
    ))
}

/// Reads the request's account, and refuses if its state forbids a code with this purpose.
fn read_account_for_code<V: View>(
    draft: &mut PlanDraft<'_, V>,
    purpose: CodePurpose,
) -> OpResult<Account, V> {
    let account = super::read_existing_account(draft)?;
    match account.deletion {
        Some(_) if purpose == CodePurpose::Return => {
            require_reversible_deletion(&account, draft.ctx.safe_time())?
        }
        _ => super::require_changeable(&account)?,
    }
    Ok(account)
}

/// Whether a code with this purpose may target an identifier that the account lacks. That is
/// forbidden if the code also grants access and the account already has credentials.
fn code_may_add_identifier<V: View>(draft: &mut PlanDraft<'_, V>, purpose: CodePurpose) -> OpResult<bool, V> {
    Ok(purpose.adds_identifier() && (!purpose.grants_access() || draft.credentials()?.is_empty()))
}

/// Refuses a code that grants access if its recipient `to` is unverified and the account has a
/// verified identifier. The unverified identifier may be mistyped, or belong to someone else.
fn require_trusted_code_recipient(
    account: &Account,
    to: &Identifier,
    purpose: CodePurpose,
) -> Result<(), Refusal> {
    let has_owner = account.identifiers.iter().any(|one| one.verification.is_some());
    match purpose.grants_access() && has_owner && to.verification.is_none() {
        true => Err(IDENTIFIER_NOT_FOUND),
        false => Ok(()),
    }
}

/// Evicts old codes instead of refusing new ones: anyone can request codes, so a refusal could lock
/// the owner out. Invalid codes stay while there is room, so that a late redemption fails with the
/// right reason.
fn evict_code_if_full(
    codes: &mut Vec<VerificationCode>,
    realm: &Realm,
    purpose: CodePurpose,
    log_clock: Millis,
) {
    if codes.len() >= VERIFICATION_CODES_MAX {
        let worth = |at: &usize| {
            (
                codes[*at].is_valid(realm, log_clock),
                codes[*at].purpose != purpose,
            )
        };
        let oldest = (0..codes.len()).min_by_key(worth);
        codes.remove(oldest.unwrap_or_default());
    }
}

pub(super) fn redeem_verification_code<V: View>(
    draft: &mut PlanDraft<'_, V>,
    redemption: &Redemption,
) -> OpResult<AccountEffect, V> {
    draft.check.validate_redemption(redemption);
    draft.check.finish()?;
    let before = read_account_for_code(draft, redemption.purpose)?;
    let code = consume_code(draft, &before, redemption)?;
    let mut after = before.clone();
    after.deletion = None;
    after.identifiers = identifiers_after_verification(draft, &before, &code)?;
    if let Some((id, hash)) = &redemption.password {
        set_password(draft, *id, hash)?;
    }
    if !planted!("older-code-survives") {
        // Redeeming a code invalidates the others with the same purpose. Plain verification codes
        // for other addresses stay valid, because each address must be verified separately.
        let is_alike = |other: &VerificationCode| {
            code.purpose != CodePurpose::Verify || other.identifier == code.identifier
        };
        invalidate_codes(draft, &before.id, |other| {
            other.purpose == code.purpose && is_alike(other)
        })?;
    }
    let kind = match (before.deletion, code.purpose) {
        (Some(_), _) => ChangeKind::Undeleted,
        (None, CodePurpose::SetPassword) => ChangeKind::CredentialsChanged,
        (None, _) => ChangeKind::IdentifiersChanged,
    };
    Ok(AccountEffect::new(kind, Some(before), after))
}

/// Marks a valid code as used, and returns it.
fn consume_code<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    redemption: &Redemption,
) -> OpResult<VerificationCode, V> {
    let mut codes = draft.read_with_pending_writes::<kind::VerificationCodes>(&account.id)?;
    let is_it = |stored: &&mut VerificationCode| {
        matches_stored_code(stored, &redemption.code) && stored.purpose == redemption.purpose
    };
    let code = codes
        .iter_mut()
        .find(is_it)
        .ok_or(Refusal::VerificationCodeNotFound)?;
    if code.use_time.is_some() {
        return Err(OperationError::Refused(Refusal::VerificationCodeUsed));
    }
    if !code.purpose.adds_identifier()
        && find_identifier_by_hash(draft.ctx.realm, account, code.identifier).is_none()
    {
        return Err(OperationError::Refused(IDENTIFIER_NOT_FOUND));
    }
    if !code.is_valid(draft.ctx.realm, draft.ctx.log_clock) {
        return Err(OperationError::Refused(Refusal::VerificationCodeExpired));
    }
    let taken = code.clone();
    code.use_time = Some(draft.ctx.now);
    store_codes(draft, &account.id, codes);
    Ok(taken)
}

/// The account's identifiers after the code's identifier is verified, and added if necessary.
fn identifiers_after_verification<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    code: &VerificationCode,
) -> OpResult<Vec<Identifier>, V> {
    let (realm, now) = (draft.ctx.realm, draft.ctx.now);
    let mut list = IdentifierList::of(&account.identifiers);
    let replaced = code.pending.as_ref().and_then(|pending| pending.replaces);
    let replaced = replaced
        .map(|hash| find_identifier_by_hash(realm, account, hash).ok_or(IDENTIFIER_NOT_FOUND))
        .transpose()?;
    if let Some(old) = replaced {
        list.remove_by_claim_bytes(&old.canonical.claim_bytes());
    }
    match (
        find_identifier_by_hash(realm, account, code.identifier),
        &code.pending,
    ) {
        (Some(own), _) => {
            require_trusted_code_recipient(account, own, code.purpose)?;
            let proof = Verification {
                method: code.method.clone(),
                time: now,
            };
            list.verify(&own.canonical, &proof);
        }
        (None, Some(pending)) if code_may_add_identifier(draft, code.purpose)? => {
            let new = to_verified_identifier(pending, &code.method);
            let wanted = draft.check.validate_pending_identifier(&new)?;
            // The realm's rules may have changed, so that the spelling now means a different phone
            // number than the one that received the code.
            if !identifier_matches_hash(realm, &wanted.named.canonical, code.identifier) {
                return Err(OperationError::Refused(Refusal::VerificationCodeExpired));
            }
            list.push(wanted, replaced.cloned(), now);
        }
        (None, _) => return Err(OperationError::Refused(IDENTIFIER_NOT_FOUND)),
    }
    list.finish_and_update_claims(draft, &account.identifiers)
}

/// The account's identifier that has this hash.
fn find_identifier_by_hash<'a>(
    realm: &Realm,
    account: &'a Account,
    hash: [u8; 32],
) -> Option<&'a Identifier> {
    let mut identifiers = account.identifiers.iter();
    identifiers.find(|one| identifier_matches_hash(realm, &one.canonical, hash))
}

fn identifier_matches_hash(realm: &Realm, identifier: &CanonicalIdentifier, hash: [u8; 32]) -> bool {
    hash_of_identifier(realm, identifier) == hash
}

/// Converts a pending identifier into a verified one to add.
fn to_verified_identifier(pending: &PendingIdentifier, method: &str) -> NewIdentifier {
    NewIdentifier {
        kind: pending.kind,
        issuer: pending.issuer.clone(),
        value: pending.value.clone(),
        primary: None,
        login_enabled: None,
        verification: Some(NewVerification::Verified {
            method: method.to_owned(),
            time: None,
        }),
        canonical: None,
    }
}
