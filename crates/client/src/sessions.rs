//! Login sessions that the store expires and revokes. The token is generated here, and only its
//! hash is ever sent.

mod pending;
mod rotation;
mod token;

use std::time::{Duration, SystemTime};

use holdfast_api::v1;
use prost_types::{FieldMask, Timestamp};
use tonic::Code;

pub use self::token::SessionToken;
use self::token::{item_key_of_token, new_token};
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome, SERVER_TOO_OLD};

/// How long a check waits for the write that slides the session's expiry.
const SESSION_EXTENSION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The sessions in one collection that is declared with `sessions`. Cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    client: Client,
    parent: String,
    collection: String,
    options: CallOptions,
    slides: bool,
}

impl Client {
    /// The sessions in a collection of a realm (`realms/{realm}`). The options apply to each call,
    /// except for the request id and the consistency: a check is always linearizable.
    pub fn sessions(
        &self,
        parent: impl Into<String>,
        collection: impl Into<String>,
        options: CallOptions,
    ) -> Sessions {
        Sessions {
            client: self.clone(),
            parent: parent.into(),
            collection: collection.into(),
            options: CallOptions {
                request_id: None,
                consistency: None,
                ..options
            },
            slides: false,
        }
    }
}

impl Sessions {
    /// Enables sliding expiry: each check restarts the idle timeout. A check writes only if a tenth
    /// of that timeout has passed. It waits at most a second for the write, and only logs a
    /// failure.
    pub fn sliding(self) -> Self {
        Sessions { slides: true, ..self }
    }

    /// Completes a successful login with a new session. `record` is the login record that the
    /// credentials were checked against. `login` has the login method, the credentials used, and in
    /// `session` the session's value and an optional lifetime. If the record has
    /// `second_factor_required`, a first factor leads to [`Sessions::pend`] instead.
    ///
    /// # Errors
    /// The errors of CompleteLogin. On any error, do not log the person in.
    pub async fn begin(
        &self,
        record: &v1::GetLoginRecordResponse,
        login: v1::CompleteLoginRequest,
    ) -> Result<SessionToken, ClientError> {
        // Such a server would store a session without the second factor.
        if record.second_factor_required.is_none() {
            return Err(ClientError::server_too_old(
                "the login record does not say which factors it needs",
            ));
        }
        let token = new_token()?;
        let request = v1::CompleteLoginRequest {
            name: record.name.clone(),
            result: v1::LoginResult::Success.into(),
            session: Some(v1::LoginSession {
                collection: self.collection.clone(),
                key: item_key_of_token(&token),
                session_stamp: record.session_stamp.clone(),
                ..login.session.unwrap_or_default()
            }),
            // Always use a new request ID, because each call sends the hash of a new token.
            request_id: String::new(),
            ..login
        };
        self.client.complete_login(request, &self.options).await?;
        Ok(SessionToken(token))
    }

    /// Returns the valid session of a token, with these fields of its account, or `None` if there
    /// is none.
    ///
    /// # Errors
    /// If the lookup fails, or if the collection is not declared with `sessions`, because a
    /// restriction would then not end its sessions.
    pub async fn check(
        &self,
        token: &str,
        fields: &[&str],
    ) -> Result<Option<v1::LookupItemResponse>, ClientError> {
        let request = v1::LookupItemRequest {
            parent: self.parent.clone(),
            collection: self.collection.clone(),
            key: item_key_of_token(token),
            read_mask: mask_of(fields),
            consistency: None,
            include_inactive: false,
        };
        let Some(mut checked) = none_if_not_found(self.client.lookup_item(request, &self.options).await)?
        else {
            return Ok(None);
        };
        if !checked.is_session {
            return Err(self.not_session_collection_error());
        }
        // Such a server would also ignore the `kept_session` of a later request.
        if !checked.item.as_ref().is_some_and(has_session_id) {
            return Err(ClientError::server_too_old("the session has no ID"));
        }
        if let Some(item) = checked.item.as_mut().filter(|_| self.slides) {
            match Box::pin(self.slide_expiry(item, checked.check_time)).await {
                Ok(end) => item.expire_time = end.or(item.expire_time),
                // Another request has changed or ended the session since the check.
                Err(error) if ["ETAG_MISMATCH", "ITEM_NOT_FOUND"].contains(&error.reason.as_str()) => {}
                Err(error) => tracing::warn!(%error, "a session could not slide; its next check tries again"),
            }
        }
        Ok(Some(checked))
    }

    /// Restarts a session's idle timeout if that is due. Returns the new expiry time, if there is
    /// one.
    async fn slide_expiry(
        &self,
        item: &v1::Item,
        check_time: Option<Timestamp>,
    ) -> Result<Option<Timestamp>, ClientError> {
        let slide_time = item.session.as_ref().and_then(|session| session.slide_time);
        if to_system_time(check_time) < to_system_time(slide_time) {
            return Ok(None);
        }
        let options = CallOptions {
            deadline: Some(self.options.deadline.map_or(SESSION_EXTENSION_WAIT_MAX, |own| {
                own.min(SESSION_EXTENSION_WAIT_MAX)
            })),
            ..self.options.clone()
        };
        let request = v1::SlideSessionRequest {
            name: item.name.clone(),
            etag: item.etag.clone(),
            check_time,
            ..Default::default()
        };
        Ok(self.client.slide_session(request, &options).await?.expire_time)
    }

    /// Gives a session a new value, and keeps its expiry. Returns `false` if it has ended.
    ///
    /// # Errors
    /// The errors of UpdateItem.
    pub async fn save(
        &self,
        token: &str,
        value: v1::update_item_request::Value,
    ) -> Result<bool, ClientError> {
        let request = v1::UpdateItemRequest {
            name: self.session_resource_name(token),
            value: Some(value),
            ..Default::default()
        };
        Ok(none_if_not_found(self.client.update_item(request, &self.options).await)?.is_some())
    }

    /// The sessions of an account, oldest first. Each item has `session`, and its `update_time` is
    /// the last recorded use.
    ///
    /// # Errors
    /// The errors of ListItems. It also fails if the collection is not declared with `sessions`.
    pub async fn list(&self, account_id: &str) -> Result<Vec<v1::Item>, ClientError> {
        if account_id == "-" {
            let why = "`-` is no account, and would list the sessions of all";
            return Err(ClientError::local(
                Code::InvalidArgument,
                why,
                Outcome::NotApplied,
            ));
        }
        let mut request = v1::ListItemsRequest {
            parent: self.collection_resource_name(account_id),
            page_size: 1_000,
            ..Default::default()
        };
        let mut all = Vec::new();
        loop {
            let page = self.client.list_items(request.clone(), &self.options).await?;
            all.extend(page.items);
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        if !all.iter().all(has_session_id) {
            return Err(self.not_session_collection_error());
        }
        all.sort_by_key(|item| {
            item.session
                .as_ref()
                .map(|session| to_system_time(session.start_time))
        });
        Ok(all)
    }

    /// Ends the account's session with this ID, whichever token it has by now. Returns `false` if
    /// there is none.
    ///
    /// # Errors
    /// The errors of EndSession.
    pub async fn end_by_id(&self, account_id: &str, session_id: &str) -> Result<bool, ClientError> {
        let request = v1::EndSessionRequest {
            parent: self.collection_resource_name(account_id),
            session_id: session_id.to_owned(),
            ..Default::default()
        };
        Ok(self.client.end_session(request, &self.options).await?.ended)
    }

    /// Ends all other sessions of this token's account, in every collection of sessions. Returns
    /// `false`, and ends nothing, if the token has no session.
    ///
    /// # Errors
    /// The errors of [`Sessions::check`] and EndSessions.
    pub async fn end_others(&self, token: &str) -> Result<bool, ClientError> {
        let Some(checked) = self.check(token, &[]).await? else {
            return Ok(false);
        };
        let request = v1::EndSessionsRequest {
            name: format!("{}/accounts/{}", self.parent, checked.account_id),
            kept_session: Some(self.kept(token)),
            ..Default::default()
        };
        Ok(none_if_not_found(self.client.end_sessions(request, &self.options).await)?.is_some())
    }

    /// Sets a session to expire `ttl` from now. Returns `false` if it has already ended.
    ///
    /// # Errors
    /// The errors of UpdateItem.
    pub async fn extend(&self, token: &str, ttl: Duration) -> Result<bool, ClientError> {
        let request = v1::UpdateItemRequest {
            name: self.session_resource_name(token),
            ttl: Some(
                ttl.try_into()
                    .map_err(|error| precondition_error(format!("ttl: {error}")))?,
            ),
            ..Default::default()
        };
        Ok(none_if_not_found(self.client.update_item(request, &self.options).await)?.is_some())
    }

    /// Ends a session, unless it has ended already.
    ///
    /// # Errors
    /// The errors of DeleteItem.
    pub async fn end(&self, token: &str) -> Result<(), ClientError> {
        let request = v1::DeleteItemRequest {
            name: self.session_resource_name(token),
            ..Default::default()
        };
        none_if_not_found(self.client.delete_item(request, &self.options).await).map(drop)
    }

    /// Ends all sessions of an account, in every collection of sessions.
    ///
    /// # Errors
    /// The errors of EndSessions.
    pub async fn end_everywhere(&self, account_id: &str) -> Result<(), ClientError> {
        let request = v1::EndSessionsRequest {
            name: format!("{}/accounts/{account_id}", self.parent),
            ..Default::default()
        };
        self.client.end_sessions(request, &self.options).await.map(drop)
    }

    /// Checks a session, and returns it as the `kept_session` for a credential change. That change
    /// then fails unless the session is still valid, and does not end the session.
    ///
    /// # Errors
    /// ITEM_NOT_FOUND if the session has ended, and those of [`Sessions::check`].
    pub async fn required(&self, token: &str) -> Result<v1::KeptSession, ClientError> {
        if self.check(token, &[]).await?.is_none() {
            let mut error = ClientError::local(Code::NotFound, "the session has ended", Outcome::NotApplied);
            error.reason = "ITEM_NOT_FOUND".into();
            return Err(error);
        }
        Ok(v1::KeptSession {
            required: true,
            ..self.kept(token)
        })
    }

    /// Builds the `kept_session` field of a credential change: the session that the change does not
    /// end. The change takes effect even if that session has already ended, so prefer
    /// [`Sessions::required`].
    pub fn kept(&self, token: &str) -> v1::KeptSession {
        v1::KeptSession {
            collection: self.collection.clone(),
            key: item_key_of_token(token),
            required: false,
        }
    }

    fn collection_resource_name(&self, account_id: &str) -> String {
        format!(
            "{}/accounts/{account_id}/collections/{}",
            self.parent, self.collection
        )
    }

    fn session_resource_name(&self, token: &str) -> String {
        format!(
            "{}/items/{}",
            self.collection_resource_name("-"),
            item_key_of_token(token)
        )
    }

    fn not_session_collection_error(&self) -> ClientError {
        precondition_error(format!(
            "the collection {:?} is not declared with --sessions. If it is, {SERVER_TOO_OLD}",
            self.collection
        ))
    }
}

fn mask_of(fields: &[&str]) -> Option<FieldMask> {
    let paths = fields.iter().map(ToString::to_string).collect();
    (!fields.is_empty()).then_some(FieldMask { paths })
}

fn has_session_id(item: &v1::Item) -> bool {
    item.session
        .as_ref()
        .is_some_and(|session| !session.id.is_empty())
}

/// Converts a timestamp from a response. A missing or invalid one becomes the Unix epoch.
fn to_system_time(time: Option<Timestamp>) -> SystemTime {
    time.and_then(|time| time.try_into().ok())
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

fn none_if_not_found<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(None),
        answer => answer.map(Some),
    }
}

fn precondition_error(why: impl Into<String>) -> ClientError {
    ClientError::local(Code::FailedPrecondition, why, Outcome::NotApplied)
}
