//! Reads the whole file of another program before anything is written.
//!
//! The survey stops the import if a field of unknown meaning may stop a login or hold a credential.
//! It also finds identifiers that several users have, so that the order of the file does not decide
//! who gets one. A stream cannot be read twice: there, each line with such a field is rejected, and
//! the first user gets an identifier.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use clap::ValueEnum;
use holdfast_formats::Error;
use holdfast_formats::files;
use holdfast_formats::json::{AccountJson, AttributeForm};
use holdfast_formats::providers::{AmbiguousField, ExtraRecordData, Mapping, MappingStats};
use holdfast_formats::read::{Record, Records};

use crate::{InputOptions, parallel};

/// Maximum number of ambiguous fields that the error names.
const LISTED_FIELDS_MAX: usize = 30;

/// What to do with a user whose identifier goes to another user of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum SharedIdentifiers {
    /// Reject the line.
    #[default]
    Reject,
    /// Import the user without it, and keep it in the attribute `shared_identifiers`.
    Attribute,
}

/// The results of scanning a whole file before its import.
#[derive(Default)]
pub(super) struct SurveyResults {
    /// Whether another program wrote the input.
    pub(super) is_foreign: bool,
    shared: SharedIdentifiers,
    /// Only hashes of identifiers and ids are kept, because the file may be very large.
    hasher: RandomState,
    /// The winning record for each identifier that several accounts have, by the identifier's hash.
    holders: HashMap<u64, IdentifierHolder>,
}

/// Of several records with the same identifier, the one that keeps it.
#[derive(Clone, Copy)]
struct IdentifierHolder {
    index: u64,
    line: u64,
    account: u64,
    is_verified: bool,
}

/// A record's claim to an identifier: the identifier's hash, the claim's rank, the record's index
/// and line, and the account's hash. Sorting groups the claims by identifier, with the winner
/// first.
pub type Claim = [u64; 5];

/// Sorts the identifier [`Claim`]s of all records in a file, to find duplicates.
pub trait ClaimSorter {
    /// Adds a claim.
    fn add(&mut self, claim: Claim) -> Result<(), Error>;

    /// Visits all claims in ascending order.
    fn visit(self, each: impl FnMut(Claim)) -> Result<(), Error>;
}

impl ClaimSorter for Vec<Claim> {
    fn add(&mut self, claim: Claim) -> Result<(), Error> {
        self.push(claim);
        Ok(())
    }

    fn visit(mut self, each: impl FnMut(Claim)) -> Result<(), Error> {
        self.sort_unstable();
        self.into_iter().for_each(each);
        Ok(())
    }
}

/// The bits of a claim's rank. The record with the lowest rank gets a shared identifier. A user who
/// logs in at an external provider ranks worse, because that user does not need the identifier.
const RANK_BIT_UNVERIFIED: u64 = 2;
const RANK_BIT_HAS_EXTERNAL_LOGIN: u64 = 1;

/// A conflict over an identifier: another record in the file has it too, and has priority.
pub(super) struct IdentifierConflict {
    pub(super) message: String,
    /// Whether the record with priority comes later in the file. If this record were sent, the
    /// cluster would wrongly give it the identifier.
    pub(super) winner_comes_later: bool,
}

impl SurveyResults {
    /// Reads all records, and writes the mapping file if that is asked for.
    pub(super) fn scan(
        records: Records,
        mapping: &Mapping,
        reading: &InputOptions,
        mut claims: impl ClaimSorter,
        say: &dyn Fn(&str),
        advance: &dyn Fn(u64),
    ) -> Result<SurveyResults, Error> {
        let shared = reading.foreign.shared_identifiers;
        let mut survey = SurveyResults {
            is_foreign: true,
            shared,
            ..SurveyResults::default()
        };
        let (mut ambiguous_fields, mut mapping_stats, mut is_empty) =
            (BTreeMap::new(), records.mapping_stats(), true);
        let mut bytes_read = 0;
        for read in parallel::convert_records(records, |record, room| (record, room)) {
            let (mut record, _memory_permit) = read?;
            is_empty = false;
            if record.end > bytes_read {
                advance(record.end - std::mem::replace(&mut bytes_read, record.end));
            }
            if let Some(mapping_stats) = &mut mapping_stats {
                mapping_stats.add(
                    record
                        .account
                        .as_ref()
                        .map(|_| &record.rest)
                        .map_err(String::as_str),
                );
            }
            for ambiguity in std::mem::take(&mut record.rest.ambiguous_fields) {
                if ambiguous_fields.len() <= LISTED_FIELDS_MAX {
                    ambiguous_fields
                        .entry(ambiguity.field.clone())
                        .or_insert((Some(record.line), ambiguity));
                }
            }
            // A mirror import must not reject a line for a shared identifier, because the account
            // would keep its outdated credentials and restrictions. So it looks for duplicates only
            // to move shared identifiers into an attribute.
            if !reading.mode.mirrors() || shared == SharedIdentifiers::Attribute {
                survey.add_claims(&record, &mut claims)?;
            }
        }
        if !is_empty {
            require_mapped_fields_seen(mapping)?;
        }
        if let Some(draft) = &reading.write_mapping {
            write_mapping(mapping_stats.as_ref(), draft, say)?;
        }
        let of_all = mapping_stats
            .iter()
            .flat_map(MappingStats::ambiguous_fields)
            .map(|ambiguity| (None, ambiguity));
        let ambiguous_fields: Vec<_> = ambiguous_fields.into_values().chain(of_all).collect();
        if !ambiguous_fields.is_empty() {
            return Err(ambiguity_error(&reading.file, ambiguous_fields).hint(match mapping_stats {
                _ if mapping.is_confirmed() => "complete the mapping file",
                Some(_) => {
                    "settle each field with such an option, or all in a file: `holdfast import --dry-run --write-mapping FILE`"
                }
                None => "run the command again with such an option for each field",
            }));
        }
        survey.find_shared_identifiers(claims)?;
        Ok(survey)
    }

    /// A hash that identifies the record's account. Each record without an id is its own account.
    fn account_hash(&self, index: u64, account: &AccountJson) -> u64 {
        match account.account_id.as_str() {
            "" => self.hasher.hash_one(index),
            id => self.hasher.hash_one(id.to_lowercase()),
        }
    }

    fn add_claims(&self, record: &Record, all: &mut impl ClaimSorter) -> Result<(), Error> {
        let Ok(account) = &record.account else {
            return Ok(());
        };
        let has_provider = account.identifiers.iter().any(|one| one.kind == "external");
        let own = self.account_hash(record.index, account);
        let claims = account.identifiers.iter().zip(&record.rest.claims);
        for (identifier, claim) in claims.filter(|(_, claim)| !claim.is_empty()) {
            let rank = RANK_BIT_UNVERIFIED * u64::from(identifier.verification.is_none())
                + RANK_BIT_HAS_EXTERNAL_LOGIN * u64::from(has_provider);
            all.add([self.hasher.hash_one(claim), rank, record.index, record.line, own])?;
        }
        Ok(())
    }

    fn find_shared_identifiers(&mut self, all: impl ClaimSorter) -> Result<(), Error> {
        let mut best: Option<(u64, IdentifierHolder)> = None;
        all.visit(|[identifier, rank, index, line, account]| match best {
            Some((held, holder)) if held == identifier => {
                if holder.account != account {
                    self.holders.insert(identifier, holder);
                }
            }
            _ => {
                let is_verified = rank & RANK_BIT_UNVERIFIED == 0;
                let holder = IdentifierHolder {
                    index,
                    line,
                    account,
                    is_verified,
                };
                best = Some((identifier, holder));
            }
        })
    }

    /// Handles a record's identifiers for which another record has priority: moves them into an
    /// attribute, or returns the conflict.
    pub(super) fn resolve_shared_identifiers(
        &self,
        index: u64,
        account: &mut AccountJson,
        rest: &mut ExtraRecordData,
    ) -> Option<IdentifierConflict> {
        if self.holders.is_empty() {
            return None;
        }
        let own = self.account_hash(index, account);
        let holder =
            |(at, claim): (usize, &Vec<u8>)| Some((at, self.holders.get(&self.hasher.hash_one(claim))?));
        let held = rest.claims.iter().enumerate().filter_map(holder);
        let taken: Vec<(usize, &IdentifierHolder)> =
            held.filter(|(_, holder)| holder.account != own).collect();
        let (at, holder) = *taken.iter().max_by_key(|(_, holder)| holder.index)?;
        if self.shared == SharedIdentifiers::Attribute {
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
        let why = match holder.is_verified {
            true if identifier.verification.is_none() => " and has verified it",
            _ if holder.index > index => " and has no other provider to log in with",
            _ => "",
        };
        let item = match holder.index == holder.line {
            true => String::new(),
            false => format!(" (item {})", holder.index),
        };
        Some(IdentifierConflict {
            message: format!(
                "the user in line {}{item} has the same {} identifier{why}. To import this user without it, add \
                 --shared-identifiers attribute",
                holder.line, identifier.kind
            ),
            winner_comes_later: holder.index > index,
        })
    }
}

/// Fails if the mapping names a field that no record has. If the mistyped field marks banned users,
/// they could otherwise log in.
pub fn require_mapped_fields_seen(mapping: &Mapping) -> Result<(), Error> {
    let unmet = mapping.unseen_mapped_fields();
    if unmet.is_empty() {
        return Ok(());
    }
    Err(
        Error::invalid(format!("no user has the field {}", unmet.join(", ")))
            .hint("nothing was imported; correct its spelling, or remove it from --map or the mapping file"),
    )
}

/// Writes a draft of the mapping file. Fails if the meaning of a column could not be guessed, so
/// that the user must fill it in.
fn write_mapping(mapping_stats: Option<&MappingStats>, path: &Path, say: &dyn Fn(&str)) -> Result<(), Error> {
    let mapping_stats =
        mapping_stats.ok_or_else(|| Error::invalid("the input is empty, so there is no mapping to write"))?;
    files::create(path, mapping_stats.draft_mapping_text().as_bytes())
        .map_err(|error| Error::io(path.display(), &error))?;
    let (name, undecided) = (path.display(), mapping_stats.undecided_columns());
    say(&format!(
        "wrote {name}; check each line, and then use --mapping {name}"
    ));
    match undecided.is_empty() {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "{name} needs your decision about {}",
            undecided.join(", ")
        ))),
    }
}

/// The error that lists the ambiguous fields, each with the first line that has it.
fn ambiguity_error(file: &Path, mut ambiguous_fields: Vec<(Option<u64>, AmbiguousField)>) -> Error {
    ambiguous_fields.sort_by_key(|(line, _)| *line);
    let mut what = format!(
        "{} has fields whose meaning is not certain; nothing was imported",
        file.display()
    );
    // Ambiguities of one kind have the same options, so only the first message lists them.
    let mut explained = HashSet::new();
    for (line, ambiguity) in ambiguous_fields.iter().take(LISTED_FIELDS_MAX) {
        let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        what.push_str(&match explained.insert(&ambiguity.what) {
            true => format!("\n  {place}{}", ambiguity.message),
            false => format!("\n  {place}`{}` {}", ambiguity.field, ambiguity.what),
        });
    }
    if ambiguous_fields.len() > LISTED_FIELDS_MAX {
        what.push_str("\n  … and more, which the next run names");
    }
    Error::invalid(what)
}
