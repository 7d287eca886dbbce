//! The bootstrap rows, which the first leader normally writes: realms, keys and the feature level.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_keys::{DataKey, Keyring, ReceiptKey};
use holdfast_machine::{ExpectedRowState, FEATURE_LEVEL, Mutation};
use holdfast_storage::engine::{Batch, Direction, EngineError, Row, View};
use holdfast_storage::schema::{bootstrap, keys, migrations, realm, visit};
use holdfast_types::{Family, RealmId, RealmNumber, Stamp};
use serde::{Deserialize, Serialize};

use crate::{Error, LoadParams, Result};

/// The rows that exist before the first input line is loaded. All are in the column family `Meta`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct InitialState {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(crate) realm: RealmNumber,
    /// The base stamp (row version). The rows of a line get this stamp plus the line's index.
    pub(crate) stamp: Stamp,
}

impl InitialState {
    pub(crate) fn new(params: &LoadParams, stamp: Stamp) -> Result<Self> {
        let mut new = InitialState {
            rows: BTreeMap::new(),
            realm: bootstrap::DEFAULT,
            stamp,
        };
        let default = bootstrap::default_realm(NORMALIZER_VERSION, FEATURE_LEVEL);
        new.add(default.map_err(holdfast_formats::Error::internal)?);
        let mut loaded = params.realm.clone();
        loaded.config.search.complete();
        new.add(match loaded.id == RealmId::default_realm() {
            true => realm::mutation(&loaded, ExpectedRowState::Absent),
            false => realm::create(&new, &mut loaded)?,
        });
        new.realm = loaded.number;
        let (mut stored, mut visit) = (keys::read(&new)?, visit::read(&new)?);
        if let Some(root) = &params.root {
            let receipt_key = ReceiptKey::new(&params.cluster.cluster_id.to_string(), DataKey::random());
            let wrapped = params
                .runtime
                .block_on(root.wrap(&[receipt_key.seed().clone(), DataKey::random()]))?;
            stored.value = keys::Keys::first(&receipt_key, wrapped, stamp.millis());
            new.add(stored.mutation());
        }
        // Mark the background sweeps of accounts and of passkeys as done. Otherwise the first
        // leader would scan all rows for older formats.
        visit.value = visit::Visit::completed_without_accounts(stored.value.current());
        new.add(visit.mutation());
        new.add(migrations::passkeys::step(&new, &Keyring::default())?.unwrap_or_default());
        Ok(new)
    }

    fn add(&mut self, mutation: Mutation) {
        for write in mutation.writes {
            let (family, key) = write.row();
            assert_eq!(family, Family::Meta);
            self.rows.extend(
                write
                    .value(self.stamp)
                    .map(|value| (key.to_vec(), value.to_vec())),
            );
        }
    }

    /// Unwraps the data keys. Also returns the ID of the key that encrypts new rows.
    pub(crate) fn unwrap_data_keys(&self, params: &LoadParams) -> Result<(Keyring, Option<u8>)> {
        let stored = keys::read(self)?.value;
        let ring = match (&params.root, stored.current()) {
            (Some(root), Some(_)) => params
                .runtime
                .block_on(holdfast_restore::open_keys(root, &stored))?,
            (None, None) => Keyring::default(),
            _ => return Err(Error::Changed("[root_key] in the configuration".into())),
        };
        Ok((ring, stored.current()))
    }

    pub(crate) fn to_write_batch(&self) -> Batch {
        let mut batch = Batch::default();
        for (key, value) in self.rows.clone() {
            batch.put(Family::Meta, key, value);
        }
        batch
    }
}

impl View for InitialState {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = (family == Family::Meta).then(|| self.rows.get(key)).flatten();
        Ok(value.cloned().map(Bytes::from))
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let mut rows = Vec::from_iter(self.rows.clone());
        rows.retain(|(key, _)| {
            family == Family::Meta && RangeBounds::<[u8]>::contains(&(from, to), &key[..])
        });
        if direction == Direction::Backward {
            rows.reverse();
        }
        Box::new(
            rows.into_iter()
                .map(|(key, value)| Ok((key.into(), value.into()))),
        )
    }
}
