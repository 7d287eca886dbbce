//! A 32-byte data key, and how it seals (encrypts and authenticates) a value.
//!
//! A sealed value is a salt of 16 random bytes, the ciphertext of AES-256-GCM, and its tag of 16
//! bytes. Keyed BLAKE3 derives the cipher's key from the salt, so each cipher key is used once and
//! the nonce can be zero. With random nonces, one key could safely encrypt only 2^32 values.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

const SALT_BYTES: usize = 16;
const TAG_BYTES: usize = 16;

/// The kind of plaintext, for domain separation: a value of one kind never decrypts as another.
#[derive(Clone, Copy)]
pub(crate) enum PlaintextKind {
    Row = 1,
    #[cfg(feature = "root")]
    Key = 2,
}

/// A secret key. Its memory is overwritten when it is dropped.
#[derive(Clone)]
pub struct DataKey(Zeroizing<[u8; 32]>);

/// A [`DataKey`] that is encrypted with a root key, and may be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappedDataKey {
    /// A description of the root key, such as `version 2 (9f3a61c0)` or
    /// `transit key holdfast, version 3`. Only messages use it.
    pub root_key: String,
    /// Everything that is needed to unwrap the data key, except the root key itself.
    pub bytes: Vec<u8>,
}

impl DataKey {
    /// A new key.
    ///
    /// # Panics
    /// If the operating system has no random numbers.
    pub fn random() -> Self {
        let mut key = DataKey::from([0; 32]);
        getrandom::fill(&mut *key.0).expect("a new key needs random numbers from the operating system");
        key
    }

    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Encrypts `plain` and appends the result to `sealed`. `bound_to` is associated data: it is
    /// authenticated, but not stored.
    pub(crate) fn seal(&self, kind: PlaintextKind, bound_to: &[u8], plain: &[u8], sealed: &mut Vec<u8>) {
        let salt: [u8; SALT_BYTES] = rand::random();
        sealed.reserve_exact(SALT_BYTES + plain.len() + TAG_BYTES);
        sealed.extend_from_slice(&salt);
        let start = sealed.len();
        sealed.extend_from_slice(plain);
        let tag = self
            .cipher_for_salt(kind, &salt)
            .seal_in_place_separate_tag(zero_nonce(), Aad::from(bound_to), &mut sealed[start..])
            .expect("a value is shorter than the cipher's limit of 64 GiB");
        sealed.extend_from_slice(tag.as_ref());
    }

    /// Decrypts a value. Returns `None` if a byte was changed, or if the key, `kind` or `bound_to`
    /// differs from the one used to encrypt it.
    pub(crate) fn open(&self, kind: PlaintextKind, bound_to: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.split_first_chunk()?;
        let mut plain = rest.to_vec();
        let cipher = self.cipher_for_salt(kind, salt);
        let opened = cipher.open_in_place(zero_nonce(), Aad::from(bound_to), &mut plain);
        let length = opened.ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    fn cipher_for_salt(&self, kind: PlaintextKind, salt: &[u8; SALT_BYTES]) -> LessSafeKey {
        let mut input = [kind as u8; 1 + SALT_BYTES];
        input[1..].copy_from_slice(salt);
        let key = Zeroizing::new(<[u8; 32]>::from(blake3::keyed_hash(&self.0, &input)));
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).expect("a hash has the cipher's key length"))
    }
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl From<[u8; 32]> for DataKey {
    fn from(bytes: [u8; 32]) -> Self {
        DataKey(Zeroizing::new(bytes))
    }
}

impl PartialEq for DataKey {
    fn eq(&self, other: &Self) -> bool {
        // `blake3::Hash` compares in constant time.
        blake3::Hash::from_bytes(*self.0) == *other.0
    }
}

impl Eq for DataKey {}

impl std::fmt::Debug for DataKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DataKey")
    }
}
