//! The user's options for reading a file of another program, and what its columns mean.
//!
//! The user can assign columns (`--map email=E-Mail`). Other columns get their meaning from a known
//! program, or it is guessed from their names. A mapping file assigns all columns.

mod file;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_types::RealmConfig;
use holdfast_wire::v1;

pub(crate) use self::file::MAPPED_COLUMNS_MAX;
pub(super) use self::file::UNDECIDED;
use super::login_block::LoginBlock;
use super::meaning::FieldMeaning;
use super::password::HashParts;
use super::programs::{PROGRAMS, SourceProgram};
use super::{guess, names};
use crate::Error;
use crate::table::Column;

/// The options that decide how a file is read.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Mapping {
    /// The meanings that the user has assigned, each with the name of its column or field.
    given: Vec<(FieldMeaning, String)>,
    /// The hash settings from `--hash`, for password hashes that do not state their own.
    pub(super) hash: HashParts,
    /// The program that wrote the table. `None`: it is recognized by its columns.
    pub program: Option<&'static SourceProgram>,
    /// Whether credentials are left out.
    pub without_credentials: bool,
    /// The field with the list of users, if one JSON object has them all. `None`: `users`.
    pub users_in: Option<String>,
    /// Whether the import mirrors its source, and so also applies the source's deletions.
    pub mirrors: bool,
    /// Whether the file is read to draft a mapping file, which needs statistics on all values.
    pub drafts: bool,
    /// Whether the mapping was loaded from a mapping file, so that nothing is guessed.
    pub(super) is_confirmed: bool,
    pub(super) is_view: bool,
    /// Whether phone numbers have a country code, but no `+`.
    pub(super) omits_plus: bool,
    /// The realm's rules for identifiers.
    pub(super) rules: RealmConfig,
    /// For each entry of `given`, whether its column has occurred in the input.
    met: Vec<FieldSeenFlag>,
}

/// Whether any record had a mapped field. All threads and all copies of a mapping share the flag.
#[derive(Debug, Clone, Default)]
struct FieldSeenFlag(Arc<AtomicBool>);

impl PartialEq for FieldSeenFlag {
    /// Always equal, because the flag does not change what a mapping means.
    fn eq(&self, _: &FieldSeenFlag) -> bool {
        true
    }
}

impl Mapping {
    /// Reads pairs of a field and the name of its column.
    pub fn new(pairs: &[(String, String)]) -> Result<Self, String> {
        let mut mapping = Mapping::default();
        for (field, column) in pairs {
            let meaning = FieldMeaning::parse(field).map_err(|why| format!("--map {field}: {why}"))?;
            mapping
                .assign(meaning, column)
                .map_err(|why| format!("--map has {why}"))?;
        }
        Ok(mapping)
    }

    fn assign(&mut self, meaning: FieldMeaning, column: &str) -> Result<(), String> {
        // Allow several hash columns, because some users may have their password in an older one.
        let may_repeat = meaning == FieldMeaning::Password("hash");
        if !may_repeat && self.given.iter().any(|(known, _)| known.collides_with(&meaning)) {
            return Err(format!("two columns for {}", meaning.name()));
        }
        if self.assigned_meaning(column).is_some() {
            return Err(format!("two fields for the column {column}"));
        }
        self.given.push((meaning, column.to_owned()));
        self.met.push(FieldSeenFlag::default());
        Ok(())
    }

    /// Sets the rules of the realm, which decide what can be an identifier.
    pub fn set_realm_rules(&mut self, rules: &v1::RealmConfig) {
        self.rules.email_local_part_case_insensitive = rules.email_local_part_case_insensitive;
        self.rules
            .default_phone_region
            .clone_from(&rules.default_phone_region);
        self.rules.username_issuer.clone_from(&rules.username_issuer);
    }

    /// Whether the mapping was loaded from a mapping file.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Adds a setting from `--hash`, for password hashes that do not state their own.
    pub fn add_hash_setting(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.hash
            .set_by_name(name, value)
            .map_err(|why| format!("--hash: {why}"))
    }

    /// Whether an assigned column can hold the end of the restriction with this code.
    pub fn can_store_restriction_end(&self, code: &str) -> bool {
        self.given.iter().any(|(meaning, _)| match meaning {
            FieldMeaning::LoginBlock(LoginBlock::Until(own)) => own == code,
            meaning => matches!(meaning, FieldMeaning::Field(Column::RestrictionEnds)),
        })
    }

    /// The first `--map` field that is allowed only for tables. An identity service's export has
    /// fixed fields for that data, so it cannot be mapped.
    pub fn first_field_only_for_tables(&self) -> Option<String> {
        let is_of_tables = |meaning: &&FieldMeaning| match meaning {
            FieldMeaning::Field(column) => !matches!(column, Column::Attribute(..) | Column::Label(_)),
            meaning => matches!(meaning, FieldMeaning::VerifiedList(_) | FieldMeaning::Identifiers),
        };
        let mut meanings = self.given.iter().map(|(meaning, _)| meaning);
        meanings.find(is_of_tables).map(FieldMeaning::name)
    }

    /// Whether `name` is a known column name, which marks its row as the header. A title above the
    /// table, or a value such as `active`, does not count.
    pub(crate) fn is_known_column(&self, name: &str) -> bool {
        let is_field = || matches!(guess::meaning_from_name(name), Some(FieldMeaning::Field(_)));
        let is_of_program = || {
            PROGRAMS
                .iter()
                .any(|program| program.field_for_column(name).is_some())
        };
        self.assigned_meaning(name).is_some() || (!name.is_empty() && (is_field() || is_of_program()))
    }

    /// The assigned columns that the table does not have. A name such as `data.token` may be that
    /// of a field in the JSON of a column.
    fn missing_columns(&self, names: &[String]) -> Vec<&str> {
        let has = |column: &str| names.iter().any(|name| is_same_name(name, column));
        let is_inner =
            |column: &str| !column.contains('[') && names.iter().any(|name| is_nested_in(column, name));
        self.columns()
            .filter(|column| !has(column) && !is_inner(column))
            .collect()
    }

    /// Refuses a table that lacks a mapped column, or has a column that the mapping file omits.
    pub(crate) fn check_columns(&self, table: &str, names: &[String]) -> Result<(), Error> {
        let named = || names.iter().map(String::as_str).filter(|name| !name.is_empty());
        let mut seen = HashSet::new();
        if (self.is_confirmed || self.drafts || self.is_view)
            && let Some(name) = named().find(|name| !seen.insert(name.to_lowercase()))
        {
            let what = format!("{table} has two columns {name}, which a mapping cannot tell apart");
            return Err(Error::invalid(what).hint("rename one of them"));
        }
        let missing = self.missing_columns(names);
        if !missing.is_empty() {
            let what = format!("{table} has no column {}", missing.join(", "));
            return Err(Error::invalid(what).hint(format!("its columns are {}", names.join(", "))));
        }
        let unknown: Vec<&str> = named()
            .filter(|name| self.is_confirmed && self.assigned_meaning(name).is_none())
            .collect();
        if !unknown.is_empty() {
            let what = format!(
                "{table} has columns that the mapping lacks: {}",
                unknown.join(", ")
            );
            return Err(Error::invalid(what).hint("give each a meaning there, or \"ignore\""));
        }
        Ok(())
    }

    /// The assigned columns and fields.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.given.iter().map(|(_, column)| column.as_str())
    }

    /// The mapped fields that are not among the columns `names`, and so must be nested in one.
    pub(super) fn nested_fields(&self, names: &[String]) -> impl Iterator<Item = &(FieldMeaning, String)> {
        self.given
            .iter()
            .filter(|(_, field)| !names.iter().any(|name| is_same_name(name, field)))
    }

    /// Whether a field nested in the field `name` is mapped.
    pub(super) fn maps_nested_field(&self, name: &str) -> bool {
        self.columns().any(|field| is_nested_in(field, name))
    }

    /// Like [`Mapping::assigned_meaning`], and records that the input has this field.
    pub(crate) fn mark_seen_and_get_meaning(&self, name: &str) -> Option<&FieldMeaning> {
        let at = self.columns().position(|column| is_same_name(column, name))?;
        let FieldSeenFlag(met) = &self.met[at];
        if !met.load(Ordering::Relaxed) {
            met.store(true, Ordering::Relaxed);
        }
        Some(&self.given[at].0)
    }

    /// The mapped fields that have not occurred in any record so far. Their names may be mistyped.
    pub fn unseen_mapped_fields(&self) -> Vec<&str> {
        let unmet = self
            .columns()
            .zip(&self.met)
            .filter(|(_, FieldSeenFlag(met))| !met.load(Ordering::Relaxed));
        unmet.map(|(column, _)| column).collect()
    }

    /// Whether the user has mapped no column, so that all meanings are guessed.
    pub(crate) fn has_no_mapped_columns(&self) -> bool {
        self.given.is_empty()
    }

    /// The meaning that the user has given a column or field.
    pub(super) fn assigned_meaning(&self, name: &str) -> Option<&FieldMeaning> {
        let given = self.given.iter().find(|(_, column)| is_same_name(column, name));
        given.map(|(meaning, _)| meaning)
    }

    /// The meaning of each column of a table.
    pub(super) fn meanings(&self, names: &[String], program: Option<&SourceProgram>) -> Vec<FieldMeaning> {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let mut meanings: Vec<FieldMeaning> = Vec::with_capacity(names.len());
        for name in names {
            let of_program =
                program.and_then(|program| FieldMeaning::parse(program.field_for_column(name)?).ok());
            let of_view = self
                .is_view
                .then(|| guess::meaning_from_view_column(name))
                .flatten();
            let guessed = of_program
                .or(of_view)
                .or_else(|| guess_column_meaning(name, has("account_id"), has("state")));
            // Drop a guess if another column already has that meaning. A guess that blocks logins
            // stays even then. Otherwise mapping one such column would let in the users that
            // another column blocks.
            let is_free = |guessed: &FieldMeaning| {
                let displaces = |(given, _): &(FieldMeaning, String)| {
                    given.collides_with(guessed)
                        || (matches!(given, FieldMeaning::Field(_)) && given == guessed)
                };
                !self.given.iter().any(displaces)
                    && !meanings.iter().any(|other| other.collides_with(guessed))
            };
            let meaning = match (self.assigned_meaning(name), guessed.filter(is_free)) {
                (Some(given), _) => given.clone(),
                (None, Some(guessed)) => guessed,
                (None, None) => FieldMeaning::Unknown(self.unused_attribute_name(name, &meanings)),
            };
            meanings.push(meaning);
        }
        let is_guessed = |name: &str| {
            self.assigned_meaning(name).is_none()
                && program.is_none_or(|program| program.field_for_column(name).is_none())
        };
        guess::refine_guesses_by_other_columns(names, &mut meanings, is_guessed);
        // Without a hash or TOTP column, a column such as `rounds` is an ordinary attribute.
        for (at, name) in names.iter().enumerate() {
            let secrets: &[FieldMeaning] = match meanings[at] {
                FieldMeaning::Password(_) => &[FieldMeaning::Password("hash")],
                FieldMeaning::Totp(_) => &[FieldMeaning::Totp("secret"), FieldMeaning::Totp("secret_hex")],
                _ => continue,
            };
            if !secrets.iter().any(|secret| meanings.contains(secret))
                && self.assigned_meaning(name).is_none()
            {
                meanings[at] = FieldMeaning::Unknown(self.unused_attribute_name(name, &meanings));
            }
        }
        meanings
    }

    /// An unused attribute name for a column. It gets a number if another column has that name.
    fn unused_attribute_name(&self, column: &str, others: &[FieldMeaning]) -> String {
        let name = names::to_attribute_name(column);
        let is_free = |name: &String| {
            let mut all = others.iter().chain(self.given.iter().map(|(meaning, _)| meaning));
            !all.any(|other| match other {
                FieldMeaning::Unknown(other) | FieldMeaning::Field(Column::Attribute(other, _)) => {
                    other == name
                }
                _ => false,
            })
        };
        let numbered = (2..).map(|number| names::to_attribute_name(&format!("{name}_{number}")));
        let mut candidates = std::iter::once(name.clone()).chain(numbered);
        candidates.find(is_free).unwrap_or_default()
    }
}

/// Guesses the meaning of a column. Columns such as `state` are account fields only in a Holdfast
/// export (`is_export`). In most other tables, `state` is part of a postal address.
fn guess_column_meaning(name: &str, is_export: bool, has_state: bool) -> Option<FieldMeaning> {
    match Column::parse(name) {
        Ok(Column::State | Column::Revision) if !is_export => None,
        Ok(column @ Column::Time(_)) if is_export && has_state => Some(FieldMeaning::Field(column)),
        Ok(Column::Attribute(name, of_type)) if !is_export && of_type == "string" => {
            Some(FieldMeaning::Unknown(name))
        }
        _ => guess::meaning_from_name(name),
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim(), other.trim());
    match one.is_ascii() && other.is_ascii() {
        true => one.eq_ignore_ascii_case(other),
        false => one.to_lowercase() == other.to_lowercase(),
    }
}

/// Whether `path` is that of a field nested in the field `outer`.
pub(super) fn is_nested_in(path: &str, outer: &str) -> bool {
    let parts = path.split_at_checked(outer.len());
    parts.is_some_and(|(head, tail)| tail.starts_with(['.', '[']) && is_same_name(head, outer))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column_meanings(mapping: &Mapping, names: &str) -> String {
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        let meanings = mapping.meanings(&names, None);
        meanings
            .iter()
            .map(FieldMeaning::name)
            .collect::<Vec<_>>()
            .join(",")
    }

    fn mapping(pairs: &[(&str, &str)]) -> Result<Mapping, String> {
        let owned = pairs
            .iter()
            .map(|(field, column)| ((*field).to_owned(), (*column).to_owned()));
        Mapping::new(&owned.collect::<Vec<_>>())
    }

    #[test]
    fn a_mapping_is_guessed_from_the_header() {
        for (names, fields) in [
            (
                "Kundennummer,E-Mail,,Vorname",
                "account_id,email,,attributes.given_name",
            ),
            (
                "State,Plan,plan",
                "attributes.state,attributes.plan,attributes.plan_2",
            ),
            ("Password,passwd", "password_hash,attributes.passwd"),
            ("Name,Display name", "display_name,attributes.display_name"),
            ("account_id,state,delete_time", "account_id,state,delete_time"),
            ("rounds,pwd", "password_iterations,password_hash"),
            ("rounds", "attributes.rounds"),
            ("id,delete_time", "account_id,deleted"),
        ] {
            assert_eq!(column_meanings(&Mapping::default(), names), fields);
        }
    }

    #[test]
    fn a_given_column_replaces_the_guess() {
        let mapping = mapping(&[
            ("email", "Private Mail"),
            ("attributes.tier:int64", "Plan"),
            ("ignore", "Notes"),
            ("password_hash", "Hash"),
            ("active", "Paid"),
        ])
        .unwrap();
        assert_eq!(
            column_meanings(&mapping, "E-Mail,private mail,plan,Notes,Hash,Paid,enabled"),
            "attributes.e_mail,email,attributes.tier:int64,ignore,password_hash,active,active"
        );
        assert_eq!(
            mapping.missing_columns(&["Plan".to_owned(), "Notes".to_owned()]),
            ["Private Mail", "Hash", "Paid"]
        );
        assert!(
            mapping.is_known_column("Plan")
                && !mapping.is_known_column("Our customers")
                && !mapping.is_known_column("blocked")
        );
    }

    #[test]
    fn a_mapping_that_would_lose_values_is_refused() {
        for (pairs, words) in [
            (&[("mail", "E-Mail")][..], "this is no meaning"),
            (&[("locale", "A"), ("locale", "B")], "two columns for locale"),
            (
                &[("attributes.a", "A"), ("attributes.a:int64", "B")],
                "two columns for attributes.a:int64",
            ),
            (&[("locale", "A"), ("email", "a")], "two fields for the column a"),
            (&[("restrictions.No Way", "A")], "lower-case letters"),
        ] {
            let why = mapping(pairs).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
        assert!(mapping(&[("email", "A"), ("email", "B")]).is_ok());
    }
}
