//! How many batches are in flight, and which voters get them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use holdfast_client::{CallOptions, Client, v1};
use tokio::time::{Instant, sleep};

use super::client;
use super::voters::{FakeVoter, UNANSWERED_MARKER};

/// The longest time that a call waits for a batch in flight.
const IN_FLIGHT_SLOT_TIMEOUT: Duration = Duration::from_millis(10);
const LEADER_WRITE_COST_IN_READS: usize = 5;

async fn read_account(client: Client, name: &str) {
    let request = v1::GetAccountRequest {
        name: name.into(),
        ..Default::default()
    };
    client
        .get_account(request, &CallOptions::default())
        .await
        .unwrap();
}

async fn create_account(client: Client) {
    let (request, options) = (v1::CreateAccountRequest::default(), CallOptions::default());
    client.create_account(request, &options).await.unwrap();
}

/// Runs 128 callers that make 100 calls each, of which `changes` are writes.
async fn run_mixed_load(client: &Client, changes: usize) {
    let caller = |number: usize| {
        let client = client.clone();
        tokio::spawn(async move {
            for call in 0..100 {
                match (number + call * 37) % 100 < changes {
                    true => create_account(client.clone()).await,
                    false => read_account(client.clone(), "").await,
                }
            }
        })
    };
    for ended in join_all((0..128).map(caller)).await {
        ended.unwrap();
    }
}

/// A client that has its connections, and knows the voters and the leader.
async fn warmed_up_client(voters: &[FakeVoter; 3], adapt: fn(&Client) -> Client) -> Client {
    let client = adapt(&client(&[&voters[0].addresses[0]]));
    for _ in 0..20 {
        join_all((0..4).map(|_| read_account(client.clone(), ""))).await;
    }
    voters.iter().for_each(|voter| drop(voter.take_batches()));
    client
}

#[tokio::test(start_paused = true)]
async fn only_two_batches_are_in_flight_until_their_time_is_up() {
    let voters = FakeVoter::start_three();
    let client = warmed_up_client(&voters, Client::gathering).await;
    voters[0].is_frozen.store(true, Ordering::Relaxed);
    let began = Instant::now();
    for _ in 0..100 {
        tokio::spawn(read_account(client.clone(), ""));
        sleep(Duration::from_millis(1)).await;
    }
    let waits = began.elapsed().div_duration_f64(IN_FLIGHT_SLOT_TIMEOUT) as usize + 1;
    sleep(2 * IN_FLIGHT_SLOT_TIMEOUT).await;
    let batches = voters[0].take_batches();
    assert!(batches.len() <= 2 * (waits + 1), "{batches:?}");
    assert_eq!(batches.iter().map(|(reads, _)| reads).sum::<usize>(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_lone_read_waits_for_nothing_even_beside_changes_without_an_answer() {
    let voters = FakeVoter::start_three();
    let client = warmed_up_client(&voters, Client::clone).await;
    let timed = async || {
        let began = Instant::now();
        read_account(client.clone(), "").await;
        began.elapsed()
    };
    let usual = timed().await;
    voters[0].is_frozen.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        (0..3).for_each(|_| drop(tokio::spawn(create_account(client.clone()))));
        sleep(Duration::from_millis(1)).await;
    }
    assert!(timed().await <= usual);
    assert!(voters[0].take_batches().iter().all(|(reads, _)| *reads == 0));
}

#[tokio::test(start_paused = true)]
async fn the_first_answer_of_a_batch_lets_the_next_one_leave() {
    let voters = FakeVoter::start_three();
    let client = warmed_up_client(&voters, Client::gathering).await;
    let mut times = Vec::new();
    for _ in 0..10 {
        let began = Instant::now();
        tokio::spawn(read_account(client.clone(), UNANSWERED_MARKER));
        read_account(client.clone(), "").await;
        times.push(began.elapsed());
    }
    assert_eq!(voters[0].take_batches(), [(2, 0); 10]);
    assert!(times.iter().all(|time| *time <= times[0]), "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn spread_reads_have_large_batches_and_make_the_voters_equally_busy() {
    let voters = FakeVoter::start_three();
    let client = warmed_up_client(&voters, Client::spreading_reads).await;
    for changes in [0, 4, 7] {
        run_mixed_load(&client, changes).await;
        let batches = voters.each_ref().map(FakeVoter::take_batches);
        assert!(
            batches
                .iter()
                .flatten()
                .all(|(reads, changes)| reads * changes == 0)
        );
        let of_reads = batches.iter().flatten().filter(|(reads, _)| *reads > 0).count();
        assert!(128 * (100 - changes) / of_reads >= 30, "{batches:?}");
        let work = |(reads, changes): &(usize, usize)| reads + changes * LEADER_WRITE_COST_IN_READS;
        let work = batches.map(|batches| batches.iter().map(work).sum::<usize>());
        assert!(
            work.iter().all(|one| one.abs_diff(work[0]) < work[0] / 10),
            "{work:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_frozen_voter_fails_no_read_and_gets_hardly_any_more() {
    let voters = FakeVoter::start_three();
    let client = warmed_up_client(&voters, Client::spreading_reads).await;
    voters[1].is_frozen.store(true, Ordering::Relaxed);
    let mut reads = Vec::new();
    for _ in 0..100 {
        reads.extend((0..10).map(|_| tokio::spawn(read_account(client.clone(), ""))));
        sleep(Duration::from_millis(3)).await;
    }
    for ended in join_all(reads).await {
        ended.unwrap();
    }
    let lost: usize = voters[1].take_batches().iter().map(|(reads, _)| reads).sum();
    assert!((1..=100).contains(&lost), "{lost}");
}

#[test]
fn a_queue_outlives_the_runtime_of_its_last_call() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let (lasting, brief) = (runtime(), runtime());
    let voters = lasting.block_on(async { FakeVoter::start_three() });
    let client = lasting.block_on(warmed_up_client(&voters, Client::gathering));
    brief
        .block_on(async { assert!(futures::poll!(Box::pin(read_account(client.clone(), ""))).is_pending()) });
    drop(brief);
    lasting.block_on(read_account(client, ""));
    assert_eq!(voters[0].take_batches(), [(1, 0)]);
}
