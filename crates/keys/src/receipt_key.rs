//! The key with which one cluster signs its erasure receipts.
//!
//! A restored cluster inherits the stored key of the original. It must not sign with that key, or a
//! purge in a test copy would give a receipt that is valid for production. So it derives its own
//! key from the stored one and its id. That needs no write, and holds from the first receipt on.

use zeroize::Zeroizing;

use crate::{DataKey, note};

const KEY_NAME_PREFIX: &str = "holdfast/";
const DERIVATION_CONTEXT: &str = "holdfast 2026 receipt key of a restored cluster v1";

/// The key with which one cluster signs its erasure receipts.
#[derive(Debug, Clone)]
pub struct ReceiptKey {
    name: String,
    seed: DataKey,
}

impl ReceiptKey {
    /// The receipt key that the cluster `cluster_id` has created from `seed`.
    pub fn new(cluster_id: &str, seed: DataKey) -> Self {
        let name = format!("{KEY_NAME_PREFIX}{cluster_id}");
        ReceiptKey { name, seed }
    }

    /// Extracts the cluster ID from the name in a public verifier key.
    pub fn cluster_id_of_verifier_key(verifier_key: &str) -> Option<&str> {
        Some(verifier_key.strip_prefix(KEY_NAME_PREFIX)?.split_once('+')?.0)
    }

    /// Returns this key if the cluster `cluster_id` created it. Otherwise that cluster is a
    /// restored copy, and gets a key derived from this one.
    pub fn keep_or_derive_for_cluster(self, cluster_id: &str) -> Self {
        if self.name.strip_prefix(KEY_NAME_PREFIX) == Some(cluster_id) {
            return self;
        }
        let material = Zeroizing::new([self.seed.bytes(), cluster_id.as_bytes()].concat());
        Self::new(
            cluster_id,
            blake3::derive_key(DERIVATION_CONTEXT, &material).into(),
        )
    }

    /// The secret seed of the key pair, which is stored wrapped by the root key.
    pub fn seed(&self) -> &DataKey {
        &self.seed
    }

    /// The public key, as `NAME+ID+KEY`.
    pub fn verifier_key(&self) -> String {
        note::verifier_key(&self.name, &self.seed)
    }

    /// Signs the text, and returns the signed note.
    pub fn sign(&self, text: &str) -> String {
        note::sign(&self.name, &self.seed, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_cluster_derives_a_key_that_never_changes() {
        let seed = DataKey::from([7; 32]);
        let of = |cluster| ReceiptKey::new("a", seed.clone()).keep_or_derive_for_cluster(cluster);
        assert_eq!(of("a").verifier_key(), note::verifier_key("holdfast/a", &seed));
        assert!(of("b").seed != seed && of("b").seed != of("c").seed);
        assert_eq!(
            of("b").verifier_key(),
            "holdfast/b+9fd2c291+AVo7jIb9w5EejewDYwytIURVvEcNlew6Q20hwR9o8ZdM"
        );
    }
}
