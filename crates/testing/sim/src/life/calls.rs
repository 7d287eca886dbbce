//! Calls that are retried until they have an answer, and the realm that they use.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, Import, ImportEvent, v1};
use holdfast_types::NodeId;
use tokio::time::{Instant, sleep};

use super::{JudgeResult, LongLifeContext, POLL_INTERVAL, wait_until_or_report_violation};
use crate::cluster::{admin_address, member_addresses};
use crate::config::Life;
use crate::judges::Violation;
use crate::one_run::RECOVERY_TIMEOUT;
use crate::privacy::{CONSENT_PURPOSE, REALM, account_name, realm_with_config};
use crate::workload::convert::duration;
use crate::workload::request::request_id;
use crate::workload::sessions::{self, devices};
use crate::workload::takeovers;

/// The ID of an account that always exists, in every cluster and at every point that can be
/// restored.
pub(super) const PROBE_ACCOUNT: &str = "witness";
const COLLECTION: &str = "notes";
/// The error reasons that count as a final response, so that the request is not retried.
const NON_RETRYABLE_REASONS: [&str; 13] = [
    "ACCOUNT_NOT_FOUND",
    "ACCOUNT_PURGED",
    "CALLER_STOPPED",
    "CLUSTER_REPLACED",
    "CREDENTIAL_NOT_FOUND",
    "ETAG_MISMATCH",
    "ITEM_NOT_FOUND",
    "LEGAL_HOLD",
    "MERGE_FORBIDDEN",
    "REALM_EXISTS",
    "REALM_MIRRORED",
    "STATE_FORBIDS",
    "VERIFICATION_CODE_EXPIRED",
];

/// Sends a request with these fields, and retries it until it gets a response. Yields `None` if the
/// request was refused.
macro_rules! call {
    ($world:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* }) => {{
        #[allow(clippy::needless_update, reason = "only some callers name all fields")]
        let request = &v1::$request { $($field: $value,)* ..Default::default() };
        $world.call_with_retries(stringify!($method), &|client, options| {
            Box::pin(async move { client.$method(request.clone(), &options).await })
        }).await?
    }};
}
pub(super) use call;

/// Like [`call!`], for a change of an account. All attempts have one request id.
macro_rules! change {
    ($world:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* }) => {
        $crate::life::calls::call!($world, $method, $request {
            $($field: $value,)*
            request_id: $world.request_id(),
            context: Some(v1::RequestContext { reason: "asked for".into(), ..Default::default() })
        })
    };
}
pub(super) use change;

type AttemptFuture<'a, T> = LocalBoxFuture<'a, Result<T, ClientError>>;

/// The name of an account's collection.
pub(super) fn collection_name(id: &str) -> String {
    format!("{}/collections/{COLLECTION}", account_name(id))
}

/// The name of an item.
pub(super) fn item_name(id: &str, key: &str) -> String {
    format!("{}/items/{key}", collection_name(id))
}

impl LongLifeContext<'_> {
    pub(super) async fn call_with_retries<'a, T>(
        &self,
        method: &str,
        attempt: &dyn Fn(Client, CallOptions) -> AttemptFuture<'a, T>,
    ) -> JudgeResult<Option<T>> {
        let give_up = Instant::now() + RECOVERY_TIMEOUT;
        let count = |outcome: &str| {
            *self
                .results
                .borrow_mut()
                .operations
                .entry(outcome.into())
                .or_default() += 1
        };
        loop {
            let client = self.client.borrow().clone();
            match attempt(client, self.call_options()).await {
                Err(error) if !NON_RETRYABLE_REASONS.contains(&error.reason.as_str()) => {
                    count("unknown");
                    if Instant::now() >= give_up {
                        return Err(Violation::new(
                            "liveness",
                            format!("{method} keeps failing: {error}"),
                        ));
                    }
                    sleep(POLL_INTERVAL).await;
                    self.client.replace(self.cluster.operators_client());
                }
                answer => {
                    count(if answer.is_ok() { "ok" } else { "not" });
                    return Ok(answer.ok());
                }
            }
        }
    }

    pub(super) fn call_options(&self) -> CallOptions {
        CallOptions::deadline(Duration::from_millis(self.configuration.workload.deadline_ms))
    }

    pub(super) fn request_id(&self) -> String {
        request_id(&mut self.dice.borrow_mut(), 0).to_string()
    }

    /// A client whose first call goes to this node and to no other.
    pub(super) fn single_node_client(&self, id: NodeId) -> Client {
        let config = ClientConfig {
            endpoints: vec![member_addresses(id).client],
            attempts_max: 1,
            ..self.cluster.client_config()
        };
        Client::connect(config).expect("the simulated addresses are well formed")
    }

    /// Bootstraps the cluster, and creates the realm and the probe account.
    pub(super) async fn bootstrap_cluster(&self, life: &Life) -> JudgeResult {
        if life.founds_on_command {
            self.call_with_retries("init_cluster", &|client, options| {
                Box::pin(async move {
                    let node = client
                        .node(&admin_address(1))
                        .expect("the simulated addresses are well formed");
                    node.init_cluster(v1::InitClusterRequest::default(), &options)
                        .await
                })
            })
            .await?;
        }
        let mut config = v1::RealmConfig {
            purposes: [(CONSENT_PURPOSE.into(), v1::Purpose::default())].into(),
            collections: [(COLLECTION.into(), v1::Collection::default())].into(),
            deletion_grace: Some(duration(self.configuration.realm.deletion_grace_ms)),
            ..Default::default()
        };
        if self.configuration.workload.sessions {
            config.collections.extend([
                (sessions::COLLECTION.into(), sessions::collection_rules()),
                (devices::DEVICE_COLLECTION.into(), devices::collection_rules()),
            ]);
        }
        if self.configuration.workload.takeovers {
            config
                .collections
                .insert(takeovers::TOKEN_COLLECTION.into(), takeovers::token_rules());
        }
        let (rules, mask) = realm_with_config(config, &["purposes", "collections", "deletion_grace"]);
        call!(
            self,
            create_realm,
            CreateRealmRequest {
                realm: rules,
                update_mask: mask
            }
        );
        change!(
            self,
            create_account,
            CreateAccountRequest {
                parent: REALM.into(),
                account_id: PROBE_ACCOUNT.into(),
                account: Some(v1::Account::default())
            }
        );
        self.await_member_convergence().await
    }

    /// Requests an erasure compaction.
    pub(super) async fn request_erasure_compaction(&self) -> JudgeResult {
        call!(self, forget, ForgetRequest {});
        Ok(())
    }

    /// Waits until all current entries of the erasure ledger (the record of erasures) have reached
    /// `stage`, such as `recorded`.
    pub(super) async fn await_erasure_stage(
        &self,
        stage: &str,
        reached: fn(&v1::ErasureStatus) -> u64,
    ) -> JudgeResult {
        let last = self.erasure_status().await?.last_number;
        let is_reached = async || Ok(reached(&self.erasure_status().await?) >= last);
        wait_until_or_report_violation(
            "nothing forgotten",
            &format!("erasure {last} is {stage}"),
            is_reached,
        )
        .await
    }

    async fn erasure_status(&self) -> JudgeResult<v1::ErasureStatus> {
        let status = call!(self, get_privacy_status, GetPrivacyStatusRequest {});
        Ok(status.and_then(|status| status.erasures).unwrap_or_default())
    }
}

/// Runs an import of one item to its end, and returns the item's result.
pub(super) async fn finish_single_item_import(
    mut import: Import,
) -> Result<Option<v1::ImportItemResult>, ClientError> {
    let mut last = None;
    while let Some(event) = import.next().await {
        if let ImportEvent::Result(result) = event? {
            last = Some(result);
        }
    }
    Ok(last)
}
