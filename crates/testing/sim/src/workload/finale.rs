//! The calls after the faults. A probe checks whether the cluster serves requests again. At the
//! end, old requests are repeated, and everything is read from every node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::Near;
use tokio::time::{Instant, sleep};

use super::call::{Caller, Freshness, Order, Via};
use super::dice::Dice;
use super::repeats::Late;
use super::request::{Mutation, Typed, request_id};
use super::worker::found;
use super::world::World;
use super::{Endpoint, Recorder, endpoint, nodes};
use crate::cluster::Cluster;
use crate::config::RealmRules;
use crate::history::{Input, Outcome, Output};

/// The deadline of a call.
const DEADLINE: Duration = Duration::from_secs(10);
/// How often a read is attempted.
const ATTEMPTS: u32 = 4;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of concurrent readers per node.
const READERS: usize = 4;
/// The number of accounts in one batch.
const BATCH: usize = 50;
/// The number of accounts on one page.
const PAGE: i32 = 500;
/// The client number of the probe.
const PROBE: u32 = 999;
/// The first client number of the final readers. The others follow, by node and reader.
const READER: u32 = 1_000;

/// Waits until the cluster creates an account and returns it in a linearizable read. Returns the
/// account's id.
///
/// # Errors
/// The last outcome, if that did not happen in time.
pub async fn probe(
    cluster: &Arc<Cluster>,
    recorder: &Recorder,
    patience: Duration,
) -> Result<String, String> {
    let endpoints = nodes(cluster).into_iter().map(|node| node.client).collect();
    let caller = caller(PROBE, endpoints, recorder)?;
    let work = cluster.operators_machine().spawn(async move {
        let until = Instant::now() + patience;
        let mut dice = Dice::new(caller.recorder.count() as u64, u64::from(PROBE));
        loop {
            let account = format!("probe.{}", caller.recorder.count());
            let fingerprint = caller.recorder.fingerprint(PROBE);
            let mutation = Mutation::create(request_id(&mut dice, 0), account.clone(), fingerprint, &[]);
            let mut outcome = caller.mutate(&mutation, &Via::Client).await;
            if found(&outcome) {
                outcome = caller
                    .get(&account, &Freshness::linearizable(), &Via::Client)
                    .await;
            }
            match outcome {
                outcome if found(&outcome) => return Ok(account),
                outcome if Instant::now() >= until => {
                    return Err(format!(
                        "no write and read within {} ms: {outcome:?}",
                        patience.as_millis()
                    ));
                }
                _ => sleep(PAUSE).await,
            }
        }
    });
    work.await.map_err(|error| error.to_string())?
}

/// Repeats requests that clients sent long ago, and makes linearizable reads of every account and
/// identifier in the history from each voter. All calls are added to the history. A voter that does
/// not answer is a violation.
///
/// If the realm has search indexes, all accounts are also found by their creation time.
pub async fn final_reads(cluster: &Arc<Cluster>, recorder: &Recorder, rules: &RealmRules) {
    let live: Vec<Endpoint> = cluster.voters().into_iter().map(endpoint).collect();
    let work = cluster
        .operators_machine()
        .spawn(read_everywhere(live, recorder.clone(), rules.search));
    match work.await {
        Ok(problems) => problems
            .into_iter()
            .for_each(|problem| recorder.violation(problem)),
        Err(error) => recorder.violation(format!("the final reads ended unexpectedly: {error}")),
    }
}

async fn read_everywhere(live: Vec<Endpoint>, recorder: Recorder, search: bool) -> Vec<String> {
    let addresses: Vec<String> = live.iter().map(|node| node.client.clone()).collect();
    let mut problems = Vec::new();
    for Late { client, mutation } in recorder.late() {
        match caller(client, addresses.clone(), &recorder) {
            Ok(caller) => drop(caller.mutate(&mutation, &Via::Client).await),
            Err(why) => problems.push(why),
        }
    }
    let (accounts, identifiers) = mentioned(&recorder);
    let batches: Vec<Vec<String>> = accounts.chunks(BATCH).map(<[String]>::to_vec).collect();
    let mut readers = Vec::new();
    for node in live {
        for reader in 0..READERS {
            let part = Part {
                batches: batches.iter().skip(reader).step_by(READERS).cloned().collect(),
                lookups: identifiers
                    .iter()
                    .skip(reader)
                    .step_by(READERS)
                    .cloned()
                    .collect(),
                list: match reader {
                    0 => Some(Order::Any),
                    1 if search => Some(Order::CreateTime),
                    _ => None,
                },
            };
            let number = READER + node.node as u32 * 10 + reader as u32;
            match caller(number, addresses.clone(), &recorder) {
                Ok(caller) => readers.push(tokio::spawn(read_all(caller, node.clone(), part))),
                Err(why) => problems.push(why),
            }
        }
    }
    for reader in readers {
        match reader.await {
            Ok(failed) => problems.extend(failed),
            Err(error) => problems.push(format!("a reader ended unexpectedly: {error}")),
        }
    }
    problems
}

fn caller(number: u32, endpoints: Vec<String>, recorder: &Recorder) -> Result<Caller, String> {
    Caller::new(
        number,
        endpoints,
        Near::default(),
        DEADLINE,
        recorder.clone(),
        World::new(1, 0, 1),
    )
}

/// The reads that one reader makes from a node.
struct Part {
    batches: Vec<Vec<String>>,
    lookups: Vec<String>,
    list: Option<Order>,
}

/// A read that the node must answer.
enum Read {
    Batch(Vec<String>),
    Get(String),
    Lookup(Typed),
    Page {
        scan: u64,
        page: u32,
        order: Order,
        token: String,
    },
}

async fn read_all(caller: Caller, node: Endpoint, part: Part) -> Vec<String> {
    let mut dice = Dice::new(0, node.node);
    let via = Via::Node(node);
    let mut todo: VecDeque<Read> = part.batches.into_iter().map(Read::Batch).collect();
    todo.extend(
        part.lookups
            .iter()
            .map(|canonical| Read::Lookup(Typed::new(canonical, &mut dice))),
    );
    todo.extend(part.list.map(|order| Read::Page {
        scan: caller.recorder.scan(),
        page: 0,
        order,
        token: String::new(),
    }));
    let mut failed = Vec::new();
    while let Some(read) = todo.pop_front() {
        let (outcome, next) = insist(&caller, &read, &via).await;
        match outcome {
            Outcome::Ok {
                output: Output::Batch { not_found, .. },
                ..
            } => {
                // A batch does not distinguish purged accounts from those that never existed, so
                // each is read separately.
                todo.extend(not_found.into_iter().map(Read::Get));
            }
            Outcome::Ok { .. } => {}
            outcome => failed.push(format!("{via:?} did not answer a final read: {outcome:?}")),
        }
        if let (
            Read::Page {
                scan, page, order, ..
            },
            Some(token),
        ) = (read, next)
        {
            todo.push_front(Read::Page {
                scan,
                page: page + 1,
                order,
                token,
            });
        }
    }
    failed
}

/// Repeats a read until it succeeds, up to [`ATTEMPTS`] times. The second value is the token of the
/// next page, if there is one.
async fn insist(caller: &Caller, read: &Read, via: &Via) -> (Outcome, Option<String>) {
    let mut answer = ask(caller, read, via).await;
    for _ in 1..ATTEMPTS {
        if matches!(answer.0, Outcome::Ok { .. }) {
            break;
        }
        sleep(PAUSE).await;
        answer = ask(caller, read, via).await;
    }
    answer
}

async fn ask(caller: &Caller, read: &Read, via: &Via) -> (Outcome, Option<String>) {
    let fresh = Freshness::linearizable();
    match read {
        Read::Batch(accounts) => (caller.batch_get(accounts, &fresh, via).await, None),
        Read::Get(account) => (caller.get(account, &fresh, via).await, None),
        Read::Lookup(identifier) => (caller.lookup(identifier, &fresh, via).await, None),
        Read::Page {
            scan,
            page,
            order,
            token,
        } => {
            let asked = (PAGE, token.clone());
            let (outcome, next) = caller.page((*scan, *page), *order, asked, &fresh, via).await;
            (outcome, (!next.is_empty()).then_some(next))
        }
    }
}

/// Every account and identifier in the history.
fn mentioned(recorder: &Recorder) -> (Vec<String>, Vec<String>) {
    let (mut accounts, mut identifiers) = (BTreeSet::new(), BTreeSet::new());
    for operation in recorder.history().operations {
        match operation.input {
            Input::Create {
                account,
                identifiers: with,
                ..
            }
            | Input::ImportItem {
                account,
                identifiers: with,
                ..
            } => {
                accounts.insert(account);
                identifiers.extend(with);
            }
            Input::ChangeIdentifiers {
                account, add, remove, ..
            } => {
                accounts.insert(account);
                identifiers.extend(add);
                identifiers.extend(remove);
            }
            Input::Lose { account, identifier } => {
                accounts.insert(account);
                identifiers.insert(identifier);
            }
            Input::Update { account, .. }
            | Input::Vanish { account }
            | Input::Touch { account, .. }
            | Input::Delete { account, .. }
            | Input::Undelete { account, .. }
            | Input::Lifecycle { account, .. }
            | Input::Get { account, .. } => {
                accounts.insert(account);
            }
            Input::BatchGet {
                accounts: several, ..
            } => accounts.extend(several),
            Input::Lookup { identifier, .. } => {
                identifiers.insert(identifier);
            }
            Input::List { .. } | Input::Export { .. } => {}
        }
    }
    (accounts.into_iter().collect(), identifiers.into_iter().collect())
}
