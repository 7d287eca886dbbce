//! An issuer of tokens, for benchmarks and tests.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

/// A key that signs tokens. It is derived from its number, so it is not secret.
#[derive(Debug, Clone, Copy)]
pub struct IssuerKey(pub u8);

impl IssuerKey {
    /// A JSON Web Key Set with these keys. Their IDs are their numbers.
    pub fn set(keys: &[IssuerKey]) -> String {
        let published = |key: &IssuerKey| {
            let x = URL_SAFE_NO_PAD.encode(key.key_pair().public_key());
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": key.0.to_string(), "x": x })
        };
        json!({ "keys": keys.iter().map(published).collect::<Value>() }).to_string()
    }

    /// Signs a JWT with these claims.
    pub fn sign(self, claims: &Value) -> String {
        self.sign_with_header(&json!({ "alg": "EdDSA", "kid": self.0.to_string() }), claims)
    }

    /// Signs a JWT with this header and these claims.
    pub fn sign_with_header(self, header: &Value, claims: &Value) -> String {
        let signed = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key_pair().sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }

    fn key_pair(self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self.0; 32]).expect("any 32 bytes are a seed")
    }
}
