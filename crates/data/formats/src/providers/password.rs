//! Converts another program's password hash and settings into one self-contained hash string.
//!
//! A hash in one of the [forms that nodes accept](holdfast_accounts::hash) is stored as it is. A
//! hash whose salt and settings are in separate fields becomes a PHC string such as
//! `$pbkdf2-sha256$i=27500,l=32$SALT$HASH`. Nothing is assumed about a missing part, because a
//! wrong guess would show only when the person cannot log in.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use holdfast_accounts::hash::{self, Reading};

use super::{credential, fields};
use crate::json;

/// The parts of a password. `--map password_NAME` names the column of a part, and `--hash` gives it
/// for all users.
pub(super) const HASH_SETTINGS: [&str; 18] = [
    "hash",
    "salt",
    "algorithm",
    "iterations",
    "parameters",
    "salt_position",
    "salt_encoding",
    "hash_encoding",
    "encoding",
    "key",
    "key_encoding",
    "cost",
    "block_size",
    "parallelism",
    "memory",
    "length",
    "version",
    "type",
];

/// The usual abbreviations of settings.
const SETTING_ALIASES: [(&str, &str); 9] = [
    ("i", "iterations"),
    ("t", "iterations"),
    ("rounds", "iterations"),
    ("n", "cost"),
    ("r", "block_size"),
    ("p", "parallelism"),
    ("m", "memory"),
    ("l", "length"),
    ("v", "version"),
];

/// Hash functions, with the lengths of their digests in bytes.
const DIGEST_LENGTHS: [(&str, usize); 7] = [
    ("md4", 16),
    ("md5", 16),
    ("sha1", 20),
    ("sha224", 28),
    ("sha256", 32),
    ("sha384", 48),
    ("sha512", 64),
];

/// Why a password hash cannot be stored. The messages never contain a secret.
#[derive(Debug, PartialEq)]
pub(super) enum HashError {
    /// A hash setting is missing. The text is the `--hash` argument that would supply it.
    Missing(&'static str),
    Damaged(String),
}

impl HashError {
    pub(super) fn message(&self) -> String {
        match self {
            HashError::Missing(setting) => {
                format!("cannot be checked without knowing how it was made. Add --hash {setting}")
            }
            HashError::Damaged(why) => why.clone(),
        }
    }
}

fn invalid_hash<T>(why: impl Into<String>) -> Result<T, HashError> {
    Err(HashError::Damaged(why.into()))
}

/// The hash of a password and its settings, as texts.
#[derive(Clone, Default, PartialEq)]
pub(super) struct HashParts(BTreeMap<&'static str, String>);

impl std::fmt::Debug for HashParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl HashParts {
    /// Sets the hash or one of its settings. An empty value counts as absent.
    pub(super) fn set(&mut self, setting: &'static str, value: impl Into<String>) {
        let value = value.into();
        if !value.is_empty() {
            self.0.insert(setting, value);
        }
    }

    /// Sets a hash setting unless it has a value already.
    pub(super) fn set_default(&mut self, setting: &'static str, value: &str) {
        self.0.entry(setting).or_insert_with(|| value.to_owned());
    }

    /// Sets a hash setting by a name from the user or the file. Fails if the name is unknown.
    pub(super) fn set_by_name(&mut self, name: &str, value: &str) -> Result<(), String> {
        let name = name.trim().to_lowercase();
        let long = SETTING_ALIASES.iter().find(|(short, _)| *short == name);
        let name = long.map_or(name.as_str(), |(_, long)| long);
        let Some(setting) = HASH_SETTINGS[1..].iter().find(|setting| **setting == name) else {
            return Err(format!(
                "a setting is unknown; the settings are {}",
                HASH_SETTINGS[1..].join(", ")
            ));
        };
        self.set(setting, value.trim());
        Ok(())
    }

    pub(super) fn get(&self, setting: &str) -> Option<&str> {
        self.0.get(setting).map(String::as_str)
    }

    pub(super) fn settings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(setting, value)| (*setting, value.as_str()))
    }

    /// Builds the hash string to store. `usual` has the default settings from `--hash`.
    pub(super) fn build_hash(mut self, usual: &HashParts) -> Result<String, HashError> {
        let text = self.0.remove("hash").unwrap_or_default();
        let own_algorithm = self.algorithm().unwrap_or_default();
        self.split_parameters_into_settings()?;
        for (setting, value) in &usual.0 {
            self.set_default(setting, value);
        }
        self.split_parameters_into_settings()?;
        let text = decode_hash_exported_as_bytes(text);
        let text = convert_kratos_hash(&text)
            .or_else(|| convert_magento_hash(&text))
            .unwrap_or(text);
        match hash::read(&text) {
            Reading::Whole("bcrypt")
                if ["md5", "sha", "pepper"]
                    .iter()
                    .any(|word| own_algorithm.contains(word)) =>
            {
                invalid_hash("is a bcrypt hash, but its algorithm says that the password was changed before")
            }
            Reading::Whole(_) | Reading::Unlisted => {
                // Ignore the default password encoding from `--hash`. It describes the file's plain
                // digests, not a hash that names its own algorithm.
                if own_algorithm.is_empty() && self.is_plain_digest() {
                    self.0.remove("encoding");
                }
                self.convert_self_describing_hash(hash::strip_scheme_label(&text))
            }
            Reading::Part(form) => {
                invalid_hash(format!("is not a whole {form} hash; it may have been cut off"))
            }
            Reading::Other if self.get("algorithm").is_some() => self.format_bare_hash_as_phc(&text),
            Reading::Other if text.len() >= 22 && self.decode_digest(&text).is_ok() => Err(
                HashError::Missing("algorithm=NAME, such as md5, sha256 or pbkdf2-sha256"),
            ),
            Reading::Other => {
                invalid_hash("is not a hash in a known form, and a password is never stored as it is")
            }
        }
    }

    /// Splits the setting `parameters`, such as `n=16384,r=8` or `{"n":16384}`, into separate hash
    /// settings.
    fn split_parameters_into_settings(&mut self) -> Result<(), HashError> {
        let Some(text) = self.0.remove("parameters") else {
            return Ok(());
        };
        let pairs: Vec<(String, String)> = match json::parse_object(&text) {
            Ok(object) => {
                let pair = |(name, value)| (name, fields::scalar_text(&value).unwrap_or_default());
                object.into_iter().map(pair).collect()
            }
            Err(_) => {
                let pairs = text
                    .split([',', ';'])
                    .map(|pair| pair.split_once('=').unwrap_or(("", "")));
                pairs
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect()
            }
        };
        let mut said = pairs.iter().map(|(name, value)| self.set_by_name(name, value));
        said.try_for_each(|said| said.or_else(|why| invalid_hash(format!("has parameters, but {why}"))))
    }

    /// The normalized algorithm name: `PBKDF2WithHmacSHA256` becomes `pbkdf2sha256`.
    fn algorithm(&self) -> Option<String> {
        let mut name = self.get("algorithm")?.to_lowercase();
        name.retain(|c| c.is_ascii_alphanumeric());
        Some(name.replace("with", "").replace("pbkdf2hmac", "pbkdf2"))
    }

    /// Whether the algorithm is a hash function or its HMAC.
    fn is_plain_digest(&self) -> bool {
        let name = self.algorithm().unwrap_or_default();
        DIGEST_LENGTHS
            .iter()
            .any(|(digest, _)| name.trim_start_matches("hmac") == *digest)
    }

    /// Builds the stored form of a hash string that names its own algorithm. If the password was
    /// salted or re-encoded before hashing, the result is a `$wrapped$` PHC string that records
    /// those steps.
    fn convert_self_describing_hash(mut self, whole: &str) -> Result<String, HashError> {
        // Drop a separate salt that the hash string already contains. Some programs store it twice.
        if self
            .get("salt")
            .is_some_and(|salt| whole.contains(salt.trim_end_matches('=')))
        {
            self.0.remove("salt");
        }
        match (self.get("salt"), self.algorithm()) {
            (Some(_), None) => {
                return Err(HashError::Missing(
                    "algorithm=bcrypt or the like if the salt was added to the password, or else --map ignore for the salt",
                ));
            }
            (Some(_), Some(_)) if self.is_plain_digest() => {
                return invalid_hash("has a salt of its own, but another one is beside it");
            }
            _ => {}
        }
        let settings = self.salt_and_encoding_settings()?;
        Ok(match settings.is_empty() {
            true => whole.to_owned(),
            false => format_phc("wrapped", &settings, &self.salt()?, whole.as_bytes()),
        })
    }

    /// Builds a PHC string from a bare hash and separate settings.
    fn format_bare_hash_as_phc(&self, text: &str) -> Result<String, HashError> {
        let algorithm = self.algorithm().unwrap_or_default();
        let digest_after = |prefix: &str| {
            let name = algorithm.strip_prefix(prefix)?;
            DIGEST_LENGTHS.into_iter().find(|(digest, _)| *digest == name)
        };
        if let Some((name, length)) = digest_after("").or_else(|| digest_after("hmac")) {
            return self.format_digest_as_phc(name, length, algorithm.starts_with("hmac"), text);
        }
        let iterations = || self.parse_number_setting("iterations", "iterations=NUMBER");
        let lanes = || self.parse_number_setting("parallelism", "parallelism=NUMBER");
        let digest = self.decode_digest(text);
        let length = digest.as_ref().map_or(0, Vec::len);
        let (scheme, settings) = match algorithm.as_str() {
            _ if let Some((name, _)) = digest_after("pbkdf2").filter(|(name, _)| *name != "md4") => (
                format!("pbkdf2-{name}"),
                format!("i={},l={length}", iterations()?),
            ),
            "scrypt" => {
                let cost = self.parse_number_setting("cost", "cost=NUMBER")?;
                if !cost.is_power_of_two() {
                    return invalid_hash("has a cost that is no power of two");
                }
                let block_size = self.parse_number_setting("block_size", "block_size=NUMBER")?;
                (
                    "scrypt".to_owned(),
                    format!("ln={},r={block_size},p={}", cost.ilog2(), lanes()?),
                )
            }
            "argon2" | "argon2id" | "argon2i" | "argon2d" => {
                let kind = match &algorithm["argon2".len()..] {
                    "" => self.parse_enum_setting("type", &["id", "i", "d"], "type=id, i or d")?,
                    kind => kind,
                };
                let version = if matches!(self.get("version"), Some("1.0" | "16")) {
                    16
                } else {
                    19
                };
                let memory = self.parse_number_setting("memory", "memory=KIBIBYTES")?;
                (
                    format!("argon2{kind}$v={version}"),
                    format!("m={memory},t={},p={}", iterations()?, lanes()?),
                )
            }
            "pbkdf2" => return invalid_hash("does not name the function of PBKDF2, as in pbkdf2-sha256"),
            _ => return invalid_hash("is not a whole hash, and cannot be made from its algorithm and parts"),
        };
        if self
            .get("length")
            .is_some_and(|stated| stated != length.to_string())
        {
            return invalid_hash("does not have the length that its settings state");
        }
        let whole = format_phc(&scheme, &[settings], &self.salt()?, &digest?);
        Ok(match self.password_encoding()? {
            Some(setting) => format_phc("wrapped", &[setting], &[], whole.as_bytes()),
            None => whole,
        })
    }

    /// Builds a PHC string for one round of a hash function, or of its HMAC.
    fn format_digest_as_phc(
        &self,
        name: &str,
        length: usize,
        is_hmac: bool,
        text: &str,
    ) -> Result<String, HashError> {
        let Some(digest) = self
            .decode_digest(text)
            .ok()
            .filter(|digest| digest.len() == length)
        else {
            return invalid_hash(format!(
                "is neither a hash in a known form nor a whole digest of {name}"
            ));
        };
        if self
            .get("iterations")
            .is_some_and(|count| !matches!(count, "0" | "1"))
        {
            return invalid_hash("is an iterated digest, which each program computes in its own way");
        }
        let mut settings = self.salt_and_encoding_settings()?;
        let mut scheme = name.to_owned();
        if is_hmac {
            let key = self.decode_setting("key", "key_encoding", "key_encoding=utf8, hex or base64")?;
            let key = key.ok_or(HashError::Missing("key=KEY"))?;
            settings.insert(0, format!("key={}", STANDARD_NO_PAD.encode(key)));
            scheme = format!("hmac-{name}");
        }
        Ok(format_phc(&scheme, &settings, &self.salt()?, &digest))
    }

    /// The settings that say how the password is salted and encoded before it is hashed.
    fn salt_and_encoding_settings(&self) -> Result<Vec<String>, HashError> {
        let mut settings = Vec::new();
        if self.get("salt").is_some() {
            let ask = "salt_position=prefix or suffix";
            settings.push(format!(
                "salt={}",
                self.parse_enum_setting("salt_position", &["prefix", "suffix"], ask)?
            ));
        }
        settings.extend(self.password_encoding()?);
        Ok(settings)
    }

    fn password_encoding(&self) -> Result<Option<String>, HashError> {
        let encoding = self.get("encoding").unwrap_or("utf8");
        match encoding.to_lowercase().replace('-', "").as_str() {
            "utf8" => Ok(None),
            "utf16le" | "ucs2" => Ok(Some("pw=utf16le".to_owned())),
            "latin1" | "binary" | "ascii" => Ok(Some("pw=latin1".to_owned())),
            _ => invalid_hash("is of a password in an unknown encoding; utf8, utf16le and latin1 are known"),
        }
    }

    fn salt(&self) -> Result<Vec<u8>, HashError> {
        let salt = self.decode_setting("salt", "salt_encoding", "salt_encoding=utf8, hex or base64")?;
        match salt {
            None if self
                .algorithm()
                .is_some_and(|name| name.starts_with("pbkdf2") || name.starts_with("argon2")) =>
            {
                invalid_hash("has no salt, which its algorithm needs; --map password_salt=COLUMN names it")
            }
            salt => Ok(salt.unwrap_or_default()),
        }
    }

    /// Decodes the hash. Without `hash_encoding`, hexadecimal is tried first, because Base64 hardly
    /// ever has only hexadecimal digits.
    fn decode_digest(&self, text: &str) -> Result<Vec<u8>, HashError> {
        let decoded = match self.get("hash_encoding") {
            Some(encoding) => credential::decode_bytes(text, encoding),
            None => {
                credential::decode_bytes(text, "hex").or_else(|| credential::decode_bytes(text, "base64"))
            }
        };
        decoded.map_or_else(|| invalid_hash("is neither hexadecimal nor Base64"), Ok)
    }

    fn decode_setting(
        &self,
        part: &str,
        encoding: &str,
        ask: &'static str,
    ) -> Result<Option<Vec<u8>>, HashError> {
        let Some(text) = self.get(part) else {
            return Ok(None);
        };
        let encoding = self.parse_enum_setting(encoding, &["utf8", "hex", "base64"], ask)?;
        match credential::decode_bytes(text, encoding) {
            None => invalid_hash(format!("has a {part} that is not in {encoding}")),
            bytes => Ok(bytes),
        }
    }

    fn parse_enum_setting(
        &self,
        setting: &str,
        values: &[&'static str],
        ask: &'static str,
    ) -> Result<&'static str, HashError> {
        let text = self.get(setting).ok_or(HashError::Missing(ask))?.replace('-', "");
        match values.iter().find(|value| value.eq_ignore_ascii_case(&text)) {
            Some(value) => Ok(value),
            None => invalid_hash(format!("has an unknown setting; it must be {ask}")),
        }
    }

    fn parse_number_setting(&self, setting: &str, ask: &'static str) -> Result<u32, HashError> {
        match self.get(setting).ok_or(HashError::Missing(ask))?.parse() {
            Ok(number @ 1..) => Ok(number),
            _ => invalid_hash(format!("has a setting {setting} that is no positive number")),
        }
    }
}

/// Decodes a hash string that a program has exported as bytes: `b'$2b$…'`, `\x2432…` or Base64.
pub(super) fn decode_hash_exported_as_bytes(text: String) -> String {
    let quoted = text.strip_prefix("b'").and_then(|rest| rest.strip_suffix('\''));
    let bytes = match quoted {
        Some(quoted) => Some(quoted.as_bytes().to_vec()),
        None => credential::decode_bytes(&text, "hex").or_else(|| credential::decode_bytes(&text, "base64")),
    };
    let inner = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    inner
        .filter(|inner| hash::read(inner) != Reading::Other)
        .unwrap_or(text)
}

/// Converts an Ory Kratos scrypt hash, whose `ln` is the cost itself instead of its logarithm.
fn convert_kratos_hash(text: &str) -> Option<String> {
    let (cost, rest) = text.strip_prefix("$scrypt$ln=")?.split_once(',')?;
    let cost = cost
        .parse::<u32>()
        .ok()
        .filter(|cost| *cost >= 64 && cost.is_power_of_two())?;
    Some(format!("$scrypt$ln={},{rest}", cost.ilog2()))
}

/// Converts Magento's `DIGEST:SALT:VERSION`, for the versions 0 (MD5) and 1 (SHA-256).
fn convert_magento_hash(text: &str) -> Option<String> {
    let (digest, rest) = text.split_once(':')?;
    let (salt, scheme) = match (rest.split_once(':')?, digest.len()) {
        ((salt, "0"), 32) => (salt, "md5"),
        ((salt, "1"), 64) => (salt, "sha256"),
        _ => return None,
    };
    let digest = credential::decode_bytes(digest, "hex")?;
    Some(format_phc(
        scheme,
        &["salt=prefix".to_owned()],
        salt.as_bytes(),
        &digest,
    ))
}

/// Whether the text is a placeholder that means that the user has no password.
pub(super) fn means_no_password(text: &str) -> bool {
    // For a user without a password, Django writes `!` and 40 random characters.
    let is_random = |rest: &str| rest.len() == 40 && rest.bytes().all(|b| b.is_ascii_alphanumeric());
    matches!(text, "" | "!" | "!!" | "*" | "!*") || text.strip_prefix('!').is_some_and(is_random)
}

/// Formats a hash as a PHC string: `$SCHEME$SETTINGS$SALT$HASH`.
pub(super) fn format_phc(scheme: &str, settings: &[String], salt: &[u8], hash: &[u8]) -> String {
    let mark = if settings.is_empty() { "" } else { "$" };
    let (salt, hash) = (STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash));
    format!("${scheme}{mark}{}${salt}${hash}", settings.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";
    const MD5: &str = "ffffffffffffffffffffffffffffffff";
    const MD5_BASE64: &str = "/////////////////////w";

    fn stored_hash(text: &str, settings: &str) -> Result<String, HashError> {
        let mut parts = HashParts::default();
        parts.set("hash", text);
        parts.set("parameters", settings);
        parts.build_hash(&HashParts::default())
    }

    #[test]
    fn a_whole_hash_loses_only_a_label_that_says_nothing() {
        let encoded = STANDARD_NO_PAD.encode(BCRYPT);
        for text in [
            BCRYPT,
            &format!("{{bcrypt}}{BCRYPT}"),
            &format!("b'{BCRYPT}'"),
            &encoded,
        ] {
            assert_eq!(stored_hash(text, "").as_deref(), Ok(BCRYPT), "{text}");
        }
        assert_eq!(
            stored_hash(BCRYPT, "salt=$2y$05$tAt6lpxaoy").as_deref(),
            Ok(BCRYPT)
        );
        let (mut newer, mut usual) = (HashParts::default(), HashParts::default());
        newer.set("hash", BCRYPT);
        usual.set("parameters", "algorithm=sha1,encoding=utf16le");
        assert_eq!(newer.build_hash(&usual).as_deref(), Ok(BCRYPT));
        let spring = format!("{{scrypt}}$e0801$c2FsdA==${}=", "A".repeat(43));
        assert_eq!(stored_hash(&spring, ""), Ok(spring));
    }

    #[test]
    fn every_part_is_in_the_stored_hash() {
        for (settings, start) in [
            ("algorithm=MD5", "$md5$"),
            (
                "algorithm=md5,salt_position=suffix,encoding=UTF-16LE,salt=salt",
                "$md5$salt=suffix,pw=utf16le$c2FsdA",
            ),
            ("algorithm=HmacMD5,key=6b,key_encoding=hex", "$hmac-md5$key=aw$"),
            (
                "algorithm=PBKDF2WithHmacSHA256,i=5,salt=salt",
                "$pbkdf2-sha256$i=5,l=16$c2FsdA",
            ),
            (
                "algorithm=scrypt,N=1024,r=8,p=1,salt=salt",
                "$scrypt$ln=10,r=8,p=1$c2FsdA",
            ),
            (
                "algorithm=argon2id,m=64,t=2,p=1,salt=salt",
                "$argon2id$v=19$m=64,t=2,p=1$c2FsdA",
            ),
        ] {
            let hash = stored_hash(MD5, &format!("{settings},salt_encoding=utf8")).unwrap();
            assert_eq!(hash, format!("{start}${MD5_BASE64}"));
            assert!(matches!(hash::read(&hash), Reading::Whole(_)), "{hash}");
        }
        let salted = stored_hash(
            BCRYPT,
            "algorithm=bcrypt,salt=salt,salt_encoding=utf8,salt_position=suffix",
        );
        assert!(salted.unwrap().starts_with("$wrapped$salt=suffix$c2FsdA$JDJ5"));
    }

    #[test]
    fn nothing_is_guessed_or_dropped() {
        for (text, settings, words) in [
            (MD5, "", "--hash algorithm="),
            (MD5, "algorithm=md5,salt=abcd", "--hash salt_position="),
            (
                MD5,
                "algorithm=md5,salt=abcd,salt_position=prefix",
                "--hash salt_encoding=",
            ),
            (MD5, "algorithm=md5,i=20", "iterated"),
            (MD5, "algorithm=sha1", "whole digest of sha1"),
            (MD5, "algorithm=pbkdf2-sha1,i=5", "has no salt"),
            (MD5, "algorithm=scrypt,n=1000,r=8,p=1", "power of two"),
            (MD5, "algorithm=scrypt,n=1024,r=8,p=1,l=64", "length"),
            (MD5, "algorithm=whirlpool", "cannot be made"),
            (MD5, "algorithm=md5,pepper=1", "unknown"),
            (BCRYPT, "salt=other", "--hash algorithm=bcrypt"),
            (&BCRYPT[..50], "", "cut off"),
            ("hunter2", "", "never stored"),
        ] {
            let why = stored_hash(text, settings).unwrap_err().message();
            assert!(why.contains(words) && !why.contains(text), "{settings}: {why}");
        }
    }
}
