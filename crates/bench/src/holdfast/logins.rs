//! Whole logins, with the calls that a login service makes.
//!
//! Holdfast does not rewrite an account's rows for a login within a minute of the last one. That
//! is rare in production, but would be the rule in a benchmark. So an account's first login is
//! dated long ago, and each further one a minute after the one before.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt, TryStreamExt};
use holdfast_client::{CallOptions, Client, ClientError, v1};

use crate::messages;
use crate::target::{Extension, Login, LoginResponseSummary};

const LOGIN_METHOD: &str = "password";
const SESSION_TTL_S: i64 = 86_400;
/// The time of each account's first login. It is in 2001, so that 13 million later logins, dated a
/// minute apart, are still in the past.
const FIRST_LOGIN_TIME: Duration = Duration::from_secs(1_000_000_000);
const LOGIN_INTERVAL_S: i64 = 60;
/// How many first logins one client records concurrently.
const CONCURRENT_LOGINS: usize = 32;

/// Records a first login for each of these accounts. An account that already has a more recent
/// login keeps it.
pub(super) async fn record_first_logins(
    client: &Client,
    parent: &str,
    ids: Vec<String>,
    options: &CallOptions,
) -> Result<(), ClientError> {
    let calls = futures::stream::iter(ids).map(|id| async move {
        let request = v1::RecordLoginRequest {
            time: Some((UNIX_EPOCH + FIRST_LOGIN_TIME).into()),
            name: messages::account_name(parent, &id),
            result: v1::LoginResult::Success.into(),
            method: LOGIN_METHOD.to_owned(),
            ..Default::default()
        };
        client.record_login(request, options).await.map(drop)
    });
    calls.buffer_unordered(CONCURRENT_LOGINS).try_collect().await
}

/// Where logins store their sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sessions {
    /// Sessions are items of a plain collection.
    Plain,
    /// Sessions are items of a collection that is declared with `sessions`.
    Real,
}

impl Sessions {
    fn collection_id(self) -> &'static str {
        match self {
            Sessions::Plain => "bench_sessions",
            Sessions::Real => "bench_visits",
        }
    }

    /// Declares the sessions' collection in the realm, unless it exists.
    pub(super) async fn declare_collection(
        self,
        client: &Client,
        parent: &str,
        options: &CallOptions,
    ) -> Result<(), ClientError> {
        let request = v1::GetRealmRequest {
            name: parent.to_owned(),
            consistency: None,
        };
        let mut realm = client
            .get_realm(request, options)
            .await?
            .realm
            .unwrap_or_default();
        let collections = &mut realm.config.get_or_insert_default().collections;
        if collections.contains_key(self.collection_id()) {
            return Ok(());
        }
        let sessions = collections.entry(self.collection_id().to_owned()).or_default();
        sessions.sessions = (self == Sessions::Real).then_some(true);
        sessions.items_max = 100_000_000;
        sessions.default_ttl.get_or_insert_default().seconds = SESSION_TTL_S;
        let mut request = v1::UpdateRealmRequest {
            etag: realm.etag.clone(),
            realm: Some(realm),
            ..Default::default()
        };
        request.update_mask.get_or_insert_default().paths = vec!["config.collections".to_owned()];
        client.update_realm(request, options).await.map(drop)
    }

    /// Logs in with GetLoginRecord and CompleteLogin. Returns `None` if the account has never
    /// logged in.
    pub(super) async fn log_in(
        self,
        client: &Client,
        parent: &str,
        login: Login,
        options: &CallOptions,
    ) -> Result<Option<LoginResponseSummary>, ClientError> {
        let request = messages::login_record(parent, &login.email);
        let record = client.get_login_record(request, options).await?;
        let Some(request) = self.completion(record, login) else {
            return Ok(None);
        };
        let id = request.name.rsplit('/').next().map(str::to_owned);
        let etag = client.complete_login(request, options).await?.session_etag;
        // An etag that is not a number gives version 0, so later attempts to extend the session
        // fail.
        let version = etag.parse().unwrap_or_default();
        Ok(id.map(|account| LoginResponseSummary { account, version }))
    }

    /// Builds the `CompleteLogin` request, which is the second call of a login. Returns `None` if
    /// the account has never logged in.
    pub fn completion(
        self,
        mut record: v1::GetLoginRecordResponse,
        login: Login,
    ) -> Option<v1::CompleteLoginRequest> {
        let mut time = record.activity?.last_success?.time?;
        time.seconds += LOGIN_INTERVAL_S;
        // The password is optional, because only accounts of `Shape::Realistic` have one.
        let password = record.credentials.pop().map(|password| v1::PasswordUse {
            credential_id: password.credential_id,
            etag: password.etag,
        });
        Some(v1::CompleteLoginRequest {
            name: record.name,
            result: v1::LoginResult::Success.into(),
            method: LOGIN_METHOD.to_owned(),
            time: Some(time),
            password,
            session: Some(v1::LoginSession {
                collection: self.collection_id().to_owned(),
                key: login.session_key,
                session_stamp: match self {
                    Sessions::Real => record.session_stamp,
                    Sessions::Plain => String::new(),
                },
                value: Some(v1::login_session::Value::Data(login.session_value.into())),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    /// A linearizable read of the session with this key.
    pub fn check(self, parent: &str, key: &str) -> v1::LookupItemRequest {
        v1::LookupItemRequest {
            parent: parent.to_owned(),
            collection: self.collection_id().to_owned(),
            key: key.to_owned(),
            ..Default::default()
        }
    }

    /// The request that slides the expiry of a session that was just checked.
    pub fn slide(self, parent: &str, session: Extension<'_>) -> v1::SlideSessionRequest {
        v1::SlideSessionRequest {
            name: self.session_name(parent, session.account, session.key),
            etag: session.version.to_string(),
            check_time: Some(SystemTime::now().into()),
            ..Default::default()
        }
    }

    /// The request that extends a session in a plain collection, which cannot slide.
    pub(super) fn update_session_request(
        self,
        parent: &str,
        session: Extension<'_>,
    ) -> v1::UpdateItemRequest {
        v1::UpdateItemRequest {
            name: self.session_name(parent, "-", session.key),
            ttl: session.lifetime.try_into().ok(),
            ..Default::default()
        }
    }

    fn session_name(self, parent: &str, account: &str, key: &str) -> String {
        [
            parent,
            "/accounts/",
            account,
            "/collections/",
            self.collection_id(),
            "/items/",
            key,
        ]
        .concat()
    }
}

/// Converts the error `ITEM_NOT_FOUND`, which means that the session has ended, into `None`.
pub(super) fn none_if_session_ended<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(None),
        answer => answer.map(Some),
    }
}
