//! Loads on the simulated disk, with tiny limits and with power cuts in each stage.
//! `tests/stories/load` compares loads with real imports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{BackupRestore, NewCluster, PeerAddresses, RestoreError};
use holdfast_import::{InputOptions, ReportDisplay, Summary};
use holdfast_storage::schema::{account, bootstrap, realm, usage};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{ClusterId, Family, RealmId, ShardId, SplitMix64};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{Error, Limits, LoadParams, Observer, Result, Stage, from_file};

/// An observer that simulates a power failure after a given number of steps of a stage.
struct PowerCutObserver {
    disk: FaultyDisk,
    stage: Mutex<Stage>,
    cut: Mutex<Option<(Stage, u64)>>,
    /// The input file, if the test empties it during the load.
    shortened: Option<PathBuf>,
}

impl Observer for PowerCutObserver {
    fn begin(&self, stage: Stage, _done: u64, _total: Option<u64>) {
        *self.stage.lock() = stage;
    }

    fn advance(&self, _units: u64) {
        if let Some((stage, left @ 1..)) = &mut *self.cut.lock()
            && *stage == *self.stage.lock()
        {
            *left -= 1;
            if *left == 0 {
                self.disk.crash();
            }
        }
    }

    fn say(&self, text: &str) {
        if let Some(input) = self.shortened.as_ref().filter(|_| text.contains("of the disk")) {
            fs::write(input, "").unwrap();
        }
    }
}

struct SilentScreen;

impl ReportDisplay for SilentScreen {
    fn say(&self, _text: &str) {}

    fn table(&self, _head: &[&str], _rows: Vec<Vec<String>>) -> String {
        String::new()
    }
}

/// An input file with chains of collisions, and the expected result if the first line always wins.
struct LoadFixture {
    disk: FaultyDisk,
    home: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    accounts: BTreeMap<String, BTreeSet<String>>,
    rejected: Vec<u64>,
    shortens: bool,
}

impl LoadFixture {
    fn new(seed: u64) -> Self {
        let (mut random, mut text) = (SplitMix64::new(seed), String::new());
        let (mut accounts, mut rejected) = (BTreeMap::<_, BTreeSet<_>>::new(), Vec::new());
        for line in 1..=600 {
            let id = format!("u{}", random.below(2_000));
            let emails = BTreeSet::from([(); 2].map(|()| format!("m{}@example.org", random.below(2_000))));
            let identifiers: Value = emails
                .iter()
                .map(|email| json!({ "kind": "email", "value": email }))
                .collect();
            text += &format!("{}\n", json!({ "account_id": id, "identifiers": identifiers }));
            match !accounts.contains_key(&id) && accounts.values().all(|held| held.is_disjoint(&emails)) {
                true => drop(accounts.insert(id, emails)),
                false => rejected.push(line),
            }
        }
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("input"), text).unwrap();
        LoadFixture {
            disk: FaultyDisk::new(seed),
            home,
            runtime: tokio::runtime::Runtime::new().unwrap(),
            accounts,
            rejected,
            shortens: false,
        }
    }

    fn load(&self, cut: Option<(Stage, u64)>) -> Result<Summary> {
        let [peer, client, admin] = ["a:1", "a:2", "a:3"].map(str::to_owned);
        let params = LoadParams {
            engine: Arc::new(self.disk.open().unwrap()),
            folder: self.home.path().join("load"),
            cluster: NewCluster {
                cluster_id: ClusterId(uuid::Uuid::from_u128(7)),
                node_id: 1,
                addresses: PeerAddresses {
                    peer,
                    client,
                    admin,
                    directory: None,
                },
            },
            root: None,
            realm: bootstrap::realm_with_new_keys(RealmId::default_realm()).unwrap(),
            context: None,
            limits: Limits {
                threads: 3,
                sort_bytes: 4_000,
                range_bytes: 16_000,
                batch_lines: 7,
                round: Duration::ZERO,
            },
            observer: Arc::new(PowerCutObserver {
                disk: self.disk.clone(),
                stage: Mutex::new(Stage::Reading),
                cut: Mutex::new(cut),
                shortened: self.shortens.then(|| self.home.path().join("input")),
            }),
            runtime: self.runtime.handle().clone(),
        };
        let reading = InputOptions {
            file: self.home.path().join("input"),
            rejects: Some(self.home.path().join("rejects")),
            ..InputOptions::default()
        };
        from_file(&params, &reading, Box::new(SilentScreen), false)
    }

    fn interrupt_load(&self, stage: Stage, steps: u64) {
        let error = self.load(Some((stage, steps))).unwrap_err();
        assert!(
            matches!(error, Error::Directory(RestoreError::Engine(_))),
            "{stage:?}: {error}"
        );
        // Append garbage, because data that was not synced may be anything after a power failure.
        for entry in fs::read_dir(self.home.path().join("load")).unwrap() {
            let mut file = fs::File::options()
                .append(true)
                .open(entry.unwrap().path())
                .unwrap();
            file.write_all(b"half a block").unwrap();
        }
    }

    fn finish_and_verify(&self) {
        assert_eq!(self.load(None).unwrap().document["created"], self.accounts.len());
        let view = self.disk.durable();
        let realm = realm::read(&*view, bootstrap::DEFAULT).unwrap().unwrap().value;
        let stored = account::accounts_after(&*view, &realm, None).map(|row| {
            let account = row.unwrap().value;
            (
                account.id.to_string(),
                account.identifiers.into_iter().map(|one| one.value).collect(),
            )
        });
        assert_eq!(stored.collect::<BTreeMap<_, BTreeSet<_>>>(), self.accounts);
        assert_eq!(
            view.scan_once(Family::Claim, Bound::Unbounded).count(),
            self.accounts.values().flatten().count()
        );
        assert_eq!(
            usage::of_realm(&*view, realm.number).unwrap().unwrap().accounts,
            self.accounts.len() as i64
        );
        let rejects = fs::read_to_string(self.home.path().join("rejects")).unwrap();
        let lines = rejects.lines().map(|entry| {
            serde_json::from_str::<Value>(entry).unwrap()["line"]
                .as_u64()
                .unwrap()
        });
        assert_eq!(lines.collect::<Vec<_>>(), self.rejected);
        assert!(!self.home.path().join("load").exists());
    }
}

#[test]
fn the_first_line_wins_whenever_the_power_is_cut() {
    for seed in 0..12 {
        let (case, mut random) = (LoadFixture::new(seed), SplitMix64::new(seed));
        for (stage, steps) in [
            (Stage::Reading, 80),
            (Stage::Comparing, 2),
            (Stage::Sorting, 4),
            (Stage::Settling, 80),
            (Stage::Settling, 80),
        ] {
            if random.below(4) > 0 {
                case.interrupt_load(stage, 1 + random.below(steps));
            }
        }
        case.finish_and_verify();
        assert!(matches!(
            case.load(None),
            Err(Error::Directory(RestoreError::InUse { .. }))
        ));
    }
}

#[test]
fn a_changed_input_and_a_damaged_file_are_refused() {
    let case = LoadFixture::new(1);
    case.interrupt_load(Stage::Comparing, 1);
    for (name, cause) in [
        ("input", "the input has changed"),
        ("load/1", "damaged"),
        ("load/7", "damaged"),
        ("load/0", "damaged"),
    ] {
        let path = case.home.path().join(name);
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        for wrong in [&flipped[..], &whole[..100]] {
            fs::write(&path, wrong).unwrap();
            let error = case.load(None).unwrap_err().to_string();
            assert!(error.contains(cause), "{name}: {error}");
        }
        fs::write(&path, whole).unwrap();
    }
    case.finish_and_verify();
}

#[test]
fn a_small_disk_is_refused_and_a_larger_one_completes_the_load() {
    let case = LoadFixture::new(2);
    case.disk.configure(|faults| faults.capacity_bytes = Some(2_000));
    assert!(matches!(case.load(None), Err(Error::NoRoom { .. })));
    case.disk.configure(|faults| faults.capacity_bytes = None);
    case.finish_and_verify();
}

#[test]
fn a_load_and_a_restore_leave_each_other_alone() {
    let restore = |case: &LoadFixture| {
        case.runtime
            .block_on(BackupRestore::begin(
                Arc::new(case.disk.open().unwrap()),
                ShardId(0),
                "monday",
                0,
            ))
            .map(drop)
    };
    let (loaded, restored) = (LoadFixture::new(3), LoadFixture::new(4));
    loaded.interrupt_load(Stage::Sorting, 1);
    assert!(matches!(restore(&loaded), Err(RestoreError::Unfinished("load"))));
    loaded.finish_and_verify();
    restore(&restored).unwrap();
    assert!(matches!(
        restored.load(None),
        Err(Error::Directory(RestoreError::Unfinished("restore")))
    ));
}

#[test]
fn a_file_that_changes_while_it_is_read_makes_no_cluster() {
    let case = LoadFixture {
        shortens: true,
        ..LoadFixture::new(5)
    };
    let error = case.load(None).unwrap_err().to_string();
    assert!(error.contains("during the load"), "{error}");
}
