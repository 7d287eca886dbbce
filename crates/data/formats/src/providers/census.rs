//! Counts what follows from the meaning of each column, and drafts the mapping file.
//!
//! The file has names, counts and this program's own sentences. It never has a cell's value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::keys::{Keys, OTHERS};
use super::left_out::{RESTRICTED, Rest};
use super::mapping::{MAPPED_MAX, Mapping, UNDECIDED, is_inside};
use super::meaning::Meaning;
use super::suspect::{self, Doubt, Suspicion};
use super::{fields, names};
use crate::table::cell;

/// With fewer rows, it says nothing that most of them are restricted.
const ROWS_MIN: u64 = 10;

const HAS_HIDDEN_KEYS: &str =
    "has keys that are not shown, because they may be secrets. Look at them in the data";

const INTRODUCTION: &str = "\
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

/// What follows from a mapping for all rows so far.
pub struct Census {
    mapping: Arc<Mapping>,
    /// The columns, and then the fields inside them about which there is something to say.
    entries: Vec<Entry>,
    columns: usize,
    rows: u64,
    keys: Keys,
    /// What belongs to no single column.
    facts: Facts,
}

#[derive(Default)]
struct Facts(BTreeMap<String, u64>);

struct Entry {
    name: String,
    meaning: Meaning,
    facts: Facts,
    is_secret: bool,
    /// The column in whose values the name was found.
    found_in: Option<usize>,
    /// Why a person has to decide.
    doubt: Option<String>,
}

/// All that a census learns about a value.
pub(super) fn shape(value: &Value) -> &'static str {
    match fields::text(value).map(|text| cell::truth(&text)) {
        _ if fields::is_empty(value) => "empty",
        Some(Ok(true)) => "true or 1",
        Some(Ok(false)) => "false or 0",
        _ => "a value",
    }
}

impl Facts {
    fn add(&mut self, fact: &str) {
        match self.0.get_mut(fact) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(fact.to_owned(), 1)),
        }
    }

    fn comments(&self) -> String {
        self.0
            .iter()
            .map(|(fact, count)| comment(&format!("{count} x {fact}")))
            .collect()
    }
}

impl Entry {
    fn new(name: &str, meaning: Meaning) -> Self {
        // The mapping will also serve rows that do not exist yet, so the name alone counts.
        let suspicion = suspect::of_name(name).filter(|_| matches!(meaning, Meaning::Unknown(_)));
        let doubt = suspicion.filter(|suspicion| *suspicion != Suspicion::Secret);
        let has_others = name.ends_with(OTHERS) && matches!(meaning, Meaning::Unknown(_));
        Entry {
            found_in: None,
            name: name.to_owned(),
            meaning,
            facts: Facts::default(),
            is_secret: suspicion == Some(Suspicion::Secret),
            doubt: doubt
                .map(|suspicion| Doubt::of(name, suspicion).what)
                .or_else(|| has_others.then(|| HAS_HIDDEN_KEYS.to_owned())),
        }
    }
}

impl Census {
    pub(super) fn new(mapping: Arc<Mapping>, names: &[String], meanings: &[Meaning]) -> Self {
        let inner = mapping.inner(names).map(|(meaning, name)| (name, meaning));
        let all = names.iter().zip(meanings).chain(inner);
        let entries = all
            .map(|(name, meaning)| Entry::new(name, meaning.clone()))
            .collect();
        Census {
            entries,
            columns: names.len(),
            rows: 0,
            keys: Keys::default(),
            facts: Facts::default(),
            mapping,
        }
    }

    /// Counts a row, or the reason why it was rejected.
    pub fn add(&mut self, row: Result<&Rest, &str>) {
        self.rows += 1;
        let rest = match row {
            Ok(rest) => rest,
            Err(why) => {
                let column = why.split_once(": ").map_or("", |(column, _)| column);
                return self.facts_of(column).add("the row is rejected");
            }
        };
        for (entry, shape) in self.entries.iter_mut().zip(&rest.shapes) {
            entry.facts.add(shape);
        }
        for (field, suspicion) in &rest.findings {
            let Some(entry) = self.entry_for(field) else {
                continue;
            };
            match suspicion {
                Suspicion::Secret | Suspicion::Password if entry.name == *field => entry.is_secret = true,
                _ => drop(
                    entry
                        .doubt
                        .get_or_insert_with(|| Doubt::of(field, *suspicion).what),
                ),
            }
        }
        for doubt in &rest.doubts {
            if let Some(entry) = self.entry_for(&doubt.field) {
                entry.facts.add("the meaning is in doubt");
                entry.doubt = Some(doubt.what.clone());
            }
        }
        for remark in &rest.remarks {
            self.facts_of(&remark.field).add(&remark.why);
        }
        for lost in &rest.lost {
            self.facts_of(&lost.field).add("a credential is lost");
        }
        if !rest.shapes.is_empty() {
            rest.credentials
                .iter()
                .for_each(|one| self.facts.add(&one.kind()));
        }
    }

    /// The entry of a field, or else that of its column.
    fn position(&self, field: &str) -> Option<usize> {
        let own = self.entries.iter().position(|entry| entry.name == field);
        own.or_else(|| {
            self.entries[..self.columns]
                .iter()
                .position(|entry| is_inside(field, &entry.name))
        })
    }

    fn facts_of(&mut self, field: &str) -> &mut Facts {
        match self.position(field) {
            Some(at) => &mut self.entries[at].facts,
            None => &mut self.facts,
        }
    }

    /// A field inside a column gets an entry of its own, unless its name may be a person's value.
    fn entry_for(&mut self, field: &str) -> Option<&mut Entry> {
        let known = self.entries[self.position(field)?].name.len();
        let ends = field
            .match_indices('.')
            .map(|(end, _)| end)
            .filter(|end| *end >= known);
        let field = ends
            .map(|end| &field[..end])
            .find(|outer| suspect::has_secret_keys(outer))
            .unwrap_or(field);
        let mut at = self.position(field)?;
        let inner = field[self.entries[at].name.len()..].strip_prefix('.');
        if inner.is_some_and(|inner| inner.split('.').all(names::is_key)) && self.entries.len() < MAPPED_MAX {
            self.entries.push(Entry {
                found_in: Some(at),
                ..Entry::new(field, Meaning::Unknown(names::attribute(field)))
            });
            at = self.entries.len() - 1;
        }
        if let Some(column) = self.entries[at].found_in {
            self.keys.add(field, self.entries[column].name.len(), self.rows);
        }
        self.entries.get_mut(at)
    }

    /// Many programs have a column such as `approved`, and use it only if that is switched on.
    fn restricts_most(&self, entry: &Entry) -> Option<Doubt> {
        let count = *entry.facts.0.get(RESTRICTED)?;
        let is_guess = matches!(entry.meaning, Meaning::Bar(_)) && self.mapping.given(&entry.name).is_none();
        (is_guess && self.rows >= ROWS_MIN && count > self.rows / 2).then(|| {
            let what = format!("would restrict {count} of {} users", self.rows);
            Doubt::of_guess(&entry.name, &what, &entry.meaning.name(), "if that is right")
        })
    }

    /// The doubts that only all rows together raise.
    pub fn doubts(&self) -> impl Iterator<Item = Doubt> {
        self.entries.iter().filter_map(|entry| self.restricts_most(entry))
    }

    /// The entries of the file, each with its doubt. A column stands for its hidden fields.
    fn shown(&self) -> impl Iterator<Item = (&Entry, Option<String>)> {
        let hidden_in = |entry: &Entry| {
            entry.found_in.filter(|at| {
                self.keys
                    .hiding(&entry.name, self.entries[*at].name.len())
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
                    .extend(entry.doubt.as_deref()),
                None => shown.push((at, entry)),
            }
        }
        shown.into_iter().map(move |(at, entry)| {
            let doubt = entry
                .doubt
                .clone()
                .or_else(|| Some(self.restricts_most(entry)?.what));
            let Some(inner) = hidden.get(&at) else {
                return (entry, doubt);
            };
            let all: BTreeSet<&str> = inner
                .iter()
                .copied()
                .chain(doubt.as_deref())
                .chain([HAS_HIDDEN_KEYS])
                .collect();
            (entry, Some(Vec::from_iter(all).join(". It ")))
        })
    }

    /// The columns for which the file has no meaning.
    pub fn undecided(&self) -> Vec<&str> {
        let entries = self.shown().filter(|(_, doubt)| doubt.is_some());
        entries.map(|(entry, _)| entry.name.as_str()).collect()
    }

    /// The mapping file.
    pub fn text(&self) -> String {
        let mut text = format!("{INTRODUCTION}# Rows: {}\n{}", self.rows, self.facts.comments());
        if let Some(list) = &self.mapping.users_in {
            text += &line("users_in", list);
        }
        if self.mapping.omits_plus {
            text += "phones_lack_plus = true\n";
        }
        text += "\n# How the password hashes were made, if they do not say so.\n[hash]\n";
        for (setting, value) in self.mapping.hash.settings() {
            text += &match setting {
                "key" | "salt" | "parameters" => {
                    comment(&format!("{setting} may be a secret: give it with --hash again"))
                }
                _ => line(setting, value),
            };
        }
        text += "\n[columns]\n";
        for (entry, doubt) in self.shown().filter(|(entry, _)| !entry.name.is_empty()) {
            let guess = entry.meaning.name();
            let (why, meaning) = match doubt {
                Some(doubt) => (comment(&format!("It {doubt}. The guess is {guess}")), UNDECIDED),
                None if entry.is_secret => (
                    comment(&format!("It may be a secret. If not, write {guess}")),
                    "ignore",
                ),
                None => (String::new(), guess.as_str()),
            };
            text += &format!("\n{}{why}{}", entry.facts.comments(), line(&entry.name, meaning));
        }
        text
    }
}

fn comment(text: &str) -> String {
    format!("# {}\n", text.replace(char::is_control, " "))
}

fn line(key: &str, value: &str) -> String {
    toml::Table::from_iter([(key.to_owned(), value.into())]).to_string()
}
