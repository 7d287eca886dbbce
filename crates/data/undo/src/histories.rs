//! Collects all versions of the wanted rows, by account. If they exceed the memory limit, the
//! accounts with the highest keys are dropped and read in a later scan. So personal data is never
//! spilled to disk. Accounts that must be reverted together are kept or dropped together.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_backup::row_key_prefix;
use holdfast_machine::envelope;
use holdfast_storage::schema::account;
use holdfast_types::{Family, ItemPlace, RowKind, Stamp, TAKEN_ITEMS_COLLECTION};

use crate::Error;
use crate::archive::Archive;
use crate::survey::{BackupRowsToRead, JobScan, decode_new_event};

/// The memory overhead of one row version.
const ROW_VERSION_OVERHEAD_BYTES: usize = 256;
/// The length of an account key's prefix, before the account ID.
const ACCOUNT_KEY_PREFIX_BYTES: usize = 8;
/// The prefix of the in-memory keys of accounts that are reverted together. The group's number and
/// the account's key follow it. No account key starts with these bytes, so groups sort last.
const ACCOUNT_GROUP_KEY_PREFIX: [u8; 4] = [u8::MAX; 4];
const ACCOUNT_GROUP_KEY_BYTES: usize = ACCOUNT_GROUP_KEY_PREFIX.len() + size_of::<u64>();
/// The pseudo log index of the row versions from before the job.
pub(crate) const PRE_JOB_LOG_INDEX: u64 = 0;

/// The kinds of an account's rows, in the order in which the rows of one entry are read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AccountRowKind {
    /// An event, with its position in the entry.
    Event(usize),
    Account,
    Credentials,
    Inventory,
    Item(Box<ItemPlace>),
    /// The request with this log timestamp consumed (read and deleted) an item. `None`: the
    /// timestamp cannot be decoded.
    Take(Option<Stamp>),
    /// A login, or a write to a collection that the job did not change. Either shows that the
    /// account is in use.
    Use,
}

/// The versions of one account's rows: log index, row, and stored value.
pub(crate) type RowHistory = Vec<(u64, AccountRowKind, Option<Bytes>)>;

#[derive(Default)]
pub(crate) struct RowHistories {
    versions: BTreeMap<(Vec<u8>, u64, AccountRowKind), Option<Bytes>>,
    bytes: usize,
    bytes_max: usize,
    from: Vec<u8>,
    /// The first [`eviction_key`] that exceeded the memory limit, where the next scan begins.
    pub(crate) next_scan_start: Option<Vec<u8>>,
}

impl RowHistories {
    /// Reads the row versions of accounts, starting at the key `from`, until `bytes_max` is
    /// reached. The first account, or the first set of accounts that are reverted together, is kept
    /// whatever its size.
    pub(crate) async fn read(
        archive: &mut Archive,
        survey: &JobScan,
        from: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Self, Error> {
        let (realm, wanted) = (&survey.realm.value, &survey.wanted);
        let mut histories = RowHistories {
            from,
            bytes_max,
            ..RowHistories::default()
        };
        let replay = archive.replay(|index, rows, _| {
            let at = if wanted.first.is_some_and(|first| first <= index) {
                index
            } else {
                PRE_JOB_LOG_INDEX
            };
            for (position, row) in rows.iter().enumerate() {
                if let Some((owner, part)) = histories.classify_row(wanted, row.0, &row.1) {
                    histories.add_version((owner, at, part), row.2.as_deref());
                } else if at != PRE_JOB_LOG_INDEX
                    && let Some(event) = decode_new_event(realm.number, index, row)?
                    && let Some(owner) =
                        histories.history_key(wanted, &account::key(realm, &event.value.account))
                {
                    histories.add_version((owner, at, AccountRowKind::Event(position)), row.2.as_deref());
                }
            }
            Ok(())
        });
        replay.await?;
        let slot = |key: &Vec<u8>| row_key_prefix(Family::Account, key).1;
        let last = histories
            .next_scan_start
            .as_ref()
            .map_or(ACCOUNT_GROUP_KEY_PREFIX, slot);
        let mut slots: BTreeSet<_> = wanted.slots.range(slot(&histories.from)..=last).collect();
        slots.extend(
            wanted
                .grouped_slots
                .iter()
                .filter(|_| last == ACCOUNT_GROUP_KEY_PREFIX),
        );
        let families = [
            Some(Family::Account),
            wanted.credentials.then_some(Family::Credential),
            (!wanted.collections.is_empty()).then_some(Family::Activity),
        ];
        let heads = families
            .into_iter()
            .flatten()
            .flat_map(|family| slots.iter().map(move |slot| (family, **slot)));
        let heads: Vec<_> = heads.collect();
        let search = archive.scan_backup(&heads, |family, (key, value)| {
            let name = histories
                .classify_row(wanted, family, key)
                .map(|(owner, part)| (owner, PRE_JOB_LOG_INDEX, part));
            if let Some(name) = name.filter(|name| !histories.versions.contains_key(name)) {
                histories.add_version(name, Some(value));
            }
        });
        search.await?;
        Ok(histories)
    }

    /// Removes the next account's key and row history.
    pub(crate) fn pop(&mut self) -> Option<(Vec<u8>, RowHistory)> {
        let (owner, mut history) = (self.versions.first_key_value()?.0.0.clone(), Vec::new());
        while let Some(entry) = self.versions.first_entry().filter(|entry| entry.key().0 == owner) {
            let ((_, index, part), value) = entry.remove_entry();
            history.push((index, part, value));
        }
        let start = if owner.starts_with(&ACCOUNT_GROUP_KEY_PREFIX) {
            ACCOUNT_GROUP_KEY_BYTES
        } else {
            0
        };
        Some((owner[start..].to_vec(), history))
    }

    /// Removes the next account and all accounts that are reverted with it. Empty if none is left.
    pub(crate) fn pop_accounts_reverted_together(&mut self) -> Vec<(Vec<u8>, RowHistory)> {
        let next = |histories: &Self| Some(eviction_key(&histories.versions.first_key_value()?.0.0).to_vec());
        let (first, mut all) = (next(self), Vec::new());
        while first.is_some() && next(self) == first {
            all.extend(self.pop());
        }
        all
    }

    /// The in-memory key for the rows of the account with the key `owner`. `None`: this scan does
    /// not cover the account.
    fn history_key(&self, wanted: &BackupRowsToRead, owner: &[u8]) -> Option<Vec<u8>> {
        if !wanted.has_account(owner) {
            return None;
        }
        let name = match wanted.account_group_number(owner) {
            Some(group) => [&ACCOUNT_GROUP_KEY_PREFIX[..], &group.to_be_bytes(), owner].concat(),
            None => owner.to_vec(),
        };
        let is_covered = *eviction_key(&name) >= *self.from
            && self
                .next_scan_start
                .as_deref()
                .is_none_or(|next_scan_start| eviction_key(&name) < next_scan_start);
        is_covered.then_some(name)
    }

    /// The in-memory key of the account that a row belongs to, and the kind of the row. `None`: the
    /// row is not needed.
    fn classify_row(
        &self,
        wanted: &BackupRowsToRead,
        family: Family,
        key: &[u8],
    ) -> Option<(Vec<u8>, AccountRowKind)> {
        if !matches!(family, Family::Account | Family::Credential | Family::Activity) {
            return None;
        }
        let (owner, suffix) = split_account_key(key)?;
        let name = self.history_key(wanted, owner)?;
        let is_realm = owner[ACCOUNT_KEY_PREFIX_BYTES..] == *b"-";
        let part = match (family, parse_item_suffix(suffix)) {
            (Family::Account, _) => AccountRowKind::Account,
            (Family::Credential, _) => {
                (wanted.credentials && suffix.is_empty()).then_some(AccountRowKind::Credentials)?
            }
            (_, Some(place)) if place.collection == TAKEN_ITEMS_COLLECTION => AccountRowKind::Take(None),
            (_, Some(place))
                if is_realm
                    && !wanted.realm_items.contains(&place)
                    && !wanted
                        .realm_items
                        .contains(&ItemPlace::new(&place.collection, "")) =>
            {
                return None;
            }
            (_, Some(place)) if wanted.collections.contains(&place.collection) => {
                AccountRowKind::Item(place.into())
            }
            _ if RowKind::Inventory.has_key(key) => {
                (!wanted.collections.is_empty()).then_some(AccountRowKind::Inventory)?
            }
            _ => (wanted.needs_logins && !is_realm).then_some(AccountRowKind::Use)?,
        };
        Some((name, part))
    }

    fn add_version(&mut self, mut name: (Vec<u8>, u64, AccountRowKind), value: Option<&[u8]>) {
        let size = |value: &Option<Bytes>| ROW_VERSION_OVERHEAD_BYTES + value.as_ref().map_or(0, Bytes::len);
        let value = match (&mut name.2, value) {
            (AccountRowKind::Take(_) | AccountRowKind::Use, None) => return,
            (AccountRowKind::Take(_), _) if name.1 == PRE_JOB_LOG_INDEX => return,
            (AccountRowKind::Take(stamp), Some(value)) => {
                *stamp = envelope::decode(&Bytes::copy_from_slice(value))
                    .ok()
                    .map(|row| row.stamp);
                None
            }
            (AccountRowKind::Use, _) => None,
            _ => value.map(Bytes::copy_from_slice),
        };
        self.bytes += size(&value);
        self.bytes -= self.versions.insert(name, value).as_ref().map_or(0, size);
        while self.bytes > self.bytes_max {
            let mut owners = self.versions.keys().map(|name| eviction_key(&name.0));
            let first = owners.next();
            let Some(last) = owners
                .next_back()
                .filter(|last| Some(*last) != first)
                .map(<[u8]>::to_vec)
            else {
                break;
            };
            while let Some(entry) = self
                .versions
                .last_entry()
                .filter(|entry| eviction_key(&entry.key().0) == last)
            {
                self.bytes -= size(&entry.remove());
            }
            self.next_scan_start = Some(last);
        }
    }
}

/// The prefix of the in-memory key `name` that is shared by all rows that are evicted together. It
/// identifies a set of accounts that are reverted together, or else a single account.
fn eviction_key(name: &[u8]) -> &[u8] {
    if name.starts_with(&ACCOUNT_GROUP_KEY_PREFIX) {
        &name[..ACCOUNT_GROUP_KEY_BYTES]
    } else {
        name
    }
}

/// The key of a row's account, and the rest of the row's key.
pub(crate) fn split_account_key(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let id = key
        .get(ACCOUNT_KEY_PREFIX_BYTES..)?
        .split(|byte| *byte == b'/')
        .next()?;
    Some(key.split_at(ACCOUNT_KEY_PREFIX_BYTES + id.len()))
}

/// Parses an item's collection and key from the suffix that [`split_account_key`] returns.
pub(crate) fn parse_item_suffix(suffix: &[u8]) -> Option<ItemPlace> {
    let name = suffix.strip_prefix(&RowKind::Item.suffix())?;
    let (collection, key) = str::from_utf8(name).ok()?.split_once('/')?;
    Some(ItemPlace::new(collection, key))
}
