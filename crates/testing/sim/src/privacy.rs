//! Simulated users who give and withdraw consent, and whose accounts are merged and erased, while
//! erasure compactions run and keys are rotated.
//!
//! Each account's values contain a *marker* of its own. The disks keep every row with a marker
//! until an erasure compaction removes it, as files do. `stories` makes the requests, and records
//! the expected state. Four judges check against it:
//!
//! - *erasure*: once the cluster calls a purge clean, no member's disk has the marker. Nothing of
//!   the other people is lost.
//! - *receipts*: a receipt is right about whether the consumer has stored the purge.
//! - *keys*: new keys take effect only if every member has their root key. In the end, every node
//!   reads all secrets with the newest root key alone.
//! - *restores*: an earlier point in time lacks exactly the erased people and the withdrawn keys.

mod consumer;
pub(crate) mod keys;
pub(crate) mod restores;
mod stories;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, v1};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::{self, Cluster};
use crate::config::Configuration;
use crate::judges::Violation;
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, Person};
use crate::trace;
use crate::workload::convert::duration;

/// The prefix of all markers. A marker is a unique string in an account's values, by which its data
/// is found on a disk.
pub(crate) const PERSONAL_DATA_MARKER_PREFIX: &str = "zq9:";
pub(crate) const REALM: &str = "realms/people";
pub(crate) const CONSENT_PURPOSE: &str = "ads";
/// The attribute that the realm's retention rules remove.
const EXPIRING_ATTRIBUTE: &str = "address";
/// The pause between two polls of the cluster, and before a retry.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// When a test account was created, and which checks of its erasure are done.
#[derive(Debug, Clone)]
struct ErasureProgress {
    /// The log index at which the account was fully created, including its values and its purpose
    /// key (an encryption key tied to a consent).
    complete_at: u64,
    /// An upper bound for the sequence number that the account's purge has in the erasure ledger
    /// (the numbered record of erasures).
    number: Option<u64>,
    /// Whether the disks were searched for the account's marker (a unique string in its values).
    is_checked: bool,
}

/// A simulated user whose two accounts one test scenario creates and erases.
#[derive(Debug, Clone)]
struct DataSubject {
    person: Person,
    /// A withdrawal of consent, or a purge, that was requested for the first account and has had no
    /// answer.
    pending: Option<Effect>,
    /// The erasure progress of each fully created account, in the order of the person's accounts.
    /// Only fully created accounts are checked.
    progress: Vec<ErasureProgress>,
}

impl DataSubject {
    /// The fully created accounts, each as this subject and the account's index (0 or 1).
    fn accounts(&self) -> impl Iterator<Item = (&Self, usize)> {
        (0..self.progress.len()).map(move |side| (self, side))
    }

    /// Whether a request that would purge this account is still unanswered.
    fn has_unanswered_purge_request(&self, side: usize) -> bool {
        self.pending == Some(Effect::Purged) && self.person.surviving_account_index(side) == FIRST_ACCOUNT
    }

    /// Checks an account's erasure. Accepts the state before the unanswered request, or the state
    /// after it.
    fn check_erasure(&self, side: usize, is_gone: bool, keys: &[&[u8]]) -> Result<(), &'static str> {
        let before = self.person.check_erasure(side, is_gone, keys);
        let Some(deed) = &self.pending else {
            return before;
        };
        let mut after = self.person.clone();
        after.apply(FIRST_ACCOUNT, deed.clone());
        after.check_erasure(side, is_gone, keys).or(before)
    }
}

#[derive(Debug, Default)]
struct ExpectedState {
    /// All people, by the id of their first account.
    people: BTreeMap<String, DataSubject>,
    /// The log indexes that the test restores go back to. Each lies in the middle of a test
    /// scenario.
    moments: Vec<u64>,
    /// The last index in `moments` at which a person who was erased later still had two unmerged
    /// accounts.
    before_a_merge: Option<u64>,
    violations: Vec<Violation>,
}

/// The workload that creates and erases simulated users, and checks their erasure. All clones share
/// the expected state.
#[derive(Clone)]
pub(crate) struct PrivacyWorkload {
    cluster: Arc<Cluster>,
    configuration: Arc<Configuration>,
    notes: Arc<Mutex<ExpectedState>>,
}

pub(crate) fn account_name(id: &str) -> String {
    format!("{REALM}/accounts/{id}")
}

pub(crate) fn personal_data_marker(id: &str) -> String {
    format!("{PERSONAL_DATA_MARKER_PREFIX}{id};")
}

/// Retries `$attempt` with new clients until it succeeds. After `$until`, its error is the result.
macro_rules! retry_until {
    ($people:expr, $until:expr, |$client:ident, $options:ident| $attempt:expr) => {
        loop {
            let ($client, $options) = (&$people.cluster.operators_client(), &$people.call_options());
            match Box::pin($attempt).await {
                Err(_) if tokio::time::Instant::now() < $until => {
                    tokio::time::sleep($crate::privacy::POLL_INTERVAL).await
                }
                answer => break answer,
            }
        }
    };
}
use retry_until;

impl PrivacyWorkload {
    pub(crate) fn new(cluster: &Arc<Cluster>, configuration: &Configuration) -> Self {
        PrivacyWorkload {
            cluster: Arc::clone(cluster),
            configuration: Arc::new(configuration.clone()),
            notes: Arc::default(),
        }
    }

    pub(crate) fn violations(&self) -> Vec<Violation> {
        self.notes.lock().violations.clone()
    }

    fn report_violation(&self, judge: &str, message: String) {
        trace::event("violation", &message);
        self.notes.lock().violations.push(Violation::new(judge, message));
    }

    fn call_options(&self) -> CallOptions {
        CallOptions::deadline(Duration::from_millis(
            self.configuration.workload.deadline_ms.max(1_000),
        ))
    }

    /// Creates the realm.
    pub(crate) async fn prepare(&self) -> Result<(), String> {
        if !self.configuration.workload.privacy {
            return Ok(());
        }
        let (people, until) = (self.clone(), Instant::now() + Duration::from_secs(60));
        let work =
            async move { retry_until!(people, until, |client, options| create_realm(client, options)) };
        let done = self.cluster.operators_machine().spawn(work).await;
        done.map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }

    /// Runs the erasure scenarios, key rotations and status checks while faults are injected.
    pub(crate) async fn run(&self) {
        if !self.configuration.workload.privacy {
            return;
        }
        let until = Instant::now() + Duration::from_millis(self.configuration.safety_ms);
        let people = self.clone();
        let work = self.cluster.operators_machine().spawn(async move {
            let watch = async {
                while Instant::now() < until {
                    drop(Box::pin(people.check_privacy_status()).await);
                    sleep(POLL_INTERVAL).await;
                }
            };
            futures::join!(
                Box::pin(people.run_scenarios(until)),
                Box::pin(people.rotate_keys_until(until)),
                watch
            );
        });
        if let Err(error) = work.await {
            self.report_violation(
                "clients",
                format!("the people's client ended unexpectedly: {error}"),
            );
        }
    }

    /// Reads the privacy status, and checks its statements about erasures and keys.
    async fn check_privacy_status(&self) -> Result<v1::GetPrivacyStatusResponse, ClientError> {
        let (client, request) = (self.cluster.operators_client(), v1::GetPrivacyStatusRequest {});
        let status = client.get_privacy_status(request, &self.call_options()).await?;
        self.check_root_key_version(&status);
        let clean = status
            .erasures
            .as_ref()
            .map_or(0, |erasures| erasures.clean_number);
        let mut due = Vec::new();
        for subject in self.notes.lock().people.values_mut() {
            for (id, progress) in subject.person.ids.iter().zip(&mut subject.progress) {
                if !progress.is_checked && progress.number.is_some_and(|number| number <= clean) {
                    progress.is_checked = true;
                    due.push(id.clone());
                }
            }
        }
        for (id, member) in due
            .iter()
            .flat_map(|id| status.members.iter().map(move |one| (id, one.node_id)))
        {
            if let Some(place) = self
                .cluster
                .disk(member)
                .find(personal_data_marker(id).as_bytes())
            {
                self.report_violation(
                    "erasure",
                    format!("the purge of {id} is clean, but node {member} has it in {place}"),
                );
            }
        }
        Ok(status)
    }

    /// Judges the cluster once all faults are over.
    pub(crate) async fn check_final_state(&self, timeout: Duration) {
        if !self.configuration.workload.privacy {
            return;
        }
        let (people, until) = (self.clone(), Instant::now() + timeout);
        let work = self.cluster.operators_machine().spawn(async move {
            retry_until!(people, until, |client, options| people
                .check_erasures_done(client, options))?;
            for node in people.cluster.voters() {
                let address = cluster::member_addresses(node).client;
                retry_until!(people, until, |_client, options| people
                    .read_all_people(&address, options))?;
            }
            // Use `spawn_local`, because a restore must stay on the thread that starts it.
            let restores = madsim::task::spawn_local(async move { Box::pin(people.check_restores()).await });
            restores.await.map_err(|error| error.to_string())?
        });
        match work.await {
            Ok(Ok(())) => {}
            Ok(Err(why)) => self.report_violation("erasure", format!("in the end, {why}")),
            Err(error) => self.report_violation(
                "clients",
                format!("the people's client ended unexpectedly: {error}"),
            ),
        }
    }

    /// Succeeds once all erasures are recorded in the erasure ledger. If all members are running,
    /// each must also have compacted the erased data away.
    async fn check_erasures_done(&self, client: &Client, options: &CallOptions) -> Result<(), String> {
        let number = self
            .request_compaction(client, options)
            .await
            .map_err(|error| error.to_string())?;
        let status = self
            .check_privacy_status()
            .await
            .map_err(|error| error.to_string())?;
        let (erasures, mut members) = (status.erasures.clone().unwrap_or_default(), status.members.iter());
        let may_wait = members.any(|member| self.cluster.node(member.node_id).is_none());
        match erasures.recorded_number >= number && (erasures.clean_number >= number || may_wait) {
            true => Ok(()),
            false => Err(format!("erasure {number} is not recorded and clean: {status:?}")),
        }
    }

    /// Requests an erasure compaction, and records that it covers all purges so far.
    async fn request_compaction(&self, client: &Client, options: &CallOptions) -> Result<u64, ClientError> {
        let number = client.forget(v1::ForgetRequest::default(), options).await?.number;
        let mut notes = self.notes.lock();
        for subject in notes.people.values_mut() {
            for (side, progress) in subject.progress.iter_mut().enumerate() {
                if subject.person.erasure_stage(side) == ErasureStage::Gone {
                    progress.number.get_or_insert(number);
                }
            }
        }
        Ok(number)
    }

    /// Reads all simulated users from one node, and checks them. Returns an error until the
    /// retention rules have removed the expired attribute.
    async fn read_all_people(&self, address: &str, options: &CallOptions) -> Result<(), String> {
        let config = ClientConfig {
            endpoints: vec![address.to_owned()],
            ..self.cluster.client_config()
        };
        let client = Client::connect(config).map_err(|error| error.to_string())?;
        let people = self.notes.lock().people.clone();
        let accounts: Vec<_> = people.values().flat_map(DataSubject::accounts).collect();
        for (subject, side) in accounts {
            if subject.has_unanswered_purge_request(side) {
                continue;
            }
            let (id, stage) = (&subject.person.ids[side], subject.person.erasure_stage(side));
            let is_gone = stage == ErasureStage::Gone;
            let failed = |error: ClientError| format!("{id} cannot be read from {address}: {error}");
            let keys = purpose_keys(&client, id, options).await.map_err(failed)?;
            let key_ids: Vec<_> = keys.iter().map(|key| &key.id[..]).collect();
            // `is_gone` is only the model's expectation. The `get_account` call below verifies it.
            if let Err(why) = subject.check_erasure(side, is_gone, &key_ids) {
                self.report_violation("erasure", format!("on {address}, {id} {why}"));
            }
            let request = v1::GetAccountRequest {
                name: account_name(id),
                ..Default::default()
            };
            let account = match client.get_account(request, options).await {
                Err(error) if error.reason == "ACCOUNT_PURGED" && is_gone => continue,
                found => found.map_err(failed)?.account.unwrap_or_default(),
            };
            let is_merged = !account.merged_into.is_empty();
            if !is_merged && (is_gone || account.display_name != personal_data_marker(id)) {
                self.report_violation("erasure", format!("{id} is {stage:?}, but reads {account:?}"));
            }
            if account.attributes.contains_key(EXPIRING_ATTRIBUTE) {
                // Change the realm's retention settings, because a change soon triggers a retention
                // pass.
                let operator = self.cluster.operators_client();
                drop(set_retention(&operator, 1_000_000 + trace::now_ms(), options).await);
                sleep(Duration::from_secs(3)).await;
                return Err(format!("{id} still has an attribute that has expired"));
            }
        }
        Ok(())
    }
}

async fn purpose_keys(
    client: &Client,
    id: &str,
    options: &CallOptions,
) -> Result<Vec<v1::PurposeKey>, ClientError> {
    let request = v1::BatchGetPurposeKeysRequest {
        parent: REALM.into(),
        names: vec![account_name(id)],
        purpose: CONSENT_PURPOSE.into(),
    };
    Ok(client.batch_get_purpose_keys(request, options).await?.keys)
}

pub(crate) fn realm_with_config(
    config: v1::RealmConfig,
    fields: &[&str],
) -> (Option<v1::Realm>, Option<prost_types::FieldMask>) {
    let realm = v1::Realm {
        name: REALM.into(),
        config: Some(config),
        ..Default::default()
    };
    let paths = fields.iter().map(|field| format!("config.{field}")).collect();
    (Some(realm), Some(prost_types::FieldMask { paths }))
}

async fn create_realm(client: &Client, options: &CallOptions) -> Result<(), ClientError> {
    let config = v1::RealmConfig {
        purposes: [(CONSENT_PURPOSE.into(), v1::Purpose::default())].into(),
        collections: [("notes".into(), v1::Collection::default())].into(),
        search_indexes: vec!["display_name".into()],
        ..Default::default()
    };
    let (realm, update_mask) = realm_with_config(config, &["purposes", "collections", "search_indexes"]);
    let request = v1::CreateRealmRequest {
        realm,
        update_mask,
        ..Default::default()
    };
    match client.create_realm(request, options).await {
        Err(error) if error.reason != "REALM_EXISTS" => Err(error),
        _ => Ok(()),
    }
}

/// Sets the rules for retention, with this daily limit.
async fn set_retention(client: &Client, limit: u64, options: &CallOptions) -> Result<(), ClientError> {
    let request = v1::GetRealmRequest {
        name: REALM.into(),
        consistency: None,
    };
    let etag = client
        .get_realm(request, options)
        .await?
        .realm
        .unwrap_or_default()
        .etag;
    let retention = v1::Retention {
        inactive_accounts: Some(duration(86_400_000)),
        attributes: [(EXPIRING_ATTRIBUTE.into(), duration(1_000))].into(),
        accounts_per_day_max: limit,
        attribute_removals_per_day_max: 0,
    };
    let config = v1::RealmConfig {
        retention: Some(retention),
        ..Default::default()
    };
    let (realm, update_mask) = realm_with_config(config, &["retention"]);
    let request = v1::UpdateRealmRequest {
        realm,
        update_mask,
        etag,
        ..Default::default()
    };
    client.update_realm(request, options).await.map(drop)
}
