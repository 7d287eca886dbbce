//! The options for files of other programs.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use holdfast_formats::providers::{Mapping, Origin, PROGRAMS, Program, Service};
use holdfast_formats::read::Records;
use holdfast_formats::text::NamedEncoding;
use tonic::Code;

use super::source::is_special;
use super::survey::Shared;
use crate::terminal::args::pair;
use crate::terminal::exit::Failure;

/// Which program wrote the file.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Foreign {
    /// Import the users that another service has exported.
    ///
    /// What was left out or changed is listed at the end, or before anything is written with
    /// --dry-run. The import stops before it writes if a field of unknown meaning may bar a login
    /// or hold a credential. Then --map says what the field is.
    #[arg(
        long,
        value_enum,
        value_name = "SERVICE",
        help_heading = "Files of other programs"
    )]
    from: Option<Writer>,
    /// What a column or field means, such as email=E-Mail or attributes.tier=Plan. The others are
    /// guessed.
    ///
    /// The fields are the columns of a table of accounts, and these: `ignore` leaves a column out.
    /// `restrictions.CODE` restricts the account if the value is true or a time, and
    /// `restriction_ends.CODE` until the time. `active` allows a login only if the value is true,
    /// `active:A,B` only if it is A or B. `deleted` rejects the line. Credentials are
    /// `password_hash`, `password_salt`, `password_algorithm`, `password_iterations`,
    /// `password_parameters`, `totp_secret` and `recovery_codes`. `second_factor` says that the
    /// user has one.
    #[arg(
        long = "map",
        value_name = "FIELD=COLUMN",
        value_parser = pair,
        requires = "from",
        help_heading = "Files of other programs"
    )]
    maps: Vec<(String, String)>,
    /// How the password hashes were made, if the file does not say so, such as
    /// algorithm=sha256,salt_position=suffix,salt_encoding=utf8.
    #[arg(long = "hash", value_name = "SETTING=VALUE", value_parser = pair, value_delimiter = ',', requires = "from", help_heading = "Files of other programs")]
    hash_settings: Vec<(String, String)>,
    /// What to do with a user whose email address, phone number or user name goes to another user
    /// of the file. One who has verified it comes first.
    #[arg(
        long,
        value_enum,
        default_value_t,
        value_name = "ACTION",
        requires = "from",
        help_heading = "Files of other programs"
    )]
    pub(super) shared_identifiers: Shared,
    /// Do not import password hashes, secrets of authenticator apps and passkeys.
    #[arg(long, requires = "from", help_heading = "Files of other programs")]
    without_credentials: bool,
}

/// The programs that `--from` knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// A service, with what it exports.
    Service(Service, &'static str),
    /// A table. `None`: of any program.
    Table(Option<&'static Program>),
}

static WRITERS: LazyLock<Vec<Writer>> = LazyLock::new(|| {
    let services = [
        Writer::Service(Service::Auth0, "Auth0: exports of users or password hashes"),
        Writer::Service(
            Service::Cognito,
            "Amazon Cognito: output of list-users, or its CSV table",
        ),
        Writer::Service(
            Service::Firebase,
            "Firebase Authentication: output of auth:export",
        ),
        Writer::Service(Service::Keycloak, "Keycloak: exported realms or users"),
    ];
    let tables = PROGRAMS.iter().map(Some).chain([None]).map(Writer::Table);
    services.into_iter().chain(tables).collect()
});

impl Writer {
    /// The name after `--from`, and its help.
    fn described(self) -> (&'static str, &'static str) {
        match self {
            Writer::Service(service, about) => (service.name(), about),
            Writer::Table(Some(program)) => (program.name, program.about),
            Writer::Table(None) => (
                "csv",
                "A table of any program. What each column becomes is guessed from its name, and shown",
            ),
        }
    }
}

impl ValueEnum for Writer {
    fn value_variants<'a>() -> &'a [Self] {
        &WRITERS
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let (name, about) = self.described();
        Some(PossibleValue::new(name).help(about))
    }
}

impl Foreign {
    /// The program that wrote the file.
    pub(super) fn origin(&self) -> Result<Origin, Failure> {
        let Some(writer) = self.from else {
            return Ok(Origin::Holdfast);
        };
        let mut mapping = Mapping::new(&self.maps).map_err(Failure::usage)?;
        for (name, value) in &self.hash_settings {
            mapping.add_hash_setting(name, value).map_err(Failure::usage)?;
        }
        mapping.without_credentials = self.without_credentials;
        match (writer, mapping.field_of_tables()) {
            (Writer::Table(program), _) => {
                mapping.program = program;
                Ok(Origin::Table(Arc::new(mapping)))
            }
            (Writer::Service(service, _), None) => Ok(Origin::Service(service, Arc::new(mapping))),
            (Writer::Service(service, _), Some(field)) => {
                let what = format!("--map {field} cannot be combined with --from {}", service.name());
                Err(Failure::usage(what).hint("it is for --from csv"))
            }
        }
    }

    /// What to do about rejected lines if a service seems to have written the file, but the command
    /// does not say so.
    pub(super) fn suggestion(&self, file: &Path, encoding: Option<NamedEncoding>) -> Option<String> {
        if self.from.is_some() || is_special(file) {
            return None;
        }
        let writer = Records::writer(file, encoding)?.name();
        Some(format!(
            "this looks like an export of {writer}; if it is one, add --from {writer}"
        ))
    }

    /// Whether to store credentials. The format of Holdfast has none.
    fn has_credentials(&self) -> bool {
        self.from.is_some() && !self.without_credentials
    }

    /// Says what to do if the import has ended because the cluster does not store credentials, or
    /// not those of this caller.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        let error = failure.cause.as_ref().filter(|_| self.has_credentials());
        let first = match error {
            Some(error) if error.reason == "ROLE_MISSING" => {
                "ask an operator for the missing role (`holdfast access set`)"
            }
            Some(error) if error.reason == "UPGRADE_UNFINISHED" || error.code == Code::Unimplemented => {
                "finish the upgrade (`holdfast cluster upgrade`)"
            }
            _ => return failure,
        };
        failure.hint(format!(
            "{first} and run the same command again, or add --without-credentials"
        ))
    }

    /// The options that decide how the file is read, as one word. Empty if there are none.
    pub(super) fn word(&self) -> String {
        let Some(writer) = self.from else {
            return String::new();
        };
        let (name, _) = writer.described();
        let mut options = self.maps.clone();
        options.extend(self.hash_settings.iter().cloned());
        if self.shared_identifiers == Shared::Attribute {
            options.push(("shared".to_owned(), String::new()));
        }
        if options.is_empty() {
            return name.to_owned();
        }
        // Names of columns may contain spaces, so the word has a digest of them.
        let digest = blake3::hash(format!("{options:?}").as_bytes());
        format!("{name}-{}", digest.to_hex())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_client::{ClientError, Outcome};

    use super::*;

    fn writer(name: &str) -> Option<Writer> {
        Some(Writer::from_str(name, false).unwrap())
    }

    #[test]
    fn an_import_can_do_without_credentials_that_the_cluster_refuses() {
        let hint = |from, code, reason: &str| {
            let mut error = ClientError::local(code, "scripted", Outcome::Unknown);
            error.reason = reason.to_owned();
            let foreign = Foreign {
                from,
                ..Foreign::default()
            };
            foreign.explain(error.into()).hint.unwrap_or_default()
        };
        for (code, reason) in [
            (Code::Unimplemented, ""),
            (Code::FailedPrecondition, "UPGRADE_UNFINISHED"),
            (Code::PermissionDenied, "ROLE_MISSING"),
        ] {
            let hinted = hint(writer("auth0"), code, reason);
            assert!(hinted.contains("--without-credentials"), "{hinted}");
            assert!(!hint(None, code, reason).contains("--without-credentials"));
        }
        let other = hint(writer("auth0"), Code::Unavailable, "NO_LEADER");
        assert!(!other.contains("--without-credentials"), "{other}");
    }

    #[test]
    fn a_forgotten_service_is_suggested() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("users.json");
        let suggestion = |content: &str| {
            std::fs::write(&file, content).unwrap();
            Foreign::default().suggestion(&file, None)
        };
        for (content, option) in [
            (r#"{"user_id":"auth0|1","email":"a@b.example"}"#, "--from auth0"),
            (
                r#"{"realm":"a","users":[{"id":"1","createdTimestamp":1}]}"#,
                "--from keycloak",
            ),
        ] {
            let suggested = suggestion(content).unwrap();
            assert!(suggested.ends_with(option), "{suggested}");
        }
        for content in [r#"{"account_id":"a","firstName":"Ann"}"#, r#"{"shoe_size":43}"#] {
            assert_eq!(suggestion(content), None, "{content}");
        }
    }

    #[test]
    fn the_options_decide_how_a_file_is_read() {
        let foreign = |from, maps: &[(&str, &str)]| Foreign {
            from,
            maps: maps
                .iter()
                .map(|(field, column)| ((*field).to_owned(), (*column).to_owned()))
                .collect(),
            ..Foreign::default()
        };
        assert_eq!(foreign(None, &[]).word(), "");
        assert_eq!(foreign(writer("auth0"), &[]).word(), "auth0");
        let mapped = foreign(writer("csv"), &[("email", "Private mail")]);
        assert_eq!(mapped.word().split_whitespace().count(), 1);
        assert_ne!(mapped.word(), foreign(writer("csv"), &[("email", "Mail")]).word());
        assert!(matches!(mapped.origin(), Ok(Origin::Table(_))));
        let refused = foreign(writer("keycloak"), &[("email", "Mail")]).origin();
        assert!(refused.unwrap_err().message.contains("--map"));
    }
}
