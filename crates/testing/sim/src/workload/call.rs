//! Makes and records one call, either through the production client or as a single attempt at a
//! chosen node.
//!
//! The production client retries, tries other nodes and follows leaders by itself, and returns the
//! combined outcome of all its attempts. The workload also does things that this client never does:
//! it asks a certain node, sends one request to several nodes at once, or retries it long after it
//! was answered. These calls use a plain stub of the same service, and each attempt is recorded as
//! its own operation.
//!
//! No call may hang: a client that is still busy [`DEADLINE_OVERRUN_MAX`] after its deadline is a
//! violation.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_client::v1::account_service_client::AccountServiceClient;
use holdfast_client::{CallOptions, Client, ClientConfig, ClientError, Near, Outcome as KnownOutcome, v1};
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint as Address};
use tonic::{Code, Request, Response, Status};

use super::Endpoint;
use super::convert::{self, failed_mutation_outcome, token_log_index};
use super::pool::{AccountPool, Token};
use super::record::{CallId, Recorder};
use super::request::{Message, Mutation};
use crate::history::{Consistency, Outcome, Output, Reason};

/// How long after its deadline a call may end.
pub(super) const DEADLINE_OVERRUN_MAX: Duration = Duration::from_secs(5);

type AccountStub = AccountServiceClient<Channel>;

/// How a call is sent.
#[derive(Debug, Clone)]
pub(super) enum Route {
    /// Through the production client, with all its retries.
    Client,
    /// As a single attempt at this node.
    Node(Endpoint),
}

/// A simulated client's connections to the cluster. It makes calls, and records them in the
/// history.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) number: u32,
    pub(super) client: Client,
    pub(super) recorder: Recorder,
    pub(super) pool: AccountPool,
    pub(super) deadline: Duration,
    /// See [`was_last_call_answered`](Self::was_last_call_answered).
    answered: Arc<AtomicBool>,
    /// Stubs by address.
    services: Arc<Mutex<BTreeMap<String, AccountStub>>>,
}

/// The required freshness of a read, both in the form of the history and in the form of the API.
#[derive(Debug, Clone)]
pub(super) struct Freshness {
    pub(super) recorded: Consistency,
    asked: Option<v1::Consistency>,
}

impl Freshness {
    /// A read that includes every change acknowledged before it began.
    pub(super) fn linearizable() -> Self {
        Freshness {
            recorded: Consistency::Linearizable,
            asked: None,
        }
    }

    /// A read that may be stale by at most `max_ms`.
    pub(super) fn stale(max_ms: Option<u64>) -> Self {
        Freshness {
            recorded: Consistency::Stale { max_ms },
            asked: Some(v1::Consistency {
                mode: Some(stale_read_mode(max_ms)),
                ..v1::Consistency::default()
            }),
        }
    }

    /// A read that may be stale, but includes all changes up to the consistency token.
    pub(super) fn at_least(token: &Token) -> Self {
        Freshness {
            recorded: Consistency::AtLeast {
                operation: token.operation,
                position: token.position,
            },
            asked: Some(v1::Consistency {
                mode: Some(stale_read_mode(None)),
                at_least_token: token.bytes.clone().into(),
            }),
        }
    }
}

fn stale_read_mode(max_ms: Option<u64>) -> v1::consistency::Mode {
    let max_staleness = max_ms.map(convert::duration);
    v1::consistency::Mode::Stale(v1::StaleRead { max_staleness })
}

/// Sends one message through the production client. Calls of services other than AccountService are
/// always sent in this way, because a `Caller` has no stubs for them.
macro_rules! send_via_client {
    ($caller:expr, $method:ident, $message:expr) => {{
        let options = $caller.call_options();
        $caller
            .with_hang_check(Box::pin($caller.client.$method($message, &options)))
            .await
    }};
}

/// Sends one message in the chosen way. The methods of the production client and of the stub have
/// the same names. Their futures are large and every action holds several, so they are boxed.
macro_rules! send {
    ($caller:expr, $via:expr, $method:ident, $message:expr) => {
        match $via {
            Route::Client => send_via_client!($caller, $method, $message),
            Route::Node(node) => match $caller.stub(node) {
                Ok(mut service) => {
                    let request = $caller.grpc_request($message);
                    $caller.attempt_once(Box::pin(service.$method(request))).await
                }
                Err(error) => Err(error),
            },
        }
    };
}

// These modules are declared after the macros, because a macro can be used only in the code that
// follows it.
mod batches;
mod reads;

pub(super) use self::reads::ListOrder;

/// Whether the client with this number sends its calls in batches.
fn client_batches_calls(number: u32) -> bool {
    number % 3 == 1
}

impl Caller {
    /// Creates the client with this number. The server tracks request ids separately for each
    /// client name. Every third client sends its calls in batches.
    pub(super) fn new(
        number: u32,
        endpoints: Vec<String>,
        near: Near,
        deadline: Duration,
        recorder: Recorder,
        pool: AccountPool,
    ) -> Result<Self, String> {
        let config = ClientConfig {
            endpoints,
            admin_endpoints: Vec::new(),
            caller: caller_name(number),
            deadline,
            ..ClientConfig::default()
        };
        let client = Client::connect_near(config, near).map_err(|error| error.to_string())?;
        Ok(Caller {
            number,
            client: if client_batches_calls(number) {
                client.gathering()
            } else {
                client.without_gathering()
            },
            recorder,
            pool,
            deadline,
            answered: Arc::new(AtomicBool::new(true)),
            services: Arc::default(),
        })
    }

    /// Makes and records one call with a mutation.
    pub(super) async fn mutate(&self, mutation: &Mutation, via: &Route) -> Outcome {
        let call = self
            .recorder
            .begin_call(self.number, Some(mutation.request_id), mutation.input.clone());
        let answer = match &mutation.message {
            Message::Create(m) => send!(self, via, create_account, m.clone()).map(MutationResponse::from),
            Message::Update(m) => send!(self, via, update_account, m.clone()).map(MutationResponse::from),
            Message::Change(m) => send!(self, via, change_identifiers, m.clone()).map(MutationResponse::from),
            Message::Delete(m) => send!(self, via, delete_account, m.clone()).map(MutationResponse::from),
            Message::Undelete(m) => send!(self, via, undelete_account, m.clone()).map(MutationResponse::from),
            Message::Restrict(m) => {
                send_via_client!(self, add_restriction, m.clone()).map(MutationResponse::from)
            }
            Message::Unrestrict(m) => {
                send_via_client!(self, remove_restriction, m.clone()).map(MutationResponse::from)
            }
            Message::Hold(m) => {
                send_via_client!(self, place_legal_hold, m.clone()).map(MutationResponse::from)
            }
            Message::Lift(m) => {
                send_via_client!(self, lift_legal_hold, m.clone()).map(MutationResponse::from)
            }
            Message::Purge(m) => send_via_client!(self, purge_account, m.clone()).map(MutationResponse::from),
        };
        let outcome = match answer {
            Ok(answer) => self.change_outcome(call, answer.account, answer.revision, &answer.token),
            Err(error) => failed_mutation_outcome(&error, &mutation.edits),
        };
        self.finish_call(call, Some(&mutation.account), outcome)
    }

    /// Resends the request ID of a successful mutation with different content, which the service
    /// must refuse. The call must have no effect, so it is not recorded in the history.
    pub(super) async fn check_reused_request_id_is_refused(&self, mutation: &Mutation, via: &Route) {
        let (id, account) = (mutation.request_id, mutation.account.clone());
        let other = Mutation::update(id, account, format!("reused-{id}"), None);
        let Message::Update(message) = other.message else {
            return;
        };
        if send!(self, via, update_account, message).is_ok() {
            self.recorder.record_violation(format!(
                "request id {id} had succeeded for {}, and then succeeded again with different content",
                mutation.account
            ));
        }
    }

    /// Records a success, and keeps the consistency token.
    pub(super) fn record_success(&self, call: CallId, output: Output, token: &[u8]) -> Outcome {
        let position = token_log_index(token);
        if let Some(position) = position {
            let account = match &output {
                Output::Changed { account, .. } | Output::Account(account) => Some(account.account.clone()),
                _ => None,
            };
            self.pool.store_token(Token {
                operation: call.0,
                position,
                account,
                bytes: token.to_vec(),
            });
        } else {
            self.recorder.record_violation(format!(
                "operation {} was answered without a valid consistency token",
                call.0
            ));
        }
        Outcome::Ok { output, position }
    }

    pub(super) fn record_invalid_answer(&self, call: CallId) -> Outcome {
        self.recorder.record_violation(format!(
            "operation {} was answered with an invalid account",
            call.0
        ));
        Outcome::Unknown
    }

    pub(super) fn finish_call(&self, call: CallId, account: Option<&str>, outcome: Outcome) -> Outcome {
        match (&outcome, account) {
            (Outcome::Ok { output, .. }, account) => self.pool.record_answer(account, output),
            (Outcome::DefinitelyNot(reason), Some(account)) => self.pool.record_refusal(account, reason),
            _ => {}
        }
        let silence = matches!(
            outcome,
            Outcome::Unknown | Outcome::DefinitelyNot(Reason::Other(_))
        );
        self.answered.store(!silence, Ordering::Relaxed);
        self.recorder.end_call(call, outcome.clone());
        outcome
    }

    /// Whether the last call was answered. An unknown outcome does not count as an answer, nor does
    /// a general refusal such as overload or no leader.
    pub(super) fn was_last_call_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }

    pub(super) fn call_options(&self) -> CallOptions {
        CallOptions::deadline(self.deadline)
    }

    /// Awaits a call of the production client, and reports a hang if the call overruns its
    /// deadline.
    pub(super) async fn with_hang_check<R>(
        &self,
        call: impl Future<Output = Result<R, ClientError>>,
    ) -> Result<R, ClientError> {
        let limit = self.deadline + DEADLINE_OVERRUN_MAX;
        match tokio::time::timeout(limit, call).await {
            Ok(answer) => answer,
            Err(_) => {
                self.report_hang(limit);
                Err(timeout_error(limit))
            }
        }
    }

    /// Runs work that has no deadline of its own, and cancels it at the client's deadline.
    async fn with_deadline<R>(
        &self,
        work: impl Future<Output = Result<R, ClientError>>,
    ) -> Result<R, ClientError> {
        match tokio::time::timeout(self.deadline, work).await {
            Ok(answer) => answer,
            Err(_) => Err(timeout_error(self.deadline)),
        }
    }

    /// Makes a single attempt.
    async fn attempt_once<R>(
        &self,
        call: impl Future<Output = Result<Response<R>, Status>>,
    ) -> Result<R, ClientError> {
        match tokio::time::timeout(self.deadline, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(ClientError::from_status(&status)),
            Err(_) => Err(timeout_error(self.deadline)),
        }
    }

    /// Reports a client that did not return in time.
    pub(super) fn report_hang(&self, limit: Duration) {
        self.recorder.record_violation(format!(
            "client {} was still busy after {} ms with a deadline of {} ms",
            self.number,
            limit.as_millis(),
            self.deadline.as_millis()
        ));
    }

    fn grpc_request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(self.deadline);
        if let Ok(caller) = caller_name(self.number).parse() {
            request.metadata_mut().insert("holdfast-caller", caller);
        }
        request
    }

    fn stub(&self, node: &Endpoint) -> Result<AccountStub, ClientError> {
        let mut services = self.services.lock();
        if let Some(service) = services.get(&node.client) {
            return Ok(service.clone());
        }
        let address = Address::from_shared(format!("http://{}", node.client)).map_err(|error| {
            ClientError::local(Code::InvalidArgument, error.to_string(), KnownOutcome::NotApplied)
        })?;
        let service = AccountStub::new(address.connect_lazy());
        services.insert(node.client.clone(), service.clone());
        Ok(service)
    }
}

/// The name of the client with this number.
pub(super) fn caller_name(number: u32) -> String {
    format!("client-{number}")
}

fn timeout_error(after: Duration) -> ClientError {
    let message = format!("no answer within {} ms", after.as_millis());
    ClientError::local(Code::DeadlineExceeded, message, KnownOutcome::Unknown)
}

/// The common part of all answers to mutations.
struct MutationResponse {
    account: Option<v1::Account>,
    revision: u64,
    token: bytes::Bytes,
}

macro_rules! changed {
    ($($response:ident),*) => {
        $(
            impl From<v1::$response> for MutationResponse {
                fn from(answer: v1::$response) -> Self {
                    MutationResponse {
                        account: answer.account,
                        revision: answer.revision,
                        token: answer.consistency_token,
                    }
                }
            }
        )*
    };
}

changed!(
    CreateAccountResponse,
    UpdateAccountResponse,
    ChangeIdentifiersResponse,
    DeleteAccountResponse,
    UndeleteAccountResponse,
    AddRestrictionResponse,
    RemoveRestrictionResponse,
    PlaceLegalHoldResponse,
    LiftLegalHoldResponse,
    PurgeAccountResponse
);
