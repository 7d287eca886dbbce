//! Credentials: added, replaced as a whole, and revoked. They are stored in a separate row. The
//! account's row gets a new revision, so that the change appears in the account's history.

use holdfast_types::{
    Account, AccountId, Credential, CredentialId, CredentialValue, FieldViolation, Millis, Refusal,
    Rejection, Secret,
};

use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::limits::CREDENTIALS_MAX;
use crate::secrets::has_same_secrets;
use crate::{ChangeKind, NewCredential, ReplaceCredential, Row, RowKey, View};

pub(crate) fn add_credential<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: CredentialId,
    new: &NewCredential,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft
        .check
        .validate_credential(&new.display_name, Some(&new.value));
    draft.check.finish()?;
    let account = super::read_account_to_change(draft, etag)?;
    let mut credentials = draft.credentials()?;
    let exists = |other: &Credential| other.id == id || other.value.excludes(&new.value);
    if credentials.iter().any(exists) {
        return Err(OperationError::Refused(Refusal::CredentialExists));
    }
    super::check_count_limit(CREDENTIALS_MAX, "credentials", credentials.len() + 1)?;
    credentials.push(build_credential(id, new, draft.ctx.now, false));
    Ok(write_credential_change(draft, account, credentials))
}

/// Builds the stored record of a credential that is added now.
pub(super) fn build_credential(
    id: CredentialId,
    new: &NewCredential,
    now: Millis,
    imported: bool,
) -> Credential {
    Credential {
        id,
        revision: 1,
        display_name: new.display_name.clone(),
        create_time: now,
        update_time: now,
        last_use_time: None,
        imported,
        password_set: None,
        value: new.value.clone(),
    }
}

pub(crate) fn replace_credential<V: View>(
    draft: &mut PlanDraft<'_, V>,
    replacement: &ReplaceCredential,
) -> OpResult<AccountEffect, V> {
    let ReplaceCredential {
        id,
        etag,
        display_name,
        value,
        same_password,
        kept_session: _,
    } = replacement;
    draft.check.validate_credential(display_name, value.as_ref());
    draft.check.finish()?;
    let account = super::read_account_to_change(draft, None)?;
    let mut credentials = draft.credentials()?;
    let at = credentials
        .iter()
        .position(|credential| credential.id == *id)
        .ok_or(Refusal::CredentialNotFound)?;
    let old = &credentials[at];
    super::check_etag::<V>(old.revision, etag.as_deref())?;
    if let Some(value) = value {
        check_credential_replacement::<V>(&old.value, value)?;
        let mut others = credentials.iter().filter(|other| other.id != *id);
        if others.any(|other| other.value.excludes(value)) {
            return Err(OperationError::Refused(Refusal::CredentialExists));
        }
    }
    let value = value.as_ref().unwrap_or(&old.value).clone();
    let is_same = *same_password || has_same_secrets(&old.value, &value);
    let is_password = matches!(value, CredentialValue::PasswordHash(_));
    if is_password && is_same {
        rehash_password(&mut credentials[at], value, draft.ctx.now);
    } else {
        replace_credential_value(&mut credentials[at], value, draft.ctx.now, false);
    }
    credentials[at].display_name.clone_from(display_name);
    Ok(write_credential_change(draft, account, credentials))
}

/// Replaces a credential's value and increments its revision. `imported`: the value comes from an
/// import.
pub(super) fn replace_credential_value(
    credential: &mut Credential,
    mut value: CredentialValue,
    now: Millis,
    imported: bool,
) {
    // A service that saves a passkey again must not turn the account's second factor off.
    if let (CredentialValue::Passkey(old), CredentialValue::Passkey(new)) = (&credential.value, &mut value) {
        new.details.is_second_factor |= old.details.is_second_factor;
    }
    if !has_same_secrets(&credential.value, &value) {
        credential.last_use_time = None;
        credential.imported = imported;
    }
    credential.password_set = None;
    (credential.revision, credential.update_time, credential.value) = (credential.revision + 1, now, value);
}

/// Increments a password's revision for a rehash or a rename. The password itself is the same.
fn rehash_password(credential: &mut Credential, value: CredentialValue, now: Millis) {
    credential.password_set = Some(credential.last_password_change());
    (credential.revision, credential.update_time, credential.value) = (credential.revision + 1, now, value);
}

/// Sets the password of the request's account. `id` is used if the account has no password yet.
pub(super) fn set_password<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: CredentialId,
    hash: &Secret<String>,
) -> OpResult<(), V> {
    let value = CredentialValue::PasswordHash(hash.clone());
    let account = &draft.request.account;
    let mut credentials = match draft.pending_write(&RowKey::Credentials(account.clone())) {
        Some(_) => draft.read_with_pending_writes::<crate::kind::Credentials>(account)?,
        None => draft.credentials()?,
    };
    match credentials.iter_mut().find(|old| old.value.excludes(&value)) {
        Some(old) => replace_credential_value(old, value, draft.ctx.now, false),
        None => {
            super::check_count_limit(CREDENTIALS_MAX, "credentials", credentials.len() + 1)?;
            let new = NewCredential {
                display_name: String::new(),
                value,
            };
            credentials.push(build_credential(id, &new, draft.ctx.now, false));
        }
    }
    store_credentials(draft, account, credentials);
    // Setting even the first password ends all sessions, because someone else may have signed up
    // with this address and logged in by another method.
    draft.end_sessions(account);
    Ok(())
}

pub(crate) fn revoke_credential<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: CredentialId,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let account = super::read_account_to_change(draft, etag)?;
    let mut credentials = draft.credentials()?;
    let before = credentials.len();
    credentials.retain(|credential| credential.id != id);
    if credentials.len() == before {
        return Err(OperationError::Refused(Refusal::CredentialNotFound));
    }
    Ok(write_credential_change(draft, account, credentials))
}

/// Checks that a new credential value may replace the old one.
fn check_credential_replacement<V: View>(old: &CredentialValue, new: &CredentialValue) -> OpResult<(), V> {
    if old.kind() != new.kind() {
        // A credential never changes its kind, so a retry can never succeed. The error is therefore
        // a `Rejection` (not recorded) instead of a `Refusal` (recorded).
        let violation = FieldViolation::new(
            "credential",
            "must have the kind of the credential that it replaces",
        );
        return Err(OperationError::Rejected(Rejection::Invalid(vec![violation])));
    }
    match (old, new) {
        (CredentialValue::Passkey(old), CredentialValue::Passkey(new))
            if old.raw_id == new.raw_id && new.sign_count < old.sign_count =>
        {
            Err(OperationError::Refused(Refusal::CredentialUsed))
        }
        _ => Ok(()),
    }
}

fn write_credential_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: Account,
    credentials: Vec<Credential>,
) -> AccountEffect {
    store_credentials(draft, &account.id, credentials);
    AccountEffect::new(ChangeKind::CredentialsChanged, Some(account.clone()), account)
}

/// Replaces the stored credentials of an account.
pub(crate) fn store_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
    credentials: Vec<Credential>,
) {
    let key = RowKey::Credentials(account.clone());
    if credentials.is_empty() {
        draft.delete(key);
    } else {
        draft.put(key, Row::Credentials(credentials));
    }
}
