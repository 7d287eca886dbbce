//! Encryption of the files of a backup, with AES-256-GCM.
//!
//! Each backup has its own key, derived from the key file and a random salt in the manifest. The
//! number of a file is a part of its nonce, so decryption fails if two files were exchanged. The
//! other part is random, because a backup that is continued may write a number again, with other
//! content. The backup's position in the log is authenticated with each file, because a restored
//! cluster relies on it.
//!
//! Each file of the archived log has a key of its own, so its file number is always 0.
//!
//! Manifests and headers name their key by its fingerprint, because the key may change at any time.
//! Nothing authenticates whether they say that a file is encrypted. So [`Keys`] refuses a file that
//! is not.

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::BackupError;
use crate::manifest::Encryption;

/// The key derivation context for file encryption. It separates these keys from others that are
/// derived from the same key file.
const FILE_KEY_CONTEXT: &str = "holdfast 2026 backup files v1";
/// The key derivation context for fingerprints.
const FINGERPRINT_CONTEXT: &str = "holdfast 2026 backup key fingerprint v1";
/// The key derivation context for the MACs of unencrypted files.
const MAC_CONTEXT: &str = "holdfast 2026 backup proofs v1";

/// The content of a key file: 64 hexadecimal digits.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    /// Reads the content of a key file.
    ///
    /// # Errors
    /// If it is not 64 hexadecimal digits.
    pub fn parse(text: &str) -> Result<Self, BackupError> {
        let key = blake3::Hash::from_hex(text.trim());
        key.map(|key| Key(*key.as_bytes())).map_err(|_| {
            BackupError::Key(
                "this is not a backup key, which is 64 hexadecimal digits, as from `openssl rand -hex 32`"
                    .into(),
            )
        })
    }

    /// 16 hexadecimal digits that tell keys apart, and reveal nothing of the key.
    pub fn fingerprint(&self) -> String {
        hex::encode(blake3::derive_key(FINGERPRINT_CONTEXT, &self.0))[..16].to_owned()
    }

    /// A MAC, which shows that a holder of this key has written the text.
    pub(crate) fn mac(&self, text: &str) -> blake3::Hash {
        blake3::keyed_hash(&blake3::derive_key(MAC_CONTEXT, &self.0), text.as_bytes())
    }

    /// Derives the cipher for one backup, or for one file of the archived log. `position`
    /// identifies the content's place in the log, and is authenticated with each file as associated
    /// data.
    pub(crate) fn cipher(&self, encryption: &Encryption, position: String) -> Cipher {
        let mut material = self.0.to_vec();
        material.extend_from_slice(encryption.salt.as_bytes());
        let key = blake3::derive_key(FILE_KEY_CONTEXT, &material);
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("the derived key has the cipher's length");
        Cipher {
            key: LessSafeKey::new(key),
            position,
        }
    }
}

/// The keys that files may have been written with. Without any, only files that are not encrypted
/// can be read.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// The keys, in any order.
    pub keys: Vec<Key>,
    /// Whether to accept unencrypted files even if `keys` is not empty.
    pub allow_unencrypted: bool,
}

impl From<Key> for Keys {
    fn from(key: Key) -> Self {
        Keys {
            keys: vec![key],
            allow_unencrypted: false,
        }
    }
}

impl Keys {
    /// The key with this fingerprint.
    pub fn with_fingerprint(&self, fingerprint: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.fingerprint() == fingerprint)
    }

    /// Prepares to read the files of a backup, or one file of the archived log. `what` names it in
    /// errors. `position` is as for [`Key::cipher`].
    pub(crate) fn decryptor(
        &self,
        what: String,
        encryption: Option<&Encryption>,
        position: &str,
    ) -> Result<Decryptor, BackupError> {
        let Some(encryption) = encryption else {
            if self.keys.is_empty() || self.allow_unencrypted {
                return Ok(Decryptor { what, ciphers: None });
            }
            return Err(BackupError::Unencrypted(what));
        };
        let needed = encryption.key_fingerprint.as_ref();
        let fits = |key: &&Key| needed.is_none_or(|needed| *needed == key.fingerprint());
        let cipher = |key: &Key| key.cipher(encryption, position.to_owned());
        let ciphers: Vec<Cipher> = self.keys.iter().filter(fits).map(cipher).collect();
        if !ciphers.is_empty() {
            let ciphers = Some(ciphers);
            return Ok(Decryptor { what, ciphers });
        }
        let given: Vec<String> = self.keys.iter().map(Key::fingerprint).collect();
        Err(BackupError::Key(match needed {
            Some(needed) if given.is_empty() => {
                format!("{what} is encrypted with the key {needed}; name its key file")
            }
            Some(needed) => format!(
                "{what} was encrypted with another key: its fingerprint is {needed}, not {}",
                given.join(" or ")
            ),
            None => format!("{what} is encrypted; name its key file"),
        }))
    }
}

/// Decrypts the files of one backup, or one file of the archived log.
pub(crate) struct Decryptor {
    what: String,
    /// A cipher for each key that may fit. `None`: the files are not encrypted.
    ciphers: Option<Vec<Cipher>>,
}

impl Decryptor {
    /// Decrypts the file with this number. `random` is the random part of its nonce.
    pub(crate) fn decrypt(&self, file: u32, random: u64, content: Bytes) -> Result<Bytes, BackupError> {
        let Some(ciphers) = &self.ciphers else {
            return Ok(content);
        };
        let mut plain = ciphers
            .iter()
            .filter_map(|cipher| cipher.decrypt(file, random, content.to_vec()));
        plain.next().map(Bytes::from).ok_or_else(|| {
            BackupError::Key(format!(
                "{} was encrypted with another key, or was changed",
                self.what
            ))
        })
    }
}

/// The cipher of one backup.
pub(crate) struct Cipher {
    key: LessSafeKey,
    position: String,
}

impl Cipher {
    pub(crate) fn encrypt(&self, file: u32, random: u64, content: &mut Vec<u8>) {
        let aad = Aad::from(self.position.as_bytes());
        self.key
            .seal_in_place_append_tag(nonce(file, random), aad, content)
            .expect("a file is shorter than the cipher's limit of 64 GiB");
    }

    /// The decrypted content. `None` if the key is wrong or the content was changed.
    fn decrypt(&self, file: u32, random: u64, mut content: Vec<u8>) -> Option<Vec<u8>> {
        let aad = Aad::from(self.position.as_bytes());
        let plain = self
            .key
            .open_in_place(nonce(file, random), aad, &mut content)
            .ok()?
            .len();
        content.truncate(plain);
        Some(content)
    }
}

/// The nonce of a file: `random`, followed by the file's number. `random` may be `0` if no file
/// number is used twice with the same key.
fn nonce(file: u32, random: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&random.to_be_bytes());
    nonce[8..].copy_from_slice(&file.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_readable_only_with_their_key_number_and_position() {
        let key = |digit: &str| Key::parse(&format!("{}\n", digit.repeat(64))).unwrap();
        let encryption = Encryption::new(&key("a"));
        let cipher = key("a").cipher(&encryption, "3/40".into());
        let mut content = b"personal data".to_vec();
        cipher.encrypt(1, 7, &mut content);
        assert!(!content.windows(8).any(|part| part == b"personal"));
        assert_eq!(cipher.decrypt(1, 7, content.clone()).unwrap(), b"personal data");
        assert_eq!(cipher.decrypt(2, 7, content.clone()), None);
        assert_eq!(cipher.decrypt(1, 8, content.clone()), None);
        let others = [
            key("b").cipher(&encryption, "3/40".into()),
            key("a").cipher(&Encryption::new(&key("a")), "3/40".into()),
            key("a").cipher(&encryption, "3/41".into()),
        ];
        for other in others {
            assert_eq!(other.decrypt(1, 7, content.clone()), None);
        }
        content[3] ^= 1;
        assert_eq!(cipher.decrypt(1, 7, content), None);
    }

    #[test]
    fn the_right_one_of_several_keys_is_found_with_or_without_a_fingerprint() {
        let key = |digit: &str| Key::parse(&digit.repeat(64)).unwrap();
        let keys = |digits: [&str; 2]| Keys {
            keys: digits.map(key).into(),
            allow_unencrypted: false,
        };
        let mut encryption = Encryption::new(&key("b"));
        let mut content = b"personal data".to_vec();
        key("b")
            .cipher(&encryption, "3/40".into())
            .encrypt(1, 7, &mut content);
        for _ in 0..2 {
            let open = |keys: Keys| {
                let decryptor = keys.decryptor("it".into(), Some(&encryption), "3/40")?;
                decryptor.decrypt(1, 7, content.clone().into())
            };
            assert_eq!(open(keys(["a", "b"])).unwrap(), &b"personal data"[..]);
            assert!(matches!(open(keys(["a", "c"])), Err(BackupError::Key(_))));
            encryption.key_fingerprint = None;
        }
    }

    #[test]
    fn a_key_file_has_64_digits() {
        for bad in ["", "secret", &"a".repeat(63), &"g".repeat(64)] {
            assert!(Key::parse(bad).is_err(), "{bad}");
        }
    }
}
