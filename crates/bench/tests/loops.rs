//! Tests the generator against small in-memory stores with known faults.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use holdfast_bench::{
    Change, Class, ExistingAccountPolicy, Failure, Found, Login, Measurement, Options, Record, SearchPage,
    Session, Store, Updated, Workload, prepare, run, run_traced,
};

/// How the store misbehaves.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// No response is sent between these two times after the store's start.
    stall: Option<(Duration, Duration)>,
    /// How long each call takes.
    slow: Duration,
    /// Reads return the wrong account.
    mixes_up: bool,
    /// Reads return half the payload.
    truncates: bool,
    /// Conflicts do not include the current version.
    hides_versions: bool,
}

/// A store that keeps accounts in memory.
#[derive(Clone)]
struct MemoryStore {
    faults: Faults,
    start: Instant,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    accounts: HashMap<String, Found>,
    owners: HashMap<String, String>,
    logged_in: HashSet<String>,
}

impl MemoryStore {
    fn new(faults: Faults) -> Self {
        MemoryStore {
            faults,
            start: Instant::now(),
            state: Arc::default(),
        }
    }

    async fn inject_delay(&self) {
        let now = self.start.elapsed();
        match self.faults.stall {
            Some((from, until)) if (from..until).contains(&now) => tokio::time::sleep(until - now).await,
            _ if self.faults.slow.is_zero() => tokio::task::yield_now().await,
            _ => tokio::time::sleep(self.faults.slow).await,
        }
    }

    fn read_with_faults(&self, id: Option<&String>) -> Option<Found> {
        let state = self.state.lock().unwrap();
        let mut found = state.accounts.get(id?)?.clone();
        if self.faults.mixes_up {
            found.id.push('x');
        }
        if self.faults.truncates {
            found.payload_bytes /= 2;
        }
        Some(found)
    }

    fn insert(&self, record: Record) -> Result<(), Failure> {
        let mut state = self.state.lock().unwrap();
        let names = [&record.email, &record.username];
        if state.accounts.contains_key(&record.id)
            || names.iter().any(|name| state.owners.contains_key(*name))
        {
            return Err(Failure::new(Class::Refused, "taken"));
        }
        for name in names {
            state.owners.insert(name.clone(), record.id.clone());
        }
        let found = Found {
            id: record.id.clone(),
            version: 1,
            payload_bytes: record.payload.len(),
        };
        state.accounts.insert(record.id, found);
        Ok(())
    }
}

impl Store for MemoryStore {
    type Session = MemoryStore;

    fn name(&self) -> &str {
        "memory"
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    async fn session(&self, _client: usize) -> Result<MemoryStore, Failure> {
        Ok(self.clone())
    }
}

impl Session for MemoryStore {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        self.inject_delay().await;
        self.insert(record).map(|()| 1)
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        self.inject_delay().await;
        let mut state = self.state.lock().unwrap();
        let account = state.accounts.get_mut(change.id).unwrap();
        if account.version != change.version {
            let current = (!self.faults.hides_versions).then_some(account.version);
            return Ok(Updated::Conflict { current });
        }
        account.version += 1;
        account.payload_bytes = change.payload.len();
        Ok(Updated::To(account.version))
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        self.inject_delay().await;
        let mut state = self.state.lock().unwrap();
        let account = state.accounts.get_mut(id).unwrap();
        account.version += 1;
        account.payload_bytes = payload.len();
        Ok(())
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.inject_delay().await;
        Ok(self.read_with_faults(Some(&id.to_owned())))
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        self.inject_delay().await;
        let owner = self.state.lock().unwrap().owners.get(email).cloned();
        Ok(self.read_with_faults(owner.as_ref()))
    }

    async fn login_record(&mut self, email: &str) -> Result<Option<String>, Failure> {
        Ok(self.lookup(email).await?.map(|found| found.id))
    }

    async fn login(&mut self, login: Login) -> Result<Option<holdfast_bench::LoginResponseSummary>, Failure> {
        let id = self.login_record(&login.email).await?;
        let id = id.filter(|id| self.state.lock().unwrap().logged_in.contains(id));
        Ok(id.map(|account| holdfast_bench::LoginResponseSummary { account, version: 0 }))
    }

    async fn first_logins(&mut self, ids: Vec<String>) -> Result<(), Failure> {
        self.state.lock().unwrap().logged_in.extend(ids);
        Ok(())
    }

    async fn search(&mut self, prefix: &str) -> Result<SearchPage, Failure> {
        self.inject_delay().await;
        let state = self.state.lock().unwrap();
        let owners = state.owners.iter();
        let found = owners.filter(|(name, _)| name.contains('@') && name.starts_with(prefix));
        Ok(SearchPage {
            ids: found.map(|(_, id)| id.clone()).collect(),
            has_more: false,
        })
    }

    async fn import(&mut self, records: Vec<Record>, existing: ExistingAccountPolicy) -> Result<(), Failure> {
        self.inject_delay().await;
        for record in records {
            match self.insert(record) {
                Err(_) if existing == ExistingAccountPolicy::Keep => {}
                result => result?,
            }
        }
        Ok(())
    }
}

#[derive(Debug, Parser)]
struct Command {
    #[command(flatten)]
    options: Options,
}

/// Runs `bench ARGS`.
async fn bench(store: &MemoryStore, args: &str) -> Result<Measurement, Failure> {
    let words = std::iter::once("bench").chain(args.split_whitespace());
    let options = Command::try_parse_from(words).unwrap().options;
    if let Some(accounts) = options.prepare {
        let prepared = prepare(store, &options, 0..accounts, |_| {}).await?;
        assert_eq!(prepared.prepared, accounts);
    }
    run(store, &options.plan().unwrap(), |_| {}).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workload_runs_without_errors_against_a_correct_store() {
    for workload in Workload::value_variants() {
        let store = MemoryStore::new(Faults::default());
        let name = workload.name();
        // At this rate a run is long enough for every operation, also for the updates of `mix`,
        // which are 5 %.
        for load in ["", " --rate 5000"] {
            let args = format!(
                "--workload {name} --prepare 200 --clients 4 --warm-up 0 --seconds 0.2 --record-bytes 100 --batch 7{load}"
            );
            let seen = bench(&store, &args).await.unwrap();
            assert_eq!(seen.errors, 0, "{args}: {:?}", seen.errors_by_class);
            assert!(seen.throughput > 0.0 && seen.all.count > 0, "{args}: {seen:?}");
            assert!(seen.generator.cpu_seconds > 0.0005, "{args}: {seen:?}");
            assert_eq!(seen.generator.late.is_some(), !load.is_empty(), "{args}");
            let parts: Vec<&str> = seen.operations.keys().map(String::as_str).collect();
            let expected: &[&str] = match workload {
                Workload::Create => &["create"],
                Workload::Update => &["update"],
                Workload::Overwrite => &["overwrite"],
                Workload::Get => &["get"],
                Workload::Lookup => &["lookup"],
                Workload::Mix => &["get", "update"],
                Workload::SignUpStorm => &["create", "get", "lookup_absent", "sign_up"],
                Workload::LoginStorm => &["lookup", "update"],
                Workload::Import => &["import_batch"],
                Workload::GatheredGet => &["gathered_get"],
                Workload::GatheredCreate => &["gathered_create"],
                Workload::LoginRecord => &["login_record"],
                Workload::Search => &["search"],
                Workload::Login => &["login"],
                Workload::GatheredLogin => &["gathered_login"],
                Workload::GatheredLoginRecord => &["gathered_login_record"],
                Workload::Day => unreachable!("the command line cannot choose it"),
            };
            assert_eq!(parts, expected, "{args}");

            // The JSON can be read back, and the table has the percentiles and the workload's name.
            let json = serde_json::to_string(&seen).unwrap();
            let read: Measurement = serde_json::from_str(&json).unwrap();
            assert_eq!(
                (read.all.count, read.all.p999_us, &read.workload),
                (seen.all.count, seen.all.p999_us, workload)
            );
            assert_eq!(read.windows, seen.windows);
            assert!(
                seen.table().contains("p99.9") && seen.table().contains(name),
                "{}",
                seen.table()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_measurement_that_ends_early_counts_only_its_own_seconds() {
    for load in ["", "--rate 200"] {
        let args = format!("bench --workload create --clients 4 --warm-up 0.5 --seconds 600 {load}");
        let options = Command::parse_from(args.split_whitespace()).options;
        let store = MemoryStore::new(Faults {
            slow: Duration::from_millis(1),
            ..Faults::default()
        });
        let (plan, mut reports) = (options.plan().unwrap(), Vec::new());
        let run = run_traced(
            &store,
            &plan,
            |report| reports.push(report.is_last),
            None,
            || true,
        );
        let seen = tokio::time::timeout(Duration::from_secs(20), run).await;
        let seen = seen.expect("the clients stop").unwrap();
        assert_eq!(reports, [false, true], "the warm-up is not cut");
        assert_eq!((seen.seconds, seen.windows.len(), seen.errors), (1.0, 1, 0));
        assert!(seen.throughput > 0.0 && seen.throughput == seen.windows[0].done as f64);
        assert!(seen.never_begun < 200, "{seen:?}");
    }
}

/// A stall of half a second, which is a third of the run.
const STALL_FAULTS: Faults = Faults {
    stall: Some((Duration::from_millis(500), Duration::from_millis(1_000))),
    slow: Duration::from_millis(1),
    mixes_up: false,
    truncates: false,
    hides_versions: false,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_loop_shows_a_stall_that_a_closed_one_hides() {
    let args = "--workload get --prepare 1 --batch 1 --clients 4 --warm-up 0 --seconds 1.5";
    let closed = bench(&MemoryStore::new(STALL_FAULTS), args).await.unwrap();
    assert!(
        closed.all.max_us >= 300_000,
        "the stall is in the maximum: {closed:?}"
    );
    assert!(
        closed.all.p99_us < 100_000,
        "it affected four of thousands of operations: {closed:?}"
    );

    let open = bench(&MemoryStore::new(STALL_FAULTS), &format!("{args} --rate 400"))
        .await
        .unwrap();
    assert!(
        open.all.p99_us >= 300_000,
        "it affected a third of all operations: {open:?}"
    );
    assert!(open.all.max_us >= open.all.p99_us);
    for seen in [closed, open] {
        let silence = seen.longest_without_read_ms.unwrap();
        assert!((300..1_000).contains(&silence), "{seen:?}");
        assert_eq!(seen.longest_without_write_ms, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_that_were_due_but_never_started_count() {
    let faults = Faults {
        slow: Duration::from_millis(20),
        ..Faults::default()
    };
    let args = "--workload get --prepare 1 --batch 1 --clients 1 --warm-up 0 --seconds 1 --rate 1000";
    let seen = bench(&MemoryStore::new(faults), args).await.unwrap();
    assert!(
        seen.never_begun > 800,
        "at most 50 of 1,000 operations could start: {seen:?}"
    );
    assert_eq!(seen.all.count, 1_000, "operations that never started count too");
    assert!(seen.all.p50_us > 200_000, "{seen:?}");
    assert!(seen.throughput <= 50.0, "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_of_one_account_conflict_and_none_is_lost() {
    for hides_versions in [false, true] {
        let faults = Faults {
            hides_versions,
            ..Faults::default()
        };
        let store = MemoryStore::new(faults);
        let args = "--workload update --prepare 1 --clients 8 --warm-up 0 --seconds 0.2";
        let seen = bench(&store, args).await.unwrap();
        assert!(seen.conflicts > 0, "{seen:?}");
        let made = seen.all.count - seen.errors;
        let versions: Vec<u64> = store
            .state
            .lock()
            .unwrap()
            .accounts
            .values()
            .map(|one| one.version)
            .collect();
        assert_eq!(versions, [1 + made]);
        assert!(
            seen.errors_by_class
                .keys()
                .all(|class| *class == Class::Contended),
            "{seen:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overwrites_of_one_account_never_conflict() {
    let store = MemoryStore::new(Faults::default());
    let args = "--workload overwrite --prepare 1 --clients 8 --warm-up 0 --seconds 0.2";
    let seen = bench(&store, args).await.unwrap();
    assert_eq!((seen.conflicts, seen.errors), (0, 0), "{seen:?}");
    let state = store.state.lock().unwrap();
    let versions: Vec<u64> = state.accounts.values().map(|one| one.version).collect();
    assert_eq!(versions, [1 + seen.all.count]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_answers_are_errors() {
    let quick = "--workload get --accounts 10 --clients 2 --warm-up 0 --seconds 0.1";
    let empty = bench(&MemoryStore::new(Faults::default()), quick)
        .await
        .unwrap_err();
    assert_eq!(empty.class, Class::Missing);
    assert!(empty.message.contains("--prepare 10"), "{empty}");

    // The accounts are created before the store misbehaves.
    for faults in [
        Faults {
            mixes_up: true,
            ..Faults::default()
        },
        Faults {
            truncates: true,
            ..Faults::default()
        },
    ] {
        let mut store = MemoryStore::new(Faults::default());
        bench(&store, &format!("{quick} --prepare 10")).await.unwrap();
        store.faults = faults;
        assert_eq!(bench(&store, quick).await.unwrap_err().class, Class::WrongAnswer);
        let seen = bench(&store, &quick.replace("get", "sign-up-storm"))
            .await
            .unwrap();
        assert_eq!(seen.throughput, 0.0, "{seen:?}");
        assert_eq!(seen.errors_by_class[&Class::WrongAnswer].count, seen.errors);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_created_twice_are_refused_and_counted() {
    let store = MemoryStore::new(Faults {
        slow: Duration::from_millis(2),
        ..Faults::default()
    });
    for (first_new, workload) in [(0, "create"), (1_000_000, "import")] {
        let args = format!(
            "--workload {workload} --clients 2 --warm-up 0 --seconds 0.1 --batch 2 --first-new {first_new}"
        );
        let first = bench(&store, &args).await.unwrap();
        assert_eq!(first.errors, 0, "{first:?}");
        let second = bench(&store, &args).await.unwrap();
        assert!(second.errors_by_class[&Class::Refused].count > 0, "{second:?}");
        assert!(second.table().contains("taken"), "{}", second.table());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_client_is_singular() {
    let store = MemoryStore::new(Faults::default());
    let args = "--workload get --prepare 1 --clients 1 --warm-up 0 --seconds 0.1";
    let table = bench(&store, args).await.unwrap().table();
    assert!(
        table.contains("get, 1 client, ") && table.contains("; 1 account of 1024 bytes"),
        "{table}"
    );
}
