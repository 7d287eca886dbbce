//! Collects statistics on what the mapping does to each column, and drafts the mapping file.
//!
//! The file has column names, counts and fixed sentences. It never has a cell's value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::keys::{CATCH_ALL_COLUMN_SUFFIX, RowCountsByJsonKey};
use super::left_out::{ExtraRecordData, RESTRICTED_REMARK};
use super::mapping::{MAPPED_COLUMNS_MAX, Mapping, UNDECIDED, is_nested_in};
use super::meaning::FieldMeaning;
use super::suspect::{self, AmbiguousField, SuspectedContent};
use super::{fields, names};
use crate::table::cell;

/// The minimum number of rows for the warning that a column would restrict most users.
const MASS_RESTRICTION_WARNING_ROWS_MIN: u64 = 10;

const HIDDEN_KEYS_NOTE: &str =
    "has keys that are not shown, because they may be secrets. Look at them in the data";

const MAPPING_FILE_HEADER: &str = "\
# What each column means. These are guesses: check every line, and replace each \"undecided\".
# An attribute never bars a login, and all who read the account can see it.
#
#   attributes.NAME, ignore      keeps the value, or leaves it out
#   account_id, email, email_verified, phone, username, external:ISSUER, display_name, create_time
#   password_hash, totp_secret, recovery_codes, second_factor
#   restrictions.CODE            true or a time bars the login
#   restriction_ends.CODE        the bar with this code ends at this time
#   active, active:VALUE,VALUE   only true, or one of these values, allows the login
#   active_until                 access ends at this time
#   deleted                      true or a time means that the user is gone
#
";

/// Statistics on what a mapping does to each column of the rows so far.
pub struct MappingStats {
    mapping: Arc<Mapping>,
    /// The columns, followed by the nested fields that need a line in the mapping file.
    entries: Vec<FieldStats>,
    columns: usize,
    rows: u64,
    keys: RowCountsByJsonKey,
    /// The counts that belong to no single column.
    facts: ValueOutcomeCounts,
}

#[derive(Default)]
struct ValueOutcomeCounts(BTreeMap<String, u64>);

struct FieldStats {
    name: String,
    meaning: FieldMeaning,
    facts: ValueOutcomeCounts,
    is_secret: bool,
    /// For a nested field: the position of the column that contains it.
    found_in: Option<usize>,
    /// Why the user must choose this field's meaning.
    ambiguity: Option<String>,
}

/// Classifies a value as empty, true, false or other. The statistics record only this class.
pub(super) fn classify_value(value: &Value) -> &'static str {
    match fields::scalar_text(value).map(|text| cell::parse_bool(&text)) {
        _ if fields::is_empty(value) => "empty",
        Some(Ok(true)) => "true or 1",
        Some(Ok(false)) => "false or 0",
        _ => "a value",
    }
}

impl ValueOutcomeCounts {
    fn add(&mut self, fact: &str) {
        match self.0.get_mut(fact) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(fact.to_owned(), 1)),
        }
    }

    fn to_comments(&self) -> String {
        self.0
            .iter()
            .map(|(fact, count)| toml_comment(&format!("{count} x {fact}")))
            .collect()
    }
}

impl FieldStats {
    fn new(name: &str, meaning: FieldMeaning) -> Self {
        // Judge the column by its name alone. It may have no suspicious value yet, but the mapping
        // will also apply to future rows.
        let suspicion = suspect::classify_name(name).filter(|_| matches!(meaning, FieldMeaning::Unknown(_)));
        let ambiguity = suspicion.filter(|suspicion| *suspicion != SuspectedContent::Secret);
        let has_others =
            name.ends_with(CATCH_ALL_COLUMN_SUFFIX) && matches!(meaning, FieldMeaning::Unknown(_));
        FieldStats {
            found_in: None,
            name: name.to_owned(),
            meaning,
            facts: ValueOutcomeCounts::default(),
            is_secret: suspicion == Some(SuspectedContent::Secret),
            ambiguity: ambiguity
                .map(|suspicion| AmbiguousField::from_suspicion(name, suspicion).what)
                .or_else(|| has_others.then(|| HIDDEN_KEYS_NOTE.to_owned())),
        }
    }
}

impl MappingStats {
    pub(super) fn new(mapping: Arc<Mapping>, names: &[String], meanings: &[FieldMeaning]) -> Self {
        let inner = mapping
            .nested_fields(names)
            .map(|(meaning, name)| (name, meaning));
        let all = names.iter().zip(meanings).chain(inner);
        let entries = all
            .map(|(name, meaning)| FieldStats::new(name, meaning.clone()))
            .collect();
        MappingStats {
            entries,
            columns: names.len(),
            rows: 0,
            keys: RowCountsByJsonKey::default(),
            facts: ValueOutcomeCounts::default(),
            mapping,
        }
    }

    /// Counts a row, or the reason why it was rejected.
    pub fn add(&mut self, row: Result<&ExtraRecordData, &str>) {
        self.rows += 1;
        let rest = match row {
            Ok(rest) => rest,
            Err(why) => {
                let column = why.split_once(": ").map_or("", |(column, _)| column);
                return self.counts_for_field(column).add("the row is rejected");
            }
        };
        for (entry, shape) in self.entries.iter_mut().zip(&rest.shapes) {
            entry.facts.add(shape);
        }
        for (field, suspicion) in &rest.findings {
            let Some(entry) = self.stats_for_field(field) else {
                continue;
            };
            match suspicion {
                SuspectedContent::Secret | SuspectedContent::Password if entry.name == *field => {
                    entry.is_secret = true
                }
                _ => drop(
                    entry
                        .ambiguity
                        .get_or_insert_with(|| AmbiguousField::from_suspicion(field, *suspicion).what),
                ),
            }
        }
        for ambiguity in &rest.ambiguous_fields {
            if let Some(entry) = self.stats_for_field(&ambiguity.field) {
                entry.facts.add("the meaning is in doubt");
                entry.ambiguity = Some(ambiguity.what.clone());
            }
        }
        for remark in &rest.remarks {
            self.counts_for_field(&remark.field).add(&remark.why);
        }
        for lost in &rest.lost {
            self.counts_for_field(&lost.field).add("a credential is lost");
        }
        if !rest.shapes.is_empty() {
            rest.credentials
                .iter()
                .for_each(|one| self.facts.add(&one.kind()));
        }
    }

    /// The position in `entries` of this field, or else of the column that contains it.
    fn field_stats_index(&self, field: &str) -> Option<usize> {
        let own = self.entries.iter().position(|entry| entry.name == field);
        own.or_else(|| {
            self.entries[..self.columns]
                .iter()
                .position(|entry| is_nested_in(field, &entry.name))
        })
    }

    fn counts_for_field(&mut self, field: &str) -> &mut ValueOutcomeCounts {
        match self.field_stats_index(field) {
            Some(at) => &mut self.entries[at].facts,
            None => &mut self.facts,
        }
    }

    /// The statistics entry for a field. A nested field gets its own entry, unless its name may be
    /// personal data.
    fn stats_for_field(&mut self, field: &str) -> Option<&mut FieldStats> {
        let known = self.entries[self.field_stats_index(field)?].name.len();
        let ends = field
            .match_indices('.')
            .map(|(end, _)| end)
            .filter(|end| *end >= known);
        let field = ends
            .map(|end| &field[..end])
            .find(|outer| suspect::may_have_secret_keys(outer))
            .unwrap_or(field);
        let mut at = self.field_stats_index(field)?;
        let inner = field[self.entries[at].name.len()..].strip_prefix('.');
        if inner.is_some_and(|inner| inner.split('.').all(names::looks_like_field_name))
            && self.entries.len() < MAPPED_COLUMNS_MAX
        {
            self.entries.push(FieldStats {
                found_in: Some(at),
                ..FieldStats::new(field, FieldMeaning::Unknown(names::to_attribute_name(field)))
            });
            at = self.entries.len() - 1;
        }
        if let Some(column) = self.entries[at].found_in {
            self.keys.add(field, self.entries[column].name.len(), self.rows);
        }
        self.entries.get_mut(at)
    }

    /// Reports a guessed column that would restrict most users. Many programs have a column such as
    /// `approved`, but use it only if that feature is enabled.
    fn mass_restriction_warning(&self, entry: &FieldStats) -> Option<AmbiguousField> {
        let count = *entry.facts.0.get(RESTRICTED_REMARK)?;
        let is_guess = matches!(entry.meaning, FieldMeaning::LoginBlock(_))
            && self.mapping.assigned_meaning(&entry.name).is_none();
        (is_guess && self.rows >= MASS_RESTRICTION_WARNING_ROWS_MIN && count > self.rows / 2).then(|| {
            let what = format!("would restrict {count} of {} users", self.rows);
            AmbiguousField::from_guess(&entry.name, &what, &entry.meaning.name(), "if that is right")
        })
    }

    /// The columns that the user must confirm, because their guessed meaning would ban most users.
    pub fn ambiguous_fields(&self) -> impl Iterator<Item = AmbiguousField> {
        self.entries
            .iter()
            .filter_map(|entry| self.mass_restriction_warning(entry))
    }

    /// The entries of the mapping file, each with the reason why it needs a decision. Nested fields
    /// whose names are hidden are reported under their column.
    fn mapping_file_entries(&self) -> impl Iterator<Item = (&FieldStats, Option<String>)> {
        let hidden_in = |entry: &FieldStats| {
            entry.found_in.filter(|at| {
                self.keys
                    .path_before_possibly_secret_key(&entry.name, self.entries[*at].name.len())
                    .is_some()
            })
        };
        let mut hidden = BTreeMap::new();
        let mut shown = Vec::new();
        for (at, entry) in self.entries.iter().enumerate() {
            match hidden_in(entry) {
                Some(column) => hidden
                    .entry(column)
                    .or_insert_with(BTreeSet::new)
                    .extend(entry.ambiguity.as_deref()),
                None => shown.push((at, entry)),
            }
        }
        shown.into_iter().map(move |(at, entry)| {
            let ambiguity = entry
                .ambiguity
                .clone()
                .or_else(|| Some(self.mass_restriction_warning(entry)?.what));
            let Some(inner) = hidden.get(&at) else {
                return (entry, ambiguity);
            };
            let all: BTreeSet<&str> = inner
                .iter()
                .copied()
                .chain(ambiguity.as_deref())
                .chain([HIDDEN_KEYS_NOTE])
                .collect();
            (entry, Some(Vec::from_iter(all).join(". It ")))
        })
    }

    /// The columns that the drafted mapping file marks as undecided.
    pub fn undecided_columns(&self) -> Vec<&str> {
        let entries = self
            .mapping_file_entries()
            .filter(|(_, ambiguity)| ambiguity.is_some());
        entries.map(|(entry, _)| entry.name.as_str()).collect()
    }

    /// The text of the drafted mapping file.
    pub fn draft_mapping_text(&self) -> String {
        let mut text = format!(
            "{MAPPING_FILE_HEADER}# Rows: {}\n{}",
            self.rows,
            self.facts.to_comments()
        );
        if let Some(list) = &self.mapping.users_in {
            text += &toml_line("users_in", list);
        }
        if self.mapping.omits_plus {
            text += "phones_lack_plus = true\n";
        }
        text += "\n# How the password hashes were made, if they do not say so.\n[hash]\n";
        for (setting, value) in self.mapping.hash.settings() {
            text += &match setting {
                "key" | "salt" | "parameters" => {
                    toml_comment(&format!("{setting} may be a secret: give it with --hash again"))
                }
                _ => toml_line(setting, value),
            };
        }
        text += "\n[columns]\n";
        for (entry, ambiguity) in self
            .mapping_file_entries()
            .filter(|(entry, _)| !entry.name.is_empty())
        {
            let guess = entry.meaning.name();
            let (why, meaning) = match ambiguity {
                Some(ambiguity) => (
                    toml_comment(&format!("It {ambiguity}. The guess is {guess}")),
                    UNDECIDED,
                ),
                None if entry.is_secret => (
                    toml_comment(&format!("It may be a secret. If not, write {guess}")),
                    "ignore",
                ),
                None => (String::new(), guess.as_str()),
            };
            text += &format!(
                "\n{}{why}{}",
                entry.facts.to_comments(),
                toml_line(&entry.name, meaning)
            );
        }
        text
    }
}

fn toml_comment(text: &str) -> String {
    format!("# {}\n", text.replace(char::is_control, " "))
}

fn toml_line(key: &str, value: &str) -> String {
    toml::Table::from_iter([(key.to_owned(), value.into())]).to_string()
}
