//! Clusters of one node that share a backup location for their ledgers, and are restored from each
//! other's states.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_backup::{BackupError, ErasureLineage, Generations, Keys, LaterErasures, LedgerProblem, Place};
use holdfast_consensus::{AmendableState, NewCluster, PeerAddresses, Survivor};
use holdfast_restore::{Origin, Preflight, ReappliedErasures, RestoreHost, RestoreOptions, ScratchStore};
use holdfast_storage::engine::Engine;
use holdfast_storage::schema::ledger;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{Clock, ClusterId, Millis, ShardId};
use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::{NoContext, Timestamp, Uuid};

use super::{ClockAhead, REALM, parse_u64};
use crate::common::json::Api;
use crate::common::{Cluster, eventually, new_uuid};

pub(super) struct LedgerCluster {
    pub(super) cluster: Cluster,
    pub(super) place: Arc<TempDir>,
    pub(super) id: Uuid,
    /// How many hours the node's clock is ahead.
    hours: u64,
}

/// The full name of an account. `id` may already be a full name.
pub(super) fn account_name(id: &str) -> String {
    if id.contains('/') {
        id.to_owned()
    } else {
        format!("{REALM}/accounts/{id}")
    }
}

impl LedgerCluster {
    /// A new cluster with a new backup location, and with these accounts.
    pub(super) async fn with_accounts(accounts: &[&str]) -> Self {
        let mut site = Self::configure(&Arc::new(tempfile::tempdir().unwrap()), FaultyDisk::new(1), 0);
        site.start_node().await;
        for id in accounts {
            site.api().account(REALM, id).await;
        }
        site.wait_for_ledger().await;
        site
    }

    fn configure(place: &Arc<TempDir>, disk: FaultyDisk, hours: u64) -> Self {
        let (mut cluster, id) = (Cluster::new(1), new_uuid());
        cluster.disks.insert(1, disk);
        let config = cluster.configs.get_mut(&1).unwrap();
        config.cluster.id = id;
        config.erasure.ledger_place = Some(place.path().display().to_string());
        LedgerCluster {
            cluster,
            place: place.clone(),
            id,
            hours,
        }
    }

    pub(super) async fn start_node(&mut self) {
        let engine = Arc::new(self.cluster.disks[&1].open().unwrap());
        let node = holdfast_node::start(
            self.cluster.configs[&1].clone(),
            engine,
            Arc::new(ClockAhead(self.hours)),
        );
        self.cluster.nodes.insert(1, node.await.unwrap());
        self.cluster.wait_ready().await;
        if self.hours > 0 {
            self.api().confirm_time(&ClockAhead(self.hours)).await;
        }
    }

    pub(super) async fn restart_after(&mut self, hours: u64) {
        self.cluster.stop(1).await;
        self.hours += hours;
        self.start_node().await;
    }

    pub(super) fn api(&self) -> Api {
        Api::of(&self.cluster, 1)
    }

    pub(super) fn ledger(&self) -> PathBuf {
        self.place.path().join(format!("erasures-{}", self.id))
    }

    /// Makes changes such as `delete ann, merge bob cem`.
    pub(super) async fn run_script(&self, script: &str) {
        for line in script.split(", ") {
            let words: Vec<&str> = line.split(' ').collect();
            let (verb, mut request) = match words[0] {
                "delete" => ("DeleteAccount", json!({})),
                "undelete" => ("UndeleteAccount", json!({})),
                "purge" => ("PurgeAccount", json!({ "context": { "reason": "asked" } })),
                "hold" => ("PlaceLegalHold", json!({ "caseReference": "case 1" })),
                "lift" => ("LiftLegalHold", json!({ "caseReference": "case 1" })),
                "merge" => (
                    "MergeAccounts",
                    json!({ "mergedAccount": account_name(words[2]) }),
                ),
                "unmerge" => ("UndoMerge", json!({})),
                other => panic!("{other}"),
            };
            let now = Timestamp::from_unix(NoContext, Clock::now(&ClockAhead(self.hours)).0 / 1_000, 0);
            request["name"] = account_name(words[1]).into();
            request["requestId"] = Uuid::new_v7(now).to_string().into();
            self.api().ok(verb, request).await;
        }
    }

    pub(super) async fn get(&self, id: &str) -> Value {
        self.api()
            .ok("GetAccount", json!({ "name": account_name(id) }))
            .await["account"]
            .take()
    }

    /// For each account: `active`, `pending`, `held`, `gone`, or why it cannot be read.
    pub(super) async fn states(&self, ids: &[&str]) -> Vec<String> {
        let mut states = Vec::new();
        for id in ids {
            states.push(
                match self
                    .api()
                    .call("GetAccount", json!({ "name": account_name(id) }))
                    .await
                {
                    Ok(found) if found["account"]["legalHolds"][0].is_object() => "held".into(),
                    Ok(found) => found["account"]["state"]
                        .as_str()
                        .unwrap()
                        .split('_')
                        .nth(2)
                        .unwrap()
                        .to_lowercase(),
                    Err(error) if error.reason == "ACCOUNT_PURGED" => "gone".into(),
                    Err(error) => error.reason,
                },
            );
        }
        states
    }

    pub(super) async fn wait_for_state(&self, id: &str, state: &str) {
        eventually(&format!("{id} is {state}"), async || {
            self.states(&[id]).await == [state]
        })
        .await;
    }

    /// Waits until the backup location has all ledger entries.
    pub(super) async fn wait_for_ledger(&self) {
        let last = parse_u64(&self.api().ok("Forget", json!({})).await["number"]);
        eventually("the ledger is copied", async || {
            let stages = ledger::stages(&*self.cluster.nodes[&1].group().view())
                .unwrap()
                .value;
            stages.is_kept && stages.recorded >= last
        })
        .await;
    }

    /// Restarts the node, and copies its disk in between.
    pub(super) async fn save_state(&mut self) -> SavedState {
        self.cluster.stop(1).await;
        let (disk, path) = (self.cluster.disks[&1].clone(), new_uuid().to_string());
        disk.open().unwrap().checkpoint(Path::new(&path)).await.unwrap();
        self.start_node().await;
        SavedState {
            disk,
            path,
            place: self.place.clone(),
            id: self.id,
        }
    }
}

/// The state of a cluster at a point in time.
pub(super) struct SavedState {
    disk: FaultyDisk,
    path: String,
    place: Arc<TempDir>,
    id: Uuid,
}

/// The options of a restore.
#[derive(Default)]
pub(super) struct RestoreChoices<'c> {
    pub(super) relatives: &'c [(Uuid, bool)],
    pub(super) spared: &'c [&'c str],
    pub(super) pause_hours: u64,
    /// How many hours the clock is ahead.
    pub(super) hours: u64,
}

impl RestoreHost for ClockAhead {
    fn now(&self) -> Millis {
        Clock::now(self)
    }

    fn scratch(&mut self) -> Result<ScratchStore, BackupError> {
        unreachable!("these clusters archive no log")
    }
}

impl SavedState {
    pub(super) fn disk(&self) -> FaultyDisk {
        self.disk.restore_checkpoint(Path::new(&self.path), 1).unwrap()
    }

    pub(super) async fn state(&self) -> AmendableState {
        AmendableState::of_survivor(Arc::new(self.disk().open().unwrap()), ShardId(0))
            .await
            .unwrap()
    }

    pub(super) async fn later_erasures(&self, relatives: &[(Uuid, bool)], keys: &Keys) -> LaterErasures {
        let lineage = ErasureLineage {
            cluster_id: self.id.to_string(),
            relatives: relatives
                .iter()
                .map(|(id, counts)| (id.to_string(), *counts))
                .collect(),
            ..ErasureLineage::default()
        };
        let (place, state) = (
            Place::open(self.place.path().to_str().unwrap()).unwrap(),
            self.state().await,
        );
        LaterErasures::read(&[place], &lineage, &*state.view(), keys)
            .await
            .unwrap()
    }

    pub(super) async fn distrust_reason(&self, relatives: &[(Uuid, bool)]) -> Option<LedgerProblem> {
        self.later_erasures(relatives, &Keys::default())
            .await
            .distrust_reason(false)
    }

    /// Restores this state as a new cluster, and starts it.
    pub(super) async fn restore(&self, choices: RestoreChoices<'_>) -> (LedgerCluster, ReappliedErasures) {
        self.try_restore(choices).await.unwrap()
    }

    /// Like `restore`, but returns the reason if the restore is refused.
    pub(super) async fn try_restore(
        &self,
        choices: RestoreChoices<'_>,
    ) -> Result<(LedgerCluster, ReappliedErasures), String> {
        let mut site = LedgerCluster::configure(&self.place, self.disk(), choices.hours);
        let engine: Arc<dyn Engine> = Arc::new(site.cluster.disks[&1].open().unwrap());
        let at = site.cluster.addresses(1);
        let new = NewCluster {
            cluster_id: ClusterId(site.id),
            node_id: 1,
            addresses: PeerAddresses {
                peer: at.peer,
                client: at.client,
                admin: at.admin,
                directory: None,
            },
        };
        let relatives = choices
            .relatives
            .iter()
            .map(|(id, counts)| (id.to_string(), *counts));
        let order = RestoreOptions {
            relatives: relatives.collect(),
            spared: choices.spared.iter().map(|id| account_name(id)).collect(),
            pause_ms: choices.pause_hours * 3_600_000,
            ..RestoreOptions::new(new)
        };
        let place = Place::open(self.place.path().to_str().unwrap()).unwrap();
        let generations = Generations::read(vec![place], Keys::default(), None)
            .await
            .unwrap();
        let origin = Origin::of_survivor(Survivor::read(&engine, ShardId(0)).await.unwrap(), &*engine);
        let mut around = ClockAhead(choices.hours);
        let asked = Box::pin(Preflight::check(&order, origin, generations, &mut around))
            .await
            .unwrap();
        let prepared = Box::pin(asked.prepare(&mut around)).await.unwrap();
        let report = Box::pin(prepared.execute_restore(engine, &mut around)).await;
        let repeated = report
            .map_err(|error| error.to_string().replace("--spare: ", ""))?
            .erased
            .repeated;
        site.start_node().await;
        Ok((site, repeated))
    }
}
