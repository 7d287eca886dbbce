//! A login service whose clients concurrently change the credentials, codes and merges of two
//! accounts.
//!
//! A *pair* is two accounts with a password and a few secrets each. Two clients log in to them,
//! replace, revoke and add credentials, create and redeem codes, merge the accounts and separate
//! them again. They try used and invalidated secrets as well as valid ones. After some steps they
//! begin with a new pair. `judges::logins` checks what has succeeded.
//!
//! In `endings`, two more clients use the sessions of the same accounts. So all clients record the
//! calls that end sessions, whatever their outcome.

mod codes;
mod credentials;
mod endings;
mod sessions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use holdfast_client::v1::add_restriction_request::End;
use holdfast_client::{CallOptions, Client, v1};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::codes::SentCode;
pub(super) use self::sessions::declare_collection;
use super::dice::Dice;
use super::request::{REALM, account_name, request_id};
use super::retries::DeferredRetry;
use super::sessions::{COLLECTION, KnownSessions, SessionClient, collection_rules, devices};
use super::takeovers::verified_email;
use super::{Recorder, convert};
use crate::cluster::Cluster;
use crate::config::Configuration;
use crate::history::{LOGIN_ACCOUNT_PREFIX, LoginEvent, LoginFact, RestrictionEndTimes};
use crate::trace;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 700;
/// The number of steps that each client takes with one pair of accounts.
const STEPS_PER_ACCOUNT_PAIR: u64 = 50;
/// The number of failed logins in a row after which the realm restricts an account.
pub(crate) const LOGIN_FAILURES_MAX: u32 = 2;
/// The restriction code of the realm's lockout after failed logins.
const LOCKOUT_CODE: &str = "login_failures";
/// The codes of the restrictions that last for the whole run.
const RESTRICTION_CODES: [&str; 2] = ["fraud", LOCKOUT_CODE];
/// The unit of restriction durations. It is longer than a lockout and than any clock jump, so these
/// restrictions never expire during a run.
const RESTRICTION_DURATION_UNIT_MS: u64 = 10 * 3_600_000;

/// Runs the login clients on successive pairs of accounts until the given time. Always returns an
/// empty list, because these clients leave no requests to retry at the end of the run.
pub(super) fn run(
    configuration: &Configuration,
    cluster: &Arc<Cluster>,
    recorder: &Recorder,
    until: Instant,
) -> impl Future<Output = Vec<DeferredRetry>> + use<> {
    let (cluster, recorder, configuration) = (Arc::clone(cluster), recorder.clone(), configuration.clone());
    async move {
        let mut seeds = Dice::new(configuration.seed, RNG_STREAM);
        let (mut number, mut has_sessions, mut has_devices) = (0, false, false);
        while Instant::now() < until {
            number += 1;
            if configuration.workload.sessions && !has_sessions {
                let declared = Box::pin(sessions::add_collection(
                    &cluster.operators_client(),
                    COLLECTION,
                    collection_rules(),
                ))
                .await;
                has_sessions = declared.is_ok();
            }
            if has_sessions && !has_devices {
                let (client, rules) = (cluster.operators_client(), devices::collection_rules());
                let declared = sessions::add_collection(&client, devices::DEVICE_COLLECTION, rules);
                has_devices = Box::pin(declared).await.is_ok();
            }
            let pair = Arc::new(AccountPair {
                number,
                first_step: current_totp_step() - 2 * STEPS_PER_ACCOUNT_PAIR,
                is_restricted: AtomicBool::new(false),
                may_end_realm: !configuration.may_duplicate_requests(),
                codes: Mutex::default(),
                sessions: KnownSessions::default(),
            });
            let mut person = |whose| {
                let seed = seeds.below(u64::MAX);
                LoginClient::new(&configuration, &cluster, &recorder, &pair, seed, whose)
            };
            let [mut one, other] = [1, 2].map(&mut person);
            if Box::pin(one.create_accounts()).await.is_none() {
                sleep(Duration::from_millis(300)).await;
                continue;
            }
            let mut more: Vec<_> = (3..=4).filter(|_| has_sessions).map(person).collect();
            futures::join!(
                Box::pin(one.run_steps(until)),
                Box::pin(other.run_steps(until)),
                join_all(more.iter_mut().map(|one| one.use_sessions(false, until)))
            );
            join_all(more.iter_mut().map(|one| one.use_sessions(true, until))).await;
        }
        Vec::new()
    }
}

/// The current TOTP time step.
fn current_totp_step() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs() / 30)
}

/// Selects one of the two accounts that login clients share: 0 for the survivor of merges, 1 for
/// the other.
type AccountIndex = usize;

/// Two accounts that the login clients share.
struct AccountPair {
    number: u64,
    /// The TOTP time step at which the logins of these accounts start. Later logins use higher
    /// steps, but never one in the future.
    first_step: u64,
    /// Whether the pair may have restrictions that last for the whole run.
    is_restricted: AtomicBool,
    /// Whether clients may call `EndRealmSessions`. That call has no request ID, so a duplicate
    /// from the network would end sessions a second time.
    may_end_realm: bool,
    /// The verification codes of both accounts, oldest first.
    codes: Mutex<Vec<SentCode>>,
    sessions: KnownSessions,
}

impl AccountPair {
    fn account_id(&self, side: AccountIndex) -> String {
        format!("{LOGIN_ACCOUNT_PREFIX}{}-{side}", self.number)
    }

    fn email(&self, side: AccountIndex) -> String {
        format!("{}@example.net", self.account_id(side))
    }
}

/// A client that logs in to a pair of accounts, and changes their credentials.
struct LoginClient {
    client: Client,
    options: CallOptions,
    recorder: Recorder,
    dice: Dice,
    pair: Arc<AccountPair>,
    /// The credentials of each account as this client last read them. They may be out of date.
    read: [Vec<v1::Credential>; 2],
    sessions: SessionClient,
}

impl LoginClient {
    fn new(
        configuration: &Configuration,
        cluster: &Cluster,
        recorder: &Recorder,
        pair: &Arc<AccountPair>,
        seed: u64,
        whose: u64,
    ) -> Self {
        let client = cluster.operators_client();
        let options = CallOptions::deadline(Duration::from_millis(configuration.workload.deadline_ms));
        LoginClient {
            sessions: SessionClient {
                client: client.clone(),
                options: options.clone(),
                recorder: recorder.clone(),
                realm: REALM,
                dice: Dice::new(seed, RNG_STREAM + whose),
                known: Arc::clone(&pair.sessions),
            },
            client,
            options,
            recorder: recorder.clone(),
            dice: Dice::new(seed, whose),
            pair: Arc::clone(pair),
            read: [Vec::new(), Vec::new()],
        }
    }

    /// Creates both accounts. Half of the pairs, chosen at random, may get restrictions. Returns
    /// `None` if a call failed.
    async fn create_accounts(&mut self) -> Option<()> {
        let is_restricted = self.dice.percent_chance(50);
        self.pair.is_restricted.store(is_restricted, Ordering::Relaxed);
        for side in [0, 1] {
            let email = verified_email(&self.pair.email(side));
            let request = v1::CreateAccountRequest {
                parent: REALM.into(),
                account_id: self.pair.account_id(side),
                account: Some(v1::Account {
                    identifiers: vec![email],
                    ..v1::Account::default()
                }),
                request_id: self.request_id(),
                context: None,
                read_mask: None,
            };
            self.client.create_account(request, &self.options).await.ok()?;
            self.add_first_credentials(side).await?;
            for code in RESTRICTION_CODES {
                if is_restricted && self.dice.percent_chance(75) {
                    self.restrict(side, code).await?;
                }
            }
        }
        Some(())
    }

    async fn run_steps(mut self, until: Instant) {
        for step in 0..STEPS_PER_ACCOUNT_PAIR {
            if Instant::now() >= until {
                return;
            }
            let side = self.dice.below(2) as AccountIndex;
            // Ignore failed calls, because the judge checks only successes.
            let _ = match self.dice.below(20) {
                0..=5 => Box::pin(self.log_in(side, step)).await,
                6..=8 => Box::pin(self.replace_credential(side)).await,
                9 => Box::pin(self.revoke_and_add_credential(side, None)).await,
                10 => Box::pin(self.change_password(side, None)).await,
                11 | 12 => Box::pin(self.create_codes(side)).await,
                13..=16 => Box::pin(self.redeem_code()).await,
                17 => Box::pin(self.cause_lockout(side)).await,
                _ => Box::pin(self.merge_or_undo()).await,
            };
            sleep(Duration::from_millis(self.dice.between(5, 120))).await;
        }
    }

    async fn restrict(&mut self, side: AccountIndex, code: &str) -> Option<()> {
        let lasts_ms = self.dice.below(5) * RESTRICTION_DURATION_UNIT_MS;
        let request = v1::AddRestrictionRequest {
            name: self.account_name(side),
            code: code.into(),
            end: (lasts_ms > 0).then(|| End::Duration(convert::duration(lasts_ms))),
            request_id: self.request_id(),
            ..v1::AddRestrictionRequest::default()
        };
        let invoked = trace::now();
        let answer = self.client.add_restriction(request, &self.options).await.ok()?;
        self.record_fact(
            invoked,
            side,
            LoginFact::Restricted(restriction_end_times(&answer.account?.restrictions)),
        );
        Some(())
    }

    /// Records enough failed logins to cause a lockout.
    async fn cause_lockout(&mut self, side: AccountIndex) -> Option<()> {
        for _ in 0..LOGIN_FAILURES_MAX {
            let request = v1::RecordLoginRequest {
                name: self.account_name(side),
                result: v1::LoginResult::Failure.into(),
                method: "password".into(),
                request_id: self.request_id(),
                ..v1::RecordLoginRequest::default()
            };
            Box::pin(self.send_login(side, request)).await?;
        }
        self.read_login_record(side).await
    }

    /// Tries to undo the merge of the two accounts, and merges them if the undo is refused. The
    /// response to a retry shows the account's current state, in which the other client may already
    /// have reversed the change.
    async fn merge_or_undo(&mut self) -> Option<()> {
        let undo = v1::UndoMergeRequest {
            name: self.account_name(1),
            request_id: self.request_id(),
            context: None,
            read_mask: None,
        };
        let invoked = trace::now();
        let answer = self.client.undo_merge(undo, &self.options).await;
        for side in [0, 1] {
            self.record_session_ending_call(side, invoked, "undone merge", &answer);
        }
        if let Ok(answer) = answer {
            let account = answer.account.filter(|now| now.revision == answer.revision)?;
            self.record_fact(
                invoked,
                1,
                LoginFact::Seen(restriction_end_times(&account.restrictions)),
            );
            return self.read_login_record(0).await;
        }
        let merge = v1::MergeAccountsRequest {
            name: self.account_name(0),
            merged_account: self.account_name(1),
            request_id: self.request_id(),
            context: None,
            read_mask: None,
            keep_survivor_values: false,
        };
        let invoked = trace::now();
        let answer = self.client.merge_accounts(merge, &self.options).await;
        self.record_session_ending_call(1, invoked, "merge", &answer);
        if answer.is_err() {
            self.record_session_ending_call(0, invoked, "merge with a ban", &answer);
        }
        let answer = answer.ok()?;
        let account = answer.account.filter(|now| now.revision == answer.revision);
        self.record_if_merge_ended_sessions(invoked, account.as_ref().map(|now| &now.restrictions[..]));
        let merged = LoginFact::Merged {
            other: self.pair.account_id(1),
            restrictions: restriction_end_times(&account?.restrictions),
        };
        self.record_fact(invoked, 0, merged);
        self.read_login_record(0).await
    }

    /// Reads the credentials and the restrictions of an account.
    async fn read_login_record(&mut self, side: AccountIndex) -> Option<()> {
        use v1::CredentialKind::{Passkey, PasswordHash, RecoveryCodes, Totp};
        let request = v1::GetLoginRecordRequest {
            credential_kinds: [PasswordHash, Passkey, Totp, RecoveryCodes]
                .map(Into::into)
                .into(),
            name: self.account_name(side),
            ..v1::GetLoginRecordRequest::default()
        };
        let invoked = trace::now();
        let record = self.client.get_login_record(request, &self.options).await.ok()?;
        if record.state() != v1::AccountState::Merged {
            self.record_fact(
                invoked,
                side,
                LoginFact::Seen(restriction_end_times(&record.restrictions)),
            );
        }
        self.read[side] = record.credentials;
        Some(())
    }

    /// Records a call that has just succeeded.
    fn record_fact(&self, invoked: u64, side: AccountIndex, fact: LoginFact) {
        self.recorder.record_login(LoginEvent {
            invoked,
            returned: trace::now(),
            account: self.pair.account_id(side),
            fact,
        });
    }

    fn account_name(&self, side: AccountIndex) -> String {
        account_name(&self.pair.account_id(side))
    }

    fn request_id(&mut self) -> String {
        request_id(&mut self.dice, 0).to_string()
    }
}

fn restriction_end_times(restrictions: &[v1::Restriction]) -> RestrictionEndTimes {
    let end = |one: &v1::Restriction| one.expire_time.as_ref().map_or(u64::MAX, convert::millis);
    restrictions
        .iter()
        .map(|one| (one.code.clone(), end(one)))
        .collect()
}
