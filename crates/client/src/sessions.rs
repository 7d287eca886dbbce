//! Sessions that the store ends. The token is made here, and only its hash is ever sent.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use holdfast_api::v1;
use prost_types::FieldMask;
use sha2::{Digest, Sha256};
use tonic::Code;

use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};

/// The sessions in one collection that is declared with `sessions`. Cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    client: Client,
    parent: String,
    collection: String,
    options: CallOptions,
}

/// What lets its holder in. Its `Debug` text does not show it.
#[derive(Clone)]
pub struct SessionToken(String);

impl SessionToken {
    /// The text for a cookie or a header.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[token]")
    }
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
        }
    }
}

impl Sessions {
    /// Completes a successful login with a new session. `record` is what the login was checked
    /// against. `login` has its method, the credentials that it has used, and in `session` the
    /// value and perhaps a lifetime.
    ///
    /// # Errors
    /// Those of CompleteLogin. Do not let the person in then.
    pub async fn begin(
        &self,
        record: &v1::GetLoginRecordResponse,
        login: v1::CompleteLoginRequest,
    ) -> Result<SessionToken, ClientError> {
        if record.session_stamp.is_empty() {
            return Err(refusal(
                "the login record has no session stamp; finish the upgrade of the cluster",
            ));
        }
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|error| refusal(format!("no token can be made: {error}")))?;
        let token = BASE64_URL_SAFE_NO_PAD.encode(random);
        let request = v1::CompleteLoginRequest {
            name: record.name.clone(),
            result: v1::LoginResult::Success.into(),
            session: Some(v1::LoginSession {
                collection: self.collection.clone(),
                key: key(&token),
                session_stamp: record.session_stamp.clone(),
                ..login.session.unwrap_or_default()
            }),
            // A repeated id would meet the digest of another token.
            request_id: String::new(),
            ..login
        };
        self.client.complete_login(request, &self.options).await?;
        Ok(SessionToken(token))
    }

    /// The valid session of a token, with these fields of its account. `None`: there is none.
    ///
    /// # Errors
    /// Also if the collection is not one of sessions, because a ban would then end none.
    pub async fn check(
        &self,
        token: &str,
        fields: &[&str],
    ) -> Result<Option<v1::LookupItemResponse>, ClientError> {
        let paths = fields.iter().map(ToString::to_string).collect();
        let request = v1::LookupItemRequest {
            parent: self.parent.clone(),
            collection: self.collection.clone(),
            key: key(token),
            read_mask: (!fields.is_empty()).then_some(FieldMask { paths }),
            consistency: None,
        };
        match found(self.client.lookup_item(request, &self.options).await)? {
            Some(item) if !item.is_session => Err(refusal(format!(
                "the collection {:?} is not declared with --sessions",
                self.collection
            ))),
            session => Ok(session),
        }
    }

    /// Lets a session last for this long from now. Returns `false` if it has ended.
    ///
    /// # Errors
    /// Those of UpdateItem.
    pub async fn extend(&self, token: &str, ttl: Duration) -> Result<bool, ClientError> {
        let request = v1::UpdateItemRequest {
            name: self.name(token),
            ttl: Some(ttl.try_into().map_err(|error| refusal(format!("ttl: {error}")))?),
            ..Default::default()
        };
        Ok(found(self.client.update_item(request, &self.options).await)?.is_some())
    }

    /// Ends a session, unless it has ended already.
    ///
    /// # Errors
    /// Those of DeleteItem.
    pub async fn end(&self, token: &str) -> Result<(), ClientError> {
        let request = v1::DeleteItemRequest {
            name: self.name(token),
            ..Default::default()
        };
        found(self.client.delete_item(request, &self.options).await).map(drop)
    }

    /// Ends all sessions of an account, in every collection of sessions.
    ///
    /// # Errors
    /// Those of EndSessions.
    pub async fn end_everywhere(&self, account_id: &str) -> Result<(), ClientError> {
        let request = v1::EndSessionsRequest {
            name: format!("{}/accounts/{account_id}", self.parent),
            ..Default::default()
        };
        self.client.end_sessions(request, &self.options).await.map(drop)
    }

    /// Names a session that a change of credentials does not end.
    pub fn kept(&self, token: &str) -> v1::KeptSession {
        v1::KeptSession {
            collection: self.collection.clone(),
            key: key(token),
        }
    }

    fn name(&self, token: &str) -> String {
        format!(
            "{}/accounts/-/collections/{}/items/{}",
            self.parent,
            self.collection,
            key(token)
        )
    }
}

/// All libraries compute the same key, so that services in several languages share sessions.
fn key(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

fn found<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(None),
        answer => answer.map(Some),
    }
}

fn refusal(why: impl Into<String>) -> ClientError {
    ClientError::local(Code::FailedPrecondition, why, Outcome::NotApplied)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_key_is_that_of_the_other_libraries() {
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(super::key("abc"), expected);
    }
}
