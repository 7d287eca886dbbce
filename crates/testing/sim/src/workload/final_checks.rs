//! The calls after the faults. A probe checks whether the cluster serves requests again. At the
//! end, old requests are retried, and everything is read from every node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::Near;
use tokio::time::{Instant, sleep};

use super::call::{Caller, Freshness, ListOrder, Route};
use super::dice::Dice;
use super::pool::AccountPool;
use super::request::{Mutation, TypedIdentifier, request_id};
use super::retries::DeferredRetry;
use super::worker::is_found;
use super::{Endpoint, Recorder, endpoint, endpoints_of};
use crate::cluster::Cluster;
use crate::config::RealmRules;
use crate::history::{Input, Outcome, Output};

/// The deadline of a call.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// How often a read is attempted.
const READ_ATTEMPTS_MAX: u32 = 4;
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of concurrent readers per node.
const READERS_PER_NODE: usize = 4;
/// The number of accounts in one batch.
const BATCH_SIZE: usize = 50;
/// The number of accounts on one page.
const PAGE_SIZE: i32 = 500;
/// The client number that is recorded for the calls that test whether the cluster serves requests
/// again.
const PROBE_CLIENT_NUMBER: u32 = 999;
/// The client number of the first reader at the end of the run. The other readers get the following
/// numbers, ordered by node and reader.
const FIRST_READER_CLIENT_NUMBER: u32 = 1_000;

/// Waits until the cluster creates an account and returns it in a linearizable read. Returns the
/// account's id.
///
/// # Errors
/// The last outcome, if that did not happen in time.
pub async fn probe_until_serving(
    cluster: &Arc<Cluster>,
    recorder: &Recorder,
    timeout: Duration,
) -> Result<String, String> {
    let endpoints = endpoints_of(cluster)
        .into_iter()
        .map(|node| node.client)
        .collect();
    let caller = new_caller(PROBE_CLIENT_NUMBER, endpoints, recorder)?;
    let work = cluster.operators_machine().spawn(async move {
        let until = Instant::now() + timeout;
        let mut dice = Dice::new(
            caller.recorder.call_count() as u64,
            u64::from(PROBE_CLIENT_NUMBER),
        );
        loop {
            let account = format!("probe.{}", caller.recorder.call_count());
            let fingerprint = caller.recorder.next_fingerprint(PROBE_CLIENT_NUMBER);
            let mutation = Mutation::create(request_id(&mut dice, 0), account.clone(), fingerprint, &[]);
            let mut outcome = caller.mutate(&mutation, &Route::Client).await;
            if is_found(&outcome) {
                outcome = caller
                    .get(&account, &Freshness::linearizable(), &Route::Client)
                    .await;
            }
            match outcome {
                outcome if is_found(&outcome) => return Ok(account),
                outcome if Instant::now() >= until => {
                    return Err(format!(
                        "no write and read within {} ms: {outcome:?}",
                        timeout.as_millis()
                    ));
                }
                _ => sleep(RETRY_DELAY).await,
            }
        }
    });
    work.await.map_err(|error| error.to_string())?
}

/// Retries requests that clients sent long ago, and makes linearizable reads of every account and
/// identifier in the history from each voter. All calls are added to the history. A voter that does
/// not answer is a violation.
///
/// If the realm has search indexes, all accounts are also found by their creation time.
pub async fn final_reads(cluster: &Arc<Cluster>, recorder: &Recorder, rules: &RealmRules) {
    let live: Vec<Endpoint> = cluster.voters().into_iter().map(endpoint).collect();
    let work = cluster
        .operators_machine()
        .spawn(read_from_all_nodes(live, recorder.clone(), rules.search));
    match work.await {
        Ok(problems) => problems
            .into_iter()
            .for_each(|problem| recorder.record_violation(problem)),
        Err(error) => recorder.record_violation(format!("the final reads ended unexpectedly: {error}")),
    }
}

async fn read_from_all_nodes(live: Vec<Endpoint>, recorder: Recorder, search: bool) -> Vec<String> {
    let addresses: Vec<String> = live.iter().map(|node| node.client.clone()).collect();
    let mut problems = Vec::new();
    for DeferredRetry { client, mutation } in recorder.deferred_retries() {
        match new_caller(client, addresses.clone(), &recorder) {
            Ok(caller) => drop(caller.mutate(&mutation, &Route::Client).await),
            Err(why) => problems.push(why),
        }
    }
    let (accounts, identifiers) = accounts_and_identifiers_in_history(&recorder);
    let batches: Vec<Vec<String>> = accounts.chunks(BATCH_SIZE).map(<[String]>::to_vec).collect();
    let mut readers = Vec::new();
    for node in live {
        for reader in 0..READERS_PER_NODE {
            let part = FinalReadPlan {
                batches: batches
                    .iter()
                    .skip(reader)
                    .step_by(READERS_PER_NODE)
                    .cloned()
                    .collect(),
                lookups: identifiers
                    .iter()
                    .skip(reader)
                    .step_by(READERS_PER_NODE)
                    .cloned()
                    .collect(),
                list: match reader {
                    0 => Some(ListOrder::Any),
                    1 if search => Some(ListOrder::CreateTime),
                    _ => None,
                },
            };
            let number = FIRST_READER_CLIENT_NUMBER + node.node as u32 * 10 + reader as u32;
            match new_caller(number, addresses.clone(), &recorder) {
                Ok(caller) => readers.push(tokio::spawn(run_reader(caller, node.clone(), part))),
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

fn new_caller(number: u32, endpoints: Vec<String>, recorder: &Recorder) -> Result<Caller, String> {
    Caller::new(
        number,
        endpoints,
        Near::default(),
        CALL_DEADLINE,
        recorder.clone(),
        AccountPool::new(1, 0, 1),
    )
}

/// The reads that one reader makes from a node.
struct FinalReadPlan {
    batches: Vec<Vec<String>>,
    lookups: Vec<String>,
    list: Option<ListOrder>,
}

/// A read that the node must answer.
enum FinalRead {
    Batch(Vec<String>),
    Get(String),
    Lookup(TypedIdentifier),
    Page {
        scan: u64,
        page: u32,
        order: ListOrder,
        token: String,
    },
}

async fn run_reader(caller: Caller, node: Endpoint, part: FinalReadPlan) -> Vec<String> {
    let mut dice = Dice::new(0, node.node);
    let via = Route::Node(node);
    let mut todo: VecDeque<FinalRead> = part.batches.into_iter().map(FinalRead::Batch).collect();
    todo.extend(
        part.lookups
            .iter()
            .map(|canonical| FinalRead::Lookup(TypedIdentifier::new(canonical, &mut dice))),
    );
    todo.extend(part.list.map(|order| FinalRead::Page {
        scan: caller.recorder.next_scan_id(),
        page: 0,
        order,
        token: String::new(),
    }));
    let mut failed = Vec::new();
    while let Some(read) = todo.pop_front() {
        let (outcome, next) = read_with_retries(&caller, &read, &via).await;
        match outcome {
            Outcome::Ok {
                output: Output::Batch { not_found, .. },
                ..
            } => {
                // A batch read does not distinguish purged accounts from those that never existed,
                // so read each missing account separately.
                todo.extend(not_found.into_iter().map(FinalRead::Get));
            }
            Outcome::Ok { .. } => {}
            outcome => failed.push(format!("{via:?} did not answer a final read: {outcome:?}")),
        }
        if let (
            FinalRead::Page {
                scan, page, order, ..
            },
            Some(token),
        ) = (read, next)
        {
            todo.push_front(FinalRead::Page {
                scan,
                page: page + 1,
                order,
                token,
            });
        }
    }
    failed
}

/// Retries a read until it succeeds, up to [`READ_ATTEMPTS_MAX`] times. The second value is the
/// token of the next page, if there is one.
async fn read_with_retries(caller: &Caller, read: &FinalRead, via: &Route) -> (Outcome, Option<String>) {
    let mut answer = read_once(caller, read, via).await;
    for _ in 1..READ_ATTEMPTS_MAX {
        if matches!(answer.0, Outcome::Ok { .. }) {
            break;
        }
        sleep(RETRY_DELAY).await;
        answer = read_once(caller, read, via).await;
    }
    answer
}

async fn read_once(caller: &Caller, read: &FinalRead, via: &Route) -> (Outcome, Option<String>) {
    let fresh = Freshness::linearizable();
    match read {
        FinalRead::Batch(accounts) => (caller.batch_get(accounts, &fresh, via).await, None),
        FinalRead::Get(account) => (caller.get(account, &fresh, via).await, None),
        FinalRead::Lookup(identifier) => (caller.lookup(identifier, &fresh, via).await, None),
        FinalRead::Page {
            scan,
            page,
            order,
            token,
        } => {
            let asked = (PAGE_SIZE, token.clone());
            let (outcome, next) = caller.list_page((*scan, *page), *order, asked, &fresh, via).await;
            (outcome, (!next.is_empty()).then_some(next))
        }
    }
}

/// Every account and identifier in the history.
fn accounts_and_identifiers_in_history(recorder: &Recorder) -> (Vec<String>, Vec<String>) {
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
