//! One trace id finds a request in the logs of all members.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_consensus::{ConsensusConfig, EncodedCommand, with_trace_parent};
use holdfast_machine::{Body, Command, Mutation};
use holdfast_storage::{command, schema};
use holdfast_types::{AccountId, Actor, Millis, RealmNumber, ShardEpoch};
use tokio::time::Instant;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, dispatcher};

use crate::support::{Cluster, soon};

/// The log, as text.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Waits for a log line that contains all of `parts`.
    async fn wait_for(&self, parts: &[&str]) {
        let until = soon();
        loop {
            let text = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
            if text
                .lines()
                .any(|line| parts.iter().all(|part| line.contains(part)))
            {
                return;
            }
            assert!(Instant::now() < until, "no line has {parts:?} in:\n{text}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

const WRITE_TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const READ_TRACE_ID: &str = "5cf92f3577b34da6a3ce929d0e0e4737";
const TRANSFER_TRACE_ID: &str = "6df92f3577b34da6a3ce929d0e0e4738";

fn trace_parent(trace_id: &str) -> String {
    format!("00-{trace_id}-00f067aa0ba902b7-01")
}

/// Runs in simulated time, so that a busy machine cannot cause an election.
#[tokio::test(start_paused = true)]
async fn a_trace_is_found_on_every_member() {
    // Tokio jumps to its next timer whenever it looks at the sockets, even if a message has
    // arrived. This task keeps a timer due soon, so that the jumps stay small.
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let log = Log::default();
    let sink = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter("holdfast_consensus=debug")
        .with_ansi(false)
        .with_writer(move || sink.clone())
        .finish();
    // While there is only one subscriber, `tracing` lets the first thread that reaches a log line
    // decide for all whether it is wanted. That thread may belong to another test.
    let _second = Dispatch::new(NoSubscriber::new());
    let _only_on_this_thread = dispatcher::set_default(&Dispatch::new(subscriber));
    check_traced_requests(&log).await;
}

async fn check_traced_requests(log: &Log) {
    let cluster = Cluster::bootstrap(|_: &mut ConsensusConfig| {}).await;
    let (leader, term) = cluster.leader().await;
    let follower = leader % 3 + 1;

    let event = ChangeEvent {
        kind: ChangeKind::Created,
        account: AccountId::new("a").unwrap(),
        revision: 1,
        fields: Vec::new(),
        identifier_kinds: Vec::new(),
        actor: Actor {
            trace_id: WRITE_TRACE_ID.into(),
            ..Actor::default()
        },
        request_id: None,
        previous: None,
        other_account: None,
        caller: None,
        items: Vec::new(),
        login: None,
    };
    let change = Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(1_000),
        body: Body::Mutate(Mutation {
            events: vec![schema::change::encode(RealmNumber(1), &event)],
            ..Mutation::default()
        }),
    };
    let change = EncodedCommand(command::encode(&change));
    cluster.group(leader).propose(change, term, soon()).await.unwrap();
    for id in 1..=3 {
        log.wait_for(&[
            WRITE_TRACE_ID,
            &format!("raft{{node={id} "),
            "an entry is applied",
        ])
        .await;
        if id != leader {
            log.wait_for(&[WRITE_TRACE_ID, &format!("node={id} "), "an entry has arrived"])
                .await;
        }
    }

    let read = cluster.group(follower).read_barrier(soon());
    with_trace_parent(trace_parent(READ_TRACE_ID), read)
        .await
        .unwrap();
    log.wait_for(&[
        READ_TRACE_ID,
        "read_index",
        &format!("node={leader} from={follower} "),
    ])
    .await;

    let transfer = cluster
        .group(leader)
        .transfer_leadership(Some(follower), &[], soon());
    with_trace_parent(trace_parent(TRANSFER_TRACE_ID), transfer)
        .await
        .unwrap();
    log.wait_for(&[
        TRANSFER_TRACE_ID,
        "transfer_leader",
        &format!("node={follower} from={leader} "),
    ])
    .await;
}
