//! The tokens of sessions. All client libraries treat them alike, so services in different
//! languages can share sessions.
//!
//! A session's key is the hex SHA-256 of its token. A rotated token begins with the session's first
//! key and a dot. So the store can find the session of any earlier token, and end it if one is
//! reused.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::precondition_error;
use crate::error::ClientError;

const KEY_DIGITS: usize = 64;

/// The secret of a session or of a pending login. Its `Debug` output is redacted.
#[derive(Clone)]
pub struct SessionToken(pub(super) String);

impl SessionToken {
    /// The text for a cookie or a header.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[token]")
    }
}

pub(super) fn new_token() -> Result<String, ClientError> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| precondition_error(format!("no token can be made: {error}")))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(random))
}

pub(super) fn item_key_of_token(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

/// The key that the session of this token had before its first rotation.
pub(super) fn first_key_of_token(token: &str) -> String {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    match token.split_once('.') {
        Some((key, _)) if key.len() == KEY_DIGITS && key.bytes().all(is_digit) => key.to_owned(),
        _ => item_key_of_token(token),
    }
}

#[cfg(test)]
mod tests {
    use super::{first_key_of_token, item_key_of_token};

    const KEY: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn a_key_is_that_of_the_other_libraries() {
        assert_eq!(item_key_of_token("abc"), KEY);
    }

    #[test]
    fn only_a_rotated_token_names_a_first_key() {
        assert_eq!(first_key_of_token(&format!("{KEY}.a.b")), KEY);
        let upper = format!("{}.a", KEY.to_uppercase());
        for other in ["abc", "ab.c", KEY, upper.as_str()] {
            assert_eq!(first_key_of_token(other), item_key_of_token(other));
        }
    }
}
