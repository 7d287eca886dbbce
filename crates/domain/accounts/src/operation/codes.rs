//! Verification codes. Each is created for a purpose, and redeeming it carries out that purpose
//! atomically. `side_effects::codes` handles the changes that invalidate a code early.
//!
//! Anyone can sign up with another person's address. So the *first proof* of an account, a code
//! that grants access to an unclaimed sign-up, revokes what was set up before it.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, CanonicalIdentifier, CodePurpose, Identifier, IdentifierKind, Millis, PendingIdentifier, Realm,
    Refusal, Verification, VerificationCode,
};

use super::credentials::set_password;
use super::secure::TAKEOVER;
use super::undelete::require_reversible_deletion;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::limits::VERIFICATION_CODES_MAX;
use crate::normalize::is_same_spelling;
use crate::side_effects::{invalidate_codes, store_codes};
use crate::verification::{hash_of_code, hash_of_identifier, matches_stored_code, verification_code};
use crate::ways_in::{self, Suspects};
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
        require_trusted_code_recipient(draft, &account, listed, new.purpose)?;
        require_stored_spelling(listed, &new.identifier.value)?;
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
        None if code_may_add_identifier(draft, &account, new.purpose)? => {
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
        session_stamp: None,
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
    // Until support has lifted this restriction, the intruder may still read the owner's mail.
    if account.restrictions.iter().any(|one| one.code == TAKEOVER) && !planted!("code-during-takeover") {
        let state = account.state();
        return Err(Refusal::StateForbids { state }.into());
    }
    match account.deletion {
        Some(_) if purpose == CodePurpose::Return => {
            require_reversible_deletion(&account, draft.ctx.safe_time())?
        }
        _ => super::require_changeable(&account)?,
    }
    Ok(account)
}

/// Whether a code with this purpose may target an identifier that the account lacks. A code that
/// also grants access needs an account without an owner or a credential.
fn code_may_add_identifier<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    purpose: CodePurpose,
) -> OpResult<bool, V> {
    if !purpose.adds_identifier() || !purpose.grants_access() {
        return Ok(purpose.adds_identifier());
    }
    Ok(draft.credentials()?.is_empty()
        && !account.has_verified_identifier()
        && account.secure_time.is_none()
        && !has_imported_way_in(draft, account)?)
}

/// Refuses a code that grants access if its recipient `to` is unverified, and may not be the person
/// who has the account's other ways in. The identifier may be mistyped, or belong to someone else.
fn require_trusted_code_recipient<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    to: &Identifier,
    purpose: CodePurpose,
) -> OpResult<(), V> {
    if !purpose.grants_access() || to.verification.is_some() {
        return Ok(());
    }
    // An import vouches for its own identifiers. Any other is trusted only if its proof will revoke
    // all other ways in.
    let is_doubtful = to.origin.is_local && (!account.is_unclaimed || has_imported_way_in(draft, account)?);
    match account.has_verified_identifier() || is_doubtful {
        true => Err(IDENTIFIER_NOT_FOUND.into()),
        false => Ok(()),
    }
}

/// Whether an identifier lets its holder in. A user name needs a credential for that.
fn is_way_in(identifier: &Identifier) -> bool {
    identifier.canonical.kind != IdentifierKind::Username
}

fn has_imported_way_in<V: View>(draft: &mut PlanDraft<'_, V>, account: &Account) -> OpResult<bool, V> {
    let mut identifiers = account.identifiers.iter();
    Ok(identifiers.any(|one| is_way_in(one) && !one.origin.is_local)
        || draft.credentials()?.iter().any(|one| one.imported))
}

/// Refuses another spelling of an email address. The caller may mail the code to what was typed,
/// and that may be a stranger's mailbox.
fn require_stored_spelling(stored: &Identifier, typed: &str) -> Result<(), Refusal> {
    let differs = stored.canonical.kind == IdentifierKind::Email && !is_same_spelling(&stored.value, typed);
    if differs && !planted!("code-for-another-spelling") {
        reached!("codes.spelling-differs");
        return Err(Refusal::IdentifierSpellingDiffers);
    }
    Ok(())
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
    let adds_address = find_identifier_by_hash(draft.ctx.realm, &before, code.identifier).is_none();
    let is_first_proof = code.purpose.grants_access() && (before.is_unclaimed || adds_address);
    let list = match is_first_proof && !planted!("first-proof-keeps-stranger") {
        true => revoke_what_came_before_the_proof(draft, &mut after, &code)?,
        false => IdentifierList::of(&before.identifiers),
    };
    after.identifiers = identifiers_after_verification(draft, &before, list, &code)?;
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

/// Revokes what a stranger may have set up, and returns the identifiers that stay.
fn revoke_what_came_before_the_proof<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &mut Account,
    code: &VerificationCode,
) -> OpResult<IdentifierList, V> {
    reached!("codes.first-proof");
    let realm = draft.ctx.realm;
    let suspects = Suspects {
        identifier: &|one| is_way_in(one) && !identifier_matches_hash(realm, &one.canonical, code.identifier),
        credential: |one| !one.imported,
        collections: &[],
    };
    // Systems with ways in of their own must drop those, too, if a stranger may have used them.
    let has_logged_in = draft
        .read_or_default::<kind::Activity>(&account.id)?
        .last_success
        .is_some();
    if account.identifiers.iter().any(suspects.identifier)
        || draft.credentials()?.iter().any(suspects.credential)
        || has_logged_in
    {
        account.mark_secured(draft.ctx.now);
    }
    ways_in::revoke(draft, account, &suspects)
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

/// The identifiers in `list` after the code's identifier is verified, and added if necessary.
fn identifiers_after_verification<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    mut list: IdentifierList,
    code: &VerificationCode,
) -> OpResult<Vec<Identifier>, V> {
    let (realm, now) = (draft.ctx.realm, draft.ctx.now);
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
            require_trusted_code_recipient(draft, account, own, code.purpose)?;
            let proof = Verification {
                method: code.method.clone(),
                time: now,
            };
            list.verify(&own.canonical, &proof);
        }
        (None, Some(pending)) if code_may_add_identifier(draft, account, code.purpose)? => {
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
