//! The credentials of an imported account, which are stored together with it.
//!
//! If the account exists, they replace its imported credentials of the same kind, in order. The
//! owner may have changed credentials since the data was exported. So an import replaces only
//! imported credentials, and never restores one that was replaced or revoked.

use holdfast_types::{Credential, CredentialValue, Millis, Totp};

use super::check_count_limit;
use super::credentials::{build_credential, replace_credential_value, store_credentials};
use crate::draft::{OpResult, PlanDraft};
use crate::limits::CREDENTIALS_MAX;
use crate::secrets::{has_same_secrets, is_retired};
use crate::{ImportedCredential, View, kind};

/// Stores the credentials of a new account.
pub(super) fn add_imported_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    imported: &[ImportedCredential],
) {
    if !imported.is_empty() {
        let credentials = merge_imported_credentials(&[], imported, |_| false, draft.ctx.now);
        let account = &draft.request.account;
        store_credentials(draft, account, credentials);
    }
}

/// Stores the credentials of an account that exists. Returns whether they changed anything.
pub(super) fn update_imported_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    imported: &[ImportedCredential],
) -> OpResult<bool, V> {
    if imported.is_empty() {
        return Ok(false);
    }
    let before = draft.credentials()?;
    let account = &draft.request.account;
    let retired = draft.read_or_default::<kind::Retired>(account)?;
    let is_outdated = |value: &CredentialValue| is_retired(draft.ctx.realm, value, &retired);
    let after = merge_imported_credentials(&before, imported, is_outdated, draft.ctx.now);
    check_count_limit(CREDENTIALS_MAX, "credentials", after.len())?;
    for ImportedCredential { new, .. } in imported {
        draft.credentials_ignored +=
            u32::from(!after.iter().any(|one| is_same_credential(&one.value, &new.value)));
    }
    if after == before {
        return Ok(false);
    }
    store_credentials(draft, account, after);
    Ok(true)
}

/// The account's credentials after the import.
fn merge_imported_credentials(
    before: &[Credential],
    imported: &[ImportedCredential],
    is_outdated: impl Fn(&CredentialValue) -> bool,
    now: Millis,
) -> Vec<Credential> {
    let mut after = before.to_vec();
    for (at, ImportedCredential { id, new }) in imported.iter().enumerate() {
        // A matching id means that an earlier attempt of this import stored the credential.
        let is_stored = |one: &Credential| one.id == *id || is_same_credential(&one.value, &new.value);
        if before.iter().any(is_stored) || is_outdated(&new.value) {
            continue;
        }
        match replaced_credential_index(before, imported, at) {
            Some(place) if before[place].imported => {
                replace_credential_value(&mut after[place], new.value.clone(), now, true);
                if !new.display_name.is_empty() {
                    after[place].display_name.clone_from(&new.display_name);
                }
            }
            Some(place) if before[place].value.excludes(&new.value) => {}
            _ => after.push(build_credential(*id, new, now, true)),
        }
    }
    after
}

/// The position of the credential that the imported one at position `at` replaces.
fn replaced_credential_index(
    before: &[Credential],
    imported: &[ImportedCredential],
    at: usize,
) -> Option<usize> {
    let value = &imported[at].new.value;
    if let CredentialValue::Passkey(_) = value {
        return before.iter().position(|one| one.value.excludes(value));
    }
    let earlier = imported[..at].iter().map(|one| one.new.value.kind());
    let earlier = earlier.filter(|kind| *kind == value.kind()).count();
    let places = before.iter().enumerate();
    let mut places = places.filter(|(_, one)| one.value.kind() == value.kind());
    places.nth(earlier).map(|(place, _)| place)
}

/// Whether two values are the same credential, ignoring their usage.
fn is_same_credential(one: &CredentialValue, other: &CredentialValue) -> bool {
    match (one, other) {
        (CredentialValue::Totp(one), CredentialValue::Totp(other)) => {
            *other
                == Totp {
                    used_until_s: other.used_until_s,
                    ..one.clone()
                }
        }
        _ => has_same_secrets(one, other),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{CredentialId, RecoveryCode, Secret, TotpAlgorithm};

    use super::*;
    use crate::NewCredential;

    fn merge_imported_credentials(
        before: &[Credential],
        imported: &[ImportedCredential],
        now: Millis,
    ) -> Vec<Credential> {
        super::merge_imported_credentials(before, imported, |_| false, now)
    }

    fn imported(id: u8, value: CredentialValue) -> ImportedCredential {
        ImportedCredential {
            id: CredentialId::from_bytes([id; 16]),
            new: NewCredential {
                display_name: String::new(),
                value,
            },
        }
    }

    fn password(hash: &str) -> CredentialValue {
        CredentialValue::PasswordHash(Secret(hash.to_owned()))
    }

    /// An item may be sent again after its request id has expired. Its credential is recognised
    /// even if the owner has changed the password in the meantime.
    #[test]
    fn a_credential_of_an_earlier_attempt_is_kept() {
        let first = [imported(1, password("old"))];
        let mut stored = merge_imported_credentials(&[], &first, Millis(5));
        stored[0].value = password("new");
        assert_eq!(merge_imported_credentials(&stored, &first, Millis(9)), stored);
        let other = merge_imported_credentials(&stored, &[imported(2, password("old"))], Millis(9));
        assert_eq!((other.len(), &other[0].value), (1, &password("old")));
        assert_eq!((other[0].id, other[0].revision), (first[0].id, 2));
    }

    #[test]
    fn recovery_codes_that_were_used_stay_used() {
        let codes = |use_time| {
            let hash = Secret("code".to_owned());
            CredentialValue::RecoveryCodes(vec![RecoveryCode { hash, use_time }])
        };
        let stored = merge_imported_credentials(&[], &[imported(1, codes(Some(Millis(7))))], Millis(5));
        let again = merge_imported_credentials(&stored, &[imported(2, codes(None))], Millis(9));
        assert_eq!(again, stored);
    }

    #[test]
    fn credentials_replace_those_of_the_same_kind_in_order() {
        let app = |secret: &str| {
            CredentialValue::Totp(Totp {
                secret: Secret(secret.as_bytes().to_vec()),
                algorithm: TotpAlgorithm::Sha1,
                digits: 6,
                period_seconds: 30,
                used_until_s: 0,
            })
        };
        let first = [imported(1, app("a")), imported(2, password("a"))];
        let stored = merge_imported_credentials(&[], &first, Millis(5));
        let second = [
            imported(3, app("b")),
            imported(4, app("c")),
            imported(5, password("b")),
        ];
        let after = merge_imported_credentials(&stored, &second, Millis(9));
        let values: Vec<&CredentialValue> = after.iter().map(|one| &one.value).collect();
        assert_eq!(values, [&app("b"), &password("b"), &app("c")]);
    }
}
