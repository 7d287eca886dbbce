//! Chapters in which a new cluster takes the place of a lost one, with the steps of `holdfast
//! backup restore` and `holdfast recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{LogArchive, Manifest, Place};
use holdfast_consensus::Survivor;
use holdfast_restore::{Order, Origin};
use holdfast_storage::engine::Engine;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_types::{NodeId, ShardId};
use uuid::Uuid;

use super::people::Wish;
use super::{A_WHILE, Judged, World, eventually};
use crate::backups::PLACE;
use crate::judges::Violation;
use crate::judges::person::{Deed, FIRST, Person, Stage};
use crate::privacy::name;
use crate::privacy::restores::{Failed, make_cluster, order, origin};
use crate::{faults, trace};

const SHARD: ShardId = ShardId(0);

/// A moment at which no request of a person was open.
#[derive(Clone)]
pub(super) struct Checkpoint {
    cluster_id: Uuid,
    index: u64,
    /// In simulated nanoseconds.
    time: u64,
    people: Vec<Person>,
}

impl Checkpoint {
    /// Where a restore finds it.
    pub(super) async fn origin(&self) -> Result<Origin, Failed> {
        let manifest = backup_before(self.cluster_id, self.index).await?;
        origin(manifest.ok_or("the backup is gone")?, self.index)
    }

    pub(super) async fn await_archive(&self) -> Judged {
        let is_archived = async || Ok(archived(self.cluster_id).await.map_err(failed)? >= self.index);
        eventually("nothing lost", "the log is archived", is_archived).await
    }
}

pub(super) fn failed(error: Failed) -> Violation {
    Violation::new("nothing lost", format!("no new cluster can be made: {error}"))
}

/// The newest full backup of a cluster that is not after this log entry.
async fn backup_before(cluster_id: Uuid, index: u64) -> Result<Option<Manifest>, Failed> {
    let backups = Place::open(PLACE)?.list().await?.into_iter();
    for manifest in backups.rev().filter_map(|backup| backup.manifest) {
        if manifest.cluster_id == cluster_id.to_string() && manifest.shard()?.position().index <= index {
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

/// The last log entry in the archive of a cluster.
async fn archived(cluster_id: Uuid) -> Result<u64, Failed> {
    let files = LogArchive::new(&Place::open(PLACE)?, &cluster_id.to_string())
        .files()
        .await?;
    Ok(files.iter().map(|file| file.last).max().unwrap_or(0))
}

impl World<'_> {
    /// Notes the present as a moment that can be restored.
    pub(super) async fn checkpoint(&self) -> Judged {
        let cluster_id = self.cluster.id();
        let has_backup = async || {
            Ok(backup_before(cluster_id, self.newest())
                .await
                .map_err(failed)?
                .is_some())
        };
        eventually("nothing lost", "the cluster has a backup", has_backup).await?;
        let (index, people) = (self.newest(), self.people.borrow().clone());
        self.checkpoints.borrow_mut().push(Checkpoint {
            cluster_id,
            index,
            time: trace::now(),
            people,
        });
        Ok(())
    }

    /// Chooses a checkpoint. The later ones are no longer part of the history.
    pub(super) fn go_back(&self, back: usize) -> Checkpoint {
        let mut checkpoints = self.checkpoints.borrow_mut();
        let chosen = checkpoints.len().saturating_sub(back + 1);
        checkpoints.truncate(chosen + 1);
        checkpoints[chosen].clone()
    }

    pub(super) async fn restore(&self, back: usize) -> Judged {
        let then = self.go_back(back);
        self.work_for(A_WHILE).await?;
        let order = self.lose_cluster(&then).await?;
        let disk = Box::pin(self.restored(&then, &order)).await;
        self.count_fault("restore");
        self.go_on_from(disk.map_err(failed)?).await
    }

    pub(super) async fn spare(&self) -> Judged {
        let who = self.sign_up("spared-").await?;
        self.ask(who, FIRST, Wish::Delete).await?;
        self.checkpoint().await?;
        let then = self.go_back(0);
        self.work_during(self.await_purge(who)).await?;
        let mut order = self.lose_cluster(&then).await?;
        self.people.borrow_mut()[who].note(FIRST, Deed::Activated);
        order.spared = BTreeSet::from([name(&self.person(who).ids[FIRST])]);
        let disk = Box::pin(self.restored(&then, &order)).await;
        self.count_fault("restore that spares");
        self.go_on_from(disk.map_err(failed)?).await
    }

    pub(super) async fn recover(&self) -> Judged {
        let then = self.go_back(0);
        // A leader that is cut off would add requests to its log that the model cannot know.
        let mut members = self.cluster.present();
        members.retain(|id| Some(*id) != self.cluster.leader());
        let survivor = members[self.below(members.len())];
        self.cut_off(survivor);
        self.work_for(A_WHILE).await?;
        let order = self.lose_cluster(&then).await?;
        let disk = Box::pin(self.recovered(survivor, &order)).await;
        self.count_fault("recover");
        self.go_on_from(disk.map_err(failed)?).await
    }

    /// Switches all machines off for good, and takes the model back to `then`. Returns the order
    /// for the new cluster.
    async fn lose_cluster(&self, then: &Checkpoint) -> Judged<Order> {
        // The grace period is short. This request is still pending when the cluster is lost.
        if let Some(who) = self.people_who(|one| one.stage(FIRST) == Stage::Active).first() {
            self.ask(*who, FIRST, Wish::Delete).await?;
        }
        // Only recorded erasures are promised to last. So this also tests that claim.
        self.await_erasures("recorded", |status| status.recorded_number)
            .await?;
        then.await_archive().await?;
        for id in self.cluster.present() {
            self.cluster.cut_power(id);
            self.cluster.retire(id);
        }
        for (who, person) in self.people.borrow_mut().iter_mut().enumerate() {
            person.restore(then.people.get(who).unwrap_or(&Person::default()));
        }
        Ok(Order {
            relatives: self.relatives(then.cluster_id),
            keeps_sessions: self.restore_sessions(then.time)?,
            ..order(self.cluster.successor())
        })
    }

    /// Each cluster has taken the place of the one before, so the erasures of all count.
    pub(super) fn relatives(&self, of: Uuid) -> BTreeMap<String, bool> {
        let others = self.cluster.cluster_ids().into_iter().filter(|id| *id != of);
        others.map(|id| (id.to_string(), true)).collect()
    }

    async fn restored(&self, then: &Checkpoint, order: &Order) -> Result<FaultyDisk, Failed> {
        let disk = self.cluster.new_disk(order.new.node_id, 0);
        make_cluster(order, then.origin().await?, Arc::new(disk.open()?)).await?;
        Ok(disk)
    }

    async fn recovered(&self, survivor: NodeId, order: &Order) -> Result<FaultyDisk, Failed> {
        let disk = self.cluster.disk(survivor);
        self.cluster.wipe(survivor);
        let engine: Arc<dyn Engine> = Arc::new(disk.open()?);
        let origin = Origin::of_survivor(Survivor::read(&engine, SHARD).await?, &*engine);
        make_cluster(order, origin, engine).await?;
        Ok(disk)
    }

    /// Starts the new cluster, judges everyone there, and lets it grow while it serves.
    async fn go_on_from(&self, disk: FaultyDisk) -> Judged {
        // What the command has written must be durable when it ends.
        disk.crash();
        self.monitor.begin_again();
        self.cluster.start_successor(disk);
        self.client.replace(self.cluster.operators_client());
        self.judge_everyone().await?;
        self.read_sessions().await?;
        self.judge_codes().await?;
        let grow = async {
            for _ in 1..self.configuration.nodes {
                if !faults::add_voter(self.cluster).await {
                    return Err(Violation::new("liveness", "the new cluster does not grow".into()));
                }
            }
            Ok(())
        };
        self.work_during(grow).await
    }
}
