//! Clusters of one node that share a place for their ledgers, and are made from each other's
//! states.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_backup::{BackupError, Doubt, Generations, Keys, Later, Lineage, Place};
use holdfast_consensus::{Amending, NewCluster, PeerAddresses, Survivor};
use holdfast_restore::{Asked, Order, Origin, Repeated, Scratch, Surroundings};
use holdfast_storage::engine::Engine;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_storage::schema::ledger;
use holdfast_types::{Clock, ClusterId, Millis, ShardId};
use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::{NoContext, Timestamp, Uuid};

use super::{Ahead, REALM, number};
use crate::common::json::Api;
use crate::common::{Cluster, eventually, new_uuid};

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) place: Arc<TempDir>,
    pub(super) id: Uuid,
    /// How far its clock is ahead.
    hours: u64,
}

/// The full name, if this is only the id of an account.
pub(super) fn name(id: &str) -> String {
    if id.contains('/') {
        id.to_owned()
    } else {
        format!("{REALM}/accounts/{id}")
    }
}

impl Site {
    /// A new cluster in a new place, with these accounts.
    pub(super) async fn with(accounts: &[&str]) -> Self {
        let mut site = Self::lay_out(&Arc::new(tempfile::tempdir().unwrap()), FaultyDisk::new(1), 0);
        site.run().await;
        for id in accounts {
            site.api().account(REALM, id).await;
        }
        site.record().await;
        site
    }

    fn lay_out(place: &Arc<TempDir>, disk: FaultyDisk, hours: u64) -> Self {
        let (mut cluster, id) = (Cluster::new(1), new_uuid());
        cluster.disks.insert(1, disk);
        let config = cluster.configs.get_mut(&1).unwrap();
        config.cluster.id = id;
        config.erasure.ledger_place = Some(place.path().display().to_string());
        Site {
            cluster,
            place: place.clone(),
            id,
            hours,
        }
    }

    pub(super) async fn run(&mut self) {
        let engine = Arc::new(self.cluster.disks[&1].open().unwrap());
        let node = holdfast_node::start(
            self.cluster.configs[&1].clone(),
            engine,
            Arc::new(Ahead(self.hours)),
        );
        self.cluster.nodes.insert(1, node.await.unwrap());
        self.cluster.wait_ready().await;
        if self.hours > 0 {
            self.api().confirm_time(&Ahead(self.hours)).await;
        }
    }

    pub(super) async fn restart_after(&mut self, hours: u64) {
        self.cluster.stop(1).await;
        self.hours += hours;
        self.run().await;
    }

    pub(super) fn api(&self) -> Api {
        Api::of(&self.cluster, 1)
    }

    pub(super) fn ledger(&self) -> PathBuf {
        self.place.path().join(format!("erasures-{}", self.id))
    }

    /// Makes changes such as `delete ann, merge bob cem`.
    pub(super) async fn act(&self, script: &str) {
        for line in script.split(", ") {
            let words: Vec<&str> = line.split(' ').collect();
            let (verb, mut request) = match words[0] {
                "delete" => ("DeleteAccount", json!({})),
                "undelete" => ("UndeleteAccount", json!({})),
                "purge" => ("PurgeAccount", json!({ "context": { "reason": "asked" } })),
                "hold" => ("PlaceLegalHold", json!({ "caseReference": "case 1" })),
                "lift" => ("LiftLegalHold", json!({ "caseReference": "case 1" })),
                "merge" => ("MergeAccounts", json!({ "mergedAccount": name(words[2]) })),
                "unmerge" => ("UndoMerge", json!({})),
                other => panic!("{other}"),
            };
            let now = Timestamp::from_unix(NoContext, Clock::now(&Ahead(self.hours)).0 / 1_000, 0);
            request["name"] = name(words[1]).into();
            request["requestId"] = Uuid::new_v7(now).to_string().into();
            self.api().ok(verb, request).await;
        }
    }

    pub(super) async fn get(&self, id: &str) -> Value {
        self.api().ok("GetAccount", json!({ "name": name(id) })).await["account"].take()
    }

    /// For each account: `active`, `pending`, `held`, `gone`, or why it cannot be read.
    pub(super) async fn states(&self, ids: &[&str]) -> Vec<String> {
        let mut states = Vec::new();
        for id in ids {
            states.push(
                match self.api().call("GetAccount", json!({ "name": name(id) })).await {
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

    pub(super) async fn becomes(&self, id: &str, state: &str) {
        eventually(&format!("{id} is {state}"), async || {
            self.states(&[id]).await == [state]
        })
        .await;
    }

    /// Waits until the place has all entries.
    pub(super) async fn record(&self) {
        let last = number(&self.api().ok("Forget", json!({})).await["number"]);
        eventually("the ledger is copied", async || {
            let stages = ledger::stages(&*self.cluster.nodes[&1].group().view())
                .unwrap()
                .value;
            stages.is_kept && stages.recorded >= last
        })
        .await;
    }

    /// Restarts the node, and copies its disk in between.
    pub(super) async fn copy(&mut self) -> Saved {
        self.cluster.stop(1).await;
        let (disk, path) = (self.cluster.disks[&1].clone(), new_uuid().to_string());
        disk.open().unwrap().checkpoint(Path::new(&path)).await.unwrap();
        self.run().await;
        Saved {
            disk,
            path,
            place: self.place.clone(),
            id: self.id,
        }
    }
}

/// The state of a cluster at some moment.
pub(super) struct Saved {
    disk: FaultyDisk,
    path: String,
    place: Arc<TempDir>,
    id: Uuid,
}

/// The options of a restore.
#[derive(Default)]
pub(super) struct Choices<'c> {
    pub(super) relatives: &'c [(Uuid, bool)],
    pub(super) spared: &'c [&'c str],
    pub(super) pause_hours: u64,
    /// How far the clock is ahead.
    pub(super) hours: u64,
}

impl Surroundings for Ahead {
    fn now(&self) -> Millis {
        Clock::now(self)
    }

    fn scratch(&mut self) -> Result<Scratch, BackupError> {
        unreachable!("these clusters archive no log")
    }
}

impl Saved {
    pub(super) fn disk(&self) -> FaultyDisk {
        self.disk.restore_checkpoint(Path::new(&self.path), 1).unwrap()
    }

    pub(super) async fn state(&self) -> Amending {
        Amending::of_survivor(Arc::new(self.disk().open().unwrap()), ShardId(0))
            .await
            .unwrap()
    }

    pub(super) async fn later(&self, relatives: &[(Uuid, bool)], keys: &Keys) -> Later {
        let lineage = Lineage {
            cluster_id: self.id.to_string(),
            relatives: relatives
                .iter()
                .map(|(id, counts)| (id.to_string(), *counts))
                .collect(),
            ..Lineage::default()
        };
        let (place, state) = (
            Place::open(self.place.path().to_str().unwrap()).unwrap(),
            self.state().await,
        );
        Later::read(&[place], &lineage, &*state.view(), keys)
            .await
            .unwrap()
    }

    pub(super) async fn doubt(&self, relatives: &[(Uuid, bool)]) -> Option<Doubt> {
        self.later(relatives, &Keys::default()).await.doubt(false)
    }

    /// Makes a new cluster of it, and starts that.
    pub(super) async fn restore(&self, choices: Choices<'_>) -> (Site, Repeated) {
        self.try_restore(choices).await.unwrap()
    }

    /// Fails with the reason why the restore is refused.
    pub(super) async fn try_restore(&self, choices: Choices<'_>) -> Result<(Site, Repeated), String> {
        let mut site = Site::lay_out(&self.place, self.disk(), choices.hours);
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
        let order = Order {
            relatives: relatives.collect(),
            spared: choices.spared.iter().map(|id| name(id)).collect(),
            pause_ms: choices.pause_hours * 3_600_000,
            ..Order::new(new)
        };
        let place = Place::open(self.place.path().to_str().unwrap()).unwrap();
        let generations = Generations::read(vec![place], Keys::default(), None)
            .await
            .unwrap();
        let origin = Origin::of_survivor(Survivor::read(&engine, ShardId(0)).await.unwrap(), &*engine);
        let mut around = Ahead(choices.hours);
        let asked = Box::pin(Asked::ask(&order, origin, generations, &mut around))
            .await
            .unwrap();
        let prepared = Box::pin(asked.prepare(&mut around)).await.unwrap();
        let report = Box::pin(prepared.carry_out(engine, &mut around)).await;
        let repeated = report
            .map_err(|error| error.to_string().replace("--spare: ", ""))?
            .erased
            .repeated;
        site.run().await;
        Ok((site, repeated))
    }
}
