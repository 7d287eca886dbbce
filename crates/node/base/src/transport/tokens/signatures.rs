//! Checks signatures with ring, which TLS uses too. The backends of `jsonwebtoken` would add a
//! second library of cryptography.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// Whether this key has signed the token.
pub(super) fn is_valid(token: &[u8], algorithm: Algorithm, key: &DecodingKey) -> bool {
    let mut parts = token.rsplitn(2, |byte| *byte == b'.');
    let signed = parts.next().map(|text| URL_SAFE_NO_PAD.decode(text));
    let (Some(Ok(signed)), Some(message)) = (signed, parts.next()) else {
        return false;
    };
    match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            // Strip the leading zero (a sign byte) that some issuers include in the RSA modulus.
            let (n, e) = (n.strip_prefix(&[0]).unwrap_or(n), &e[..]);
            let key = RsaPublicKeyComponents { n, e };
            rsa_parameters(algorithm).is_some_and(|rsa| key.verify(rsa, message, &signed).is_ok())
        }
        DecodingKeyKind::SecretOrDer(point) => curve_algorithm(algorithm).is_some_and(|curve| {
            UnparsedPublicKey::new(curve, point)
                .verify(message, &signed)
                .is_ok()
        }),
    }
}

fn rsa_parameters(algorithm: Algorithm) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
        Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
        Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
        Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn curve_algorithm(algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
    match algorithm {
        Algorithm::ES256 => Some(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => Some(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => Some(&signature::ED25519),
        _ => None,
    }
}
