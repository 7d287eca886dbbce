//! Parses the `otpauth://` URI in the QR code of an authenticator app, such as
//! `otpauth://totp/Shop:ann?secret=JBSWY3DPEHPK3PXP&digits=8`. Error messages never contain it.

use holdfast_wire::v1;
use percent_encoding::percent_decode_str;

use crate::binary;

/// Parses an `otpauth://` URI into a TOTP secret and its settings.
pub fn read(address: &str) -> Result<v1::Totp, String> {
    let (start, query) = address.split_once('?').unwrap_or((address, ""));
    if !start.to_ascii_lowercase().starts_with("otpauth://totp/") {
        return Err("the address must begin with otpauth://totp/; codes that count instead of following the time cannot be stored".to_owned());
    }
    let mut totp = v1::Totp::default();
    for (name, value) in query.split('&').filter_map(|part| part.split_once('=')) {
        let value = percent_decode_str(value).decode_utf8_lossy();
        let wrong = |what: &str| format!("`{name}` in the address must be {what}");
        match name.to_ascii_lowercase().as_str() {
            "secret" => totp.secret = binary::base32(&value).ok_or_else(|| wrong("Base32"))?.into(),
            "digits" => totp.digits = value.parse().map_err(|_| wrong("a number"))?,
            "period" => {
                let seconds: u32 = value.parse().map_err(|_| wrong("a number of seconds"))?;
                totp.period = Some(prost_types::Duration {
                    seconds: seconds.into(),
                    nanos: 0,
                });
            }
            "algorithm" => {
                let name = format!("TOTP_ALGORITHM_{}", value.to_ascii_uppercase().replace('-', ""));
                let algorithm = v1::TotpAlgorithm::from_str_name(&name);
                totp.algorithm = algorithm.ok_or_else(|| wrong("SHA1, SHA256 or SHA512"))?.into();
            }
            // Other parameters, such as the issuer, only affect how the app shows the entry.
            _ => {}
        }
    }
    match totp.secret.is_empty() {
        true => Err("the address has no `secret`".to_owned()),
        false => Ok(totp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_secret_and_its_settings() {
        let address = "otpauth://totp/Shop:ann%40example.com?secret=MFRGGZDFMZTWQ2LK%3D&issuer=Shop&algorithm=sha256&digits=8&period=60";
        let totp = read(address).unwrap();
        assert_eq!(&totp.secret[..], b"abcdefghij");
        assert_eq!((totp.algorithm(), totp.digits), (v1::TotpAlgorithm::Sha256, 8));
        assert_eq!(totp.period.unwrap().seconds, 60);
    }

    #[test]
    fn what_would_give_other_codes_is_refused_without_the_secret() {
        for (address, named) in [
            (
                "otpauth://hotp/ann?secret=MFRGGZDFMZTWQ2LK&counter=3",
                "otpauth://totp/",
            ),
            (
                "otpauth://totp/ann?secret=MFRGGZDFMZTWQ2LK&algorithm=MD5",
                "algorithm",
            ),
            ("otpauth://totp/ann?issuer=MFRGGZDFMZTWQ2LK", "secret"),
        ] {
            let why = read(address).unwrap_err();
            assert!(why.contains(named) && !why.contains("MFRG"), "{why}");
        }
    }
}
