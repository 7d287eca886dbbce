//! Decodes binary values from their text encodings, Base64 and Base32.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// Decodes Base64 in the standard or the URL-safe alphabet, with or without padding.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
    STANDARD_NO_PAD.decode(text).ok()
}

/// Decodes Base32 (RFC 4648) as authenticator apps show it: in any case, and in groups.
pub fn base32(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut buffer, mut bits) = (Vec::new(), 0_u32, 0);
    for digit in text.bytes().filter(|b| !matches!(b, b' ' | b'-' | b'=')) {
        let value = match digit.to_ascii_uppercase() {
            letter @ b'A'..=b'Z' => letter - b'A',
            number @ b'2'..=b'7' => number - b'2' + 26,
            _ => return None,
        };
        buffer = (buffer << 5) | u32::from(value);
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push((buffer >> bits) as u8);
            buffer &= (1 << bits) - 1;
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_has_either_alphabet() {
        assert_eq!(base64("c2FsdA==").as_deref(), Some(&b"salt"[..]));
        assert_eq!(base64("_-8"), base64("/+8="));
        assert_eq!(base64("a!"), None);
    }

    #[test]
    fn secrets_of_authenticator_apps_may_be_grouped() {
        // Test vectors from section 10 of RFC 4648.
        for text in ["MZXW6YTBOI======", "mzxw 6ytb oi", "MZXW-6YTB-OI"] {
            assert_eq!(base32(text).as_deref(), Some(&b"foobar"[..]), "{text}");
        }
        assert_eq!(base32("hunter2!"), None);
    }
}
