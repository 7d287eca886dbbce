//! Imports the complete credentials, login activity and consents of an account, from an export or a
//! mirror's source. Unlike other imported credentials, they replace everything that the account
//! has.

use holdfast_types::{Credential, CredentialValue, LoginActivity};

use super::credentials::{build_credential, replace_credential_value};
use crate::draft::{OpResult, PlanDraft};
use crate::secrets::{
    has_same_secrets, highest_replay_counters, raise_replay_counters, secret_replay_counters,
};
use crate::{Context, ImportedSecrets, NewAccount, Row, RowKey, View, hash, kind};

/// Writes the imported credentials, login activity and consents where they differ from the stored
/// rows. If `is_new` is set, no stored rows are read.
pub(super) fn store_imported_secrets<V: View>(
    draft: &mut PlanDraft<'_, V>,
    new: &NewAccount,
    is_new: bool,
) -> OpResult<(), V> {
    let (id, none) = (&draft.request.account, ImportedSecrets::default());
    let secrets = new.secrets.as_deref().unwrap_or(&none);
    let (had, activity, consents) = match is_new {
        true => Default::default(),
        false => (
            draft.credentials()?,
            draft.read_or_default::<kind::Activity>(id)?,
            Some(draft.read_or_default::<kind::Consents>(id)?),
        ),
    };
    let has = merge_credentials(draft.ctx, &had, new, secrets);
    if has != had {
        super::store_credentials(draft, id, has);
    }
    let later = merge_login_activity(&activity, &secrets.activity);
    if later != activity {
        draft.put(RowKey::Activity(id.clone()), Row::Activity(later));
    }
    Ok(super::consent::replace_consents(draft, consents, secrets)?)
}

/// The account's credentials after the import. Those that it already has keep their ids, order and
/// usage.
fn merge_credentials(
    ctx: &Context<'_>,
    had: &[Credential],
    new: &NewAccount,
    secrets: &ImportedSecrets,
) -> Vec<Credential> {
    let mut has: Vec<_> = new
        .credentials
        .iter()
        .map(|one| build_credential(one.id, &one.new, ctx.now, false))
        .collect();
    if !had.is_empty() {
        let highest = highest_replay_counters(
            secret_replay_counters(ctx.realm, had).chain(secret_replay_counters(ctx.realm, &has)),
        );
        raise_replay_counters(ctx.realm, &mut has, &highest);
    }
    // Set aside the stored credentials that the import names by id, so that no other imported
    // credential is matched to them.
    let (mut named, mut others): (Vec<_>, Vec<_>) =
        had.iter().partition(|old| has.iter().any(|one| one.id == old.id));
    for (at, one) in has.iter_mut().enumerate() {
        let is_like = |old: &mut &Credential| {
            has_same_secrets(&old.value, &one.value) || old.value.excludes(&one.value)
        };
        let old = named.extract_if(.., |old| old.id == one.id).next();
        if let Some(old) = old.or_else(|| others.extract_if(.., is_like).next()) {
            *one = update_credential(ctx, old, one);
        }
        let times = secrets.credential_times.get(at).copied().unwrap_or_default();
        one.create_time = times.create.unwrap_or(one.create_time);
        one.update_time = times.update.unwrap_or(one.update_time);
        one.last_use_time = times.last_use.max(one.last_use_time);
    }
    has.sort_by_key(|one| had.iter().position(|old| old.id == one.id).unwrap_or(had.len()));
    has
}

/// Updates a stored credential with the value and the name of the new one.
fn update_credential(ctx: &Context<'_>, old: &Credential, new: &Credential) -> Credential {
    let (mut next, mut value) = (old.clone(), new.value.clone());
    // Logins set these passkey flags without a change event, so the source may not know of them.
    if let (CredentialValue::Passkey(old), CredentialValue::Passkey(new)) = (&old.value, &mut value)
        && old.raw_id == new.raw_id
    {
        new.details.backup_state = new.details.backup_state.or(old.details.backup_state);
        new.details.user_verified = new.details.user_verified.max(old.details.user_verified);
    }
    // Release 0.4.0 copied hashes without scheme labels such as `{bcrypt}`. Keep the stored hash if
    // only the label differs.
    if let (CredentialValue::PasswordHash(old), CredentialValue::PasswordHash(new)) = (&old.value, &mut value)
        && old.0 == hash::strip_scheme_label(&new.0)
    {
        new.clone_from(old);
    }
    if (&old.value, &old.display_name) != (&value, &new.display_name) {
        replace_credential_value(&mut next, value, ctx.now, false);
        next.display_name.clone_from(&new.display_name);
    }
    next
}

/// Combines stored and imported login activity, keeping the newer attempts. Logins produce no
/// change events, so a source database that is kept in sync from those events may lack recent
/// logins.
fn merge_login_activity(stored: &LoginActivity, new: &LoginActivity) -> LoginActivity {
    let mut later = stored.clone();
    later.second_factor_failures = stored.second_factor_failures.max(new.second_factor_failures);
    for (last, new_last) in [
        (&mut later.last_success, &new.last_success),
        (&mut later.last_failure, &new.last_failure),
    ] {
        if last.as_ref().map(|last| last.time) < new_last.as_ref().map(|new| new.time) {
            last.clone_from(new_last);
            later.failures = new.failures;
        }
    }
    later
}
