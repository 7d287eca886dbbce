//! Restores points in time in the middle of the erasure scenarios, re-applies the later erasures,
//! and compares the result with the expected state. Then it removes a file from the erasure ledger,
//! which a restore must notice.

use std::error::Error;
use std::sync::Arc;

use holdfast_accounts::{View as _, find_final_survivor, kind};
use holdfast_backup::{
    BackupError, ChosenBackup, ErasureLineage, Generations, Keys, LaterErasures, Ledger, Manifest, Place,
};
use holdfast_consensus::{NewCluster, PeerAddresses, PointInTime};
use holdfast_restore::{Origin, Preflight, Report, RestoreHost, RestoreOptions, ScratchStore};
use holdfast_storage::engine::{Engine, View};
use holdfast_storage::schema::{self, RowView};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{AccountId, AccountState, Clock, ClusterId, Millis};
use uuid::Uuid;

use super::{DataSubject, PrivacyWorkload, REALM, keys};
use crate::backups::BACKUP_LOCATION;
use crate::cluster::SkewedClock;
use crate::workload::dice::Dice;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 402;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// The machine on which an operator runs a restore.
struct OperatorMachine;

impl RestoreHost for OperatorMachine {
    fn now(&self) -> Millis {
        SkewedClock::default().now()
    }

    fn scratch(&mut self) -> Result<ScratchStore, BackupError> {
        Ok(ScratchStore {
            engine: Arc::new(FaultyDisk::new(0).open()?),
            guard: Box::new(()),
        })
    }
}

/// The base options for any restore, with all versions of the root key.
pub(crate) fn restore_options(new: NewCluster) -> RestoreOptions {
    let mut options = RestoreOptions::new(new);
    options.root.keys = Some(keys::all_root_keys());
    options
}

/// Restore options for a cluster that is only inspected, and never started.
pub(crate) fn test_restore_options(number: u64) -> RestoreOptions {
    restore_options(NewCluster {
        cluster_id: ClusterId(Uuid::from_u64_pair(1, number)),
        node_id: 1,
        addresses: PeerAddresses::default(),
    })
}

/// The source for a restore: this backup, with the archived log replayed up to `index`.
pub(crate) fn restore_origin_from_backup(manifest: Manifest, index: u64) -> Result<Origin, BoxError> {
    Ok(Origin::Backup(Box::new(ChosenBackup {
        place: Place::open(BACKUP_LOCATION)?,
        manifest,
        until: Some(PointInTime::Index(index)),
    })))
}

/// Does what `holdfast backup restore` and `holdfast recover` do.
pub(crate) async fn restore_cluster(
    options: &RestoreOptions,
    origin: Origin,
    engine: Arc<dyn Engine>,
) -> Result<Report, BoxError> {
    let (places, new_id) = (
        vec![Place::open(BACKUP_LOCATION)?],
        options.new.cluster_id.to_string(),
    );
    let generations = Generations::read(places, Keys::default(), Some(new_id)).await?;
    let asked = Box::pin(Preflight::check(
        options,
        origin,
        generations,
        &mut OperatorMachine,
    ))
    .await?;
    let prepared = Box::pin(asked.prepare(&mut OperatorMachine)).await?;
    Ok(Box::pin(prepared.execute_restore(engine, &mut OperatorMachine)).await?)
}

/// The rows in `view` that belong to the privacy workload's realm.
pub(crate) fn realm_rows(view: &Arc<dyn View>) -> Result<RowView, BoxError> {
    let realms: Vec<_> = schema::realm::all(&**view).collect::<Result<_, _>>()?;
    let realm = realms
        .into_iter()
        .find(|realm| REALM.ends_with(realm.value.id.as_str()));
    let rows = RowView::new(view.clone(), Arc::new(realm.ok_or("the realm is missing")?));
    Ok(rows.with_decryption_keys(&keys::read_keyring(&**view)?))
}

impl PrivacyWorkload {
    pub(super) async fn check_restores(&self) -> Result<(), String> {
        self.run_test_restores()
            .await
            .map_err(|error| format!("a restore has failed: {error}"))
    }

    async fn run_test_restores(&self) -> Result<(), BoxError> {
        let place = Place::open(BACKUP_LOCATION)?;
        // Having no full backup is not a violation, because faults may have interrupted every
        // backup attempt.
        let Some(manifest) = place.list().await?.into_iter().find_map(|backup| backup.manifest) else {
            return Ok(());
        };
        let first = manifest.shard()?.position().index;
        let mut moments = self.notes.lock().moments.clone();
        Dice::new(self.configuration.seed, RNG_STREAM).shuffle(&mut moments);
        moments.splice(..0, self.notes.lock().before_a_merge);
        moments.retain(|moment| *moment >= first);
        let lineage = ErasureLineage {
            cluster_id: manifest.cluster_id.clone(),
            ..ErasureLineage::default()
        };
        for moment in moments.into_iter().take(2) {
            Box::pin(self.check_restore_at(&manifest, moment)).await?;
        }
        let (places, keys) = ([place.clone()], Keys::default());
        let empty = FaultyDisk::new(0).written();
        let before = LaterErasures::read(&places, &lineage, &*empty, &keys).await?;
        Ledger::new(&place, &lineage.cluster_id)
            .lose_first_entry()
            .await?;
        if !before.entries.is_empty()
            && LaterErasures::read(&places, &lineage, &*empty, &keys)
                .await?
                .gaps
                .is_empty()
        {
            self.report_violation(
                "restores",
                "the ledger has lost an entry, but shows no gap".into(),
            );
        }
        Ok(())
    }

    async fn check_restore_at(&self, manifest: &Manifest, moment: u64) -> Result<(), BoxError> {
        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(moment).open()?);
        let origin = restore_origin_from_backup(manifest.clone(), moment)?;
        restore_cluster(&test_restore_options(moment), origin, engine.clone()).await?;
        self.check_restored_people(&realm_rows(&engine.view().into())?, moment)
    }

    fn check_restored_people(&self, rows: &RowView, moment: u64) -> Result<(), BoxError> {
        let people = self.notes.lock().people.clone();
        for (subject, side) in people.values().flat_map(DataSubject::accounts) {
            if subject.progress[side].complete_at > moment {
                continue;
            }
            let id = &subject.person.ids[side];
            let found = find_final_survivor(rows, &AccountId::new(id)?)?.ok_or("an account is missing")?;
            let consents = rows
                .get::<kind::Consents>(&found.id)?
                .map(|row| row.value)
                .unwrap_or_default();
            let key_ids: Vec<_> = consents.keys.iter().map(|key| &key.id[..]).collect();
            let is_gone = found.state() == AccountState::Deleted;
            if let Err(why) = subject.check_erasure(side, is_gone, &key_ids) {
                self.report_violation(
                    "restores",
                    format!("after a restore of entry {moment}, {id} {why}"),
                );
            }
        }
        Ok(())
    }
}
