//! What the user has said about a file of another program, and what its columns mean.
//!
//! The user can assign columns (`--map email=E-Mail`). The meaning of the others is that which a
//! known program gives them, or is guessed from their names.

use super::meaning::Meaning;
use super::password::Parts;
use super::programs::{PROGRAMS, Program};
use super::{guess, names};
use crate::table::Column;

/// The options that decide how a file is read.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Mapping {
    /// The meanings of columns or fields, with their names.
    given: Vec<(Meaning, String)>,
    /// The settings of hashes that do not state them.
    pub(super) hash: Parts,
    /// The program that wrote the table. `None`: it is recognized by its columns.
    pub program: Option<&'static Program>,
    /// Whether credentials are left out.
    pub without_credentials: bool,
}

impl Mapping {
    /// Reads pairs of a field and the name of its column.
    pub fn new(pairs: &[(String, String)]) -> Result<Self, String> {
        let mut given: Vec<(Meaning, String)> = Vec::new();
        for (field, column) in pairs {
            let meaning = Meaning::named(field).map_err(|why| format!("--map {field}: {why}"))?;
            // Some users may still have their password in an older column.
            let may_repeat = meaning == Meaning::Password("hash");
            if !may_repeat && given.iter().any(|(known, _)| known.collides(&meaning)) {
                return Err(format!("--map has two columns for {field}"));
            }
            if given.iter().any(|(_, known)| is_same(known, column)) {
                return Err(format!("--map has two fields for the column {column}"));
            }
            given.push((meaning, column.clone()));
        }
        Ok(Mapping {
            given,
            ..Mapping::default()
        })
    }

    /// Adds a setting of the hashes that do not state it.
    pub fn add_hash_setting(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.hash.say(name, value).map_err(|why| format!("--hash: {why}"))
    }

    /// An assigned field that only a table can have, because each service has its own place for it.
    pub fn field_of_tables(&self) -> Option<String> {
        let is_of_tables = |meaning: &&Meaning| match meaning {
            Meaning::Field(column) => !matches!(column, Column::Attribute(..) | Column::Label(_)),
            meaning => matches!(meaning, Meaning::VerifiedList(_)),
        };
        let mut meanings = self.given.iter().map(|(meaning, _)| meaning);
        meanings.find(is_of_tables).map(Meaning::name)
    }

    /// Whether this is the name of a column. A title above the table is not, nor is a value such as
    /// `active`.
    pub(crate) fn knows(&self, name: &str) -> bool {
        let is_field = || matches!(guess::meaning(name), Some(Meaning::Field(_)));
        let is_of_program = || PROGRAMS.iter().any(|program| program.field(name).is_some());
        self.given(name).is_some() || (!name.is_empty() && (is_field() || is_of_program()))
    }

    /// The assigned columns that the table does not have. A name such as `data.token` may be that
    /// of a field in the JSON of a column.
    pub(crate) fn missing(&self, names: &[String]) -> Vec<&str> {
        let has = |column: &str| names.iter().any(|name| is_same(name, column));
        let is_inside = |column: &str| column.match_indices('.').any(|(at, _)| has(&column[..at]));
        let columns = self.given.iter().map(|(_, column)| column.as_str());
        columns
            .filter(|column| !has(column) && !is_inside(column))
            .collect()
    }

    /// Whether the user has assigned no column.
    pub(crate) fn is_guessed(&self) -> bool {
        self.given.is_empty()
    }

    /// The meaning that the user has given a column or field.
    pub(super) fn given(&self, name: &str) -> Option<&Meaning> {
        let given = self.given.iter().find(|(_, column)| is_same(column, name));
        given.map(|(meaning, _)| meaning)
    }

    /// The meaning of each column of a table.
    pub(super) fn meanings(&self, names: &[String], program: Option<&Program>) -> Vec<Meaning> {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let mut meanings: Vec<Meaning> = Vec::with_capacity(names.len());
        for name in names {
            let of_program = program.and_then(|program| Meaning::named(program.field(name)?).ok());
            let guessed = of_program.or_else(|| guess_in_table(name, has("account_id"), has("state")));
            // A bar is never displaced, or naming one column would let the people of another in.
            let is_free = |guessed: &Meaning| {
                let displaces = |(given, _): &(Meaning, String)| {
                    given.collides(guessed) || (matches!(given, Meaning::Field(_)) && given == guessed)
                };
                !self.given.iter().any(displaces) && !meanings.iter().any(|other| other.collides(guessed))
            };
            let meaning = match (self.given(name), guessed.filter(is_free)) {
                (Some(given), _) => given.clone(),
                (None, Some(guessed)) => guessed,
                (None, None) => Meaning::Unknown(self.free_attribute(name, &meanings)),
            };
            meanings.push(meaning);
        }
        let is_guessed = |name: &str| {
            self.given(name).is_none() && program.is_none_or(|program| program.field(name).is_none())
        };
        guess::in_context(names, &mut meanings, is_guessed);
        // Without the secret that it would belong to, a column such as `rounds` is something else.
        for (at, name) in names.iter().enumerate() {
            let secrets: &[Meaning] = match meanings[at] {
                Meaning::Password(_) => &[Meaning::Password("hash")],
                Meaning::Totp(_) => &[Meaning::Totp("secret"), Meaning::Totp("secret_hex")],
                _ => continue,
            };
            if !secrets.iter().any(|secret| meanings.contains(secret)) && self.given(name).is_none() {
                meanings[at] = Meaning::Unknown(self.free_attribute(name, &meanings));
            }
        }
        meanings
    }

    /// The attribute for a column. It gets a number if another column already has its name.
    fn free_attribute(&self, column: &str, others: &[Meaning]) -> String {
        let name = names::attribute(column);
        let is_free = |name: &String| {
            let mut all = others.iter().chain(self.given.iter().map(|(meaning, _)| meaning));
            !all.any(|other| match other {
                Meaning::Unknown(other) | Meaning::Field(Column::Attribute(other, _)) => other == name,
                _ => false,
            })
        };
        let numbered = (2..).map(|number| names::attribute(&format!("{name}_{number}")));
        let mut candidates = std::iter::once(name.clone()).chain(numbered);
        candidates.find(is_free).unwrap_or_default()
    }
}

/// Guesses the meaning of a column. Some names have their meaning only in an export of Holdfast,
/// which has account ids. In most other tables, a state is a part of an address.
fn guess_in_table(name: &str, is_export: bool, has_state: bool) -> Option<Meaning> {
    match Column::named(name) {
        Ok(Column::State | Column::Revision) if !is_export => None,
        Ok(column @ Column::Time(_)) if is_export && has_state => Some(Meaning::Field(column)),
        Ok(Column::Attribute(name, of_type)) if !is_export && of_type == "string" => {
            Some(Meaning::Unknown(name))
        }
        _ => guess::meaning(name),
    }
}

fn is_same(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn becomes(mapping: &Mapping, names: &str) -> String {
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        let meanings = mapping.meanings(&names, None);
        meanings.iter().map(Meaning::name).collect::<Vec<_>>().join(",")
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
            assert_eq!(becomes(&Mapping::default(), names), fields);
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
            becomes(&mapping, "E-Mail,private mail,plan,Notes,Hash,Paid,enabled"),
            "attributes.e_mail,email,attributes.tier:int64,ignore,password_hash,active,active"
        );
        assert_eq!(
            mapping.missing(&["Plan".to_owned(), "Notes".to_owned()]),
            ["Private Mail", "Hash", "Paid"]
        );
        assert!(mapping.knows("Plan") && !mapping.knows("Our customers") && !mapping.knows("blocked"));
    }

    #[test]
    fn a_mapping_that_would_lose_values_is_refused() {
        for (pairs, words) in [
            (&[("mail", "E-Mail")][..], "there is no such column"),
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
