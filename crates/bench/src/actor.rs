//! One client: chooses an operation and an account, runs the operation, and checks the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::plan::Plan;
use crate::record::Population;
use crate::session_pool::{self, SessionPool};
use crate::stats::ClientStats;
use crate::target::{
    Change, Class, ExistingAccountPolicy, Extension, Failure, Found, Login, Session, Updated,
};
use crate::workload::{AccountChooser, FIRST_VERSION, Operation};

/// Maximum number of attempts at one update. Long runs of conflicts are normal if all clients
/// update the most popular account, because each success is a conflict for all the others. Reaching
/// this limit means that something is wrong.
const UPDATE_ATTEMPTS_MAX: u32 = 10_000;

/// Size of the session that a login stores.
const SESSION_VALUE_BYTES: usize = 200;

/// State shared by all clients of a run.
pub(crate) struct RunState {
    pub(crate) plan: Plan,
    keys: AccountChooser,
    versions: AccountVersionCache,
    /// The pool of short-lived login sessions. `None` if all sessions outlast the run.
    pub(crate) visits: Option<SessionPool>,
}

impl RunState {
    pub(crate) fn new(plan: Plan) -> Self {
        let known = if plan.workload.needs_accounts() {
            plan.accounts
        } else {
            0
        };
        RunState {
            keys: AccountChooser::new(plan.distribution, plan.accounts),
            versions: AccountVersionCache::new(known as usize),
            visits: plan
                .session_lifetime
                .map(|lifetime| SessionPool::new(lifetime, plan.accounts)),
            plan,
        }
    }

    /// The pool of short-lived login sessions, and their lifetime. Fails if the plan has none.
    fn session_pool(&self) -> Result<(&SessionPool, Duration), Failure> {
        let both = self.visits.as_ref().zip(self.plan.session_lifetime);
        both.ok_or_else(|| Failure::new(Class::Unsupported, "a day needs sessions with a short life"))
    }
}

/// The newest version of each account that any client of this process has seen. An application
/// knows versions from its last read in the same way. An account not seen yet is assumed to have
/// its first version. If that is wrong, the store reports a conflict.
struct AccountVersionCache(Vec<AtomicU64>);

impl AccountVersionCache {
    fn new(accounts: usize) -> Self {
        AccountVersionCache((0..accounts).map(|_| AtomicU64::new(FIRST_VERSION)).collect())
    }

    fn get(&self, number: u64) -> u64 {
        self.0[number as usize].load(Ordering::Relaxed)
    }

    fn record_version(&self, number: u64, version: u64) {
        self.0[number as usize].fetch_max(version, Ordering::Relaxed);
    }
}

pub(crate) struct Actor<S> {
    session: S,
    world: Arc<RunState>,
    random: StdRng,
    client: u64,
    created: u64,
}

impl<S: Session> Actor<S> {
    pub(crate) fn new(session: S, world: Arc<RunState>, client: usize) -> Self {
        let client = client as u64;
        // Seed with `first_new`, which differs between runs, so that each run requests accounts in
        // a different order. Otherwise a repeated run would find all its accounts cached.
        let random = StdRng::seed_from_u64(world.plan.first_new ^ (client << 48));
        Actor {
            session,
            world,
            random,
            client,
            created: 0,
        }
    }

    /// Chooses the next operation at random.
    pub(crate) fn next_operation(&mut self) -> Operation {
        self.world.plan.workload.next(&mut self.random)
    }

    /// Runs an operation and returns how many units of work it did: accounts for an import,
    /// otherwise 1. If the operation has several parts, their latencies are recorded in `tally`.
    pub(crate) async fn run_operation(
        &mut self,
        operation: Operation,
        tally: &mut ClientStats,
    ) -> Result<u64, Failure> {
        match operation {
            Operation::Create => self.create(false).await.map(|()| 1),
            Operation::GatheredCreate => self.create(true).await.map(|()| 1),
            Operation::Update => self.update(&mut tally.conflicts).await.map(|()| 1),
            Operation::Overwrite => self.overwrite().await.map(|()| 1),
            Operation::Get | Operation::GatheredGet | Operation::GetLikeSessionCheck => {
                self.get(operation).await.map(|()| 1)
            }
            Operation::Check => self.check_session().await.map(|()| 1),
            Operation::Extend => self.extend_session().await.map(|()| 1),
            Operation::Lookup => self.lookup().await.map(|()| 1),
            Operation::LookupAbsent => {
                let number = self.new_account_number();
                self.lookup_absent(number).await.map(|()| 1)
            }
            Operation::SignUp => self.sign_up(tally).await.map(|()| 1),
            Operation::Import => self.import().await,
            Operation::LoginRecord => self.login_record(false).await.map(|()| 1),
            Operation::GatheredLoginRecord => self.login_record(true).await.map(|()| 1),
            Operation::Login => self.login(false).await.map(|()| 1),
            Operation::GatheredLogin => self.login(true).await.map(|()| 1),
            Operation::Search => self.search().await.map(|()| 1),
        }
    }

    async fn create(&mut self, gathered: bool) -> Result<(), Failure> {
        let number = self.new_account_number();
        let record = self.world.plan.population.record(number);
        if gathered {
            self.session.gathered_create(record).await?;
        } else {
            self.session.create(record).await?;
        }
        Ok(())
    }

    async fn update(&mut self, conflicts: &mut u64) -> Result<(), Failure> {
        let world = self.world.clone();
        let number = world.keys.next(&mut self.random);
        let population = world.plan.population;
        let id = population.id(number);
        let payload = population.payload(number, self.random.random());
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let change = Change {
                id: &id,
                version: world.versions.get(number),
                payload: payload.clone(),
            };
            let current = match self.session.update(change).await? {
                Updated::To(version) => {
                    world.versions.record_version(number, version);
                    return Ok(());
                }
                Updated::Conflict { current } => current,
            };
            *conflicts += 1;
            let current = match current {
                Some(current) => current,
                None => {
                    self.session
                        .get(&id)
                        .await?
                        .ok_or_else(|| not_found_error(&id))?
                        .version
                }
            };
            world.versions.record_version(number, current);
        }
        Err(Failure::new(
            Class::Contended,
            format!("updating {id} conflicted {UPDATE_ATTEMPTS_MAX} times in a row"),
        ))
    }

    async fn overwrite(&mut self) -> Result<(), Failure> {
        let population = self.world.plan.population;
        let number = self.world.keys.next(&mut self.random);
        let id = population.id(number);
        let payload = population.payload(number, self.random.random());
        self.session.overwrite(&id, payload).await
    }

    async fn get(&mut self, how: Operation) -> Result<(), Failure> {
        let number = self.world.keys.next(&mut self.random);
        let id = self.world.plan.population.id(number);
        let found = match how {
            Operation::GatheredGet => self.session.gathered_get(&id).await?,
            Operation::GetLikeSessionCheck => self.session.get_like_session_check(&id).await?,
            _ => self.session.get(&id).await?,
        };
        let version = verify_account(found, &id, self.world.plan.population.payload_bytes)?;
        self.world.versions.record_version(number, version);
        Ok(())
    }

    async fn lookup(&mut self) -> Result<(), Failure> {
        let population = self.world.plan.population;
        let number = self.world.keys.next(&mut self.random);
        let found = self.session.lookup(&population.email(number)).await?;
        let version = verify_account(found, &population.id(number), population.payload_bytes)?;
        self.world.versions.record_version(number, version);
        Ok(())
    }

    async fn lookup_absent(&mut self, number: u64) -> Result<(), Failure> {
        let email = self.world.plan.population.email(number);
        match self.session.lookup(&email).await? {
            None => Ok(()),
            Some(found) => Err(Failure::new(
                Class::WrongAnswer,
                format!(
                    "{email} belongs to no account, but the lookup returned {}",
                    found.id
                ),
            )),
        }
    }

    async fn login_record(&mut self, gathered: bool) -> Result<(), Failure> {
        let population = self.world.plan.population;
        let number = self.world.keys.next(&mut self.random);
        let id = population.id(number);
        let email = population.email(number);
        let found = if gathered {
            self.session.gathered_login_record(&email).await?
        } else {
            self.session.login_record(&email).await?
        };
        match found {
            Some(found) if found == id => Ok(()),
            Some(found) => Err(wrong_account_error(&found, &id)),
            None => Err(not_found_error(&id)),
        }
    }

    async fn login(&mut self, is_gathered: bool) -> Result<(), Failure> {
        let number = self.world.keys.next(&mut self.random);
        let (key, began) = (self.random.random(), Instant::now());
        let login = new_login(self.world.plan.population, number, key, &mut self.random);
        let version = log_in(
            &mut self.session,
            self.world.plan.population.id(number),
            Login { is_gathered, ..login },
        )
        .await?;
        if let Some(visits) = &self.world.visits {
            visits.add(number, (key, version), began);
        }
        Ok(())
    }

    async fn check_session(&mut self) -> Result<(), Failure> {
        let visit = self
            .world
            .session_pool()?
            .0
            .pick_session(&mut self.random, Instant::now());
        let id = self.world.plan.population.id(visit.account);
        match self.session.check_session(&visit.key).await? {
            Some(found) if found == id => Ok(()),
            Some(found) => Err(wrong_account_error(&found, &id)),
            None => Err(not_found_error(&format!("a session of {id}"))),
        }
    }

    async fn extend_session(&mut self) -> Result<(), Failure> {
        let ((visits, lifetime), began) = (self.world.session_pool()?, Instant::now());
        let Some(visit) = visits.pick_recent(&mut self.random, began) else {
            return self.login(true).await;
        };
        let extension = Extension {
            account: &self.world.plan.population.id(visit.account),
            key: &visit.key,
            version: visit.version,
            lifetime,
        };
        if !self.session.extend_session(extension).await? {
            return Err(not_found_error("a session to extend"));
        }
        visits.record_extension(&visit, began);
        Ok(())
    }

    async fn search(&mut self) -> Result<(), Failure> {
        let population = self.world.plan.population;
        let number = self.world.keys.next(&mut self.random);
        let id = population.id(number);
        let prefix = population.email_prefix(number, self.world.plan.accounts);
        let found = self.session.search(&prefix).await?;
        if found.has_more || found.ids.contains(&id) {
            return Ok(());
        }
        let what = format!("{id} is not among the accounts whose email begins with {prefix}");
        Err(Failure::new(Class::WrongAnswer, what))
    }

    async fn sign_up(&mut self, tally: &mut ClientStats) -> Result<(), Failure> {
        let population = self.world.plan.population;
        let number = self.new_account_number();
        let begun = Instant::now();
        self.lookup_absent(number).await?;
        let asked = Instant::now();
        tally.record_latency(Operation::LookupAbsent, begun, asked);
        self.session.create(population.record(number)).await?;
        let created = Instant::now();
        tally.record_latency(Operation::Create, asked, created);
        let id = population.id(number);
        let found = self.session.get(&id).await?;
        tally.record_latency(Operation::Get, created, Instant::now());
        verify_account(found, &id, population.payload_bytes).map(|_| ())
    }

    async fn import(&mut self) -> Result<u64, Failure> {
        let plan = &self.world.plan;
        let batch = plan.batch as u64;
        let first = plan.first_new + (self.client + self.created * plan.clients as u64) * batch;
        self.created += 1;
        let records = (first..first + batch)
            .map(|number| plan.population.record(number))
            .collect();
        self.session
            .import(records, ExistingAccountPolicy::Refuse)
            .await?;
        Ok(batch)
    }

    /// The number of a new account. Clients use disjoint sets of numbers, so they need not
    /// coordinate.
    fn new_account_number(&mut self) -> u64 {
        let plan = &self.world.plan;
        let number = plan.first_new + self.client + self.created * plan.clients as u64;
        self.created += 1;
        number
    }
}

/// Builds a batched login to account `number`. The new session's key is made from `key`.
pub(crate) fn new_login(population: Population, number: u64, key: u128, random: &mut StdRng) -> Login {
    let mut session_value = vec![0; SESSION_VALUE_BYTES];
    random.fill(session_value.as_mut_slice());
    Login {
        email: population.email(number),
        session_key: session_pool::session_key_text(key),
        session_value,
        is_gathered: true,
    }
}

/// Logs in, and checks that the login reached the account `id`. Returns the session's version.
pub(crate) async fn log_in(session: &mut impl Session, id: String, login: Login) -> Result<u64, Failure> {
    match session.login(login).await? {
        Some(found) if found.account == id => Ok(found.version),
        Some(found) => Err(wrong_account_error(&found.account, &id)),
        None => {
            let what = format!("{id} has never logged in; use --prepare with this workload");
            Err(Failure::new(Class::Missing, what))
        }
    }
}

/// Checks that the result is the requested account with its full payload. Returns its version.
pub(crate) fn verify_account(found: Option<Found>, id: &str, payload_bytes: usize) -> Result<u64, Failure> {
    let found = found.ok_or_else(|| not_found_error(id))?;
    if found.id != id {
        return Err(wrong_account_error(&found.id, id));
    }
    if found.payload_bytes != payload_bytes {
        let what = format!(
            "{id} has a payload of {} bytes instead of {payload_bytes}",
            found.payload_bytes
        );
        return Err(Failure::new(Class::WrongAnswer, what));
    }
    Ok(found.version)
}

fn wrong_account_error(found: &str, id: &str) -> Failure {
    let what = format!("the store returned {found} instead of {id}");
    Failure::new(Class::WrongAnswer, what)
}

fn not_found_error(id: &str) -> Failure {
    Failure::new(Class::Missing, format!("{id} does not exist"))
}
