//! Writers that record their acknowledged writes, and the check that none of them is lost.
//!
//! Each writer has its own accounts. It creates one, then raises its attribute `counter` in steps
//! of one. So their record determines the expected counter: the last acknowledged one, or, if the
//! outcome of the last write is unknown, that one or the next.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_client::{CallOptions, Client, Outcome};
use tokio::task::JoinHandle;

use crate::api;
use crate::cluster::Cluster;

/// What the writers know about one account.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The last acknowledged counter, or `None` if the creation has not been acknowledged.
    pub acknowledged: Option<i64>,
    /// True if one more write was sent and its outcome is unknown.
    pub unknown: bool,
}

/// The entries of all writers, by account id.
pub type Counters = BTreeMap<String, Entry>;

/// Writers that are running.
pub struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    counters: Arc<Mutex<Counters>>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    /// How often a writer raises an account's counter before it creates the next account.
    const RAISES: i64 = 3;

    /// Starts `writers` writers on a client with the addresses of all founders.
    pub fn start(cluster: &Cluster, writers: usize) -> Self {
        Self::start_on(&cluster.client_of(&cluster.founders()), writers)
    }

    /// Starts `writers` writers on `client`.
    pub fn start_on(client: &Client, writers: usize) -> Self {
        let load = Self {
            stop: Arc::default(),
            acknowledged: Arc::default(),
            counters: Arc::default(),
            writers: Vec::new(),
        };
        let run = uuid::Uuid::now_v7().simple().to_string();
        let run = run[20..].to_owned();
        let spawn = |writer| {
            let (client, run) = (client.clone(), run.clone());
            let (stop, acknowledged, counters) = (
                load.stop.clone(),
                load.acknowledged.clone(),
                load.counters.clone(),
            );
            tokio::spawn(async move {
                let mut number = 0;
                while !stop.load(Ordering::Relaxed) {
                    number += 1;
                    let id = format!("load-{run}-{writer}-{number}");
                    one_account(&client, &id, &acknowledged, &counters).await;
                }
            })
        };
        let writers = (0..writers).map(spawn).collect();
        Self { writers, ..load }
    }

    /// Number of writes acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `more` further writes are acknowledged, which shows that the cluster works.
    /// Panics after a minute.
    pub async fn progress(&self, more: u64) {
        let goal = self.acknowledged() + more;
        let end = Instant::now() + Duration::from_secs(60);
        while self.acknowledged() < goal {
            assert!(
                Instant::now() < end,
                "{} of {goal} writes acknowledged within a minute",
                self.acknowledged()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops the writers after their current account, and returns their counters.
    pub async fn stop(self) -> Counters {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            writer.await.unwrap();
        }
        let counters = self.counters.lock().unwrap();
        counters.clone()
    }
}

/// Creates an account, raises its counter, and records every outcome. It stops at the first unknown
/// outcome, because later writes to the same account could not be checked.
async fn one_account(client: &Client, id: &str, acknowledged: &AtomicU64, counters: &Mutex<Counters>) {
    let options = CallOptions::deadline(Duration::from_secs(30));
    for value in 0..=Load::RAISES {
        let request_id = api::request_id();
        let answer = if value == 0 {
            let create = api::create(id, &format!("{id}@example.com"), &request_id);
            client.create_account(create, &options).await.map(|_| ())
        } else {
            client
                .update_account(api::set_counter(id, value, &request_id), &options)
                .await
                .map(|_| ())
        };
        let mut counters = counters.lock().unwrap();
        let entry = counters.entry(id.to_owned()).or_insert(Entry {
            acknowledged: None,
            unknown: false,
        });
        match answer {
            Ok(()) => {
                entry.acknowledged = Some(value);
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) if error.outcome == Outcome::Unknown => {
                entry.unknown = true;
                return;
            }
            Err(error) if error.is_retryable() => return,
            Err(error) => panic!("writing {id} ({value}): {error:?}"),
        }
    }
}

/// Checks every counter with a linearizable read at node `node`.
pub async fn verify(cluster: &Cluster, node: u64, counters: &Counters) {
    let mut client = api::accounts(&cluster.client_address(node)).await.unwrap();
    for (id, entry) in counters {
        let answer = client
            .get_account(api::request(api::get(id), api::CALL_LIMIT))
            .await;
        let found = match answer {
            Ok(answer) => Some(api::counter(&answer.into_inner().account.unwrap())),
            Err(status) if status.code() == tonic::Code::NotFound => None,
            Err(status) => panic!("reading {id} at node {node}: {status:?}"),
        };
        let next = entry.acknowledged.map_or(0, |counter| counter + 1);
        let holds = found == entry.acknowledged || (entry.unknown && found == Some(next));
        assert!(
            holds,
            "node {node}: {id} has {found:?}, the ledger says {entry:?}"
        );
    }
}

/// Checks the counters at every running node.
pub async fn verify_everywhere(cluster: &Cluster, counters: &Counters) {
    assert!(!counters.is_empty());
    for node in cluster.running() {
        verify(cluster, node, counters).await;
    }
}
