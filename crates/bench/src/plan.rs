//! The options of a run, shared by the commands of all drivers, and the plan made from them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::record::{Population, Shape};
use crate::workload::{Distribution, Workload};

/// The options of a load, the same for every store.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// What the clients do. Without it, only --prepare runs.
    #[arg(long, value_enum, required_unless_present = "prepare")]
    pub workload: Option<Workload>,

    /// Number of concurrent clients.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub clients: u32,

    /// Start this many operations per second, no matter how fast the store responds (open loop).
    /// Latency then counts from when an operation was due. By default, each client starts its next
    /// operation when the last one ends (closed loop).
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate)]
    pub rate: Option<f64>,

    /// Length of the measurement, in seconds.
    #[arg(long, value_name = "S", default_value = "10", value_parser = parse_nonzero_seconds)]
    pub seconds: Duration,

    /// How long the load runs before the measurement, in seconds.
    #[arg(long, value_name = "S", default_value = "3", value_parser = parse_seconds)]
    pub warm_up: Duration,

    /// Number of existing accounts that clients work on [default: the number of --prepare, or
    /// 10000].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub accounts: Option<u64>,

    /// The distribution of requests over the accounts.
    #[arg(long, value_enum, default_value_t)]
    pub distribution: Distribution,

    /// First create accounts until this many exist. Existing accounts are not changed.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub prepare: Option<u64>,

    /// What each account has besides its payload. Use another --seed for each shape.
    #[arg(long, value_enum, default_value_t)]
    pub shape: Shape,

    /// Size of each account's payload of random bytes [default: 1024, or 16 if it is realistic].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=131_072))]
    pub record_bytes: Option<u32>,

    /// Accounts per batch, in imports and for --prepare.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,

    /// Seed of the accounts. Different seeds give completely different accounts.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u32,

    /// Number of the first new account. The default is the time in microseconds, which no earlier
    /// run has used.
    #[arg(long, value_name = "N")]
    pub first_new: Option<u64>,

    /// How long the store keeps a new session.
    #[arg(skip)]
    pub session_lifetime: Option<Duration>,
}

/// When operations start: in a closed or an open loop.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(tag = "loop", rename_all = "lowercase")]
pub enum Load {
    /// Each operation starts when the client's previous one ends.
    Closed,
    /// Operations start at a fixed rate.
    Open {
        /// Operations per second.
        per_second: f64,
    },
}

/// The parameters of one benchmark run.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The workload that the clients run.
    pub workload: Workload,
    /// Whether the load is a closed or an open loop.
    pub load: Load,
    /// Number of clients.
    pub clients: usize,
    /// How often each account is requested.
    pub distribution: Distribution,
    /// Number of existing accounts that clients work on. Their numbers are `0..accounts`.
    pub accounts: u64,
    /// How accounts are generated.
    pub population: Population,
    /// Number of the first account to create.
    pub first_new: u64,
    /// Accounts per batch of an import.
    pub batch: usize,
    /// How long the load runs before the measurement.
    pub warm_up: Duration,
    /// Length of the measurement.
    pub measured: Duration,
    /// How long the store keeps a new session, if that is shorter than the run.
    pub session_lifetime: Option<Duration>,
}

impl Options {
    /// How accounts are generated.
    pub fn population(&self) -> Population {
        Population {
            seed: self.seed,
            payload_bytes: self.record_bytes.unwrap_or(self.shape.payload_bytes()) as usize,
            shape: self.shape,
        }
    }

    /// The plan, or `None` if the store is only to be prepared.
    pub fn plan(&self) -> Option<Plan> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Some(Plan {
            workload: self.workload?,
            load: match self.rate {
                None => Load::Closed,
                Some(per_second) => Load::Open { per_second },
            },
            clients: self.clients as usize,
            distribution: self.distribution,
            accounts: self.accounts.or(self.prepare).unwrap_or(10_000),
            population: self.population(),
            first_new: self.first_new.unwrap_or(now.as_micros() as u64),
            batch: self.batch as usize,
            warm_up: self.warm_up,
            measured: self.seconds,
            session_lifetime: self.session_lifetime,
        })
    }
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    text.parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .filter(|duration| *duration <= Duration::from_secs(7 * 86_400))
        .ok_or_else(|| format!("`{text}` is not a number of seconds up to 604800 (a week)"))
}

fn parse_nonzero_seconds(text: &str) -> Result<Duration, String> {
    match parse_seconds(text)? {
        Duration::ZERO => Err("a measurement must be longer than 0 seconds".to_owned()),
        duration => Ok(duration),
    }
}

fn parse_rate(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(rate) if (0.001..=10_000_000.0).contains(&rate) => Ok(rate),
        _ => Err("expected operations per second, from 0.001 to 10000000".to_owned()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    fn parse(args: &str) -> Result<Options, clap::Error> {
        let words = std::iter::once("bench").chain(args.split_whitespace());
        Command::try_parse_from(words).map(|command| command.options)
    }

    #[test]
    fn defaults_depend_on_other_options() {
        let plan = |args| parse(args).unwrap().plan();
        assert_eq!(plan("--prepare 5"), None, "nothing to run");
        let usual = plan("--workload get").unwrap();
        assert_eq!(
            (usual.clients, usual.accounts, usual.load),
            (64, 10_000, Load::Closed)
        );
        let prepared = plan("--workload mix --prepare 7 --rate 100 --seconds 0.5").unwrap();
        assert_eq!(prepared.accounts, 7);
        assert_eq!(prepared.load, Load::Open { per_second: 100.0 });
        assert_eq!(prepared.measured, Duration::from_millis(500));
        assert!(plan("--workload create").unwrap().first_new > usual.first_new);
    }

    #[test]
    fn invalid_options_are_rejected() {
        for args in [
            "",
            "--workload dance",
            "--workload get --clients 0",
            "--workload get --seconds 0",
            "--workload get --seconds nan",
            "--workload get --warm-up -1",
            "--workload get --rate 0",
            "--workload get --accounts 0",
        ] {
            assert!(parse(args).is_err(), "{args}");
        }
    }
}
