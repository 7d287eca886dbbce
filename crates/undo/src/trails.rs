//! Collects all versions of the wanted rows, by account. If they exceed the memory, the accounts
//! with the last keys are dropped, and another pass begins with them. So no personal data is ever
//! written to a disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_storage::schema::account;
use holdfast_types::{Family, ItemPlace, RowKind, TAKEN_ITEMS};

use crate::Error;
use crate::archive::Archive;
use crate::search::head;
use crate::survey::{Survey, Wanted, new_event};

/// The memory of a version besides its bytes.
const OVERHEAD_BYTES: usize = 256;
/// The part of an account's key before its id.
const HEAD_BYTES: usize = 8;
/// Stands for all log indexes before the job.
pub(crate) const BEFORE: u64 = 0;

/// What a row is to its account, in the order in which an entry's rows are read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// An event, with its position in the entry.
    Event(usize),
    Account,
    Credentials,
    Inventory,
    Item(Box<ItemPlace>),
    /// An item was taken.
    Take,
    /// A login, or any other item.
    Use,
}

/// The versions of one account's rows: log index, row, and stored value.
pub(crate) type Trail = Vec<(u64, Part, Option<Bytes>)>;

#[derive(Default)]
pub(crate) struct Trails {
    versions: BTreeMap<(Vec<u8>, u64, Part), Option<Bytes>>,
    bytes: usize,
    bytes_max: usize,
    from: Vec<u8>,
    /// The key of the first account that was dropped.
    pub(crate) rest: Option<Vec<u8>>,
}

impl Trails {
    /// Reads the accounts from this key on. The first one is kept whatever its size.
    pub(crate) async fn read(
        archive: &mut Archive,
        survey: &Survey,
        from: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Self, Error> {
        let (realm, wanted) = (&survey.realm.value, &survey.wanted);
        let mut trails = Trails {
            from,
            bytes_max,
            ..Trails::default()
        };
        let replay = archive.replay(|index, rows, _| {
            let at = if wanted.first.is_some_and(|first| first <= index) {
                index
            } else {
                BEFORE
            };
            for (position, row) in rows.iter().enumerate() {
                if let Some((owner, part)) = trails.part(wanted, row.0, &row.1) {
                    trails.put((owner, at, part), row.2.as_deref());
                } else if at != BEFORE
                    && let Some(event) = new_event(realm.number, index, row)?
                {
                    let owner = account::key(realm, &event.value.account);
                    if trails.covers(wanted, &owner) {
                        trails.put((owner.to_vec(), at, Part::Event(position)), row.2.as_deref());
                    }
                }
            }
            Ok(())
        });
        replay.await?;
        let slot = |key: &Vec<u8>| head(Family::Account, key).1;
        let slots = wanted
            .slots
            .range(slot(&trails.from)..=trails.rest.as_ref().map_or([u8::MAX; 4], slot));
        let families = [
            Some(Family::Account),
            wanted.credentials.then_some(Family::Credential),
            (!wanted.collections.is_empty()).then_some(Family::Activity),
        ];
        let heads = families
            .into_iter()
            .flatten()
            .flat_map(|family| slots.clone().map(move |slot| (family, *slot)));
        let heads: Vec<_> = heads.collect();
        let search = archive.search(&heads, |family, (key, value)| {
            let name = trails
                .part(wanted, family, key)
                .map(|(owner, part)| (owner, BEFORE, part));
            if let Some(name) = name.filter(|name| !trails.versions.contains_key(name)) {
                trails.put(name, Some(value));
            }
        });
        search.await?;
        Ok(trails)
    }

    /// Takes the next account's key and trail.
    pub(crate) fn pop(&mut self) -> Option<(Vec<u8>, Trail)> {
        let (owner, mut trail) = (self.versions.first_key_value()?.0.0.clone(), Vec::new());
        while let Some(entry) = self.versions.first_entry().filter(|entry| entry.key().0 == owner) {
            let ((_, index, part), value) = entry.remove_entry();
            trail.push((index, part, value));
        }
        Some((owner, trail))
    }

    fn covers(&self, wanted: &Wanted, owner: &[u8]) -> bool {
        *owner >= *self.from && self.rest.as_deref().is_none_or(|rest| owner < rest) && wanted.has(owner)
    }

    /// The key of a row's account, and what the row is. `None`: it does not matter.
    fn part(&self, wanted: &Wanted, family: Family, key: &[u8]) -> Option<(Vec<u8>, Part)> {
        if !matches!(family, Family::Account | Family::Credential | Family::Activity) {
            return None;
        }
        let id = key.get(HEAD_BYTES..)?.split(|byte| *byte == b'/').next()?;
        let (owner, suffix) = key.split_at(HEAD_BYTES + id.len());
        if !self.covers(wanted, owner) {
            return None;
        }
        let item = suffix.strip_prefix(&RowKind::Item.suffix());
        let item = item.and_then(|name| str::from_utf8(name).ok()?.split_once('/'));
        let part = match (family, item) {
            (Family::Account, _) => Part::Account,
            (Family::Credential, _) => {
                (wanted.credentials && suffix.is_empty()).then_some(Part::Credentials)?
            }
            (_, Some((TAKEN_ITEMS, _))) => Part::Take,
            (_, Some((name, key))) if wanted.collections.contains(name) => {
                Part::Item(ItemPlace::new(name, key).into())
            }
            _ if RowKind::Inventory.has_key(key) => {
                (!wanted.collections.is_empty()).then_some(Part::Inventory)?
            }
            _ => wanted.uses.then_some(Part::Use)?,
        };
        Some((owner.to_vec(), part))
    }

    fn put(&mut self, name: (Vec<u8>, u64, Part), value: Option<&[u8]>) {
        let size = |value: &Option<Bytes>| OVERHEAD_BYTES + value.as_ref().map_or(0, Bytes::len);
        let value = match (&name.2, value) {
            (Part::Take | Part::Use, None) => return,
            (Part::Take | Part::Use, _) => None,
            _ => value.map(Bytes::copy_from_slice),
        };
        self.bytes += size(&value);
        self.bytes -= self.versions.insert(name, value).as_ref().map_or(0, size);
        while self.bytes > self.bytes_max {
            let mut owners = self.versions.keys().map(|name| &name.0);
            let first = owners.next();
            let Some(last) = owners.next_back().filter(|last| Some(*last) != first).cloned() else {
                break;
            };
            while let Some(entry) = self.versions.last_entry().filter(|entry| entry.key().0 == last) {
                self.bytes -= size(&entry.remove());
            }
            self.rest = Some(last);
        }
    }
}
