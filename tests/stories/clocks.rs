//! Real nodes whose clocks are ahead together. A preloaded library shifts only the wall clock.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::{api, eventually};
use holdfast_wire::v1;
use prost_types::Timestamp;
use tokio::time::sleep;

use crate::backup::backup;
use crate::backup::moments::archived;

/// Adds the seconds in the file `SHIFT_FILE` to the wall clock.
const SHIFT: &str = r#"
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile long *shift;
__attribute__((constructor)) static void map(void) {
    shift = mmap(0, sizeof(long), PROT_READ, MAP_SHARED, open(getenv("SHIFT_FILE"), O_RDONLY), 0);
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && shift) time->tv_sec += *shift;
    return result;
}
"#;
const DAY_S: i64 = 86_400;

/// `ann` has a session of five minutes, and `bob` has nine minutes until his purge.
struct World {
    cluster: Cluster,
    shift: File,
    increment_id: String,
}

impl World {
    async fn new(extra: String) -> Self {
        let cluster = Cluster::lay_out(Options {
            extra,
            ..Options::default()
        });
        fs::write(cluster.path().join("shift.c"), SHIFT).unwrap();
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "shift.so", "shift.c"]);
        assert!(compiler.current_dir(cluster.path()).status().unwrap().success());
        let mut world = World {
            shift: File::create(cluster.path().join("shift")).unwrap(),
            cluster,
            increment_id: api::request_id(),
        };
        world.restart_with(0).await;
        for line in [
            "realm update --deletion-grace 9m",
            "collection set sessions",
            "account create --id ann",
            "account create --id bob",
            "account delete bob",
            "item put ann sessions old --json 1 --ttl 5m",
        ] {
            world.succeeds(line).await;
        }
        world.retry().await;
        world
    }

    fn set_clocks(&self, ahead_s: i64) {
        self.shift.write_all_at(&ahead_s.to_ne_bytes(), 0).unwrap();
    }

    async fn restart_with(&mut self, ahead_s: i64) {
        self.cluster.kill_all();
        self.set_clocks(ahead_s);
        for id in self.cluster.founders() {
            let mut command = self.cluster.serve_command(id);
            command.env("LD_PRELOAD", self.cluster.path().join("shift.so"));
            command.env("SHIFT_FILE", self.cluster.path().join("shift"));
            self.cluster.spawn_command(id, command);
        }
        self.cluster.leader().await;
    }

    async fn run(&self, line: &str) -> CommandOutput {
        let line = format!("{line} --output json --timeout 40s");
        cli::run(&self.cluster, &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn succeeds(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
        output.stdout
    }

    async fn has(&self, key: &str) -> bool {
        let output = self.run(&format!("item get ann sessions {key}")).await;
        assert!(matches!(output.code, Some(0 | 3)), "{}", output.stderr);
        output.code == Some(0)
    }

    async fn retry(&self) {
        let add = format!("item add ann sessions count 7 --request-id {}", self.increment_id);
        self.succeeds(&add).await;
        let count = self.run("item get ann sessions count").await.json();
        assert_eq!(count["item"]["json"], "7", "{count}");
    }

    /// Empty: there is none.
    async fn alarm(&self) -> String {
        let status = self.cluster.status(self.cluster.leader().await).await;
        let mut alarms = status.into_iter().flat_map(|status| status.node.unwrap().alarms);
        let alarm = alarms.find(|alarm| alarm.kind() == v1::AlarmKind::ClockLeapt);
        alarm.map(|alarm| alarm.message).unwrap_or_default()
    }

    /// Lets the error last for a sweep of purges, in which the cluster takes writes.
    async fn stay_wrong(&self, size: &str) {
        eventually("an alarm names the leap", async || {
            self.alarm().await.contains(size)
        })
        .await;
        self.retry().await;
        sleep(Duration::from_secs(6)).await;
    }

    async fn correct_clocks(&self) {
        self.set_clocks(0);
        eventually("the alarm ends", async || self.alarm().await.is_empty()).await;
        let bob = self.succeeds("account get bob").await;
        assert!(bob.to_uppercase().contains("PENDING_DELETION"), "{bob}");
        assert!(self.has("old").await);
        self.retry().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_leap_together_destroy_nothing() {
    let world = World::new(String::new()).await;
    for (ahead_s, size) in [(600, "10 minutes"), (18_000, "5 hours"), (40 * DAY_S, "40 days")] {
        world.set_clocks(ahead_s);
        world.stay_wrong(size).await;
        world.correct_clocks().await;
    }
    world
        .succeeds("item put ann sessions short --json 1 --ttl 1s")
        .await;
    sleep(Duration::from_millis(2_100)).await;
    assert!(!world.has("short").await);
    let confirmed = world.run("cluster confirm-time").await.json();
    assert_eq!([&confirmed["confirmed_s"], &confirmed["set_back_s"]], [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn true_times_are_restored_after_a_start_with_wrong_clocks() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let mut world = World::new(format!(
        "[backup]\nplace = \"{place}\"\nlog_interval_seconds = 1\n"
    ))
    .await;
    archived(&world.cluster, place, 0).await;
    let mut moments = Vec::new();
    let mut note = async |world: &World, id: &str| {
        let created = world.cluster.client();
        let create = api::create(id, &format!("{id}@example.com"), &api::request_id());
        created.create_account(create, &Default::default()).await.unwrap();
        let index = world
            .cluster
            .shard(world.cluster.leader().await)
            .await
            .unwrap()
            .applied_index;
        sleep(Duration::from_secs(2)).await;
        moments.push(Timestamp::from(SystemTime::now()).to_string());
        sleep(Duration::from_secs(2)).await;
        index
    };
    note(&world, "before").await;
    world.restart_with(40 * DAY_S).await;
    world.stay_wrong("40 days").await;
    assert!(!world.has("old").await);
    world
        .succeeds("item put ann sessions brief --json 1 --ttl 8s")
        .await;
    note(&world, "during").await;
    world.succeeds("account create --id cem").await;
    world.succeeds("account delete cem").await;
    sleep(Duration::from_secs(4)).await;
    world.correct_clocks().await;
    note(&world, "after").await;
    let last = note(&world, "last").await;
    archived(&world.cluster, place, last).await;

    for (count, moment) in (1..).zip(&moments[..3]) {
        let mut new = Cluster::lay_out(Options::one_node());
        let config = new.config_path(1);
        let restore = [
            "restore",
            place,
            "--config",
            config.to_str().unwrap(),
            "--to-time",
            moment,
        ];
        backup(&world.cluster, &restore).await.json();
        new.spawn(1);
        new.leader().await;
        let brief = cli::run(&new, &["item", "get", "ann", "sessions", "brief"]).await;
        assert_eq!(brief.code, Some(3), "{}{}", brief.stdout, brief.stderr);
        let mut found = Vec::new();
        for id in ["before", "during", "after", "last"] {
            let read = cli::run(&new, &["account", "get", id]).await;
            found.extend((read.code == Some(0)).then_some(id));
        }
        assert_eq!(found, ["before", "during", "after"][..count]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_the_wrong_time_serves_an_undo() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let mut world = World::new(String::new()).await;
    for id in world.cluster.founders() {
        let path = world.cluster.config_path(id);
        let section = format!("\n[backup]\nplace = \"{place}\"\nlog_interval_seconds = 1\n");
        fs::write(&path, fs::read_to_string(&path).unwrap() + &section).unwrap();
    }
    world.restart_with(40 * DAY_S).await;
    archived(&world.cluster, place, 0).await;
    world.correct_clocks().await;
    sleep(Duration::from_secs(2)).await;
    let since = Timestamp::from(SystemTime::now());
    world
        .succeeds("account update ann --display-name Wrong --actor job")
        .await;
    world
        .succeeds(&format!(
            "undo {place} --by-actor job --since {since} --accept-no-feed sessions --apply"
        ))
        .await;
    assert!(!world.succeeds("account get ann").await.contains("Wrong"));
}
