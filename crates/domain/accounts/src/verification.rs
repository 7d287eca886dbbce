//! Verification codes: how they are derived, and in which form they are stored.
//!
//! Only the hash of a code is stored, but a retry must return the same code. So the code is derived
//! from the realm's secret key and the caller's request id. The key is stored, so stored data would
//! reveal the code if it also contained that id. Therefore the request is recorded under another id
//! ([`recorded_request_id`]).

use holdfast_types::{
    Account, AccountId, Caller, CanonicalIdentifier, Realm, RequestId, Secret, VerificationCode,
};

/// The length of a code: 128 bits in hexadecimal.
const CODE_CHARACTERS: usize = 32;

/// The id under which a request for a verification code is recorded. It has the same creation time
/// as the caller's request id, but does not reveal that id.
pub fn recorded_request_id(request: RequestId) -> RequestId {
    let hash = blake3::hash(request.as_bytes());
    let mut entropy = [0; 10];
    entropy.copy_from_slice(&hash.as_bytes()[..10]);
    RequestId::from_parts(request.birth(), entropy)
}

/// Derives the verification code for a request. Every retry gets the same code.
pub fn verification_code(
    realm: &Realm,
    caller: &Caller,
    account: &AccountId,
    seed: &Secret<RequestId>,
) -> Secret<String> {
    let account = account.as_str().as_bytes();
    let mut hasher = blake3::Hasher::new_keyed(&realm.slot_key);
    hasher.update(b"verification-code");
    hasher.update(&realm.number.0.to_be_bytes());
    hasher.update(seed.0.as_bytes());
    hasher.update(&(account.len() as u64).to_be_bytes());
    hasher.update(account);
    hasher.update(caller.as_str().as_bytes());
    Secret(hasher.finalize().to_hex()[..CODE_CHARACTERS].to_owned())
}

/// Whether `code` matches the hash in `stored`.
pub fn matches_stored_code(stored: &VerificationCode, code: &Secret<String>) -> bool {
    stored.hash == hash_of_code(code)
}

/// Where a code must be sent: the account's identifier as it is stored, or the one that the code
/// adds. `None`: the account has lost the identifier.
pub fn code_recipient<'a>(
    realm: &Realm,
    account: &'a Account,
    code: &'a VerificationCode,
) -> Option<&'a str> {
    let mut own = account.identifiers.iter();
    let own = own.find(|one| hash_of_identifier(realm, &one.canonical) == code.identifier);
    let pending = code.pending.as_ref().map(|pending| pending.value.as_str());
    own.map(|own| own.value.as_str()).or(pending)
}

/// The stored form of a code. A code cannot be guessed, so its hash needs neither a key nor a salt.
pub(crate) fn hash_of_code(code: &Secret<String>) -> Secret<[u8; 32]> {
    Secret(*blake3::hash(code.0.as_bytes()).as_bytes())
}

/// The hash under which a code stores the identifier that it verifies. The hash is keyed, because
/// identifiers can be guessed.
pub(crate) fn hash_of_identifier(realm: &Realm, identifier: &CanonicalIdentifier) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(&realm.slot_key);
    hasher.update(b"verified-identifier");
    hasher.update(&identifier.claim_bytes());
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use holdfast_types::Millis;

    use super::*;
    use crate::digest::tests::realm;

    #[test]
    fn a_code_depends_on_everything_and_is_the_same_for_a_retry() {
        let id = |entropy| RequestId::from_parts(Millis(5), [entropy; 10]);
        let code = |key, caller: &str, account: &str, entropy| {
            let account = AccountId::new(account).unwrap();
            let seed = Secret(id(entropy));
            verification_code(&realm([key; 32]), &Caller::new(caller), &account, &seed).0
        };
        let first = code(1, "web", "ann", 1);
        assert_eq!(first.len(), CODE_CHARACTERS);
        assert_eq!(code(1, "web", "ann", 1), first);
        let others = [
            code(2, "web", "ann", 1),
            code(1, "app", "ann", 1),
            code(1, "web", "bob", 1),
            code(1, "web", "ann", 2),
        ];
        assert!(!others.contains(&first), "{others:?}");
    }

    #[test]
    fn the_recorded_id_has_only_the_creation_time_of_the_callers() {
        let id = RequestId::from_parts(Millis(1_700_000_000_123), [7; 10]);
        let recorded = recorded_request_id(id);
        assert_eq!(recorded, recorded_request_id(id));
        assert_eq!(recorded.birth(), id.birth());
        assert_ne!(recorded.as_bytes()[8..], id.as_bytes()[8..]);
    }
}
