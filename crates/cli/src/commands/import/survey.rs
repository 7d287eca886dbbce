//! Reads the whole file of another program before anything is written.
//!
//! The survey stops the import if a field of unknown meaning may bar a login or hold a credential.
//! It also finds identifiers that several users have, so that the order of the file does not decide
//! who gets one. A stream cannot be read twice: there, each line with such a field is rejected, and
//! the first user gets an identifier.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use clap::ValueEnum;
use holdfast_formats::json::{AccountJson, AttributeForm};
use holdfast_formats::providers::{Doubt, Rest};
use holdfast_formats::read::{Record, Records};

use super::parallel;
use crate::terminal::exit::Failure;

/// Maximum number of doubtful fields that the message names.
const DOUBTS_MAX: usize = 30;

/// What to do with a user whose identifier goes to another user of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Shared {
    /// Reject the line.
    #[default]
    Reject,
    /// Import the user without it, and keep it in the attribute `shared_identifiers`.
    Attribute,
}

/// What a file says about its records.
#[derive(Default)]
pub(super) struct Survey {
    /// Whether another program wrote the input.
    pub(super) is_foreign: bool,
    shared: Shared,
    /// Only hashes of identifiers and ids are kept, because the file may be very large.
    hasher: RandomState,
    holders: HashMap<u64, Holder>,
}

/// The record with the best right to an identifier.
#[derive(Clone, Copy)]
struct Holder {
    index: u64,
    line: u64,
    account: u64,
    /// Whether it has verified the identifier, and whether it needs it: a user who logs in at
    /// another provider does not.
    right: (bool, bool),
    /// Whether another account has the identifier, too.
    is_shared: bool,
}

/// An identifier of a record that goes to another one.
pub(super) struct Taken {
    pub(super) message: String,
    /// Whether the other record comes later. The cluster would then give the identifier to this
    /// one.
    pub(super) is_ahead: bool,
}

impl Survey {
    /// Reads all records.
    pub(super) fn of(records: Records, file: &Path, shared: Shared) -> Result<Survey, Failure> {
        let mut survey = Survey {
            is_foreign: true,
            shared,
            ..Survey::default()
        };
        let mut doubts = BTreeMap::new();
        for read in parallel::read(records, |record, room| (record, room)) {
            let (mut record, _room) = read?;
            for Doubt { field, message } in std::mem::take(&mut record.rest.doubts) {
                if doubts.len() <= DOUBTS_MAX {
                    doubts.entry(field).or_insert((record.line, message));
                }
            }
            survey.add(&record);
        }
        if !doubts.is_empty() {
            return Err(stopped(file, doubts.into_values().collect()));
        }
        survey.holders.retain(|_, holder| holder.is_shared);
        survey.holders.shrink_to_fit();
        Ok(survey)
    }

    /// Tells accounts apart. Each record without an id is an account of its own.
    fn account(&self, index: u64, account: &AccountJson) -> u64 {
        match account.account_id.as_str() {
            "" => self.hasher.hash_one(index),
            id => self.hasher.hash_one(id.to_lowercase()),
        }
    }

    fn add(&mut self, record: &Record) {
        let Ok(account) = &record.account else { return };
        let needs_it = account.identifiers.iter().all(|one| one.kind != "external");
        let claims = account.identifiers.iter().zip(&record.rest.claims);
        for (identifier, claim) in claims.filter(|(_, claim)| !claim.is_empty()) {
            let new = Holder {
                index: record.index,
                line: record.line,
                account: self.account(record.index, account),
                right: (identifier.verification.is_some(), needs_it),
                is_shared: false,
            };
            match self.holders.entry(self.hasher.hash_one(claim)) {
                Entry::Vacant(place) => drop(place.insert(new)),
                Entry::Occupied(place) => {
                    let holder = place.into_mut();
                    let is_shared = holder.is_shared || holder.account != new.account;
                    let best = if new.right > holder.right { new } else { *holder };
                    *holder = Holder { is_shared, ..best };
                }
            }
        }
    }

    /// Deals with the identifiers of a record that go to other records. Returns one that it still
    /// has.
    pub(super) fn settle(&self, index: u64, account: &mut AccountJson, rest: &mut Rest) -> Option<Taken> {
        if self.holders.is_empty() {
            return None;
        }
        let own = self.account(index, account);
        let holder =
            |(at, claim): (usize, &Vec<u8>)| Some((at, self.holders.get(&self.hasher.hash_one(claim))?));
        let held = rest.claims.iter().enumerate().filter_map(holder);
        let taken: Vec<(usize, &Holder)> = held.filter(|(_, holder)| holder.account != own).collect();
        let (at, holder) = *taken.iter().max_by_key(|(_, holder)| holder.index)?;
        if self.shared == Shared::Attribute {
            let removed = taken
                .iter()
                .rev()
                .map(|(at, _)| account.identifiers.remove(*at).value);
            let removed = AttributeForm::StringList(removed.collect());
            account
                .attributes
                .insert("shared_identifiers".to_owned(), removed);
            rest.note(
                "shared_identifiers",
                "another user has the identifier, so it became this attribute",
            );
            return None;
        }
        let identifier = &account.identifiers[at];
        let why = match holder.right {
            (true, _) if identifier.verification.is_none() => " and has verified it",
            _ if holder.index > index => " and has no other provider to log in with",
            _ => "",
        };
        let item = match holder.index == holder.line {
            true => String::new(),
            false => format!(" (item {})", holder.index),
        };
        Some(Taken {
            message: format!(
                "the user in line {}{item} has the same {} identifier{why}. To import this user without it, add \
                 --shared-identifiers attribute",
                holder.line, identifier.kind
            ),
            is_ahead: holder.index > index,
        })
    }
}

/// The failure for doubts, each with the first line that has it.
fn stopped(file: &Path, mut doubts: Vec<(u64, String)>) -> Failure {
    doubts.sort();
    let mut what = format!(
        "{} has fields whose meaning is not certain; nothing was imported",
        file.display()
    );
    for (line, message) in doubts.iter().take(DOUBTS_MAX) {
        what.push_str(&format!("\n  line {line}: {message}"));
    }
    if doubts.len() > DOUBTS_MAX {
        what.push_str("\n  … and more, which the next run names");
    }
    Failure::usage(what).hint("run the command again with one of these options for each field")
}
