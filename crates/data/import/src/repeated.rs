//! Finds users who have several rows, as after a join with a table of bans or second factors.
//!
//! Only `--mode patch` merges the rows. Every other mode keeps one of them, and could lose the
//! restrictions or credentials of the others.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use holdfast_client::v1;
use prost::Message;

/// The first row of each user. Only hashes are kept, because the file may be very large.
#[derive(Default)]
pub(super) struct DuplicateUserDetector {
    hasher: RandomState,
    /// By hash of the account id: the row's line, and its number of restrictions and credentials.
    rows: HashMap<u64, (u64, usize)>,
    /// The hashes of the restrictions and credentials in `rows`, each combined with its account ID.
    restriction_credential_hashes: HashSet<u64>,
}

impl DuplicateUserDetector {
    /// Adds the item in `line`. Returns a message if a restriction or credential is lost because an
    /// earlier row has the same id. `replaces`: a later row replaces the account.
    pub(super) fn add(&mut self, line: u64, item: &v1::ImportItem, replaces: bool) -> Option<String> {
        let account = item.account.as_ref().filter(|_| !item.account_id.is_empty())?;
        // The case of a UUID does not matter.
        let id = match uuid::Uuid::try_parse(&item.account_id) {
            Ok(_) => self.hasher.hash_one(item.account_id.to_lowercase()),
            Err(_) => self.hasher.hash_one(&item.account_id),
        };
        let restrictions = account.restrictions.iter();
        let own: HashSet<u64> = if replaces {
            // A later row replaces the account. Replacing keeps the account's credentials and may
            // change a restriction's expiry, so only a missing restriction code is a loss.
            restrictions
                .map(|one| self.hasher.hash_one((id, &one.code)))
                .collect()
        } else {
            let of_secrets = item.secrets.iter().flat_map(|secrets| &secrets.credentials);
            let credentials = item
                .credentials
                .iter()
                .chain(of_secrets)
                .map(Message::encode_to_vec);
            let all = restrictions.map(Message::encode_to_vec).chain(credentials);
            all.map(|one| self.hasher.hash_one((id, one))).collect()
        };
        let (first, count) = match self.rows.entry(id) {
            Entry::Occupied(row) => *row.get(),
            Entry::Vacant(row) => {
                row.insert((line, own.len()));
                self.restriction_credential_hashes.extend(own);
                return None;
            }
        };
        let common = own
            .iter()
            .filter(|one| self.restriction_credential_hashes.contains(one))
            .count();
        let what = match replaces {
            true if common < count => "replacing it would lift a restriction",
            false if common < own.len() => "a restriction or credential of this row is not imported",
            _ => {
                if replaces {
                    self.rows.insert(id, (line, own.len()));
                    self.restriction_credential_hashes.extend(own);
                }
                return None;
            }
        };
        Some(format!(
            "line {first} has the same id, so {what}. Import the file again with --mode patch, which adds the rows up"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(id: &str, codes: &[&str], hashes: &[&str]) -> v1::ImportItem {
        let restriction = |code: &&str| v1::Restriction {
            code: (*code).to_owned(),
            ..v1::Restriction::default()
        };
        let credential = |hash: &&str| v1::Credential {
            value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash {
                hash: (*hash).to_owned(),
            })),
            ..v1::Credential::default()
        };
        v1::ImportItem {
            index: 0,
            secrets: None,
            source_row: 0,
            account_id: id.to_owned(),
            account: Some(v1::Account {
                restrictions: codes.iter().map(restriction).collect(),
                ..v1::Account::default()
            }),
            credentials: hashes.iter().map(credential).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_skipped_row_may_only_repeat_the_first() {
        let mut rows = DuplicateUserDetector::default();
        let mut add = |line, item| rows.add(line, &item, false);
        assert_eq!(add(2, item("ann", &["locked"], &["h"])), None);
        assert_eq!(add(3, item("ben", &["banned"], &[])), None);
        assert_eq!(add(4, item("ann", &[], &["h"])), None);
        assert!(
            add(5, item("ann", &["banned"], &["h"]))
                .unwrap()
                .starts_with("line 2 ")
        );
        assert!(
            add(6, item("ben", &["banned"], &["h"]))
                .unwrap()
                .starts_with("line 3 ")
        );
        assert_eq!(
            (add(7, item("", &[], &[])), add(8, item("", &["banned"], &[]))),
            (None, None)
        );
    }

    #[test]
    fn a_replacing_row_must_keep_all_restrictions() {
        let mut rows = DuplicateUserDetector::default();
        let mut add = |line, item| rows.add(line, &item, true);
        assert_eq!(add(2, item("ann", &[], &["h"])), None);
        assert_eq!(add(3, item("ann", &["banned"], &["new"])), None);
        assert!(add(4, item("ann", &[], &["h"])).unwrap().starts_with("line 3 "));
    }
}
