//! The behaviour that all client libraries share.
//!
//! They use one cluster with TLS at the same time, each in its own realm, and so meet the same
//! faults. The suite remembers what each was told, and compares that with what the cluster holds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use holdfast_client::{CallOptions, Client, v1};
use holdfast_tests::cluster::{Cluster, fresh_address};
use holdfast_tests::{cli, eventually};
use tokio::time::sleep;

use super::driver::{Answers, COLLECTION, Driver, Library, Native, Settings, count};
use super::{networks, zones};
use crate::certificates::{Authority, Secured};

/// The concurrent callers of each library.
const WORKERS: usize = 24;

/// The timeout of calls that must succeed. On a busy machine, an election may take long.
pub(super) const PATIENT: Duration = Duration::from_secs(90);
/// The timeout of calls that cannot succeed.
pub(super) const IMPATIENT: Duration = Duration::from_secs(2);

/// The caller that may do everything.
const OPERATOR: &str = "shop.example";

pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) authority: Authority,
}

pub(super) async fn run(libraries: &[Library]) {
    let mut world = World::start(libraries).await;
    zones::reads_stay_near(libraries, &mut world).await;
    zones::spread_reads_outlast_a_voter(libraries, &mut world).await;
    let crowds = join_all(libraries.iter().map(|library| Crowd::start(library, &world))).await;
    let (crowds, watches): (Vec<_>, Vec<_>) = crowds.into_iter().unzip();
    let ended = Cell::new(false);
    let work = join_all(crowds.iter().map(|crowd| crowd.work(&ended)));
    let faults = async {
        world.faults(&crowds).await;
        ended.set(true);
    };
    join(work, faults).await;
    for (crowd, watch) in crowds.iter().zip(watches) {
        crowd
            .check(watch, &Native::new(&world.settings(crowd.library)))
            .await;
        refusals_concern_only_their_call(crowd).await;
    }
    for library in libraries {
        wrong_settings_are_named(library, &world).await;
    }
    networks::calls_reach_only_their_cluster(libraries, &world).await;
    a_frozen_cluster_leaves_the_outcome_unknown(libraries, &world).await;
}

impl World {
    async fn start(libraries: &[Library]) -> Self {
        let address = fresh_address();
        let authority = Authority::new(address, "365d");
        authority.create(&["create-client", "guest.example"]);
        authority.create(&["create-client", "expired.example", "--valid", "1s"]);
        let mut cluster = Secured::lay_out(&authority, address, 3, "");
        for node in cluster.founders() {
            zones::locate(&cluster, node);
            cluster.spawn(node);
        }
        let world = Self { cluster, authority };
        world.leader().await;
        world.operate(&["collection", "set", COLLECTION]).await;
        for library in libraries {
            world
                .operate(&["realm", "create", library.name, "--rules-of", "default"])
                .await;
        }
        world
            .operate(&["access", "set", &format!("{OPERATOR}=operator"), "*=reader"])
            .await;
        world
    }

    async fn operate(&self, args: &[&str]) {
        let args = [args, &["--timeout", "90s"]].concat();
        let output = cli::finish(self.authority.command(OPERATOR, &self.cluster, &args)).await;
        assert_eq!(output.code, Some(0), "{args:?}: {}", output.stderr);
    }

    pub(super) fn settings_in(&self, realm: &str) -> Settings {
        let nodes = self.cluster.founders().into_iter();
        Settings {
            endpoints: nodes.map(|id| self.cluster.client_address(id)).collect(),
            realm: realm.to_owned(),
            timeout: PATIENT,
            ca: self.authority.file("ca.pem"),
            identity: self.authority.file(OPERATOR),
            server_name: None,
            zone: String::new(),
            spreads_reads: false,
        }
    }

    fn settings(&self, library: &Library) -> Settings {
        self.settings_in(library.name)
    }

    fn client(&self) -> Client {
        Client::connect(self.settings_in("default").config()).unwrap()
    }

    /// Waits until all nodes answer and one of them leads, and returns that node.
    pub(super) async fn leader(&self) -> u64 {
        let (client, leader) = (self.client(), Cell::new(None));
        eventually("a node leads", async || {
            for id in self.cluster.founders() {
                let address = self.cluster.admin_address(id);
                let status = client
                    .get_status_of(&address, &CallOptions::deadline(IMPATIENT))
                    .await;
                match status.ok().and_then(|status| status.shards.into_iter().next()) {
                    Some(shard) if shard.role() == v1::ReplicaRole::Leader => leader.set(Some(id)),
                    Some(_) => {}
                    None => return false,
                }
            }
            leader.get().is_some()
        })
        .await;
        leader.get().unwrap()
    }

    /// Kills each node, the leader first, and then drains each. So every watch breaks, too.
    async fn faults(&mut self, crowds: &[Crowd<'_>]) {
        report("without faults", crowds).await;
        let mut nodes = self.cluster.founders();
        let leader = self.leader().await;
        nodes.sort_by_key(|node| *node != leader);
        for node in nodes {
            let role = if self.leader().await == node {
                "the leader"
            } else {
                "a follower"
            };
            self.cluster.kill(node);
            report(&format!("after {role} was killed"), crowds).await;
            self.cluster.spawn(node);
        }
        self.leader().await;
        for node in self.cluster.founders() {
            let admin = self.client().node(&self.cluster.admin_address(node)).unwrap();
            let options = CallOptions::deadline(PATIENT);
            let drain = |undo| admin.drain(v1::DrainRequest { undo, context: None }, &options);
            drain(false).await.unwrap();
            report(&format!("while node {node} was drained"), crowds).await;
            drain(true).await.unwrap();
        }
    }
}

/// Waits until every worker has made progress, and prints the calls since the last report.
async fn report(when: &str, crowds: &[Crowd<'_>]) {
    // The first call that ends may have been answered before the fault.
    let goals: Vec<_> = crowds
        .iter()
        .map(|crowd| crowd.told.borrow().calls.map(|calls| calls + 2))
        .collect();
    sleep(Duration::from_secs(1)).await;
    for (crowd, goal) in crowds.iter().zip(goals) {
        // Each call ends by its deadline, and a driver that hangs fails the test.
        while crowd
            .told
            .borrow()
            .calls
            .iter()
            .zip(goal)
            .any(|(calls, goal)| *calls < goal)
        {
            holdfast_tests::pause().await;
        }
    }
    for crowd in crowds {
        let Period {
            calls,
            failed,
            longest,
        } = crowd.period.take();
        let name = crowd.library.name;
        println!(
            "{when}: {name}: {} of {calls} calls failed, the longest took {longest:.1?}",
            failed.len()
        );
        assert_eq!(failed, [""; 0], "{when}: {name}");
    }
}

/// The workers of one library.
struct Crowd<'a> {
    library: &'a Library,
    driver: Driver,
    told: RefCell<Told>,
    period: RefCell<Period>,
}

/// What the library has acknowledged.
#[derive(Default)]
struct Told {
    /// How many calls each worker has finished.
    calls: [u64; WORKERS],
    /// The accounts, and the results of `bump` for each.
    bumps: BTreeMap<String, Vec<i64>>,
    /// The results of `add`. All workers add to the same counter.
    sums: Vec<i64>,
}

/// The calls between two reports.
#[derive(Default)]
struct Period {
    calls: u64,
    failed: Vec<String>,
    longest: Duration,
}

impl<'a> Crowd<'a> {
    /// Starts the driver and its watch, and creates the accounts that workers share.
    async fn start(library: &'a Library, world: &World) -> (Self, Answers) {
        let driver = Driver::start(library, &world.settings(library));
        let mut watch = driver.send("watch");
        assert_eq!(watch.next().await.as_deref(), Ok(""), "{}", library.name);
        let mut told = Told::default();
        for id in (0..WORKERS / 2).map(|pair| format!("pair{pair}")) {
            let created = driver.ask(&format!("create {id} {id}@example.com")).await;
            assert_eq!(created.as_ref(), Ok(&id), "{}", library.name);
            told.bumps.insert(id, Vec::new());
        }
        let (told, period) = (RefCell::new(told), RefCell::default());
        (
            Self {
                library,
                driver,
                told,
                period,
            },
            watch,
        )
    }

    async fn work(&self, ended: &Cell<bool>) {
        let worker = async |worker: usize| {
            for round in (0..).take_while(|_| !ended.get()) {
                // A failed call ends the round, and the next report fails the test.
                self.round(worker, &format!("w{worker}-{round}")).await;
            }
        };
        join_all((0..WORKERS).map(worker)).await;
    }

    /// Makes one call of each kind. Each read must see the write before it.
    async fn round(&self, worker: usize, id: &str) -> Option<()> {
        let ask = async |command: String| {
            let began = Instant::now();
            let answer = self.driver.ask(&command).await;
            self.told.borrow_mut().calls[worker] += 1;
            let mut period = self.period.borrow_mut();
            period.calls += 1;
            period.longest = period.longest.max(began.elapsed());
            answer
                .map_err(|why| period.failed.push(format!("{command}: {why}")))
                .ok()
        };
        let (name, pair) = (self.library.name, format!("pair{}", worker / 2));
        assert_eq!(ask(format!("create {id} {id}@example.com")).await?, id, "{name}");
        self.told.borrow_mut().bumps.insert(id.to_owned(), Vec::new());
        assert_eq!(ask(format!("lookup {id}@example.com")).await?, id, "{name}");
        assert_eq!(ask(format!("put {id} note of-{id}")).await?, "stored", "{name}");
        assert_eq!(
            ask(format!("item {id} note")).await?,
            format!("of-{id}"),
            "{name}"
        );
        let sum = ask("add pair0 sum".to_owned()).await?.parse().unwrap();
        self.told.borrow_mut().sums.push(sum);
        let bumped: i64 = ask(format!("bump {pair}")).await?.parse().unwrap();
        self.told.borrow_mut().bumps.get_mut(&pair)?.push(bumped);
        let read: i64 = ask(format!("get {pair}")).await?.parse().unwrap();
        assert!(read >= bumped, "{name} has read {read} after {bumped}");
        Some(())
    }

    /// Asserts that each acknowledged change has taken effect exactly once, and no other.
    async fn check(&self, mut watch: Answers, outside: &Native) {
        let (name, Told { bumps, mut sums, .. }) = (self.library.name, self.told.take());
        assert_eq!(self.period.take().failed, [""; 0], "{name}");
        let accounts = outside.list().await.unwrap();
        let counted = bumps.iter().map(|(id, results)| (id, results.len() as i64));
        let stored = accounts.iter().map(|(id, account)| (id, count(account)));
        assert_eq!(stored.collect::<Vec<_>>(), counted.collect::<Vec<_>>(), "{name}");
        sums.sort_unstable();
        assert_eq!(sums, (1..=sums.len() as i64).collect::<Vec<_>>(), "{name}");
        let sum = outside.item("pair0", "sum").await.unwrap();
        assert_eq!(sum, Some(sums.len().to_string()), "{name}");

        let listed = self.driver.ask("list").await.unwrap();
        let mut listed: Vec<&str> = listed.split(',').collect();
        listed.sort_unstable();
        assert_eq!(listed, accounts.keys().collect::<Vec<_>>(), "{name}");

        let revisions: BTreeMap<_, _> = accounts.into_iter().map(|(id, one)| (id, one.revision)).collect();
        let (mut watched, end) = (BTreeMap::new(), Instant::now() + PATIENT);
        while watched != revisions {
            assert!(Instant::now() < end, "the watch of {name} has missed changes");
            let message = watch
                .next()
                .await
                .unwrap_or_else(|why| panic!("the watch of {name}: {why}"));
            for (id, revision) in message.split(',').filter_map(|change| change.split_once(':')) {
                let last = watched.entry(id.to_owned()).or_insert(0);
                *last += 1;
                assert_eq!(revision, last.to_string(), "the watch of {name}: {id}");
            }
        }
    }
}

/// Asserts that a command fails with an error that begins like this.
async fn assert_fails(library: &Library, driver: &Driver, command: &str, beginning: &str) {
    let answer = driver.ask(command).await;
    let is_expected = answer.as_ref().is_err_and(|error| error.starts_with(beginning));
    assert!(is_expected, "{}: {command}: {answer:?}", library.name);
}

async fn refusals_concern_only_their_call(Crowd { library, driver, .. }: &Crowd<'_>) {
    let others = (0..WORKERS).map(|n| {
        let commands = [
            format!("create late{n} late{n}@example.com"),
            "get absent".to_owned(),
        ];
        (format!("late{n}"), commands.map(|command| driver.send(&command)))
    });
    let others: Vec<_> = others.collect();
    let (taken, invalid) = (
        "create other pair0@example.com",
        format!("get {}", "x".repeat(999)),
    );
    join(
        assert_fails(
            library,
            driver,
            taken,
            "refused ALREADY_EXISTS IDENTIFIER_UNAVAILABLE",
        ),
        assert_fails(library, driver, &invalid, "refused INVALID_ARGUMENT"),
    )
    .await;
    for (id, [mut created, mut read]) in others {
        assert_eq!(created.next().await, Ok(id), "{}", library.name);
        assert_eq!(read.next().await.as_deref(), Ok("none"), "{}", library.name);
    }
    for absent in ["lookup absent@example.com", "item pair0 absent"] {
        assert_eq!(
            driver.ask(absent).await.as_deref(),
            Ok("none"),
            "{}",
            library.name
        );
    }
}

/// Repeats a command until its error has one of these words. On a busy machine, the deadline may
/// cut an attempt short before its cause is known.
async fn assert_named(library: &Library, driver: &Driver, command: &str, words: &[&str]) {
    let mut errors = Vec::new();
    while !errors
        .last()
        .is_some_and(|error: &String| words.iter().any(|word| error.contains(word)))
    {
        assert!(errors.len() < 20, "{}: no {words:?} in {errors:#?}", library.name);
        errors.push(driver.ask(command).await.unwrap_err());
    }
    println!("{}: {}", library.name, errors.pop().unwrap());
}

async fn wrong_settings_are_named(library: &Library, world: &World) {
    let start = |change: &dyn Fn(&mut Settings)| {
        let mut settings = Settings {
            timeout: IMPATIENT,
            ..world.settings(library)
        };
        change(&mut settings);
        Driver::start(library, &settings)
    };
    let guest = start(&|settings| {
        settings.timeout = PATIENT;
        settings.identity = world.authority.file("guest.example");
        settings.server_name = Some("node.holdfast.internal");
    });
    let create = "create guest guest@example.com";
    assert_named(
        library,
        &guest,
        create,
        &["refused PERMISSION_DENIED ROLE_MISSING"],
    )
    .await;

    // The cluster has no node 9, so nothing listens there.
    let lost = start(&|settings| settings.endpoints = vec![world.cluster.client_address(9)]);
    let other = Authority::new(world.cluster.address, "365d");
    let suspicious = start(&|settings| settings.ca = other.file("ca.pem"));
    let renew = |from: &str| {
        for end in ["pem", "key"] {
            let from = world.authority.file(&format!("{from}.{end}"));
            fs::copy(from, other.file(&format!("own.{end}"))).unwrap();
        }
    };
    renew("expired.example");
    let expired = start(&|settings| settings.identity = other.file("own"));
    join_all([
        assert_named(library, &lost, create, &["refused UNAVAILABLE"]),
        assert_named(
            library,
            &suspicious,
            "get absent",
            &["certificate", "trust anchors"],
        ),
        assert_named(library, &expired, "get absent", &["expired on"]),
    ])
    .await;
    // The Rust client is given certificates, and the others read files.
    if library.program.is_some() {
        renew(OPERATOR);
        let what = format!("{} uses its renewed certificate", library.name);
        eventually(&what, async || expired.ask("get absent").await.is_ok()).await;
    }
}

/// The error must have the request ID with which the caller can find out what has happened.
async fn a_frozen_cluster_leaves_the_outcome_unknown(libraries: &[Library], world: &World) {
    let start = |library| {
        let settings = Settings {
            timeout: IMPATIENT,
            ..world.settings(library)
        };
        (library, Driver::start(library, &settings))
    };
    let mut drivers: Vec<_> = libraries.iter().map(start).collect();
    // A request is only sent over an open connection. A client without one rightly says that
    // nothing has happened, and takes part in another round.
    for round in 0.. {
        if drivers.is_empty() {
            return;
        }
        assert!(round < 5, "{} never sends its request", drivers[0].0.name);
        for (_, driver) in drivers.iter().cycle().take(3 * drivers.len()) {
            eventually("a call succeeds", async || {
                driver.ask("add pair0 warm").await.is_ok()
            })
            .await;
        }
        let (nodes, key) = (world.cluster.founders(), format!("frozen{round}"));
        let command = format!("add pair0 {key}");
        nodes.iter().for_each(|node| world.cluster.freeze(*node));
        let answers = join_all(drivers.iter().map(|(_, driver)| driver.ask(&command))).await;
        nodes.iter().for_each(|node| world.cluster.thaw(*node));
        for ((library, driver), answer) in std::mem::take(&mut drivers).into_iter().zip(answers) {
            let (name, error) = (library.name, answer.unwrap_err());
            println!("{name}: {error}");
            let outside = Native::new(&world.settings(library));
            if error.starts_with("unknown ") {
                let mut words = error.split(|letter: char| !letter.is_ascii_hexdigit() && letter != '-');
                let id = words.find(|word| word.len() == 36).unwrap();
                assert_eq!(outside.add("pair0", &key, id).await, Ok(1), "{name}");
            } else {
                assert_eq!(outside.item("pair0", &key).await, Ok(None), "{name}");
                drivers.push((library, driver));
            }
        }
    }
}
