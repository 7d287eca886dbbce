//! The changes of accounts: a stream that resumes by itself, and the history of one account.
//!
//! Both prefer followers, to keep load off the leader. They use separate connections, so that a
//! busy stream does not slow down other calls.

use std::time::Duration;

use holdfast_api::v1;
use holdfast_api::v1::change_service_client::ChangeServiceClient;
use holdfast_api::v1::watch_accounts_request::Start;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::call::{Call, CallEffect};
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};
use crate::token::TOKEN_EXPIRED_REASON;

/// Maximum time between two messages. An idle stream gets a message every five seconds.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum time between two moves of a watch stream away from the leader. Without a healthy
/// follower, the stream would otherwise reconnect after each message.
const NODE_SWITCH_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The interval at which a resuming stream asks its token source again.
const TOKEN_RETRY_INTERVAL: Duration = Duration::from_millis(250);

fn change_service(channel: Channel) -> ChangeServiceClient<Channel> {
    ChangeServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Whether the token source returned no token, or an expired one.
fn is_token_unavailable(error: &ClientError) -> bool {
    (error.code == Code::Unauthenticated && error.reason.is_empty()) || error.reason == TOKEN_EXPIRED_REASON
}

/// A stream of changes.
pub struct Watch {
    client: Client,
    options: CallOptions,
    /// The request that continues the stream.
    request: v1::WatchAccountsRequest,
    stream: Option<Streaming<v1::WatchAccountsResponse>>,
    /// The first message of `stream`, until it is returned to the caller.
    first: Option<v1::WatchAccountsResponse>,
    /// When the stream last switched from the leader to another node.
    left_leader: Option<Instant>,
}

impl Client {
    /// Follows the changes of all accounts. The deadline of `options` applies to opening the
    /// stream, also when it is resumed.
    pub async fn watch_accounts(
        &self,
        request: v1::WatchAccountsRequest,
        options: &CallOptions,
    ) -> Result<Watch, ClientError> {
        let mut watch = Watch {
            client: self.clone(),
            options: options.clone(),
            request,
            stream: None,
            first: None,
            left_leader: None,
        };
        watch.connect_stream().await?;
        Ok(watch)
    }

    /// Returns one page of an account's changes, newest first.
    pub async fn list_account_changes(
        &self,
        mut request: v1::ListAccountChangesRequest,
        options: &CallOptions,
    ) -> Result<v1::ListAccountChangesResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.new_change_service_call(options)
            .run(request, |channel, request| async move {
                change_service(channel).list_account_changes(request).await
            })
            .await
    }

    /// A call of ChangeService.
    fn new_change_service_call<'a>(&'a self, options: &'a CallOptions) -> Call<'a> {
        Call {
            endpoints: &self.shared.followers,
            ..self.new_call(options, CallEffect::Read)
        }
    }
}

impl Watch {
    /// The next message, which may have no changes. Store the message's cursor after you have
    /// processed its changes. A later stream can continue after that cursor.
    ///
    /// If the stream breaks, it is resumed where it was, on another node if necessary. An error
    /// means that this was not possible within the deadline, or that it never will be. In the first
    /// case ([`ClientError::is_retryable`]) call this method again. A token that is missing or has
    /// expired counts as the first case.
    pub async fn next(&mut self) -> Result<v1::WatchAccountsResponse, ClientError> {
        loop {
            if self.first.is_none() && self.stream.is_none() {
                self.reconnect_stream().await?;
            }
            let message = match self.first.take() {
                Some(first) => Ok(Some(first)),
                None => self.read_message().await,
            };
            match message {
                Ok(Some(message)) => {
                    // Fail if the node has ignored `include_secrets`, because the accounts would
                    // seem to have lost their credentials.
                    let is_bare = |one: &v1::AccountChange| one.account.is_some() && one.secrets.is_none();
                    if self.request.include_secrets && message.changes.iter().any(is_bare) {
                        self.stream = None;
                        return Err(ClientError::server_too_old("the changes have no secrets"));
                    }
                    self.request.start = Some(Start::Cursor(message.cursor.clone()));
                    if message.from_leader && self.begin_node_switch_if_allowed() {
                        self.stream = None;
                    }
                    return Ok(message);
                }
                Ok(None) => self.stream = None,
                Err(status) => {
                    self.stream = None;
                    let mut error = ClientError::from_status(&status);
                    error.outcome = Outcome::NotApplied;
                    if !self
                        .client
                        .shared
                        .followers
                        .identity()
                        .clear_token_if_expired(&error)
                        && !error.is_retryable()
                    {
                        return Err(error);
                    }
                    tracing::debug!(code = ?error.code, reason = %error.reason, "resuming a stream of changes");
                }
            }
        }
    }

    /// The next message of the current stream. `None`: the stream has ended.
    async fn read_message(&mut self) -> Result<Option<v1::WatchAccountsResponse>, Status> {
        let Some(stream) = &mut self.stream else {
            return Ok(None);
        };
        match tokio::time::timeout(WATCH_IDLE_TIMEOUT, stream.message()).await {
            Ok(message) => message,
            Err(_) => Err(Status::unavailable("the service stopped sending changes")),
        }
    }

    /// Opens a stream and reads its first message, which the service sends at once. The message has
    /// a cursor, so no change is missed if the stream breaks later.
    async fn connect_stream(&mut self) -> Result<(), ClientError> {
        let (first, stream) = self
            .client
            .new_change_service_call(&self.options)
            .open_stream(self.request.clone(), Some, |channel, request| async move {
                change_service(channel).watch_accounts(request).await
            })
            .await?;
        self.first = Some(first);
        self.stream = Some(stream);
        Ok(())
    }

    /// Reopens the stream. A token has worked before, so a missing token is treated as a temporary
    /// outage of its source, not as a misconfiguration.
    async fn reconnect_stream(&mut self) -> Result<(), ClientError> {
        let limit = self
            .options
            .deadline
            .unwrap_or(self.client.shared.config.deadline);
        let began = Instant::now();
        loop {
            let error = match self.connect_stream().await {
                Err(error) if is_token_unavailable(&error) => error,
                ended => return ended,
            };
            if began.elapsed() + TOKEN_RETRY_INTERVAL >= limit {
                let why = error.to_string();
                return Err(ClientError::local(Code::Unavailable, why, Outcome::NotApplied));
            }
            tokio::time::sleep(TOKEN_RETRY_INTERVAL).await;
        }
    }

    /// Whether the stream should move from the leader to another node. If so, records the time.
    fn begin_node_switch_if_allowed(&mut self) -> bool {
        let waits = self
            .left_leader
            .is_some_and(|left| left.elapsed() < NODE_SWITCH_INTERVAL_MIN);
        if waits || self.client.shared.followers.len() < 2 {
            return false;
        }
        self.left_leader = Some(Instant::now());
        true
    }
}
