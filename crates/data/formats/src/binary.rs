//! Decodes binary values from their text encodings, Base64 and Base32.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use data_encoding::BASE32_NOPAD_NOCASE;

/// Decodes Base64 in the standard or the URL-safe alphabet, with or without padding.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
    STANDARD_NO_PAD.decode(text).ok()
}

/// Decodes Base32 (RFC 4648) as authenticator apps show it: in any case, and in groups.
pub fn base32(text: &str) -> Option<Vec<u8>> {
    let mut digits = text.replace([' ', '-', '='], "");
    // Services issue secrets of any length, and apps drop the bits that do not fill a byte. So
    // complete the last group, which the decoder insists on, and cut the result.
    let length = digits.len() * 5 / 8;
    digits.push_str(&"A".repeat(digits.len().next_multiple_of(8) - digits.len()));
    let mut bytes = BASE32_NOPAD_NOCASE.decode(digits.as_bytes()).ok()?;
    bytes.truncate(length);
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

    #[test]
    fn bits_of_a_secret_that_fill_no_byte_are_dropped() {
        for (text, bytes) in [
            ("MZXW6YTB7", "fooba"),
            ("MZX", "f"),
            ("MZXW6Y", "foo"),
            ("MZ", "f"),
        ] {
            assert_eq!(base32(text).as_deref(), Some(bytes.as_bytes()), "{text}");
        }
        assert_eq!(base32("MZXW6YTB1"), None);
    }
}
