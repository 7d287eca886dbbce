//! Consumers that follow the changes of all accounts. Each has a client of its own, as if it were
//! another process.

use std::io::BufRead;
use std::path::PathBuf;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{CallOptions, Client, Watch, v1};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::{ANNOUNCEMENT, TargetArgs, append, holdfast};

/// What the consumers do.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of consumers.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    consumers: u32,
    /// Read this many of the oldest changes, again and again. By default, consumers follow the
    /// changes from now on.
    #[arg(long, value_name = "CHANGES", value_parser = clap::value_parser!(u64).range(1..))]
    catch_up: Option<u64>,
    /// Receive each change with its account.
    #[arg(long)]
    with_accounts: bool,
    /// Print `measuring` once all consumers are connected.
    #[arg(long)]
    announce: bool,
    /// The file to append the result to.
    #[arg(long)]
    out: PathBuf,
}

/// What all consumers have received.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Consumed {
    /// Number of consumers.
    pub(crate) consumers: u32,
    /// Changes that they received, all together.
    pub(crate) changes: u64,
    /// Time from the first change to the last one, including rests.
    pub(crate) seconds: f64,
    /// How long after a change a consumer had it: the 99th percentile. `None` if the consumers read
    /// old changes.
    pub(crate) delay_p99_ms: Option<u64>,
}

/// What standard input tells the consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Read,
    /// Receive nothing for a while.
    Rest,
    End,
}

/// Runs the consumers until standard input is closed. Each line lets them rest, or read again.
pub(crate) async fn run(args: &ConsumeArgs) -> Result<(), String> {
    let mut consumers = Vec::new();
    for _ in 0..args.consumers {
        consumers.push(Consumer::begin(args).await?);
    }
    let (sender, orders) = watch::channel(Order::Read);
    let mut tasks = JoinSet::new();
    for consumer in consumers {
        tasks.spawn(consumer.consume(orders.clone()));
    }
    if args.announce {
        println!("{ANNOUNCEMENT}");
    }
    std::thread::spawn(move || {
        let lines = std::io::stdin().lock().lines().map_while(Result::ok);
        pass_on(lines, |order| {
            sender.send_replace(order);
        });
    });
    let mut all = Vec::new();
    while let Some(received) = tasks.join_next().await {
        all.push(received.map_err(|why| why.to_string())??);
    }
    let consumed = sum(all).ok_or("the consumers received too few changes to measure their rate")?;
    println!(
        "{:.0} changes per second to {} consumer(s)",
        consumed.changes as f64 / consumed.seconds,
        consumed.consumers
    );
    let line = serde_json::to_string(&consumed);
    append(&args.out, &line.map_err(|why| why.to_string())?)
}

/// Turns lines of input into orders. The input also ends when the caller dies.
fn pass_on<T>(lines: impl Iterator<Item = T>, mut tell: impl FnMut(Order)) {
    let turns = [Order::Rest, Order::Read].into_iter().cycle();
    lines.zip(turns).for_each(|(_, order)| tell(order));
    tell(Order::End);
}

/// One consumer.
struct Consumer {
    client: Client,
    request: v1::WatchAccountsRequest,
    /// Number of changes after which it begins again.
    catch_up: Option<u64>,
    stream: Watch,
}

impl Consumer {
    async fn begin(args: &ConsumeArgs) -> Result<Consumer, String> {
        let client = holdfast::client(&args.target.setup(1))?;
        let request = v1::WatchAccountsRequest {
            parent: "realms/default".to_owned(),
            // 1970, so the oldest change is the first one.
            start: args.catch_up.map(|_| Start::StartTime(Default::default())),
            include_accounts: args.with_accounts,
            ..v1::WatchAccountsRequest::default()
        };
        Ok(Consumer {
            stream: open(&client, &request).await?,
            client,
            request,
            catch_up: args.catch_up,
        })
    }

    /// Receives changes until it is told to end.
    async fn consume(mut self, mut orders: watch::Receiver<Order>) -> Result<Received, String> {
        let mut received = Received::default();
        let mut read = 0;
        loop {
            let order = *orders.borrow_and_update();
            if order == Order::End {
                return Ok(received);
            }
            let message = tokio::select! {
                biased;
                changed = orders.changed() => {
                    changed.map_err(|why| why.to_string())?;
                    continue;
                }
                message = self.stream.next(), if order == Order::Read => {
                    message.map_err(|why| why.to_string())?
                }
            };
            received.add(&message.changes, self.catch_up.is_none());
            read += message.changes.len() as u64;
            if self.catch_up.is_some_and(|changes| read >= changes) {
                self.stream = open(&self.client, &self.request).await?;
                read = 0;
            }
        }
    }
}

async fn open(client: &Client, request: &v1::WatchAccountsRequest) -> Result<Watch, String> {
    let options = CallOptions::default();
    let stream = client.watch_accounts(request.clone(), &options);
    stream.await.map_err(|why| why.to_string())
}

/// What one consumer has received.
#[derive(Debug, Default)]
struct Received {
    changes: u64,
    /// When the first and the last change arrived.
    times: Option<(Instant, Instant)>,
    /// How long after each change it arrived.
    delays_ms: Vec<u64>,
}

impl Received {
    /// Counts the changes of a message that has just arrived.
    fn add(&mut self, changes: &[v1::AccountChange], are_new: bool) {
        if changes.is_empty() {
            return;
        }
        let now = Instant::now();
        self.changes += changes.len() as u64;
        self.times = Some((self.times.map_or(now, |(first, _)| first), now));
        if are_new {
            // The nodes are on this machine, so they have the same clock.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let times = changes.iter().filter_map(|change| change.change_time.as_ref());
            let millis = times.map(|time| time.seconds as u64 * 1_000 + time.nanos as u64 / 1_000_000);
            self.delays_ms
                .extend(millis.map(|time| (now.as_millis() as u64).saturating_sub(time)));
        }
    }
}

/// Adds up what the consumers have received. `None` if that was at most one message.
fn sum(all: Vec<Received>) -> Option<Consumed> {
    let times = all.iter().filter_map(|one| one.times);
    let (first, last) = times.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
    let seconds = (last - first).as_secs_f64();
    let consumers = all.len() as u32;
    let changes = all.iter().map(|one| one.changes).sum();
    let mut delays: Vec<u64> = all.into_iter().flat_map(|one| one.delays_ms).collect();
    delays.sort_unstable();
    (seconds > 0.0).then(|| Consumed {
        consumers,
        changes,
        seconds,
        delay_p99_ms: delays
            .get((delays.len() * 99).div_ceil(100).saturating_sub(1))
            .copied(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lines_let_consumers_rest_and_read_again() {
        let mut orders = Vec::new();
        pass_on(["", "", ""].into_iter(), |order| orders.push(order));
        assert_eq!(orders, [Order::Rest, Order::Read, Order::Rest, Order::End]);
    }

    #[test]
    fn the_results_of_all_consumers_are_added_up() {
        let begin = Instant::now();
        let received = |from_ms, until_ms, delays: std::ops::Range<u64>| Received {
            changes: 50,
            times: Some((
                begin + Duration::from_millis(from_ms),
                begin + Duration::from_millis(until_ms),
            )),
            delays_ms: delays.collect(),
        };
        let all = vec![received(100, 1_100, 50..100), received(600, 2_100, 0..50)];
        let expected = Consumed {
            consumers: 2,
            changes: 100,
            seconds: 2.0,
            delay_p99_ms: Some(98),
        };
        assert_eq!(sum(all), Some(expected));
        let old = sum(vec![received(0, 500, 0..0), Received::default()]).unwrap();
        assert_eq!((old.consumers, old.seconds, old.delay_p99_ms), (2, 0.5, None));
        assert_eq!(sum(vec![received(5, 5, 0..1)]), None);
        assert_eq!(sum(vec![Received::default()]), None);
    }

    #[test]
    fn the_delay_counts_from_the_time_of_the_change() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let mut change = v1::AccountChange::default();
        change.change_time.get_or_insert_default().seconds = now.as_secs() as i64 - 10;
        let mut received = Received::default();
        received.add(&[], true);
        assert_eq!(received.times, None);
        received.add(std::slice::from_ref(&change), false);
        assert_eq!((received.changes, received.delays_ms.len()), (1, 0));
        received.add(&[change], true);
        assert!((10_000..15_000).contains(&received.delays_ms[0]), "{received:?}");
    }
}
