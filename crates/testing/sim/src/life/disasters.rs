//! Test steps in which a new cluster replaces a lost one, with the steps of `holdfast backup
//! restore` and `holdfast recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{LogArchive, Manifest, Place};
use holdfast_consensus::Survivor;
use holdfast_restore::{Origin, RestoreOptions};
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{NodeId, ShardId};
use uuid::Uuid;

use super::people::RequestKind;
use super::{DEFAULT_WORKLOAD_DURATION, JudgeResult, LongLifeContext, wait_until_or_report_violation};
use crate::backups::BACKUP_LOCATION;
use crate::judges::Violation;
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, Person};
use crate::privacy::account_name;
use crate::privacy::restores::{BoxError, restore_cluster, restore_options, restore_origin_from_backup};
use crate::{faults, trace};

const SHARD: ShardId = ShardId(0);

/// A point in time that the test can restore. No request of a simulated user was in progress at
/// that time.
#[derive(Clone)]
pub(super) struct Checkpoint {
    cluster_id: Uuid,
    index: u64,
    /// The checkpoint's time, in simulated nanoseconds.
    time: u64,
    people: Vec<Person>,
}

impl Checkpoint {
    /// The backup and the log index from which a restore gets this checkpoint.
    pub(super) async fn restore_origin(&self) -> Result<Origin, BoxError> {
        let manifest = newest_backup_up_to_index(self.cluster_id, self.index).await?;
        restore_origin_from_backup(manifest.ok_or("the backup is gone")?, self.index)
    }

    pub(super) async fn wait_until_archived(&self) -> JudgeResult {
        let is_archived = async || {
            Ok(last_archived_index(self.cluster_id)
                .await
                .map_err(failed_restore_violation)?
                >= self.index)
        };
        wait_until_or_report_violation("nothing lost", "the log is archived", is_archived).await
    }
}

pub(super) fn failed_restore_violation(error: BoxError) -> Violation {
    Violation::new("nothing lost", format!("no new cluster can be made: {error}"))
}

/// The cluster's newest full backup that was taken at or before the log index `index`.
async fn newest_backup_up_to_index(cluster_id: Uuid, index: u64) -> Result<Option<Manifest>, BoxError> {
    let backups = Place::open(BACKUP_LOCATION)?.list().await?.into_iter();
    for manifest in backups.rev().filter_map(|backup| backup.manifest) {
        if manifest.cluster_id == cluster_id.to_string() && manifest.shard()?.position().index <= index {
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

/// The last log entry in the archive of a cluster.
async fn last_archived_index(cluster_id: Uuid) -> Result<u64, BoxError> {
    let files = LogArchive::new(&Place::open(BACKUP_LOCATION)?, &cluster_id.to_string())
        .files()
        .await?;
    Ok(files.iter().map(|file| file.last).max().unwrap_or(0))
}

impl LongLifeContext<'_> {
    /// Records the current state as a checkpoint that can be restored.
    pub(super) async fn record_checkpoint(&self) -> JudgeResult {
        let cluster_id = self.cluster.id();
        let has_backup = async || {
            Ok(
                newest_backup_up_to_index(cluster_id, self.highest_applied_index())
                    .await
                    .map_err(failed_restore_violation)?
                    .is_some(),
            )
        };
        wait_until_or_report_violation("nothing lost", "the cluster has a backup", has_backup).await?;
        let (index, people) = (self.highest_applied_index(), self.people.borrow().clone());
        self.checkpoints.borrow_mut().push(Checkpoint {
            cluster_id,
            index,
            time: trace::now(),
            people,
        });
        Ok(())
    }

    /// Returns the checkpoint `back` steps before the newest. Discards the later checkpoints,
    /// because a restore abandons their history.
    pub(super) fn rewind_to_checkpoint(&self, back: usize) -> Checkpoint {
        let mut checkpoints = self.checkpoints.borrow_mut();
        let chosen = checkpoints.len().saturating_sub(back + 1);
        checkpoints.truncate(chosen + 1);
        checkpoints[chosen].clone()
    }

    pub(super) async fn restore_earlier_checkpoint(&self, back: usize) -> JudgeResult {
        let then = self.rewind_to_checkpoint(back);
        self.run_clients_for(DEFAULT_WORKLOAD_DURATION).await?;
        let options = self.destroy_cluster(&then).await?;
        let disk = Box::pin(self.restore_to_disk(&then, &options)).await;
        self.count_fault("restore");
        self.start_restored_cluster(disk.map_err(failed_restore_violation)?)
            .await
    }

    pub(super) async fn restore_excluding_purge(&self) -> JudgeResult {
        let who = self.sign_up("spared-").await?;
        self.send_request(who, FIRST_ACCOUNT, RequestKind::Delete).await?;
        self.record_checkpoint().await?;
        let then = self.rewind_to_checkpoint(0);
        self.run_clients_during(self.await_purge(who)).await?;
        let mut options = self.destroy_cluster(&then).await?;
        self.people.borrow_mut()[who].apply(FIRST_ACCOUNT, Effect::Activated);
        options.spared = BTreeSet::from([account_name(&self.person(who).ids[FIRST_ACCOUNT])]);
        let disk = Box::pin(self.restore_to_disk(&then, &options)).await;
        self.count_fault("restore that spares");
        self.start_restored_cluster(disk.map_err(failed_restore_violation)?)
            .await
    }

    pub(super) async fn recover_from_surviving_node(&self) -> JudgeResult {
        let then = self.rewind_to_checkpoint(0);
        // Do not isolate the leader: it would append uncommitted requests to its log, and the model
        // could not predict which of them the recovery keeps.
        let mut members = self.cluster.active_node_ids();
        members.retain(|id| Some(*id) != self.cluster.leader());
        let survivor = members[self.random_below(members.len())];
        self.isolate_node(survivor);
        self.run_clients_for(DEFAULT_WORKLOAD_DURATION).await?;
        let options = self.destroy_cluster(&then).await?;
        let disk = Box::pin(self.recover_to_disk(survivor, &options)).await;
        self.count_fault("recover");
        self.start_restored_cluster(disk.map_err(failed_restore_violation)?)
            .await
    }

    /// Switches all machines off permanently, and rewinds the model to `then`. Returns the options
    /// for the restore.
    async fn destroy_cluster(&self, then: &Checkpoint) -> JudgeResult<RestoreOptions> {
        // Request a deletion just before the cluster is lost, so that the short grace period has
        // not ended yet and the deletion is still pending.
        if let Some(who) = self
            .indexes_of_people_where(|one| one.erasure_stage(FIRST_ACCOUNT) == ErasureStage::Active)
            .first()
        {
            self.send_request(*who, FIRST_ACCOUNT, RequestKind::Delete)
                .await?;
        }
        // Wait until the cluster reports all erasures as recorded in the erasure ledger, because
        // only recorded erasures must survive a restore. The restore then also tests that this
        // report is true.
        self.await_erasure_stage("recorded", |status| status.recorded_number)
            .await?;
        then.wait_until_archived().await?;
        for id in self.cluster.active_node_ids() {
            self.cluster.cut_power(id);
            self.cluster.retire_machine(id);
        }
        for (who, person) in self.people.borrow_mut().iter_mut().enumerate() {
            person.restore(then.people.get(who).unwrap_or(&Person::default()));
        }
        Ok(RestoreOptions {
            relatives: self.other_cluster_ids(then.cluster_id),
            keeps_sessions: self.decide_if_restore_keeps_sessions(then.time)?,
            ..restore_options(self.cluster.next_restored_cluster())
        })
    }

    /// The ids of all other clusters. Each cluster replaced its predecessor, so a restore must
    /// re-apply the erasures from all of them.
    pub(super) fn other_cluster_ids(&self, of: Uuid) -> BTreeMap<String, bool> {
        let others = self.cluster.cluster_ids().into_iter().filter(|id| *id != of);
        others.map(|id| (id.to_string(), true)).collect()
    }

    async fn restore_to_disk(
        &self,
        then: &Checkpoint,
        options: &RestoreOptions,
    ) -> Result<FaultyDisk, BoxError> {
        let disk = self.cluster.new_disk(options.new.node_id, 0);
        restore_cluster(options, then.restore_origin().await?, Arc::new(disk.open()?)).await?;
        Ok(disk)
    }

    async fn recover_to_disk(
        &self,
        survivor: NodeId,
        options: &RestoreOptions,
    ) -> Result<FaultyDisk, BoxError> {
        let disk = self.cluster.disk(survivor);
        self.cluster.wipe_disk(survivor);
        let engine: Arc<dyn Engine> = Arc::new(disk.open()?);
        let origin = Origin::of_survivor(Survivor::read(&engine, SHARD).await?, &*engine);
        restore_cluster(options, origin, engine).await?;
        Ok(disk)
    }

    /// Starts the new cluster, checks all users' accounts on it, and adds nodes while it serves
    /// requests.
    async fn start_restored_cluster(&self, disk: FaultyDisk) -> JudgeResult {
        // Simulate a power cut, to check that everything the restore has written is durable.
        disk.crash();
        self.monitor.reset_for_new_cluster();
        self.cluster.start_next_restored_cluster(disk);
        self.client.replace(self.cluster.operators_client());
        self.check_all_people().await?;
        self.reread_and_check_sessions().await?;
        self.check_login_codes_after_restore().await?;
        Box::pin(self.check_intruder_after_restore()).await?;
        let grow = async {
            for _ in 1..self.configuration.nodes {
                if !faults::add_voter(self.cluster).await {
                    return Err(Violation::new("liveness", "the new cluster does not grow".into()));
                }
            }
            Ok(())
        };
        self.run_clients_during(grow).await
    }
}
