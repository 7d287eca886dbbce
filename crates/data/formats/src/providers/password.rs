//! Turns what another program has of a password into a hash that can be checked by itself.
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
pub(super) const SETTINGS: [&str; 18] = [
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
const SHORT: [(&str, &str); 9] = [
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
const DIGESTS: [(&str, usize); 7] = [
    ("md4", 16),
    ("md5", 16),
    ("sha1", 20),
    ("sha224", 28),
    ("sha256", 32),
    ("sha384", 48),
    ("sha512", 64),
];

/// Why a password cannot be stored. The texts never repeat a secret.
#[derive(Debug, PartialEq)]
pub(super) enum Unusable {
    /// A setting is not known. The text is the argument of `--hash` that gives it.
    Missing(&'static str),
    Damaged(String),
}

impl Unusable {
    pub(super) fn why(&self) -> String {
        match self {
            Unusable::Missing(setting) => {
                format!("cannot be checked without knowing how it was made. Add --hash {setting}")
            }
            Unusable::Damaged(why) => why.clone(),
        }
    }
}

fn damaged<T>(why: impl Into<String>) -> Result<T, Unusable> {
    Err(Unusable::Damaged(why.into()))
}

/// The hash of a password and its settings, as texts.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Parts(BTreeMap<&'static str, String>);

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Parts {
    /// Sets a part. An empty value counts as absent.
    pub(super) fn set(&mut self, setting: &'static str, value: impl Into<String>) {
        let value = value.into();
        if !value.is_empty() {
            self.0.insert(setting, value);
        }
    }

    /// Sets a part unless it is known.
    pub(super) fn assume(&mut self, setting: &'static str, value: &str) {
        self.0.entry(setting).or_insert_with(|| value.to_owned());
    }

    /// Sets a part whose name a person or a file has given.
    pub(super) fn say(&mut self, name: &str, value: &str) -> Result<(), String> {
        let name = name.trim().to_lowercase();
        let long = SHORT.iter().find(|(short, _)| *short == name);
        let name = long.map_or(name.as_str(), |(_, long)| long);
        let Some(setting) = SETTINGS[1..].iter().find(|setting| **setting == name) else {
            return Err(format!(
                "a setting is unknown; the settings are {}",
                SETTINGS[1..].join(", ")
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

    /// The hash to store. `usual` has the settings of all users.
    pub(super) fn hash(mut self, usual: &Parts) -> Result<String, Unusable> {
        let text = self.0.remove("hash").unwrap_or_default();
        let own_algorithm = self.algorithm().unwrap_or_default();
        self.spread_parameters()?;
        for (setting, value) in &usual.0 {
            self.assume(setting, value);
        }
        self.spread_parameters()?;
        let text = unwrapped(text);
        let text = of_kratos(&text).or_else(|| of_magento(&text)).unwrap_or(text);
        match hash::read(&text) {
            Reading::Whole("bcrypt")
                if ["md5", "sha", "pepper"]
                    .iter()
                    .any(|word| own_algorithm.contains(word)) =>
            {
                damaged("is a bcrypt hash, but its algorithm says that the password was changed before")
            }
            Reading::Whole(_) | Reading::Unlisted => {
                // The settings of all users are for the old digests among newer hashes.
                if own_algorithm.is_empty() && self.is_for_digests() {
                    self.0.remove("encoding");
                }
                self.of_whole(hash::unlabelled(&text))
            }
            Reading::Part(form) => damaged(format!("is not a whole {form} hash; it may have been cut off")),
            Reading::Other if self.get("algorithm").is_some() => self.of_parts(&text),
            Reading::Other if text.len() >= 22 && self.digest(&text).is_ok() => Err(Unusable::Missing(
                "algorithm=NAME, such as md5, sha256 or pbkdf2-sha256",
            )),
            Reading::Other => {
                damaged("is not a hash in a known form, and a password is never stored as it is")
            }
        }
    }

    /// Turns `n=16384,r=8` or `{"n":16384}` into settings.
    fn spread_parameters(&mut self) -> Result<(), Unusable> {
        let Some(text) = self.0.remove("parameters") else {
            return Ok(());
        };
        let pairs: Vec<(String, String)> = match json::object(&text) {
            Ok(object) => {
                let pair = |(name, value)| (name, fields::text(&value).unwrap_or_default());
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
        let mut said = pairs.iter().map(|(name, value)| self.say(name, value));
        said.try_for_each(|said| said.or_else(|why| damaged(format!("has parameters, but {why}"))))
    }

    /// The algorithm without differences of spelling: `PBKDF2WithHmacSHA256` is `pbkdf2sha256`.
    fn algorithm(&self) -> Option<String> {
        let mut name = self.get("algorithm")?.to_lowercase();
        name.retain(|c| c.is_ascii_alphanumeric());
        Some(name.replace("with", "").replace("pbkdf2hmac", "pbkdf2"))
    }

    /// Whether the algorithm is a hash function or its HMAC.
    fn is_for_digests(&self) -> bool {
        let name = self.algorithm().unwrap_or_default();
        DIGESTS
            .iter()
            .any(|(digest, _)| name.trim_start_matches("hmac") == *digest)
    }

    /// A hash that names its algorithm. It is wrapped if the password was changed before.
    fn of_whole(mut self, whole: &str) -> Result<String, Unusable> {
        // Some programs also store the salt that is part of the hash.
        if self
            .get("salt")
            .is_some_and(|salt| whole.contains(salt.trim_end_matches('=')))
        {
            self.0.remove("salt");
        }
        match (self.get("salt"), self.algorithm()) {
            (Some(_), None) => {
                return Err(Unusable::Missing(
                    "algorithm=bcrypt or the like if the salt was added to the password, or else --map ignore for the salt",
                ));
            }
            (Some(_), Some(_)) if self.is_for_digests() => {
                return damaged("has a salt of its own, but another one is beside it");
            }
            _ => {}
        }
        let settings = self.preparation()?;
        Ok(match settings.is_empty() {
            true => whole.to_owned(),
            false => phc("wrapped", &settings, &self.salt()?, whole.as_bytes()),
        })
    }

    /// A hash whose algorithm is named apart from it.
    fn of_parts(&self, text: &str) -> Result<String, Unusable> {
        let algorithm = self.algorithm().unwrap_or_default();
        let digest_after = |prefix: &str| {
            let name = algorithm.strip_prefix(prefix)?;
            DIGESTS.into_iter().find(|(digest, _)| *digest == name)
        };
        if let Some((name, length)) = digest_after("").or_else(|| digest_after("hmac")) {
            return self.of_digest(name, length, algorithm.starts_with("hmac"), text);
        }
        let iterations = || self.number("iterations", "iterations=NUMBER");
        let lanes = || self.number("parallelism", "parallelism=NUMBER");
        let digest = self.digest(text);
        let length = digest.as_ref().map_or(0, Vec::len);
        let (scheme, settings) = match algorithm.as_str() {
            _ if let Some((name, _)) = digest_after("pbkdf2").filter(|(name, _)| *name != "md4") => (
                format!("pbkdf2-{name}"),
                format!("i={},l={length}", iterations()?),
            ),
            "scrypt" => {
                let cost = self.number("cost", "cost=NUMBER")?;
                if !cost.is_power_of_two() {
                    return damaged("has a cost that is no power of two");
                }
                let block_size = self.number("block_size", "block_size=NUMBER")?;
                (
                    "scrypt".to_owned(),
                    format!("ln={},r={block_size},p={}", cost.ilog2(), lanes()?),
                )
            }
            "argon2" | "argon2id" | "argon2i" | "argon2d" => {
                let kind = match &algorithm["argon2".len()..] {
                    "" => self.one_of("type", &["id", "i", "d"], "type=id, i or d")?,
                    kind => kind,
                };
                let version = if matches!(self.get("version"), Some("1.0" | "16")) {
                    16
                } else {
                    19
                };
                let memory = self.number("memory", "memory=KIBIBYTES")?;
                (
                    format!("argon2{kind}$v={version}"),
                    format!("m={memory},t={},p={}", iterations()?, lanes()?),
                )
            }
            "pbkdf2" => return damaged("does not name the function of PBKDF2, as in pbkdf2-sha256"),
            _ => return damaged("is not a whole hash, and cannot be made from its algorithm and parts"),
        };
        if self
            .get("length")
            .is_some_and(|stated| stated != length.to_string())
        {
            return damaged("does not have the length that its settings state");
        }
        let whole = phc(&scheme, &[settings], &self.salt()?, &digest?);
        Ok(match self.password_encoding()? {
            Some(setting) => phc("wrapped", &[setting], &[], whole.as_bytes()),
            None => whole,
        })
    }

    /// One round of a hash function, or of its HMAC.
    fn of_digest(&self, name: &str, length: usize, is_hmac: bool, text: &str) -> Result<String, Unusable> {
        let Some(digest) = self.digest(text).ok().filter(|digest| digest.len() == length) else {
            return damaged(format!(
                "is neither a hash in a known form nor a whole digest of {name}"
            ));
        };
        if self
            .get("iterations")
            .is_some_and(|count| !matches!(count, "0" | "1"))
        {
            return damaged("is an iterated digest, which each program computes in its own way");
        }
        let mut settings = self.preparation()?;
        let mut scheme = name.to_owned();
        if is_hmac {
            let key = self.bytes("key", "key_encoding", "key_encoding=utf8, hex or base64")?;
            let key = key.ok_or(Unusable::Missing("key=KEY"))?;
            settings.insert(0, format!("key={}", STANDARD_NO_PAD.encode(key)));
            scheme = format!("hmac-{name}");
        }
        Ok(phc(&scheme, &settings, &self.salt()?, &digest))
    }

    /// The settings that say how the password is salted and encoded before it is hashed.
    fn preparation(&self) -> Result<Vec<String>, Unusable> {
        let mut settings = Vec::new();
        if self.get("salt").is_some() {
            let ask = "salt_position=prefix or suffix";
            settings.push(format!(
                "salt={}",
                self.one_of("salt_position", &["prefix", "suffix"], ask)?
            ));
        }
        settings.extend(self.password_encoding()?);
        Ok(settings)
    }

    fn password_encoding(&self) -> Result<Option<String>, Unusable> {
        let encoding = self.get("encoding").unwrap_or("utf8");
        match encoding.to_lowercase().replace('-', "").as_str() {
            "utf8" => Ok(None),
            "utf16le" | "ucs2" => Ok(Some("pw=utf16le".to_owned())),
            "latin1" | "binary" | "ascii" => Ok(Some("pw=latin1".to_owned())),
            _ => damaged("is of a password in an unknown encoding; utf8, utf16le and latin1 are known"),
        }
    }

    fn salt(&self) -> Result<Vec<u8>, Unusable> {
        let salt = self.bytes("salt", "salt_encoding", "salt_encoding=utf8, hex or base64")?;
        match salt {
            None if self
                .algorithm()
                .is_some_and(|name| name.starts_with("pbkdf2") || name.starts_with("argon2")) =>
            {
                damaged("has no salt, which its algorithm needs; --map password_salt=COLUMN names it")
            }
            salt => Ok(salt.unwrap_or_default()),
        }
    }

    /// The bytes of the hash itself. Its encoding shows: Base64 hardly ever has only the digits of
    /// hexadecimal.
    fn digest(&self, text: &str) -> Result<Vec<u8>, Unusable> {
        let decoded = match self.get("hash_encoding") {
            Some(encoding) => credential::bytes(text, encoding),
            None => credential::bytes(text, "hex").or_else(|| credential::bytes(text, "base64")),
        };
        decoded.map_or_else(|| damaged("is neither hexadecimal nor Base64"), Ok)
    }

    fn bytes(&self, part: &str, encoding: &str, ask: &'static str) -> Result<Option<Vec<u8>>, Unusable> {
        let Some(text) = self.get(part) else {
            return Ok(None);
        };
        let encoding = self.one_of(encoding, &["utf8", "hex", "base64"], ask)?;
        match credential::bytes(text, encoding) {
            None => damaged(format!("has a {part} that is not in {encoding}")),
            bytes => Ok(bytes),
        }
    }

    fn one_of(
        &self,
        setting: &str,
        values: &[&'static str],
        ask: &'static str,
    ) -> Result<&'static str, Unusable> {
        let text = self.get(setting).ok_or(Unusable::Missing(ask))?.replace('-', "");
        match values.iter().find(|value| value.eq_ignore_ascii_case(&text)) {
            Some(value) => Ok(value),
            None => damaged(format!("has an unknown setting; it must be {ask}")),
        }
    }

    fn number(&self, setting: &str, ask: &'static str) -> Result<u32, Unusable> {
        match self.get(setting).ok_or(Unusable::Missing(ask))?.parse() {
            Ok(number @ 1..) => Ok(number),
            _ => damaged(format!("has a setting {setting} that is no positive number")),
        }
    }
}

/// The hash in a text, if a program has written its bytes: `b'$2b$…'`, `\x2432…` or Base64.
pub(super) fn unwrapped(text: String) -> String {
    let quoted = text.strip_prefix("b'").and_then(|rest| rest.strip_suffix('\''));
    let bytes = match quoted {
        Some(quoted) => Some(quoted.as_bytes().to_vec()),
        None => credential::bytes(&text, "hex").or_else(|| credential::bytes(&text, "base64")),
    };
    let inner = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    inner
        .filter(|inner| hash::read(inner) != Reading::Other)
        .unwrap_or(text)
}

/// Ory Kratos writes the cost of scrypt where its logarithm belongs.
fn of_kratos(text: &str) -> Option<String> {
    let (cost, rest) = text.strip_prefix("$scrypt$ln=")?.split_once(',')?;
    let cost = cost
        .parse::<u32>()
        .ok()
        .filter(|cost| *cost >= 64 && cost.is_power_of_two())?;
    Some(format!("$scrypt$ln={},{rest}", cost.ilog2()))
}

/// Magento writes `DIGEST:SALT:VERSION`. The versions 0 and 1 are single digests.
fn of_magento(text: &str) -> Option<String> {
    let (digest, rest) = text.split_once(':')?;
    let (salt, scheme) = match (rest.split_once(':')?, digest.len()) {
        ((salt, "0"), 32) => (salt, "md5"),
        ((salt, "1"), 64) => (salt, "sha256"),
        _ => return None,
    };
    let digest = credential::bytes(digest, "hex")?;
    Some(phc(scheme, &["salt=prefix".to_owned()], salt.as_bytes(), &digest))
}

/// Whether a program has written this to say that the user has no password.
pub(super) fn is_absent(text: &str) -> bool {
    // Django writes `!` and 40 random characters.
    let is_random = |rest: &str| rest.len() == 40 && rest.bytes().all(|b| b.is_ascii_alphanumeric());
    matches!(text, "" | "!" | "!!" | "*" | "!*") || text.strip_prefix('!').is_some_and(is_random)
}

/// A PHC string.
pub(super) fn phc(scheme: &str, settings: &[String], salt: &[u8], hash: &[u8]) -> String {
    let mark = if settings.is_empty() { "" } else { "$" };
    let (salt, hash) = (STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash));
    format!("${scheme}{mark}{}${salt}${hash}", settings.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";
    const MD5: &str = "ffffffffffffffffffffffffffffffff";
    const ENCODED: &str = "/////////////////////w";

    fn stored(text: &str, settings: &str) -> Result<String, Unusable> {
        let mut parts = Parts::default();
        parts.set("hash", text);
        parts.set("parameters", settings);
        parts.hash(&Parts::default())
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
            assert_eq!(stored(text, "").as_deref(), Ok(BCRYPT), "{text}");
        }
        assert_eq!(stored(BCRYPT, "salt=$2y$05$tAt6lpxaoy").as_deref(), Ok(BCRYPT));
        let (mut newer, mut usual) = (Parts::default(), Parts::default());
        newer.set("hash", BCRYPT);
        usual.set("parameters", "algorithm=sha1,encoding=utf16le");
        assert_eq!(newer.hash(&usual).as_deref(), Ok(BCRYPT));
        let spring = format!("{{scrypt}}$e0801$c2FsdA==${}=", "A".repeat(43));
        assert_eq!(stored(&spring, ""), Ok(spring));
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
            let hash = stored(MD5, &format!("{settings},salt_encoding=utf8")).unwrap();
            assert_eq!(hash, format!("{start}${ENCODED}"));
            assert!(matches!(hash::read(&hash), Reading::Whole(_)), "{hash}");
        }
        let salted = stored(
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
            let why = stored(text, settings).unwrap_err().why();
            assert!(why.contains(words) && !why.contains(text), "{settings}: {why}");
        }
    }
}
