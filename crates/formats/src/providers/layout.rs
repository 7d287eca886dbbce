//! Builds accounts from the rows of a table that any program has written.

use std::sync::Arc;

use serde_json::Value;

use super::draft::{Draft, with_plus};
use super::left_out::Rest;
use super::mapping::Mapping;
use super::meaning::Meaning;
use super::programs::Program;
use super::{bar, suspect};
use crate::json::AccountJson;
use crate::table::cell::{self, Content};
use crate::table::{Column, column, restriction_ends};

/// What programs other than databases write for a missing value. As an attribute, such a word may
/// be the value.
const PLACEHOLDERS: [&str; 7] = ["None", "NaN", "nan", "NaT", "nil", "undefined", "N/A"];

/// The columns of a table, with their meanings.
#[derive(Debug, PartialEq)]
pub(crate) struct Layout {
    /// With the program that wrote the table, if it is known.
    mapping: Arc<Mapping>,
    names: Vec<String>,
    meanings: Vec<Meaning>,
    /// The columns of the identifiers that `email_verified` and its like are about.
    primaries: Vec<usize>,
}

/// How a table is read. People should see this, because some meanings are guessed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnMeanings {
    /// The name of the [`Program`] whose table this is, if it is known.
    pub program: Option<&'static str>,
    /// The name of each column, and what it becomes.
    pub columns: Vec<(String, String)>,
}

impl Layout {
    pub(crate) fn new(mapping: &Mapping, names: &[String]) -> Self {
        let mut mapping = mapping.clone();
        mapping.program = mapping.program.or_else(|| Program::of(names));
        for (setting, value) in mapping.program.map_or(&[][..], |program| program.hash) {
            mapping.hash.assume(setting, value);
        }
        let meanings = mapping.meanings(names, mapping.program);
        let columns = names.iter().zip(&meanings).map(|(name, meaning)| match meaning {
            Meaning::Field(column) => (name.as_str(), Some(column)),
            _ => (name.as_str(), None),
        });
        Layout {
            primaries: column::primaries(columns),
            mapping: Arc::new(mapping),
            names: names.to_vec(),
            meanings,
        }
    }

    /// The program that seems to have written the table, if the user has named another one.
    pub(crate) fn other_writer(&self) -> Option<&'static str> {
        let is_mistaken = !self.mapping.program?.wrote(&self.names);
        let writer = Program::of(&self.names).filter(|_| is_mistaken);
        writer.map(|writer| writer.name)
    }

    /// Whether a column has the account ids.
    pub(crate) fn has_account_ids(&self) -> bool {
        self.meanings.contains(&Meaning::Field(Column::AccountId))
    }

    /// What each column becomes.
    pub(crate) fn shown(&self) -> ColumnMeanings {
        let row = |(name, meaning): (&String, &Meaning)| {
            let becomes = match meaning {
                Meaning::Field(Column::Nameless) => return None,
                Meaning::Ignore => "(left out)".to_owned(),
                Meaning::Unknown(_) if suspect::is_secret(name) => {
                    "(left out: it may be a secret)".to_owned()
                }
                meaning => meaning.name(),
            };
            Some((name.clone(), becomes))
        };
        ColumnMeanings {
            program: self.mapping.program.map(|program| program.name),
            columns: self.names.iter().zip(&self.meanings).filter_map(row).collect(),
        }
    }

    /// Whether a row may have these cells, although they are fewer or more than the columns. Some
    /// spreadsheets omit or add empty cells at the end. But so does a line end or a separator in a
    /// value, and then a bar or a credential would be lost.
    pub(crate) fn tolerates(&self, cells: &[String]) -> bool {
        let sure = if cells.len() > self.names.len() {
            0
        } else {
            cells.len()
        };
        let mut doubtful = self.names.iter().zip(&self.meanings).skip(sure);
        let matters = |(name, meaning): (&String, &Meaning)| match meaning {
            Meaning::Unknown(_) => suspect::may_protect(name),
            meaning => meaning.protects(),
        };
        let has_identifier = self.meanings.iter().zip(cells).any(|(meaning, text)| {
            matches!(meaning, Meaning::Field(Column::Identifier(..))) && !text.is_empty()
        });
        (has_identifier || self.primaries.is_empty()) && !doubtful.any(matters)
    }

    /// The account in a row, and the data that is not part of it.
    pub(crate) fn account(&self, cells: Vec<String>) -> Result<(AccountJson, Rest), String> {
        let mut draft = Draft::new(self.mapping.clone());
        let mut cells = cells.into_iter();
        let mut texts = Vec::with_capacity(self.names.len());
        for (name, meaning) in self.names.iter().zip(&self.meanings) {
            let text = value_of(&mut draft, name, meaning, cells.next().unwrap_or_default());
            texts.push(text.map_err(|why| format!("{name}: {why}"))?);
        }
        // Primary identifiers come first, and a user name after the address that it may repeat.
        // Restrictions come before their ends, and attributes that were named before all others.
        let mut order: Vec<usize> = (0..texts.len()).collect();
        order.sort_by_key(|at| match &self.meanings[*at] {
            Meaning::Field(Column::Identifier("username", _)) => 2 + u8::from(!self.primaries.contains(at)),
            Meaning::Field(Column::Identifier(..)) => u8::from(!self.primaries.contains(at)),
            Meaning::Field(Column::RestrictionEnds) | Meaning::Unknown(_) => 5,
            Meaning::Bar(_) => 6,
            _ => 4,
        });
        for at in order {
            let taken = self.take(&mut draft, at, &texts);
            taken.map_err(|why| format!("{}: {why}", self.names[at]))?;
        }
        Ok(draft.finish())
    }

    /// Adds the value of a column to the account.
    fn take(&self, draft: &mut Draft, at: usize, texts: &[String]) -> Result<(), String> {
        let (name, text) = (&self.names[at], texts[at].as_str());
        match &self.meanings[at] {
            Meaning::Field(Column::Verified(_)) => drop(bar::is_set(text)?),
            Meaning::Field(_) if text.is_empty() => {}
            Meaning::Field(Column::Identifier("external", issuer)) => draft.external_of_table(issuer, text),
            Meaning::Field(Column::Identifier(kind, _)) => {
                let flag = Meaning::Field(Column::Verified(kind));
                let flag = self.meanings.iter().position(|meaning| *meaning == flag);
                let is_set = flag.is_some_and(|flag| bar::is_set(&texts[flag]) == Ok(true));
                self.identifier(draft, kind, text, is_set && self.primaries.contains(&at));
            }
            Meaning::Field(Column::Identifiers(kind)) => self.identifiers(draft, kind, text, false)?,
            Meaning::VerifiedList(kind) => self.identifiers(draft, kind, text, true)?,
            Meaning::Field(Column::Locale) => draft.locale(text.to_owned()),
            Meaning::Field(Column::TimeZone) => draft.time_zone(text.to_owned()),
            Meaning::Field(Column::Time("create_time")) => draft.created(Some(Value::from(text))),
            Meaning::Field(Column::RestrictionEnds) => {
                restriction_ends::set(&mut draft.account.restrictions, &cell::list(text)?)?;
            }
            meaning => draft.take(meaning, name, Value::from(text))?,
        }
        Ok(())
    }

    fn identifiers(&self, draft: &mut Draft, kind: &str, list: &str, verified: bool) -> Result<(), String> {
        // Clerk separates the items with bars.
        for value in cell::list(&list.replace('|', ";"))? {
            self.identifier(draft, kind, &value, verified);
        }
        Ok(())
    }

    fn identifier(&self, draft: &mut Draft, kind: &str, value: &str, verified: bool) {
        let omits_plus = self.mapping.program.is_some_and(|program| program.omits_plus);
        match kind {
            "email" => draft.email(value, verified),
            "phone" if omits_plus => draft.phone(&with_plus(value.to_owned()), verified, true),
            "phone" => draft.phone_of_table(value, verified),
            _ => draft.username_of_table(value, verified),
        }
    }
}

/// The value in a cell. Empty if the cell has a word for "no value".
fn value_of(draft: &mut Draft, name: &str, meaning: &Meaning, text: String) -> Result<String, String> {
    let content = match meaning {
        Meaning::Field(column) => column.content(),
        Meaning::Unknown(_) => Content::Text,
        Meaning::Bar(_) | Meaning::FactorStatus | Meaning::VerifiedList(_) => Content::Other,
        // No message may repeat a secret.
        _ if cell::is_null(&text) || PLACEHOLDERS.contains(&text.as_str()) => return Ok(String::new()),
        _ => return Ok(text),
    };
    if let Some(text) = cell::marked(&text) {
        return Ok(text.to_owned());
    }
    if cell::is_null(&text) || (content != Content::Text && PLACEHOLDERS.contains(&text.as_str())) {
        draft.rest.note(name, "a word such as NULL was read as no value");
        return Ok(String::new());
    }
    if !matches!(meaning, Meaning::Unknown(_)) || !suspect::is_secret(name) {
        cell::check(&text, content)?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests;
