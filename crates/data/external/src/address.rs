//! The URL of another system.
//!
//! The URL may contain a password. So messages contain only its hosts and its path, and a URL that
//! could be split in the wrong place is refused.

use std::path::Path;

use percent_encoding::percent_decode_str;

use crate::Error;

/// The parts of a URL.
pub struct Address {
    /// The URL scheme, such as `postgres`.
    pub scheme: String,
    /// The percent-decoded user name, if the URL has one.
    pub user: Option<String>,
    /// The percent-decoded password, if the URL has one.
    pub password: Option<String>,
    /// One or more hosts, each with an optional port, separated by commas.
    pub hosts: String,
    /// The text between the first slash after the hosts and the question mark.
    pub path: String,
    /// Names and values after the question mark. The values are not decoded.
    options: Vec<(String, String)>,
}

impl Address {
    /// Splits a URL into its parts.
    pub fn parse(url: &str) -> Result<Self, Error> {
        let Some((scheme, rest)) = url.split_once("://") else {
            return Err(Error::invalid(
                "--to is not a URL such as postgres://USER@HOST/DATABASE or nats://HOST/SUBJECT",
            ));
        };
        let (rest, options) = rest.rsplit_once('?').unwrap_or((rest, ""));
        let (credentials, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        if credentials.contains(['@', '/']) || options.contains('@') {
            return Err(Error::invalid(
                "a user name or password in --to has a special character; write @ as %40, / as %2F and ? as %3F",
            ));
        }
        let (user, password) = match credentials.split_once(':') {
            Some((user, password)) => (user, Some(percent_decode(password)?)),
            None => (credentials, None),
        };
        let (hosts, path) = place.split_once('/').unwrap_or((place, ""));
        let pairs = options.split('&').filter(|pair| !pair.is_empty());
        let options = pairs.map(|pair| {
            let pair = pair.split_once('=').filter(|(name, _)| !name.is_empty());
            pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
        });
        Ok(Address {
            scheme: scheme.to_owned(),
            user: Some(percent_decode(user)?).filter(|user| !user.is_empty()),
            password,
            hosts: hosts.to_owned(),
            path: path.to_owned(),
            options: options
                .collect::<Option<_>>()
                .ok_or_else(|| Error::invalid("--to needs NAME=VALUE after the question mark"))?,
        })
    }

    /// The URL without user name, password and options, for messages.
    pub fn name(&self) -> String {
        format!("{}://{}/{}", self.scheme, self.hosts, self.path)
    }

    /// Removes an option and returns its value. If it is repeated, the last one counts, as for
    /// `psql`.
    pub fn take_option(&mut self, name: &str) -> Result<Option<String>, Error> {
        let last = self.options.extract_if(.., |(found, _)| found == name).last();
        last.map(|(_, value)| percent_decode(&value)).transpose()
    }

    /// The options that were not consumed, as a query string.
    pub fn remaining_options_query(&self) -> String {
        let pairs = self.options.iter().map(|(name, value)| format!("{name}={value}"));
        pairs.collect::<Vec<_>>().join("&")
    }
}

fn percent_decode(text: &str) -> Result<String, Error> {
    let text = percent_decode_str(text).decode_utf8();
    let text = text.map_err(|_| Error::invalid("--to has a part that is not UTF-8"))?;
    Ok(text.into_owned())
}

/// The first line of a file with a password.
pub fn read_password_file(path: &Path) -> Result<String, Error> {
    let text = holdfast_text::read_file(path).map_err(|error| Error::io(path.display(), &error))?;
    match text.lines().next() {
        Some(line) if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(Error::invalid(format!(
            "{} has no password in its first line",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_its_parts() {
        let mut address =
            Address::parse("postgres://app:p%40ss:1?@db1:5433,db2/crm?table=c&table=a%20b&sslmode=require")
                .unwrap();
        assert_eq!(address.user.as_deref(), Some("app"));
        assert_eq!(address.password.as_deref(), Some("p@ss:1?"));
        assert_eq!(
            (address.hosts.as_str(), address.path.as_str()),
            ("db1:5433,db2", "crm")
        );
        assert_eq!(address.name(), "postgres://db1:5433,db2/crm");
        assert_eq!(address.take_option("table").unwrap().as_deref(), Some("a b"));
        assert_eq!(address.take_option("table").unwrap(), None);
        assert_eq!(address.remaining_options_query(), "sslmode=require");

        let address = Address::parse("nats://localhost/accounts").unwrap();
        assert_eq!((address.user, address.password), (None, None));
        assert_eq!(address.path, "accounts");
    }

    #[test]
    fn no_message_repeats_a_password() {
        for url in [
            "secret",
            "postgres://app:sec@ret@db/crm",
            "postgres://app:sec/ret@db/crm",
            "postgres://app:x?secret@db/crm",
            "postgres://app:secret@db/crm?table",
            "postgres://app:secret%ff@db/crm",
        ] {
            let failure = Address::parse(url).err().unwrap();
            assert!(!failure.message.contains("ret"), "{url}: {}", failure.message);
        }
    }
}
