//! What is counted.
//!
//! A node also works by the clock: heartbeats, gauges and background tasks. Its slow clock makes
//! them rare. A case also repeats its calls in several short *windows*, and the cheapest window
//! is counted.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use crate::callgrind::{Callgrind, Dump, Profile};
use crate::cluster::Cluster;
use crate::people;

/// The calls in a batch.
const BATCH: usize = 32;
const WINDOWS: usize = 12;
/// After a write, the followers get this long to learn of the commit, and to apply the entry.
const FOLLOWER_DELAY: Duration = Duration::from_millis(150);
/// The sessions that expire together. Their removal must dwarf the wait for the next sweep.
const EXPIRING: usize = 64 * BATCH;

/// The nodes that a row counts, as positions in [`Cluster::nodes`].
const LEADER: Range<usize> = 0..1;
const FOLLOWER: Range<usize> = 1..2;
const LEADER_AND_FOLLOWER: Range<usize> = 0..2;
const ALL_NODES: Range<usize> = 0..3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    /// A check of a session whose rows are in files, on a follower.
    ColdCheck,
    /// The same if its rows are in the row cache.
    CachedCheck,
    /// A get of a cached account, on a follower.
    Get,
    /// A slide of a cached session, on all nodes together.
    Extension,
    /// The same calls, for each log entry, on the leader and on one follower.
    LogEntry,
    /// Both calls of a login whose rows are in files, on all nodes together.
    Login,
    /// The removal of an expired session, on all nodes together. The leader always batches that.
    Expiry,
    /// The same as `Login`, while the realm records login events.
    LoginWithEvents,
}

/// The reads come first, so that they find the caches as a restart leaves them. The last case
/// changes the rules of the realm.
pub(crate) const ALL: [Case; 8] = [
    Case::ColdCheck,
    Case::CachedCheck,
    Case::Get,
    Case::Extension,
    Case::LogEntry,
    Case::Login,
    Case::Expiry,
    Case::LoginWithEvents,
];

impl Case {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Case::ColdCheck => "cold check",
            Case::CachedCheck => "cached check",
            Case::Get => "get",
            Case::Extension => "extension",
            Case::LogEntry => "log entry",
            Case::Login => "login",
            Case::Expiry => "expiry",
            Case::LoginWithEvents => "login with events",
        }
    }

    /// The rows of this case, with their labels.
    pub(crate) async fn count(self, cluster: &Cluster) -> Result<Vec<(String, Profile)>> {
        let name = self.name();
        if self == Case::Expiry {
            return Ok(vec![(format!("{name}, in batches"), expiry(cluster).await?)]);
        }
        if self == Case::LoginWithEvents {
            people::record_login_events(&cluster.nodes[LEADER.start].admin).await?;
        }
        let nodes = match self {
            Case::LogEntry => LEADER_AND_FOLLOWER,
            Case::Extension | Case::Login | Case::LoginWithEvents => ALL_NODES,
            _ => FOLLOWER,
        };
        // Each case has people of its own, so no other case has read their rows.
        let first = match self {
            // The last people are those of `Expiry`, and `Login` needs less than half of its own.
            Case::LoginWithEvents => Case::Login as usize * 2_500 + 1_250,
            _ => self as usize * 2_500,
        };
        let (mut rows, mut next) = (Vec::new(), first);
        for (form, size) in [("alone".to_owned(), 1), (format!("batch of {BATCH}"), BATCH)] {
            let profile = self.profile(cluster, nodes.clone(), size, &mut next).await?;
            if self == Case::LogEntry {
                let labels = ["the leader", "a follower"].map(|node| format!("{name} on {node}, {form}"));
                rows.extend(labels.into_iter().zip(profile.per_node()));
            } else {
                rows.push((format!("{name}, {form}"), profile));
            }
        }
        cluster.check_leader().await?;
        Ok(rows)
    }

    /// `size`: the calls that are sent together. `next`: the first person whose rows are cold.
    async fn profile(
        self,
        cluster: &Cluster,
        nodes: Range<usize>,
        size: usize,
        next: &mut usize,
    ) -> Result<Profile> {
        let (sends, windows) = match (self, size) {
            // Each window would find more blocks in RocksDB's cache, so there is only one.
            (Case::ColdCheck, 1) => (256, 1),
            (Case::ColdCheck, _) => (32, 1),
            (Case::CachedCheck | Case::Get, 1) => (32, WINDOWS),
            (Case::CachedCheck | Case::Get, _) => (8, WINDOWS),
            // One write, or else a slow follower would sync and apply two entries together.
            _ => (1, WINDOWS),
        };
        let is_cold = matches!(self, Case::ColdCheck | Case::Login | Case::LoginWithEvents);
        let mut send = async |sends: usize| {
            for _ in 0..sends {
                self.send(cluster, *next..*next + size).await?;
                *next += if is_cold { size } else { 0 };
            }
            anyhow::Ok(())
        };
        // This opens tables, starts threads, and fills the row cache.
        send(4).await?;
        let units = if self == Case::LogEntry {
            sends
        } else {
            sends * size
        };
        let mut all = Vec::new();
        for _ in 0..windows {
            all.push(window(cluster, nodes.clone(), send(sends)).await?);
        }
        Profile::of(&all, units)
    }

    async fn send(self, cluster: &Cluster, people: Range<usize>) -> Result<()> {
        let [leader, follower] = [LEADER, FOLLOWER].map(|nodes| &cluster.nodes[nodes.start].connection);
        match self {
            Case::ColdCheck | Case::CachedCheck => return people::check(follower, people).await,
            Case::Get => return people::get(follower, people).await,
            Case::Extension | Case::LogEntry => people::extend(leader, people).await?,
            Case::Login | Case::LoginWithEvents | Case::Expiry => {
                people::log_in(leader, people, None).await?
            }
        }
        sleep(FOLLOWER_DELAY).await;
        Ok(())
    }
}

/// Counts what these nodes do during `work`.
async fn window(
    cluster: &Cluster,
    nodes: Range<usize>,
    work: impl Future<Output = Result<()>>,
) -> Result<Vec<Dump>> {
    cluster.warm_page_cache()?;
    let callgrinds: Vec<&Callgrind> = cluster.nodes[nodes].iter().map(|node| &node.callgrind).collect();
    Callgrind::tell(&callgrinds, "zero")?;
    work.await?;
    Callgrind::dump(&callgrinds)
}

/// Lets many new sessions expire at one moment, and counts from then until they are removed.
async fn expiry(cluster: &Cluster) -> Result<Profile> {
    let (leader, follower) = (&cluster.nodes[LEADER.start], &cluster.nodes[FOLLOWER.start]);
    let before = people::sessions(&leader.admin).await?;
    // The logins are not counted, and are much faster without the instrumentation.
    cluster.tell_all("instrumentation off")?;
    let (began, first) = (Instant::now(), people::ACCOUNTS - EXPIRING - BATCH);
    people::log_in(&leader.connection, first..first + BATCH, None).await?;
    let end = SystemTime::now() + Duration::from_secs(15) + began.elapsed() * 4;
    let end_on_nodes = UNIX_EPOCH + leader.connection.time_on_node(end)?;
    for from in (first + BATCH..people::ACCOUNTS).step_by(BATCH) {
        people::log_in(&leader.connection, from..from + BATCH, Some(end_on_nodes)).await?;
    }
    cluster.tell_all("instrumentation on")?;
    let left = end.duration_since(SystemTime::now() + Duration::from_secs(1));
    sleep(left.map_err(|_| anyhow::anyhow!("the logins took too long; run this on an idle machine"))?).await;
    let removed = async {
        let began = Instant::now();
        while people::sessions(&follower.admin).await? > before + BATCH as u64 {
            ensure!(
                began.elapsed() < Duration::from_secs(300),
                "the sessions are not removed"
            );
            sleep(Duration::from_secs(3)).await;
        }
        Ok(())
    };
    let only = window(cluster, ALL_NODES, removed).await?;
    Profile::of(&[only], EXPIRING)
}
