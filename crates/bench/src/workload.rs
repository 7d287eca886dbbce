//! Which operations clients run, and on which accounts.

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;
use rand_distr::{Distribution as _, Zipf};
use serde::{Deserialize, Serialize};

/// What all clients of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Create accounts with two unique identifiers.
    Create,
    /// Replace an account's payload if its version has not changed.
    Update,
    /// Replace an account's payload without checking its version.
    Overwrite,
    /// Read an account by id, linearizably.
    Get,
    /// Read an account by email, linearizably.
    Lookup,
    /// 95 % gets, 5 % updates.
    Mix,
    /// Sign-ups: check that an email is free, create the account, read it back.
    SignUpStorm,
    /// Logins: 90 % lookups by email, 10 % updates.
    LoginStorm,
    /// Create accounts in batches.
    Import,
    /// Gets that the client library may combine into batches.
    GatheredGet,
    /// Creates that the client library may combine into batches.
    GatheredCreate,
    /// Read what a login needs by email, with the password hash, linearizably.
    LoginRecord,
    /// Find accounts by the beginning of their email. Needs a search index of `email`.
    Search,
    /// Whole logins: read the login record, record the login, store a session. With it, --prepare
    /// also records a first login of each account, and declares the collection `bench_sessions`.
    Login,
    /// Whole logins whose calls the client library may combine into batches.
    GatheredLogin,
    /// Reads of login records that the client library may combine into batches.
    GatheredLoginRecord,
    /// For each login, 30 checks of sessions, 3 extensions, 3 gets, 0.1 updates and 0.02 sign-ups.
    /// It needs a realm whose sessions have a short life, so only scenarios can choose it.
    #[value(skip)]
    Day,
}

/// The operations of [`Workload::Day`], and how many there are for a hundred logins.
const DAILY_MIX: [(Operation, u32); 6] = [
    (Operation::Check, 3_000),
    (Operation::Extend, 300),
    (Operation::GetLikeSessionCheck, 300),
    (Operation::GatheredLogin, 100),
    (Operation::Overwrite, 10),
    (Operation::SignUp, 2),
];

fn pick_from_daily_mix(random: &mut StdRng) -> Operation {
    let mut left = random.random_range(0..DAILY_MIX.iter().map(|(_, count)| count).sum::<u32>());
    let chosen = DAILY_MIX.into_iter().find(|(_, count)| {
        let is_chosen = left < *count;
        left = left.saturating_sub(*count);
        is_chosen
    });
    chosen.expect("the number is less than the sum").0
}

/// The version of an account that has never been updated.
pub(crate) const FIRST_VERSION: u64 = 1;

/// One operation of a client, as results list it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Create,
    Update,
    Overwrite,
    Get,
    Lookup,
    /// A lookup of an email that belongs to no account.
    LookupAbsent,
    /// [`Operation::LookupAbsent`], [`Operation::Create`] and [`Operation::Get`] in sequence.
    SignUp,
    /// The import of one batch of accounts.
    Import,
    GatheredGet,
    GatheredCreate,
    LoginRecord,
    Search,
    Login,
    GatheredLogin,
    GatheredLoginRecord,
    Check,
    Extend,
    GetLikeSessionCheck,
}

impl Operation {
    pub(crate) const ALL: [Operation; 18] = [
        Operation::Create,
        Operation::Update,
        Operation::Overwrite,
        Operation::Get,
        Operation::Lookup,
        Operation::LookupAbsent,
        Operation::SignUp,
        Operation::Import,
        Operation::GatheredGet,
        Operation::GatheredCreate,
        Operation::LoginRecord,
        Operation::Search,
        Operation::Login,
        Operation::GatheredLogin,
        Operation::GatheredLoginRecord,
        Operation::Check,
        Operation::Extend,
        Operation::GetLikeSessionCheck,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Overwrite => "overwrite",
            Operation::Get => "get",
            Operation::Lookup => "lookup",
            Operation::LookupAbsent => "lookup_absent",
            Operation::SignUp => "sign_up",
            Operation::Import => "import_batch",
            Operation::GatheredGet => "gathered_get",
            Operation::GatheredCreate => "gathered_create",
            Operation::LoginRecord => "login_record",
            Operation::Search => "search",
            Operation::Login => "login",
            Operation::GatheredLogin => "gathered_login",
            Operation::GatheredLoginRecord => "gathered_login_record",
            Operation::Check => "check",
            Operation::Extend => "extend",
            Operation::GetLikeSessionCheck => "usual_get",
        }
    }

    /// Whether the operation changes data. The longest time without a success is measured
    /// separately for such operations and for reads.
    pub(crate) fn is_write(self) -> bool {
        matches!(
            self,
            Operation::Create
                | Operation::Update
                | Operation::Overwrite
                | Operation::SignUp
                | Operation::Import
                | Operation::GatheredCreate
                | Operation::Login
                | Operation::GatheredLogin
                | Operation::Extend
        )
    }
}

impl Workload {
    /// The workload's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Create => "create",
            Workload::Update => "update",
            Workload::Overwrite => "overwrite",
            Workload::Get => "get",
            Workload::Lookup => "lookup",
            Workload::Mix => "mix",
            Workload::SignUpStorm => "sign-up-storm",
            Workload::LoginStorm => "login-storm",
            Workload::Import => "import",
            Workload::GatheredGet => "gathered-get",
            Workload::GatheredCreate => "gathered-create",
            Workload::LoginRecord => "login-record",
            Workload::Search => "search",
            Workload::Login => "login",
            Workload::GatheredLogin => "gathered-login",
            Workload::GatheredLoginRecord => "gathered-login-record",
            Workload::Day => "day",
        }
    }

    /// Whether the workload needs existing accounts.
    pub fn needs_accounts(self) -> bool {
        !matches!(
            self,
            Workload::Create | Workload::SignUpStorm | Workload::Import | Workload::GatheredCreate
        )
    }

    /// Whether the workload needs accounts that have logged in before.
    pub fn needs_logins(self) -> bool {
        matches!(self, Workload::Login | Workload::GatheredLogin | Workload::Day)
    }

    /// The operations of the workload's clients, including the parts of sign-ups.
    pub(crate) fn operations(self) -> &'static [Operation] {
        match self {
            Workload::Create => &[Operation::Create],
            Workload::Update => &[Operation::Update],
            Workload::Overwrite => &[Operation::Overwrite],
            Workload::Get => &[Operation::Get],
            Workload::Lookup => &[Operation::Lookup],
            Workload::Mix => &[Operation::Get, Operation::Update],
            Workload::SignUpStorm => &[
                Operation::SignUp,
                Operation::LookupAbsent,
                Operation::Create,
                Operation::Get,
            ],
            Workload::LoginStorm => &[Operation::Lookup, Operation::Update],
            Workload::Import => &[Operation::Import],
            Workload::GatheredGet => &[Operation::GatheredGet],
            Workload::GatheredCreate => &[Operation::GatheredCreate],
            Workload::LoginRecord => &[Operation::LoginRecord],
            Workload::Search => &[Operation::Search],
            Workload::Login => &[Operation::Login],
            Workload::GatheredLogin => &[Operation::GatheredLogin],
            Workload::GatheredLoginRecord => &[Operation::GatheredLoginRecord],
            // The rare operations of this workload are not listed, so their histograms are not
            // preallocated.
            Workload::Day => &[
                Operation::Check,
                Operation::Extend,
                Operation::GetLikeSessionCheck,
            ],
        }
    }

    /// Chooses a client's next operation at random.
    pub(crate) fn next(self, random: &mut StdRng) -> Operation {
        match self {
            Workload::Create => Operation::Create,
            Workload::Update => Operation::Update,
            Workload::Overwrite => Operation::Overwrite,
            Workload::Get => Operation::Get,
            Workload::Lookup => Operation::Lookup,
            Workload::Mix if random.random_bool(0.05) => Operation::Update,
            Workload::Mix => Operation::Get,
            Workload::SignUpStorm => Operation::SignUp,
            Workload::LoginStorm if random.random_bool(0.10) => Operation::Update,
            Workload::LoginStorm => Operation::Lookup,
            Workload::Import => Operation::Import,
            Workload::GatheredGet => Operation::GatheredGet,
            Workload::GatheredCreate => Operation::GatheredCreate,
            Workload::LoginRecord => Operation::LoginRecord,
            Workload::Search => Operation::Search,
            Workload::Login => Operation::Login,
            Workload::GatheredLogin => Operation::GatheredLogin,
            Workload::GatheredLoginRecord => Operation::GatheredLoginRecord,
            Workload::Day => pick_from_daily_mix(random),
        }
    }
}

/// How often each account is requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
    /// All accounts equally often.
    #[default]
    Uniform,
    /// Zipf's law with exponent 0.99, as in YCSB: of a million accounts, the most popular gets
    /// about 7 % of all requests.
    Zipf,
    /// A hundredth of the accounts gets a tenth of the requests, and a tenth gets a third.
    #[value(skip)]
    Skewed,
}

/// Chooses accounts at random.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AccountChooser {
    Uniform { accounts: u64 },
    Zipf { ranks: Zipf<f64> },
    Skewed { accounts: u64 },
}

impl AccountChooser {
    /// Chooses from the accounts `0..accounts`. There must be at least one.
    pub(crate) fn new(distribution: Distribution, accounts: u64) -> Self {
        match distribution {
            Distribution::Uniform => AccountChooser::Uniform { accounts },
            Distribution::Skewed => AccountChooser::Skewed { accounts },
            Distribution::Zipf => AccountChooser::Zipf {
                ranks: Zipf::new(accounts as f64, 0.99)
                    .expect("there is at least one account, and the exponent is positive"),
            },
        }
    }

    /// Picks the number of the next account to request. Low numbers are the most popular, but their
    /// account IDs are spread over the key space.
    pub(crate) fn next(&self, random: &mut StdRng) -> u64 {
        match self {
            AccountChooser::Uniform { accounts } => random.random_range(0..*accounts),
            AccountChooser::Skewed { accounts } => (*accounts as f64 * random.random::<f64>().powi(2)) as u64,
            // Subtract 1, because Zipf ranks start at 1 and account numbers at 0.
            AccountChooser::Zipf { ranks } => ranks.sample(random) as u64 - 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn draw_counts(distribution: Distribution, accounts: u64, draws: usize) -> Vec<u64> {
        let keys = AccountChooser::new(distribution, accounts);
        let mut random = StdRng::seed_from_u64(1);
        let mut counts = vec![0; accounts as usize];
        for _ in 0..draws {
            counts[keys.next(&mut random) as usize] += 1;
        }
        counts
    }

    #[test]
    fn uniform_is_flat_and_zipf_follows_its_law() {
        let flat = draw_counts(Distribution::Uniform, 100, 100_000);
        assert!(flat.iter().all(|count| (800..1_200).contains(count)), "{flat:?}");

        let (accounts, draws) = (1_000, 200_000);
        let skewed = draw_counts(Distribution::Zipf, accounts, draws);
        let whole: f64 = (1..=accounts).map(|rank| (rank as f64).powf(-0.99)).sum();
        for rank in [1_u64, 2, 10, 100] {
            let expected = draws as f64 * (rank as f64).powf(-0.99) / whole;
            let seen = skewed[rank as usize - 1] as f64;
            let spread = 5.0 * expected.sqrt();
            assert!(
                (seen - expected).abs() < spread,
                "rank {rank}: {seen}, not {expected}"
            );
        }
        assert!(skewed[999] < skewed[0] / 100);
    }

    #[test]
    fn one_account_is_enough() {
        for distribution in [Distribution::Uniform, Distribution::Zipf] {
            assert_eq!(draw_counts(distribution, 1, 10), [10]);
        }
    }

    #[test]
    fn mixed_workloads_have_the_documented_shares() {
        let mut random = StdRng::seed_from_u64(1);
        for (workload, share) in [(Workload::Mix, 0.05), (Workload::LoginStorm, 0.10)] {
            let updates = (0..20_000)
                .filter(|_| workload.next(&mut random) == Operation::Update)
                .count();
            let seen = updates as f64 / 20_000.0;
            assert!((seen - share).abs() < 0.01, "{workload:?}: {seen}");
        }
    }

    #[test]
    fn a_day_has_the_documented_mix_and_skew() {
        let mut random = StdRng::seed_from_u64(1);
        let day = Vec::from_iter((0..371_200).map(|_| Workload::Day.next(&mut random)));
        for (operation, for_100_logins) in DAILY_MIX {
            let seen = day.iter().filter(|one| **one == operation).count() as f64;
            let expected = f64::from(for_100_logins * 100);
            assert!(
                (seen - expected).abs() < 5.0 * expected.sqrt(),
                "{operation:?}: {seen}"
            );
        }
        let skewed = draw_counts(Distribution::Skewed, 100, 100_000);
        assert!((9_500..10_500).contains(&skewed[0]), "{skewed:?}");
    }

    #[test]
    fn clients_run_only_the_operations_of_their_workload() {
        let mut random = StdRng::seed_from_u64(1);
        for workload in Workload::value_variants() {
            for _ in 0..100 {
                let next = workload.next(&mut random);
                assert!(workload.operations().contains(&next), "{workload:?}: {next:?}");
            }
        }
    }

    #[test]
    fn names_match_the_command_line() {
        for workload in Workload::value_variants() {
            let option = workload
                .to_possible_value()
                .map(|value| value.get_name().to_owned());
            assert_eq!(option.as_deref(), Some(workload.name()));
        }
    }
}
