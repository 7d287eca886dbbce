//! Consent, retention, exports, receipts and keys. Erasure compactions and exports read on other
//! threads, so most of these tests run in real time.

mod consent;
mod consumers;
mod erasure;
mod histories;
mod keys;
mod ledger;
mod lost_key;
mod relatives;
mod restores;
mod retention;
mod site;

use std::path::Path;
use std::sync::Arc;

use holdfast_node::config::RootKeySource;
use holdfast_storage::engine::{Engine, View};
use holdfast_types::{Clock, Millis};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::json::Api;
use crate::common::time::TestClock;
use crate::common::{Cluster, eventually};

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";
const BOB: &str = "realms/default/accounts/bob";
/// The prefix of all texts that a test searches for on the disks.
const TEXT_MARKER: &str = "zq9";

/// Nodes with the accounts `ann` and `bob`, the purposes `ads` and `mail`, and the collection
/// `notes`.
struct PrivacyCluster {
    cluster: Cluster,
    api: Api,
    /// The directory that contains `root.key`.
    folder: TempDir,
}

impl PrivacyCluster {
    async fn new(nodes: u64, has_root_key: bool) -> Self {
        let (mut cluster, folder) = (Cluster::new(nodes), tempfile::tempdir().unwrap());
        let file = folder.path().join("root.key");
        holdfast_keys::key_file::create(&file).unwrap();
        for id in 1..=nodes {
            cluster.configs.get_mut(&id).unwrap().root_key = has_root_key.then(|| from_file(&file));
            cluster.disks[&id].retain_deleted_rows_containing(TEXT_MARKER.as_bytes());
            cluster.start(id).await;
        }
        cluster.wait_ready().await;
        let api = Api::of(&cluster, if nodes > 1 { cluster.follower() } else { 1 });
        api.set_rule(REALM, "purposes", json!({ "ads": {}, "mail": {} }))
            .await;
        api.set_rule(REALM, "collections", json!({ "notes": { "feed": true } }))
            .await;
        api.account(REALM, "ann").await;
        api.account(REALM, "bob").await;
        PrivacyCluster { cluster, api, folder }
    }

    /// The nodes whose disks have this text.
    fn nodes_storing_text(&self, text: &str) -> Vec<u64> {
        let disks = self.cluster.disks.iter();
        let having = disks.filter(|(_, disk)| disk.find(text.as_bytes()).is_some());
        having.map(|(id, _)| *id).collect()
    }
}

/// A clock that is this many hours ahead.
#[derive(Debug)]
struct ClockAhead(u64);

impl Clock for ClockAhead {
    fn now(&self) -> Millis {
        TestClock.now().plus(self.0 * 3_600_000)
    }
}

impl PrivacyCluster {
    /// Restarts the node this many hours later. Also returns a view from before the start, which
    /// keeps any erasure compaction from finishing.
    async fn restart_after(&mut self, hours: u64) -> (Api, Box<dyn View>) {
        let cluster = &mut self.cluster;
        cluster.stop(1).await;
        let engine = Arc::new(cluster.disks[&1].open().unwrap());
        let view = engine.view();
        let node = holdfast_node::start(cluster.configs[&1].clone(), engine, Arc::new(ClockAhead(hours)));
        cluster.nodes.insert(1, node.await.unwrap());
        cluster.wait_ready().await;
        Api::of(cluster, 1).confirm_time(&ClockAhead(hours)).await;
        (Api::of(cluster, 1), view)
    }
}

fn from_file(file: &Path) -> RootKeySource {
    RootKeySource {
        file: Some(file.into()),
        check_every_s: Some(1),
        ..RootKeySource::default()
    }
}

/// A 64-bit number in protobuf's JSON.
fn parse_u64(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

impl Api {
    async fn privacy(&self) -> Value {
        self.ok("GetPrivacyStatus", json!({})).await
    }

    /// Requests an erasure compaction, and waits until all members have finished it.
    async fn compact_erasures(&self) {
        let asked = parse_u64(&self.ok("Forget", json!({})).await["number"]);
        eventually("the erasures are clean", async || {
            parse_u64(&self.privacy().await["erasures"]["cleanNumber"]) >= asked
        })
        .await;
    }

    async fn erase(&self, account: &str) {
        let request = json!({ "name": account, "context": { "reason": "asked" } });
        self.ok("PurgeAccount", request).await;
    }

    async fn record_consent(&self, account: &str, purpose: &str, decision: &str) {
        self.ok("RecordConsent", consent_request(account, purpose, decision))
            .await;
    }
}

fn consent_request(account: &str, purpose: &str, decision: &str) -> Value {
    let decision = format!("CONSENT_DECISION_{decision}");
    json!({ "name": account, "purpose": purpose, "decision": decision, "textVersion": "v1" })
}
