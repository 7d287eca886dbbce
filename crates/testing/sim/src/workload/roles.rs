//! An operator gives a caller a role, and takes it away again. After each change, the caller makes
//! calls to any node. No node may still apply the rules from before the change.

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, v1};
use tokio::time::{Instant, sleep};

use super::call::caller_name;
use super::dice::Dice;
use super::request::account_name;
use super::retries::DeferredRetry;
use super::{Recorder, endpoints_of};
use crate::cluster::{Cluster, OPERATOR_CALLER};
use crate::config::Configuration;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 800;
/// The name of the caller whose role the test changes.
const CALLER_WITH_CHANGING_ROLE: &str = "gated";
/// An account that does not exist, so the calls change nothing.
const ABSENT_ACCOUNT: &str = "absent";
/// The maximum number of calls between two role changes.
const CALLS_BETWEEN_ROLE_CHANGES_MAX: u64 = 6;
/// The deadline of each call that changes the role.
const ROLE_CHANGE_DEADLINE: Duration = Duration::from_secs(3);
/// The pause after a failed role change.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The initial access rules, which allow all calls of the operators and the clients. `clients` is
/// the number of clients that change accounts. Those clients get the operator role, because they
/// also place legal holds.
pub(super) fn initial_rules(clients: u32) -> Vec<v1::AccessRule> {
    use v1::Role::{Application, Login, Operator, Pipeline, Reader, Support};
    let clients = (1..=clients).map(|number| rule(&caller_name(number), &[Operator]));
    let others = [
        rule(OPERATOR_CALLER, &[Operator]),
        rule("*", &[Reader, Support, Pipeline, Application, Login]),
    ];
    clients.chain(others).collect()
}

fn rule(caller: &str, roles: &[v1::Role]) -> v1::AccessRule {
    v1::AccessRule {
        caller: caller.to_owned(),
        roles: roles.iter().map(|role| (*role).into()).collect(),
    }
}

/// Sets rules, unless they are already as wanted.
pub(super) async fn set_access_rules(
    client: &Client,
    wanted: &[v1::AccessRule],
    options: &CallOptions,
) -> Result<(), ClientError> {
    let found = client
        .get_access(v1::GetAccessRequest::default(), options)
        .await?;
    let found = found.access.unwrap_or_default();
    if wanted.iter().all(|rule| found.rules.contains(rule)) {
        return Ok(());
    }
    let request = v1::UpdateAccessRequest {
        rules: wanted.to_vec(),
        etag: found.etag,
        ..v1::UpdateAccessRequest::default()
    };
    client.update_access(request, options).await.map(|_| ())
}

/// A workload in which an operator repeatedly changes a caller's role, and the caller tests its
/// access.
pub(super) struct RoleWorkload {
    deadline: Duration,
    cluster: Arc<Cluster>,
    recorder: Recorder,
    dice: Dice,
}

impl RoleWorkload {
    pub(super) fn new(configuration: &Configuration, cluster: &Arc<Cluster>, recorder: &Recorder) -> Self {
        RoleWorkload {
            deadline: Duration::from_millis(configuration.workload.deadline_ms),
            cluster: Arc::clone(cluster),
            recorder: recorder.clone(),
            dice: Dice::new(configuration.seed, RNG_STREAM),
        }
    }

    /// Changes the caller's role until the given time, and tests each role with calls. Always
    /// returns an empty list, because it leaves no requests to retry at the end of the run.
    pub(super) async fn run(mut self, until: Instant) -> Vec<DeferredRetry> {
        let mut may = false;
        while Instant::now() < until {
            may = !may;
            // `Login` allows both calls that `refusal_of_call_on_absent_account` makes, and
            // `Pipeline` allows neither.
            let role = if may { v1::Role::Login } else { v1::Role::Pipeline };
            if !self.assign_role(role, until).await {
                break;
            }
            for _ in 0..self.dice.between(1, CALLS_BETWEEN_ROLE_CHANGES_MAX) {
                self.check_access(may).await;
                sleep(Duration::from_millis(self.dice.between(1, 100))).await;
            }
        }
        Vec::new()
    }

    /// Replaces the caller's roles by `role`. Returns `false` if time runs out.
    async fn assign_role(&self, role: v1::Role, until: Instant) -> bool {
        let options = CallOptions::deadline(ROLE_CHANGE_DEADLINE);
        let wanted = [rule(CALLER_WITH_CHANGING_ROLE, &[role])];
        while Instant::now() < until {
            // An attempt with an unknown outcome is safe to retry, because each attempt reads the
            // rules first.
            let client = self.cluster.operators_client();
            if Box::pin(set_access_rules(&client, &wanted, &options))
                .await
                .is_ok()
            {
                return true;
            }
            sleep(RETRY_DELAY).await;
        }
        false
    }

    /// Makes a call to one node, and reports an answer that does not fit the caller's role.
    async fn check_access(&mut self, may: bool) {
        let nodes = endpoints_of(&self.cluster);
        let Some(node) = self.dice.pick(&nodes) else {
            return;
        };
        let config = ClientConfig {
            endpoints: vec![node.client.clone()],
            admin_endpoints: Vec::new(),
            caller: CALLER_WITH_CHANGING_ROLE.to_owned(),
            deadline: self.deadline,
            ..ClientConfig::default()
        };
        let reads = self.dice.percent_chance(50);
        let reason = match Client::connect(config) {
            Ok(client) => Box::pin(refusal_of_call_on_absent_account(&client, reads, self.deadline)).await,
            Err(error) => error.to_string(),
        };
        // Only this error contradicts the expected role. All other responses, such as a missing
        // leader, say nothing about it.
        let wrong = if may { "ROLE_MISSING" } else { "ACCOUNT_NOT_FOUND" };
        if reason == wrong {
            let (call, has) = (
                if reads { "read" } else { "change" },
                if may { "has" } else { "has lost" },
            );
            self.recorder.record_violation(format!(
                "node {} answered {reason} to a {call}, although the caller {has} the role for it",
                node.node
            ));
        }
    }
}

/// Reads or changes an account that does not exist. Returns why the call failed.
async fn refusal_of_call_on_absent_account(client: &Client, reads: bool, deadline: Duration) -> String {
    let options = CallOptions::deadline(deadline);
    let failed = if reads {
        let request = v1::ListCredentialsRequest {
            name: account_name(ABSENT_ACCOUNT),
            ..v1::ListCredentialsRequest::default()
        };
        client.list_credentials(request, &options).await.err()
    } else {
        let request = v1::DeleteAccountRequest {
            name: account_name(ABSENT_ACCOUNT),
            ..v1::DeleteAccountRequest::default()
        };
        client.delete_account(request, &options).await.err()
    };
    failed.map_or_else(String::new, |error| error.reason.clone())
}
