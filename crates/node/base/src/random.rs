//! Random bytes for keys.

use holdfast_wire::status::Reason;

use super::failure::Failure;

/// `N` bytes from the operating system's secure random generator.
pub fn random<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(random_source_failure)?;
    Ok(bytes)
}

/// The failure of a call that needs random bytes, if the operating system provides none.
pub fn random_source_failure(error: impl std::fmt::Display) -> Failure {
    let why = format!("the operating system provides no random numbers: {error}");
    Failure::new(Reason::Internal, why)
}
