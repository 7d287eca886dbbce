//! The common form of cursors and page tokens: positions that clients keep and send back.
//!
//! | part | bytes |
//! |---|---|
//! | format | 1 |
//! | digest of the parameters that the position belongs to | 8 |
//! | position | the rest |
//! | CRC-32 of all the preceding bytes | 4 |
//!
//! A page token is written in base64 (URL alphabet, no padding).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

const FORMAT_VERSION: u8 = 1;

/// The error text for a page token that this cluster did not issue.
pub(super) const INVALID_TOKEN: &str = "is not a valid page token; pass `next_page_token` unchanged";

/// The digest of a request's parameters: the first 8 bytes of their hash.
pub(super) fn digest(hash: &blake3::Hash) -> [u8; 8] {
    let mut digest = [0; 8];
    digest.copy_from_slice(&hash.as_bytes()[..8]);
    digest
}

/// Encodes a position with the digest of its parameters and a checksum.
pub(super) fn encode(digest: [u8; 8], position: &[u8]) -> Vec<u8> {
    let mut bytes = vec![FORMAT_VERSION];
    bytes.extend_from_slice(&digest);
    bytes.extend_from_slice(position);
    let crc = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&crc.to_be_bytes());
    bytes
}

/// Decodes the position in a cursor or page token. Returns the error text `damaged` if the bytes
/// are invalid, or `foreign` if the position was issued for other request parameters.
pub(super) fn decode<'a>(
    digest: [u8; 8],
    bytes: &'a [u8],
    damaged: &'static str,
    foreign: &'static str,
) -> Result<&'a [u8], &'static str> {
    let (found, position) = decode_with_digest(bytes).ok_or(damaged)?;
    if found == digest {
        Ok(position)
    } else {
        Err(foreign)
    }
}

/// Decodes the digest and the position. `None`: the bytes are damaged.
pub(super) fn decode_with_digest(bytes: &[u8]) -> Option<([u8; 8], &[u8])> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    let (digest, position) = body.strip_prefix(&[FORMAT_VERSION])?.split_first_chunk::<8>()?;
    (crc32fast::hash(body) == u32::from_be_bytes(*crc)).then_some((*digest, position))
}

/// The page token of a position.
pub(super) fn to_page_token(digest: [u8; 8], position: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(encode(digest, position))
}

/// Decodes the position in a page token. The error says what is wrong with the token. It is the
/// text `foreign` if the token was issued for other request parameters.
pub(super) fn from_page_token(
    digest: [u8; 8],
    token: &str,
    foreign: &'static str,
) -> Result<Vec<u8>, &'static str> {
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| INVALID_TOKEN)?;
    decode(digest, &bytes, INVALID_TOKEN, foreign).map(<[u8]>::to_vec)
}

/// Removes the first `N` bytes from `rest` and returns them.
pub(super) fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The format must not change, because clients keep tokens while the cluster is upgraded.
    #[test]
    fn the_form_never_changes() {
        let token = to_page_token([2; 8], b"ab");
        assert_eq!(token, "AQICAgICAgICYWIUbzTf");
        assert_eq!(from_page_token([2; 8], &token, "foreign"), Ok(b"ab".to_vec()));
        assert_eq!(from_page_token([3; 8], &token, "foreign"), Err("foreign"));
        assert_eq!(
            from_page_token([2; 8], &token[1..], "foreign"),
            Err(INVALID_TOKEN)
        );
    }
}
