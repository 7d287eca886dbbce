//! A cluster of one member. It does for a restore what a node does: it applies the account rules,
//! and keeps a backup, an archived log, a ledger and a shutdown record in the backup location.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_accounts::{Context, Evaluation, Outcome, Plan, Request, Row, RowKey, evaluate, passkey_claims};
use holdfast_backup::{
    BackupError, Ledger, LedgerCopier, LogArchive, LogContent, LogFile, Place, Source, StopRecord,
    StopRecords, Writer, time_text,
};
use holdfast_consensus::{ConsensusConfig, EncodedCommand, FatalSink, Group, LogWriter, PeerAddresses};
use holdfast_keys::Keyring;
use holdfast_machine::{Body, Command, Mutation};
use holdfast_storage::command;
use holdfast_storage::engine::Engine;
use holdfast_storage::schema::{self, RowView, bootstrap, keys, ledger, realm, usage};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Millis, NodeId};
use tokio::time::Instant;

pub(crate) const NODE: NodeId = 1;
/// Clusters below this feature level stored no passkey claims, no usage and no ledger.
const LEVEL_WITH_LEDGER: u32 = 3;

pub(crate) fn addresses() -> PeerAddresses {
    PeerAddresses {
        peer: "127.0.0.1:1".into(),
        ..PeerAddresses::default()
    }
}

pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    pub(crate) disk: FaultyDisk,
    pub(crate) group: Group,
    /// `None`: the cluster is a copy, which has no backups.
    place: Option<Place>,
    pub(crate) ring: Arc<Keyring>,
}

impl Cluster {
    /// Starts the member, on an empty disk or a restored one, and waits until it leads.
    pub(crate) async fn start(id: ClusterId, disk: FaultyDisk, place: Option<Place>, is_new: bool) -> Self {
        let (engine, fatal): (Arc<dyn Engine>, _) = (Arc::new(disk.open().unwrap()), FatalSink::new());
        let writer = LogWriter::start(engine.clone(), fatal.clone());
        // A restored member waits for an election timeout.
        let config = ConsensusConfig {
            heartbeat_interval_ms: 5,
            election_timeout_ms_min: 15,
            election_timeout_ms_max: 30,
            ..ConsensusConfig::new(id, NODE)
        };
        let group = Box::pin(Group::start(config, engine, writer, fatal))
            .await
            .unwrap();
        if is_new {
            let members = BTreeMap::from([(NODE, addresses())]);
            group.initialize(members).await.unwrap();
        }
        group.leadership().wait_for(|now| now.ready).await.unwrap();
        // No other member can confirm the state, and an unconfirmed one is not archived.
        group.confirm_state(group.applied_index());
        Cluster {
            id,
            disk,
            group,
            place,
            ring: Arc::default(),
        }
    }

    pub(crate) fn level(&self) -> u32 {
        self.group.state().feature_level
    }

    /// The rows of the default realm.
    pub(crate) fn rows(&self) -> RowView {
        let view = self.group.view();
        let realm = realm::read(&*view, bootstrap::DEFAULT).unwrap().unwrap();
        RowView::new(view, Arc::new(realm))
            .with_decryption_keys(&self.ring)
            .for_write_evaluation(&self.group.state(), 0)
    }

    pub(crate) async fn propose(&self, body: Body, wall: Millis) {
        let (state, term) = (self.group.state(), self.group.leadership().borrow().term);
        let command = command::encode(&Command {
            epoch: state.epoch,
            wall,
            era: state.stamp.era(),
            body,
        });
        let deadline = Instant::now() + Duration::from_secs(60);
        let proposed = self.group.propose(EncodedCommand(command), term, deadline);
        Box::pin(proposed).await.unwrap();
    }

    /// Writes rows without guards, as the sequencer does.
    pub(crate) async fn write(&self, mut mutation: Mutation, wall: Millis) {
        mutation.guards.clear();
        self.propose(Body::Mutate(mutation), wall).await;
    }

    /// Evaluates and applies a request. Returns why it failed, if it did.
    pub(crate) async fn execute(&self, request: &Request, now: Millis) -> Option<String> {
        let rows = self.rows();
        let context = Context {
            realm: rows.realm(),
            now,
            log_clock: self.group.state().stamp.millis(),
            doubt: Default::default(),
        };
        let mut plan = match evaluate(&rows, &context, request) {
            Ok(Evaluation::Propose(plan)) => plan,
            other => panic!("{request:?}: {:?}", other.err()),
        };
        if let Outcome::Refused { refusal, .. } = &plan.outcome {
            return Some(format!("refused: {refusal:?}"));
        }
        if self.level() < LEVEL_WITH_LEDGER {
            leave_out_newer_rows(&mut plan);
        }
        let (view, realm) = (rows.stored(), rows.realm());
        let mut mutation = schema::encode_plan_without_guards(&rows, &plan).unwrap();
        for (payer, by) in &plan.growth {
            let sum = usage::usage_since_tracking_began(view, realm.number, payer).unwrap() + *by;
            mutation.writes.push(usage::write(realm.number, payer, sum));
        }
        mutation.extend(ledger::append(view, plan.erasures.iter().map(|one| (Some(realm), one))).unwrap());
        let data_key = keys::read(view).unwrap().value.current();
        keys::seal(&mut mutation.writes, data_key, &self.ring).unwrap();
        self.write(mutation, now).await;
        None
    }

    /// Copies the ledger to the backup location, as the leader does periodically.
    pub(crate) async fn copy_ledger(&self, now: Millis) {
        let Some(place) = self.place.as_ref().filter(|_| self.level() >= LEVEL_WITH_LEDGER) else {
            return;
        };
        let (view, mut copier) = (self.group.view(), LedgerCopier::default());
        let ledger = Ledger::new(place, &self.id.to_string());
        let last = Box::pin(copier.copy(&ledger, &*view, now, None)).await.unwrap();
        let mut stages = ledger::stages(&*view).unwrap();
        (stages.value.recorded, stages.value.is_kept) = (last, true);
        self.write(stages.mutation(), now).await;
    }

    /// Makes a full backup.
    pub(crate) async fn back_up(&self, now: Millis) {
        let Some(place) = &self.place else { return };
        let mut export = self.group.export_state(self.group.view()).unwrap().unwrap();
        let source = Source {
            create_time: time_text(now),
            cluster_id: self.id.to_string(),
            node_id: NODE,
            release: env!("CARGO_PKG_VERSION").into(),
            shard: 0,
            log_index: export.position().index,
            log_term: export.position().term,
            log_time: time_text(export.state().stamp.millis()),
            feature_level: export.state().feature_level,
            state_digest: export.state().digest,
            disk_bytes: 0,
            root_key: None,
            kept_state: None,
        };
        let chunks = stream::iter(std::iter::from_fn(move || export.next_chunk().unwrap()));
        let reserved = place.reserve(&format!("of-{}", self.id)).await.unwrap();
        let mut writer = Writer::begin(&reserved, source, None);
        Box::pin(writer.write(chunks.map(Ok::<_, BackupError>)))
            .await
            .unwrap();
    }

    /// Shuts down cleanly, so that the backup location has everything. Returns the disk.
    pub(crate) async fn stop(self, now: Millis) -> FaultyDisk {
        self.propose(Body::Tick, now).await;
        self.copy_ledger(now).await;
        if let Some(place) = &self.place {
            let (id, state) = (self.id.to_string(), self.group.state());
            let log = self
                .group
                .applied_log()
                .read(1, usize::MAX)
                .await
                .unwrap()
                .unwrap();
            let file = LogFile {
                first: log.first(),
                last: log.last().index,
                last_term: log.last().term,
                time: now,
            };
            let content = LogContent {
                previous_term: log.previous_term(),
                state_digest: Some(state.digest),
                entries: log.stored().collect(),
            };
            LogArchive::new(place, &id)
                .write(&file, &content, None)
                .await
                .unwrap();
            let stop = StopRecord {
                log_index: file.last,
                log_time: now,
                is_whole_log: true,
                voter_sets: vec![vec![NODE]],
                confirmed_for: None,
            };
            StopRecords::new(place, &id).record(NODE, &stop).await.unwrap();
        }
        self.group.shutdown().await;
        self.disk
    }
}

/// Removes from a plan what only the backfills add to the state of an old cluster.
fn leave_out_newer_rows(plan: &mut Plan) {
    let mut passkeys = Vec::new();
    for (_, row) in &plan.writes {
        if let Some(Row::Credentials(all)) = row {
            passkeys.extend(passkey_claims(all));
        }
    }
    plan.writes
        .retain(|(key, _)| !matches!(key, RowKey::Claim(claim) if passkeys.contains(claim)));
    plan.growth.clear();
    plan.erasures.clear();
}
