//! Builds accounts from the rows of a table that any program has written.

use std::sync::Arc;

use serde_json::Value;

use super::draft::AccountDraft;
use super::left_out::ExtraRecordData;
use super::mapping::{Mapping, is_nested_in};
use super::mapping_stats::{MappingStats, classify_value};
use super::meaning::FieldMeaning;
use super::programs::SourceProgram;
use super::{fields, login_block, suspect};
use crate::json::AccountJson;
use crate::table::cell::{self, ContentKind};
use crate::table::{Column, column, restriction_ends};

/// The words that programs other than databases write for a missing value. In a text attribute,
/// such a word is kept, because it may be the real value.
const NULL_PLACEHOLDERS: [&str; 7] = ["None", "NaN", "nan", "NaT", "nil", "undefined", "N/A"];

/// The columns of a table, with their meanings.
#[derive(Debug, PartialEq)]
pub(crate) struct TableLayout {
    /// The user's mapping, completed with the program that wrote the table, if that is known.
    pub(crate) mapping: Arc<Mapping>,
    names: Vec<String>,
    meanings: Vec<FieldMeaning>,
    /// The columns of the primary identifiers, to which flags such as `email_verified` apply.
    primaries: Vec<usize>,
    /// The order in which the columns are read.
    order: Vec<usize>,
}

/// The meaning of each column of a table. It is shown to the user, because some are guessed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnMeanings {
    /// The name of the [`SourceProgram`] whose table this is, if it is known.
    pub program: Option<&'static str>,
    /// The name of each column, and a description of its meaning.
    pub columns: Vec<(String, String)>,
    /// The columns that become attributes only because their meaning is not known.
    pub plain: Vec<String>,
}

impl TableLayout {
    pub(crate) fn new(mapping: &Mapping, names: &[String]) -> Self {
        let mut mapping = mapping.clone();
        mapping.program = mapping
            .program
            .or_else(|| SourceProgram::detect(names))
            .filter(|_| !mapping.is_confirmed);
        mapping.omits_plus |= mapping.program.is_some_and(|program| program.omits_plus);
        for (setting, value) in mapping.program.map_or(&[][..], |program| program.hash) {
            mapping.hash.set_default(setting, value);
        }
        let meanings = mapping.meanings(names, mapping.program);
        let columns = names.iter().zip(&meanings).map(|(name, meaning)| match meaning {
            FieldMeaning::Field(column) => (name.as_str(), Some(column)),
            _ => (name.as_str(), None),
        });
        let primaries = column::primary_identifier_positions(columns);
        // Primary identifiers come first, and a user name after the email that it may duplicate.
        // Restrictions come before their end times, and mapped attributes before unknown columns.
        let mut order: Vec<usize> = (0..names.len()).collect();
        order.sort_by_key(|at| match &meanings[*at] {
            FieldMeaning::Field(Column::Identifier("username", _)) => 2 + u8::from(!primaries.contains(at)),
            FieldMeaning::Field(Column::Identifier(..)) => u8::from(!primaries.contains(at)),
            FieldMeaning::Field(Column::RestrictionEnds) | FieldMeaning::Unknown(_) => 5,
            FieldMeaning::LoginBlock(_) => 6,
            _ => 4,
        });
        TableLayout {
            primaries,
            order,
            mapping: Arc::new(mapping),
            names: names.to_vec(),
            meanings,
        }
    }

    /// The program that seems to have written the table, if the user has named another one.
    pub(crate) fn detected_program_if_different(&self) -> Option<&'static str> {
        let is_mistaken = !self.mapping.program?.matches_columns(&self.names);
        let writer = SourceProgram::detect(&self.names).filter(|_| is_mistaken);
        writer.map(|writer| writer.name)
    }

    /// The column with the account ids.
    pub(crate) fn id_column(&self) -> Option<usize> {
        self.meanings
            .iter()
            .position(|meaning| *meaning == FieldMeaning::Field(Column::AccountId))
    }

    /// The position of the column with this name.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    pub(crate) fn mapping_stats(&self) -> MappingStats {
        MappingStats::new(self.mapping.clone(), &self.names, &self.meanings)
    }

    /// The account field or other meaning of each column, to show to the user.
    pub(crate) fn column_meanings(&self) -> ColumnMeanings {
        let row = |(name, meaning): (&String, &FieldMeaning)| {
            let becomes = match meaning {
                FieldMeaning::Field(Column::Nameless) => return None,
                FieldMeaning::Ignore => "(left out)".to_owned(),
                FieldMeaning::Unknown(_) if suspect::is_secret(name) => {
                    format!("{} (only flags and times: it may be a secret)", meaning.name())
                }
                meaning => meaning.name(),
            };
            Some((name.clone(), becomes))
        };
        let plain = self
            .names
            .iter()
            .zip(&self.meanings)
            .filter(|(_, meaning)| matches!(meaning, FieldMeaning::Unknown(_)));
        ColumnMeanings {
            plain: plain.map(|(name, _)| name.clone()).collect(),
            program: self.mapping.program.map(|program| program.name),
            columns: self.names.iter().zip(&self.meanings).filter_map(row).collect(),
        }
    }

    /// Whether a row is accepted although it has fewer or more cells than the header. Some
    /// spreadsheets omit or add empty cells at the end. But a line end or a separator in a value
    /// has the same effect, and then a ban or a credential would be lost.
    pub(crate) fn tolerates_cell_count_mismatch(&self, cells: &[String]) -> bool {
        let sure = if cells.len() > self.names.len() {
            0
        } else {
            cells.len()
        };
        let mut doubtful = self.names.iter().zip(&self.meanings).skip(sure);
        let matters = |(name, meaning): (&String, &FieldMeaning)| match meaning {
            FieldMeaning::Unknown(_) => suspect::may_affect_login(name),
            meaning => meaning.is_security_relevant(),
        };
        let has_identifier = self.meanings.iter().zip(cells).any(|(meaning, text)| {
            matches!(meaning, FieldMeaning::Field(Column::Identifier(..))) && !text.is_empty()
        });
        (has_identifier || self.primaries.is_empty()) && !doubtful.any(matters)
    }

    /// Converts a row to an account, and the extra data such as credentials.
    pub(crate) fn convert_cells(&self, cells: Vec<String>) -> Result<(AccountJson, ExtraRecordData), String> {
        let mut draft = AccountDraft::new(self.mapping.clone());
        let mut cells = cells.into_iter();
        let mut values = Vec::with_capacity(self.names.len());
        for (name, meaning) in self.names.iter().zip(&self.meanings) {
            let text = clean_cell(&mut draft, name, meaning, cells.next().unwrap_or_default());
            values.push(text.map_err(|why| format!("{name}: {why}"))?.into());
        }
        self.build_account(draft, values)
    }

    /// Like [`TableLayout::convert_cells`], for JSON or SQL values, which need no check for
    /// spreadsheet damage.
    pub(super) fn convert_values(
        &self,
        values: Vec<Value>,
    ) -> Result<(AccountJson, ExtraRecordData), String> {
        if values.len() != self.names.len() {
            return Err(format!(
                "the row has {} values for {} columns",
                values.len(),
                self.names.len()
            ));
        }
        self.build_account(AccountDraft::new(self.mapping.clone()), values)
    }

    fn build_account(
        &self,
        mut draft: AccountDraft,
        mut values: Vec<Value>,
    ) -> Result<(AccountJson, ExtraRecordData), String> {
        let mapping = &self.mapping;
        if mapping.drafts {
            draft.rest.shapes = values.iter().map(classify_value).collect();
        }
        let mut read = Ok(());
        for &at in &self.order {
            let (name, known) = (&self.names[at], draft.rest.remarks.len());
            let taken = self.add_cell(&mut draft, at, &mut values);
            read = read.and(taken.map_err(|why| format!("{name}: {why}")));
            // A mapping file names columns, so report each remark under the column, not the account
            // field.
            if mapping.drafts || mapping.is_confirmed || mapping.is_view {
                let new = draft.rest.remarks[known..].iter_mut();
                new.filter(|remark| !is_nested_in(&remark.field, name))
                    .for_each(|remark| remark.field.clone_from(name));
            }
        }
        // Ignore errors for a deleted user, whose values programs often overwrite with
        // placeholders.
        if mapping.mirrors && draft.account.is_deleted_or_merged() {
            return Ok((draft.account, ExtraRecordData::default()));
        }
        read.map(|()| draft.finish())
    }

    /// Adds the value of a column to the account.
    fn add_cell(&self, draft: &mut AccountDraft, at: usize, values: &mut [Value]) -> Result<(), String> {
        let text = &fields::value_text(&values[at])[..];
        match &self.meanings[at] {
            FieldMeaning::Field(Column::Verified(_)) => drop(is_verified(text)?),
            FieldMeaning::Field(_) if text.is_empty() => {}
            FieldMeaning::Field(Column::Identifier(kind, _)) if *kind != "external" => {
                let flag = FieldMeaning::Field(Column::Verified(kind));
                let flag = self.meanings.iter().position(|meaning| *meaning == flag);
                let is_set =
                    flag.is_some_and(|flag| is_verified(&fields::value_text(&values[flag])) == Ok(true));
                draft.add_table_identifier(kind, text, is_set && self.primaries.contains(&at));
            }
            FieldMeaning::Field(Column::Restrictions) if text.starts_with(['[', '{']) => {
                Column::Restrictions.set(&mut draft.account, cell::parse_list(text)?.join(" "))?;
            }
            // A fixed-width column is padded with spaces.
            hash @ FieldMeaning::Password("hash") => {
                draft.add_value_with_meaning(hash, &self.names[at], text.trim().into())?
            }
            FieldMeaning::Field(Column::Identifiers(kind)) => add_identifiers(draft, kind, text, false)?,
            FieldMeaning::VerifiedList(kind) => add_identifiers(draft, kind, text, true)?,
            FieldMeaning::Field(Column::Locale) => draft.set_locale(text.to_owned()),
            FieldMeaning::Field(Column::TimeZone) => draft.set_time_zone(text.to_owned()),
            FieldMeaning::Field(Column::Time("create_time")) => {
                draft.set_create_time(Some(Value::from(text)))
            }
            FieldMeaning::Field(Column::RestrictionEnds) => {
                restriction_ends::apply_expiry_times(
                    &mut draft.account.restrictions,
                    &cell::parse_list(text)?,
                )?;
            }
            meaning => draft.add_value_with_meaning(meaning, &self.names[at], values[at].take())?,
        }
        Ok(())
    }
}

fn add_identifiers(draft: &mut AccountDraft, kind: &str, list: &str, verified: bool) -> Result<(), String> {
    // Clerk separates list items with `|`.
    for value in cell::parse_list(&list.replace('|', ";"))? {
        draft.add_table_identifier(kind, &value, verified);
    }
    Ok(())
}

fn is_verified(text: &str) -> Result<bool, String> {
    match text {
        "verified" => Ok(true),
        "unverified" => Ok(false),
        _ => login_block::parse_flag(text),
    }
}

/// Cleans the text of a CSV cell. Returns an empty string for a null placeholder such as `NULL`.
fn clean_cell(
    draft: &mut AccountDraft,
    name: &str,
    meaning: &FieldMeaning,
    text: String,
) -> Result<String, String> {
    let content = match meaning {
        FieldMeaning::Field(column) => column.content_kind(),
        FieldMeaning::Unknown(_) => ContentKind::Text,
        FieldMeaning::LoginBlock(_) | FieldMeaning::FactorStatus | FieldMeaning::VerifiedList(_) => {
            ContentKind::Other
        }
        // All other columns hold secrets. Skip the checks for spreadsheet damage, because their
        // errors would contain the value.
        _ if cell::is_null(&text) || NULL_PLACEHOLDERS.contains(&text.as_str()) => return Ok(String::new()),
        _ => return Ok(text),
    };
    if let Some(text) = cell::unescape(&text) {
        return Ok(text.to_owned());
    }
    if cell::is_null(&text) || (content != ContentKind::Text && NULL_PLACEHOLDERS.contains(&text.as_str())) {
        draft.rest.note(name, "a word such as NULL was read as no value");
        return Ok(String::new());
    }
    let Err(why) = cell::check_spreadsheet_damage(&text, content) else {
        return Ok(text);
    };
    match meaning {
        FieldMeaning::Unknown(_) if suspect::is_secret(name) => Ok(text),
        FieldMeaning::Unknown(_) if suspect::may_affect_login(name) => Err(why),
        _ if content == ContentKind::Text => {
            draft
                .rest
                .note(name, "a spreadsheet may have damaged it; it is kept as it is");
            Ok(text)
        }
        // This is not a valid phone number, so it becomes an attribute later.
        FieldMeaning::Field(Column::Identifier("phone", _)) if cell::is_spreadsheet_error(&text) => Ok(text),
        FieldMeaning::Field(
            Column::Attribute(..)
            | Column::Label(_)
            | Column::DisplayName
            | Column::Locale
            | Column::TimeZone,
        ) => {
            draft
                .rest
                .note_data_loss(name, "an error of a spreadsheet was read as no value");
            Ok(String::new())
        }
        _ => Err(why),
    }
}

#[cfg(test)]
mod tests;
