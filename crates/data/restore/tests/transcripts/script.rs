//! The state of a script, and the commands about the cluster as a whole.
//!
//! ```text
//! new | new level=2      a new cluster with a new backup location
//! wait 3d                every command also takes a second
//! mark monday            names this point in time, for `restore` and `plan`
//! level | level 8        shows or raises the feature level
//! seal                   gives the cluster data keys; earlier secrets stay unsealed
//! usage                  the accounts that the usage counter has, and whether its base is known
//! sessions               whether the session stamps and codes are still those of the first cluster
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_backup::Place;
use holdfast_keys::{DataKey, ReceiptKey, RootKeySource, RootKeys, key_file};
use holdfast_machine::{Body, ExpectedRowState};
use holdfast_restore::open_keys;
use holdfast_storage::schema::{bootstrap, keys, realm, usage};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, CredentialId, FEATURE_LEVEL, Millis, RealmId, UsageOwner};
use tempfile::TempDir;
use uuid::Uuid;

use crate::cluster::Cluster;

/// When each script begins.
pub(crate) const START: Millis = Millis(1_800_000_000_000);
pub(crate) const HOUR_MS: u64 = 3_600_000;

pub(crate) struct Script {
    folder: TempDir,
    pub(crate) place: Place,
    pub(crate) now: Millis,
    /// The newest cluster. `None`: it has stopped, and no restore has succeeded since.
    running: Option<Cluster>,
    /// The cluster that has stopped last, and its disk.
    pub(crate) stopped: Option<(ClusterId, FaultyDisk)>,
    /// How many clusters there have been.
    pub(crate) clusters: u128,
    pub(crate) marks: BTreeMap<String, Millis>,
    /// The secrets that the script has used, oldest first, each with its credential.
    pub(crate) secrets: Vec<(String, CredentialId)>,
    pub(crate) root: Option<RootKeys>,
}

impl Script {
    pub(crate) async fn new(options: &[&str]) -> Self {
        let level = option(options, "level").map_or(FEATURE_LEVEL, |level| level.parse().unwrap());
        let folder = tempfile::tempdir().unwrap();
        let place = Place::create(folder.path().join("place").to_str().unwrap()).unwrap();
        let cluster = Cluster::start(cluster_id(1), FaultyDisk::new(1), Some(place.clone()), true).await;
        cluster.propose(Body::RaiseFeatureLevel { level }, START).await;
        // The order of accounts depends on the slot key, so it is fixed.
        let mut default = bootstrap::realm_with_new_keys(RealmId::default_realm()).unwrap();
        (default.slot_key, default.oldest_normalizer) = ([7; 32], NORMALIZER_VERSION);
        let mut rows = realm::mutation(&default, ExpectedRowState::Absent);
        rows.writes.push(bootstrap::write(level));
        cluster.write(rows, START).await;
        let mut script = Script {
            folder,
            place,
            now: START,
            running: None,
            stopped: None,
            clusters: 0,
            marks: BTreeMap::new(),
            secrets: Vec::new(),
            root: None,
        };
        script.serve(cluster).await;
        script
    }

    /// Continues with a cluster that has just started.
    pub(crate) async fn serve(&mut self, mut cluster: Cluster) {
        if let Some(root) = &self.root {
            let stored = keys::read(&*cluster.group.view()).unwrap().value;
            cluster.ring = Arc::new(open_keys(root, &stored).await.unwrap());
        }
        cluster.copy_ledger(self.now).await;
        cluster.back_up(self.now).await;
        (self.running, self.clusters) = (Some(cluster), self.clusters + 1);
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        self.running.as_ref().expect("a cluster runs")
    }

    /// Shuts the cluster down, if one runs.
    pub(crate) async fn stop(&mut self) {
        if let Some(cluster) = self.running.take() {
            // A restore refuses a time that is within a second of the end of the log.
            self.now = self.now.plus(2_000);
            self.stopped = Some((cluster.id, cluster.stop(self.now).await));
            self.now = self.now.plus(1_000);
        }
    }

    /// Runs one command and returns what happened, one fact per line.
    pub(crate) async fn run(&mut self, words: &[&str]) -> Vec<String> {
        self.now = self.now.plus(1_000);
        match words {
            ["wait", time] => {
                self.now = self.now.plus(parse_duration(time));
                self.cluster().propose(Body::Tick, self.now).await;
            }
            ["mark", name] => drop(self.marks.insert((*name).into(), self.now)),
            ["level"] => return vec![self.cluster().level().to_string()],
            ["level", level] => {
                let level = level.parse().unwrap();
                self.cluster()
                    .propose(Body::RaiseFeatureLevel { level }, self.now)
                    .await;
                self.cluster().copy_ledger(self.now).await;
            }
            ["seal"] => self.create_data_keys().await,
            ["usage"] => return vec![self.describe_usage()],
            ["sessions"] => return vec![self.describe_sessions()],
            ["show", ids @ ..] => return ids.iter().map(|id| self.describe_account(id)).collect(),
            ["owner", name] => return vec![self.describe_owner(name)],
            ["plan", mark, options @ ..] => return Box::pin(self.plan(mark, options)).await,
            ["restore", mark, options @ ..] => return Box::pin(self.restore(Some(mark), options)).await,
            ["recover", options @ ..] => return Box::pin(self.restore(None, options)).await,
            _ => {
                let request = self.request(words);
                return Vec::from_iter(self.cluster().execute(&request, self.now).await);
            }
        }
        Vec::new()
    }

    async fn create_data_keys(&mut self) {
        let file = self.folder.path().join("root.key");
        key_file::create(&file).unwrap();
        let source = RootKeySource {
            file: Some(file),
            ..RootKeySource::default()
        };
        let (root, cluster) = (RootKeys::new(source, None), self.cluster());
        let (receipt_key, data_key) = (
            ReceiptKey::new(&cluster.id.to_string(), DataKey::random()),
            DataKey::random(),
        );
        let wrapped = root
            .wrap(&[receipt_key.seed().clone(), data_key.clone()])
            .await
            .unwrap();
        let mut stored = keys::read(&*cluster.group.view()).unwrap();
        stored.value = keys::Keys::first(&receipt_key, wrapped, self.now);
        stored.value.resealed = false;
        cluster.ring.insert(stored.value.current().unwrap(), data_key);
        cluster.write(stored.mutation(), self.now).await;
        self.root = Some(root);
    }

    fn describe_usage(&self) -> String {
        let (view, realm) = (self.cluster().group.view(), bootstrap::DEFAULT);
        let grown = usage::usage_since_tracking_began(&*view, realm, &UsageOwner::Realm).unwrap();
        let base = usage::base(&*view, realm).unwrap();
        format!(
            "{:+} accounts, base {}",
            grown.accounts,
            base.map_or("unknown", |_| "known")
        )
    }

    fn describe_sessions(&self) -> String {
        let rows = self.cluster().rows();
        let fate = |is_first| if is_first { "kept" } else { "ended" };
        let (sessions, codes) = (
            rows.realm().session_seed == [0; 16],
            rows.realm().code_generation == 0,
        );
        format!("sessions {}, codes {}", fate(sessions), fate(codes))
    }
}

pub(crate) fn cluster_id(number: u128) -> ClusterId {
    ClusterId(Uuid::from_u128(number))
}

/// The value in `name=value`.
pub(crate) fn option<'w>(words: &[&'w str], name: &str) -> Option<&'w str> {
    words
        .iter()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

pub(crate) fn parse_duration(text: &str) -> u64 {
    match text.split_at(text.len() - 1) {
        (hours, "h") => hours.parse::<u64>().unwrap() * HOUR_MS,
        (days, "d") => days.parse::<u64>().unwrap() * 24 * HOUR_MS,
        _ => panic!("unknown unit in {text}"),
    }
}
