//! The cryptography provider of all TLS connections.

use rustls::crypto::CryptoProvider;

/// The provider, which is based on ring.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, but aws-lc would be a second crypto library"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of the process, which HTTP clients need.
pub fn install_default_provider() {
    // This fails if the process already has a default provider, which is fine.
    let _ = provider().install_default();
}
