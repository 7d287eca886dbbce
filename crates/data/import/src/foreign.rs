//! The options for files of other programs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::providers::{Mapping, Origin, PROGRAMS, Service, SourceProgram};
use holdfast_formats::read::Records;
use holdfast_formats::text::NamedEncoding;

use super::source::is_special_file;
use super::survey::SharedIdentifiers;

/// Which program wrote the file.
#[derive(Debug, Clone, Default, Args)]
pub struct SourceFormatArgs {
    /// Import the users that another service has exported.
    ///
    /// What was left out or changed is listed at the end, or before anything is written with
    /// --dry-run. The import stops before it writes if a field of unknown meaning may stop a login
    /// or hold a credential. Then --map says what the field is.
    #[arg(
        long,
        value_enum,
        value_name = "SERVICE",
        help_heading = "Files of other programs"
    )]
    from: Option<SourceFormat>,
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
    /// A file with the meaning of every column or JSON path, so that nothing is guessed. A column
    /// that only the mapping or only the input has stops the import. --write-mapping drafts the
    /// file.
    #[arg(
        long,
        value_name = "FILE",
        requires = "from",
        conflicts_with = "maps",
        help_heading = "Files of other programs"
    )]
    mapping: Option<PathBuf>,
    /// The field with the list of users, if one JSON object has them all. Default: users.
    #[arg(
        long,
        value_name = "FIELD",
        requires = "from",
        help_heading = "Files of other programs"
    )]
    users_in: Option<String>,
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
    pub(super) shared_identifiers: SharedIdentifiers,
    /// Do not import password hashes, secrets of authenticator apps and passkeys.
    #[arg(long, requires = "from", help_heading = "Files of other programs")]
    without_credentials: bool,
}

/// The programs that `--from` knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceFormat {
    /// An identity service such as Auth0, with help text that describes its export files.
    Service(Service, &'static str),
    /// A CSV table, with the program that wrote it. `None`: the program is not specified.
    Table(Option<&'static SourceProgram>),
    /// A JSON file from an unspecified program.
    Json,
}

static SOURCE_FORMATS: LazyLock<Vec<SourceFormat>> = LazyLock::new(|| {
    let services = [
        SourceFormat::Service(Service::Auth0, "Auth0: exports of users or password hashes"),
        SourceFormat::Service(
            Service::Cognito,
            "Amazon Cognito: output of list-users, or its CSV table",
        ),
        SourceFormat::Service(
            Service::Firebase,
            "Firebase Authentication: output of auth:export",
        ),
        SourceFormat::Service(Service::Keycloak, "Keycloak: exported realms or users"),
    ];
    let tables = PROGRAMS.iter().map(Some).chain([None]).map(SourceFormat::Table);
    services
        .into_iter()
        .chain(tables)
        .chain([SourceFormat::Json])
        .collect()
});

impl SourceFormat {
    /// The name after `--from`, and its help.
    fn name_and_help(self) -> (&'static str, &'static str) {
        match self {
            SourceFormat::Service(service, about) => (service.name(), about),
            SourceFormat::Table(Some(program)) => (program.name, program.about),
            SourceFormat::Json => (
                "json",
                "JSON objects of any program. Their paths, such as profile.city, are read like columns",
            ),
            SourceFormat::Table(None) => (
                "csv",
                "A table of any program. What each column becomes is guessed from its name, and shown",
            ),
        }
    }
}

impl ValueEnum for SourceFormat {
    fn value_variants<'a>() -> &'a [Self] {
        &SOURCE_FORMATS
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let (name, about) = self.name_and_help();
        Some(PossibleValue::new(name).help(about))
    }
}

impl SourceFormatArgs {
    /// Whether `--from` was given, which means that the file is another program's export.
    pub fn is_given(&self) -> bool {
        self.from.is_some()
    }

    /// Refuses a mapping file if `--from` names a known service, because its fields have fixed
    /// meanings.
    fn check_mapping_file_allowed(&self) -> Result<(), Error> {
        let Some(SourceFormat::Service(service, _)) = self.from else {
            return Ok(());
        };
        let what = format!(
            "--from {} has no mapping file, because it knows the service's fields",
            service.name()
        );
        Err(Error::invalid(what).hint("name your own fields with --map, or use --from json or csv"))
    }

    /// Checks that a mapping for `file` can be written to `draft`, before the whole file is read.
    pub(super) fn check_can_write_mapping_draft(&self, file: &Path, draft: &Path) -> Result<(), Error> {
        self.check_mapping_file_allowed()?;
        if is_special_file(file) || is_special_file(draft) {
            return Err(Error::invalid(
                "--write-mapping reads and writes files, not streams",
            ));
        }
        if draft.exists() {
            let what = format!("{} exists, and may have your decisions", draft.display());
            return Err(Error::invalid(what).hint("name another file, or delete this one first"));
        }
        Ok(())
    }

    /// The mapping from the file's columns or JSON paths to account fields, for this realm.
    pub(super) fn mapping(&self, realm: Option<&v1::Realm>) -> Result<Mapping, Error> {
        let mut mapping = match &self.mapping {
            Some(file) => {
                self.check_mapping_file_allowed()?;
                Mapping::load(file)?
            }
            None => Mapping::new(&self.maps).map_err(Error::invalid)?,
        };
        if let Some(mut rules) = realm.and_then(|realm| realm.config.clone()) {
            // Providers store login phone numbers with a country code, so no default region
            // applies.
            if let Some(SourceFormat::Service(..)) = self.from {
                rules.default_phone_region.clear();
            }
            mapping.set_realm_rules(&rules);
        }
        mapping.users_in = self.users_in.clone().or(mapping.users_in.take());
        for (name, value) in &self.hash_settings {
            mapping.add_hash_setting(name, value).map_err(Error::invalid)?;
        }
        mapping.without_credentials = self.without_credentials;
        Ok(mapping)
    }

    /// The program that wrote the file.
    pub(super) fn origin(
        &self,
        mut mapping: Mapping,
        file: &Path,
        encoding: Option<NamedEncoding>,
    ) -> Result<Origin, Error> {
        let Some(writer) = self.from else {
            return Ok(Origin::Holdfast);
        };
        match (writer, mapping.first_field_only_for_tables()) {
            (SourceFormat::Json, _) if is_special_file(file) && !mapping.is_confirmed() => Err(Error::invalid(
                "--from json needs --mapping for a stream, whose paths are not known in advance",
            )
            .hint("save the stream or a part of it, and draft one with `holdfast import --dry-run --write-mapping FILE`")),
            (SourceFormat::Json, _) => Ok(Records::build_origin_for_json_file(file, encoding, &mapping)?),
            (SourceFormat::Table(program), _) => {
                mapping.program = program;
                Ok(Origin::Table(Arc::new(mapping)))
            }
            (SourceFormat::Service(service, _), None) => Ok(Origin::Service(service, Arc::new(mapping))),
            (SourceFormat::Service(service, _), Some(field)) => {
                let what = format!("--map {field} cannot be combined with --from {}", service.name());
                Err(Error::invalid(what).hint("it is for --from csv and json"))
            }
        }
    }

    /// A hint to add `--from`, if that option is missing and the file looks like the export of a
    /// known service.
    pub fn suggestion(&self, file: &Path, encoding: Option<NamedEncoding>) -> Option<String> {
        if self.from.is_some() || is_special_file(file) {
            return None;
        }
        let writer = Records::guess_service(file, encoding)?.name();
        Some(format!(
            "this looks like an export of {writer}; if it is one, add --from {writer}"
        ))
    }

    /// Whether the import includes credentials from another program's export.
    pub fn has_credentials(&self) -> bool {
        self.from.is_some() && !self.without_credentials
    }

    /// The options that decide how the file is read, as a string without spaces. Empty if there are
    /// none.
    pub fn resume_fingerprint(&self, mapping: Option<&Mapping>) -> String {
        let Some(writer) = self.from else {
            return String::new();
        };
        let (name, _) = writer.name_and_help();
        let mut options = self.maps.clone();
        options.extend(self.hash_settings.iter().cloned());
        let file = mapping.filter(|mapping| mapping.is_confirmed());
        options.extend(file.map(|file| ("mapping".to_owned(), file.digest())));
        options.extend(self.users_in.clone().map(|list| ("users_in".to_owned(), list)));
        if self.shared_identifiers == SharedIdentifiers::Attribute {
            options.push(("shared".to_owned(), String::new()));
        }
        if options.is_empty() {
            return name.to_owned();
        }
        // Column names may contain spaces, so the options are hashed.
        let digest = blake3::hash(format!("{options:?}").as_bytes());
        format!("{name}-{}", digest.to_hex())
    }
}

/// Parses `name=value`, as the value of an option.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not name=value")),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn source_format(name: &str) -> Option<SourceFormat> {
        Some(SourceFormat::from_str(name, false).unwrap())
    }

    #[test]
    fn a_forgotten_service_is_suggested() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("users.json");
        let suggestion = |content: &str| {
            std::fs::write(&file, content).unwrap();
            SourceFormatArgs::default().suggestion(&file, None)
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
        let foreign = |from, maps: &[(&str, &str)]| SourceFormatArgs {
            from,
            maps: maps
                .iter()
                .map(|(field, column)| ((*field).to_owned(), (*column).to_owned()))
                .collect(),
            ..SourceFormatArgs::default()
        };
        assert_eq!(foreign(None, &[]).resume_fingerprint(None), "");
        assert_eq!(
            foreign(source_format("auth0"), &[]).resume_fingerprint(None),
            "auth0"
        );
        let mapped = foreign(source_format("csv"), &[("email", "Private mail")]);
        assert_eq!(mapped.resume_fingerprint(None).split_whitespace().count(), 1);
        assert_ne!(
            mapped.resume_fingerprint(None),
            foreign(source_format("csv"), &[("email", "Mail")]).resume_fingerprint(None)
        );
        let origin = |foreign: SourceFormatArgs| foreign.origin(foreign.mapping(None)?, Path::new("-"), None);
        assert!(matches!(origin(mapped), Ok(Origin::Table(_))));
        let refused = origin(foreign(source_format("keycloak"), &[("email", "Mail")]));
        assert!(refused.unwrap_err().message.contains("--map"));
    }
}
