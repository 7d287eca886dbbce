//! The *visit*, a periodic scan of all rows that belong to accounts. Its progress has the key shard
//! 0 (4 bytes), `v`, in the meta family. A visit
//!
//! - re-seals secrets that are not sealed with the newest data key,
//! - deletes the keyed hashes that are no longer needed: claims whose quarantine is over, and the
//!   digests of creations in tombstones,
//! - and once adds older erasures to the ledger (see [`migrations`](super::migrations)).
//!
//! A visit runs every week, and whenever there is a new data key. An older key is dropped only
//! after a complete visit has found no row sealed with it.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::limits::CLOCK_SKEW_MS_MAX;
use holdfast_accounts::{ClaimState, Versioned};
use holdfast_keys::Keyring;
use holdfast_machine::{ExpectedRowState, Mutation, envelope};
use holdfast_markers::planted;
use holdfast_markers::sizes::{VISIT_ROWS_MAX, VISIT_WRITES_MAX};
use holdfast_types::{Erasure, Family, Millis, Realm, RealmNumber, RowKind, Slot};

use super::cursor::Cursor;
use super::keys::{self, RECEIPT_KEY_ID};
use super::{Damaged, Record, account, claim, encode_message, ledger, realm, row, slotted};
use crate::engine::{EngineError, Row, View};
use crate::proto;
pub use crate::proto::Visit;

const SCANNED_FAMILIES: [Family; 4] = [
    Family::Credential,
    Family::Activity,
    Family::Account,
    Family::Claim,
];
/// The time from the end of one scan of all rows to the start of the next.
const SCAN_INTERVAL_MS: u64 = 7 * 86_400_000;
/// A step of the scan ends early once it has read this many bytes.
const STEP_BYTES_MAX: usize = 1024 * 1024;

/// Reads the stored progress of the weekly scan of all account rows.
pub fn read(view: &dyn View) -> Result<Record<Visit>, EngineError> {
    Record::read_singleton(view, RowKind::Visit)
}

impl Visit {
    /// The state of a completed scan, for a cluster that has no account yet.
    pub fn completed_without_accounts(key_id: Option<u8>) -> Self {
        Visit {
            key_id: key_id.map_or(0, u32::from),
            family: SCANNED_FAMILIES.len() as u32,
            ledger_complete: true,
            has_requests: true,
            ..Visit::default()
        }
    }

    /// The fraction of the secret rows that the scan has processed, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        // Secrets are in the first half of `SCANNED_FAMILIES`, so they are done when the scan is
        // half done.
        (self.fraction_of_all_rows() * 2.0).min(1.0)
    }

    /// The fraction of all rows that the scan has processed, from 0 to 1.
    pub fn fraction_of_all_rows(&self) -> f64 {
        (f64::from(self.family) + f64::from(self.slot) / 65_536.0) / SCANNED_FAMILIES.len() as f64
    }
}

/// The mutation for the scan's next step, and the key of the last row that the step reads. `after`
/// is the previous step's last key, if that step is known to have been applied. Returns `None` if
/// there is nothing to do.
pub fn step(
    view: &dyn View,
    ring: &Keyring,
    log_clock: Millis,
    after: Option<Bytes>,
) -> Result<Option<(Mutation, Option<Bytes>)>, EngineError> {
    let (mut visit, mut keys) = (read(view)?, keys::read(view)?);
    if keys.value.giving_up {
        return Ok(None);
    }
    let key_id = keys.value.current().map_or(0, u32::from);
    let family = SCANNED_FAMILIES.get(visit.value.family as usize).copied();
    let is_resealing = key_id != 0 && !keys.value.resealed;
    let corrections = super::clock::corrections(view)?;
    let has_rested = visit
        .stamp
        .is_some_and(|stamp| corrections.time_of(stamp).plus(SCAN_INTERVAL_MS) <= log_clock);
    let is_unproven = is_resealing && visit.value.resealed_some;
    let is_same_key = visit.value.key_id == key_id || planted!("data-key-dropped-early");
    let adds_requests = !visit.value.has_requests;
    if !is_same_key || (family.is_none() && (has_rested || is_unproven || adds_requests)) {
        visit.value = Visit {
            key_id,
            ledger_complete: visit.value.ledger_complete,
            has_requests: visit.value.has_requests,
            adds_requests,
            is_check: is_same_key && is_unproven,
            ..Visit::default()
        };
        return Ok(Some((visit.mutation(), None)));
    }
    let Some(family) = family else {
        if !is_resealing {
            return Ok(None);
        }
        let is_needed = |key: &keys::WrappedKey| key.key_id() == RECEIPT_KEY_ID || key.id == key_id;
        keys.value.keys.retain(is_needed);
        keys.value.resealed = true;
        let mut end = keys.mutation();
        end.extend(ledger::append(view, [(None, &Erasure::Replaced)])?);
        return Ok(Some((end, None)));
    };
    let realms = realm::all(view).map(|realm| realm.map(|realm| (realm.value.number, realm.value)));
    let mut step = VisitStep {
        view,
        ring,
        log_clock,
        realms: realms.collect::<Result<_, _>>()?,
        visit: &mut visit.value,
        mutation: Mutation::default(),
        erasures: Vec::new(),
    };
    let last = step.visit_rows(family, after)?;
    let erasures = step
        .erasures
        .iter()
        .map(|(realm, erasure)| (step.realms.get(realm), erasure));
    let entries = ledger::append(view, erasures)?;
    let mut mutation = step.mutation;
    mutation.extend(entries);
    mutation.extend(visit.mutation());
    Ok(Some((mutation, last)))
}

pub(super) struct VisitStep<'s> {
    pub(super) view: &'s dyn View,
    ring: &'s Keyring,
    log_clock: Millis,
    pub(super) realms: BTreeMap<RealmNumber, Realm>,
    pub(super) visit: &'s mut Visit,
    pub(super) mutation: Mutation,
    pub(super) erasures: Vec<(RealmNumber, Erasure)>,
}

impl VisitStep<'_> {
    /// Scans the next rows of a family. Returns the last key read, or `None` at the family's end.
    fn visit_rows(&mut self, family: Family, after: Option<Bytes>) -> Result<Option<Bytes>, EngineError> {
        let first = || Bound::Included(slotted::key(Slot(self.visit.slot as u16), RealmNumber(0), b""));
        let rows = Cursor::new(
            self.view,
            family,
            after.map_or_else(first, Bound::Excluded),
            Bound::Unbounded,
        );
        let mut read_bytes = 0;
        for (count, found) in (1..).zip(rows) {
            let found = found?;
            match family {
                Family::Account => self.visit_account(&found)?,
                Family::Claim => self.visit_claim(&found)?,
                _ => self.reseal_secret(family, &found)?,
            }
            read_bytes += found.1.len();
            if count >= VISIT_ROWS_MAX
                || self.mutation.guards.len() >= VISIT_WRITES_MAX
                || read_bytes >= STEP_BYTES_MAX
            {
                let slot = found.0.get(2..4).and_then(|slot| slot.try_into().ok());
                self.visit.slot = slot.map_or(0, u16::from_be_bytes).into();
                return Ok(Some(found.0));
            }
        }
        if family == Family::Account {
            self.finish_backfill()?;
        }
        (self.visit.family, self.visit.slot) = (self.visit.family + 1, 0);
        Ok(None)
    }

    /// Rewrites a secret that is not encrypted with the newest data key. The write carries the
    /// plain record, which the leader encrypts before it enters the log.
    fn reseal_secret(&mut self, family: Family, (key, value): &Row) -> Result<(), EngineError> {
        let sealed_with = envelope::decode(value)
            .map_err(|error| Damaged::new(family, error.to_string()))?
            .key_id;
        if u32::from(sealed_with) == self.visit.key_id || !RowKind::is_sealed(family, key) {
            return Ok(());
        }
        for kind in RowKind::in_family(family).filter(|kind| kind.has_key(key)) {
            let Versioned { value, stamp } = row::unseal(Some(self.ring), kind, (key, value), Ok)?;
            self.mutation.extend(row::put_if(
                kind,
                key.clone(),
                ExpectedRowState::Stamp(stamp),
                value,
            ));
            self.visit.resealed_some = true;
        }
        Ok(())
    }

    fn visit_claim(&mut self, (key, value): &Row) -> Result<(), EngineError> {
        const KIND: RowKind = RowKind::Claim;
        let Versioned { value: claim, stamp } = row::open(KIND, key, value, claim::decode)?;
        if matches!(claim.state, ClaimState::Quarantined { until } if until <= self.log_clock) {
            self.mutation
                .guards
                .push(row::guard(KIND, key.clone(), ExpectedRowState::Stamp(stamp)));
            self.mutation.writes.push(row::delete(KIND, key.clone()));
            self.request_compaction();
        }
        Ok(())
    }

    fn visit_account(&mut self, (key, value): &Row) -> Result<(), EngineError> {
        const KIND: RowKind = RowKind::Account;
        let Versioned { value: header, stamp } = account::read_header(key, value)?;
        let is_purged = header.deletion.is_some_and(|deletion| deletion.purged);
        if !is_purged && header.merge.is_none() {
            return self.backfill_deletion_and_holds(key, Versioned { value: header, stamp });
        }
        let account::AccountKey {
            realm, id: account, ..
        } = account::decode_key(key)?;
        let Some(rules) = self
            .realms
            .get(&realm)
            .filter(|realm| realm.deletion.is_none_or(|one| !one.purged))
        else {
            return Ok(());
        };
        // The digest of the request that created the account is needed only to recognize retries.
        // No retry is accepted once the request window has passed.
        let is_unneeded = stamp
            .millis()
            .plus(2 * rules.config.request_window_ms + CLOCK_SKEW_MS_MAX)
            <= self.log_clock;
        self.backfill_purge_or_merge(key, (realm, account), &header, stamp)?;
        if header.creation.is_some() && is_unneeded {
            let record = encode_message(&proto::Account {
                creation: None,
                ..header
            });
            self.mutation
                .extend(row::replace(KIND, key.clone(), stamp, record));
            self.request_compaction();
        }
        Ok(())
    }

    /// Adds a ledger entry that triggers an erasure compaction, at most once per step.
    fn request_compaction(&mut self) {
        let entry = (RealmNumber(0), Erasure::Replaced);
        if !self.erasures.contains(&entry) {
            self.erasures.push(entry);
        }
    }
}
