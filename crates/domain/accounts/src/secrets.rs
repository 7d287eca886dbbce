//! The secrets within credentials, and their replay protection: counters, time steps and used
//! codes.
//!
//! A set of recovery codes has many secrets, and any other credential has one. A passkey has no
//! secret here, but its id stands for the private key.

use std::collections::BTreeMap;

use holdfast_types::{
    CanonicalIdentifier, Credential, CredentialKind, CredentialValue, IdentifierKind, Millis, Realm,
    RetiredSecret,
};

use crate::normalize::NORMALIZER_VERSION;

/// The secrets of a credential, each with its replay counter (see [`RetiredSecret::used`]).
fn secrets_with_replay_counters(value: &CredentialValue) -> Vec<(&[u8], u64)> {
    match value {
        CredentialValue::PasswordHash(hash) => vec![(hash.0.as_bytes(), 0)],
        CredentialValue::Passkey(passkey) => vec![(&passkey.raw_id, passkey.sign_count.into())],
        CredentialValue::Totp(totp) => vec![(&totp.secret.0, totp.used_until_s)],
        CredentialValue::RecoveryCodes(codes) => codes
            .iter()
            // A counter of `0` means unused, so a code that was used at time `0` gets the counter
            // `1`.
            .map(|code| {
                (
                    code.hash.0.as_bytes(),
                    code.use_time.map_or(0, |time| time.0.max(1)),
                )
            })
            .collect(),
    }
}

/// The secrets of these credentials.
pub(crate) fn credential_secrets(
    credentials: &[Credential],
) -> impl Iterator<Item = (CredentialKind, &[u8])> {
    credentials.iter().flat_map(|credential| {
        let parts = secrets_with_replay_counters(&credential.value).into_iter();
        parts.map(|(secret, _)| (credential.value.kind(), secret))
    })
}

/// Whether two credentials have the same secrets, ignoring their usage.
pub(crate) fn has_same_secrets(one: &CredentialValue, other: &CredentialValue) -> bool {
    let secrets = |value| {
        secrets_with_replay_counters(value)
            .into_iter()
            .map(|(secret, _)| secret)
    };
    one.kind() == other.kind() && secrets(one).eq(secrets(other))
}

/// The records that an account keeps of this credential's secrets once they are replaced or
/// revoked.
fn to_retired_secrets(realm: &Realm, value: &CredentialValue) -> Vec<RetiredSecret> {
    // Fingerprints are stored, so these tags must not change.
    let tag: &[u8] = match value.kind() {
        CredentialKind::PasswordHash => b"secret-p",
        CredentialKind::Passkey => b"secret-k",
        CredentialKind::Totp => b"secret-t",
        CredentialKind::RecoveryCodes => b"secret-r",
    };
    let remember = |(secret, used)| {
        let mut fingerprint = [0; 16];
        let mut hasher = blake3::Hasher::new_keyed(&realm.slot_key);
        hasher
            .update(tag)
            .update(secret)
            .finalize_xof()
            .fill(&mut fingerprint);
        RetiredSecret { fingerprint, used }
    };
    secrets_with_replay_counters(value)
        .into_iter()
        .map(remember)
        .collect()
}

/// The fingerprint and replay counter of each secret in these credentials.
pub(crate) fn secret_replay_counters<'c>(
    realm: &'c Realm,
    credentials: &'c [Credential],
) -> impl Iterator<Item = RetiredSecret> + 'c {
    credentials
        .iter()
        .flat_map(|credential| to_retired_secrets(realm, &credential.value))
}

/// Whether all secrets of a credential are in `retired`, the list of replaced and revoked secrets.
pub(crate) fn is_retired(realm: &Realm, value: &CredentialValue, retired: &[RetiredSecret]) -> bool {
    let is_among = |secret: &RetiredSecret| retired.iter().any(|old| old.fingerprint == secret.fingerprint);
    !retired.is_empty() && to_retired_secrets(realm, value).iter().all(is_among)
}

/// The highest known replay counter of each secret, by fingerprint.
pub(crate) fn highest_replay_counters(known: impl Iterator<Item = RetiredSecret>) -> BTreeMap<[u8; 16], u64> {
    let mut highest = BTreeMap::new();
    for secret in known {
        let used: &mut u64 = highest.entry(secret.fingerprint).or_default();
        *used = secret.used.max(*used);
    }
    highest
}

/// Sets each secret's replay counter to its value in `highest`, which must contain all their
/// fingerprints.
pub(crate) fn raise_replay_counters(
    realm: &Realm,
    credentials: &mut [Credential],
    highest: &BTreeMap<[u8; 16], u64>,
) {
    for credential in credentials {
        for (at, secret) in to_retired_secrets(realm, &credential.value)
            .into_iter()
            .enumerate()
        {
            let used = highest[&secret.fingerprint];
            match &mut credential.value {
                _ if used == secret.used => {}
                CredentialValue::PasswordHash(_) => {}
                CredentialValue::Passkey(passkey) => {
                    passkey.sign_count = u32::try_from(used).unwrap_or(u32::MAX)
                }
                CredentialValue::Totp(totp) => totp.used_until_s = used,
                CredentialValue::RecoveryCodes(codes) => codes[at].use_time = Some(Millis(used)),
            }
        }
    }
}

/// The identifier under which a passkey is claimed (reserved for one account). It is an external
/// identifier without an issuer, so it cannot collide with an account's identifiers.
pub fn passkey_claim(raw_id: &[u8]) -> CanonicalIdentifier {
    CanonicalIdentifier {
        kind: IdentifierKind::External,
        issuer: String::new(),
        text: hex::encode(raw_id),
        normalizer: NORMALIZER_VERSION,
    }
}

/// The identifiers under which the passkeys among these credentials are claimed.
pub fn passkey_claims(credentials: &[Credential]) -> Vec<CanonicalIdentifier> {
    let passkeys = credential_secrets(credentials).filter(|(kind, _)| *kind == CredentialKind::Passkey);
    passkeys.map(|(_, raw_id)| passkey_claim(raw_id)).collect()
}
