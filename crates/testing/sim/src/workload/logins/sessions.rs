//! Logins that store a session in a plain collection, where the server does not end it. The
//! collection has unique keys, and a merge moves its items. So a lookup by key finds each session,
//! even after a merge.

use std::time::Duration;

use holdfast_client::v1::complete_login_request::Used as Factor;
use holdfast_client::v1::record_login_request::Used;
use holdfast_client::{CallOptions, Client, ClientError, v1};

use super::{AccountIndex, LoginClient};
use crate::history::LoginFact;
use crate::trace;
use crate::workload::request::REALM;

const SESSION_COLLECTION: &str = "sessions";

/// Adds the collection in which logins store their sessions to the realm.
pub(in crate::workload) async fn declare_collection(client: &Client) -> Result<(), ClientError> {
    let rules = v1::Collection {
        unique_keys: Some(true),
        on_merge: v1::OnMerge::Move.into(),
        ..Default::default()
    };
    add_collection(client, SESSION_COLLECTION, rules).await
}

/// Adds a collection to the realm, unless the realm already has it.
pub(super) async fn add_collection(
    client: &Client,
    id: &str,
    rules: v1::Collection,
) -> Result<(), ClientError> {
    let options = CallOptions::deadline(Duration::from_secs(10));
    let request = v1::GetRealmRequest {
        name: REALM.into(),
        consistency: None,
    };
    let mut realm = client
        .get_realm(request, &options)
        .await?
        .realm
        .unwrap_or_default();
    let collections = &mut realm.config.get_or_insert_default().collections;
    if collections.insert(id.into(), rules).is_some() {
        return Ok(());
    }
    let request = v1::UpdateRealmRequest {
        etag: realm.etag.clone(),
        realm: Some(realm),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["config.collections".into()],
        }),
        ..Default::default()
    };
    client.update_realm(request, &options).await.map(drop)
}

impl LoginClient {
    /// Sends a login, which in half of the cases also creates a session. Returns `None` if the call
    /// failed.
    pub(super) async fn send_login(
        &mut self,
        side: AccountIndex,
        login: v1::RecordLoginRequest,
    ) -> Option<()> {
        if self.dice.percent_chance(50) {
            // Only a past login uses up the secret of a restricted account.
            let is_past = login.result() == v1::LoginResult::Success && self.dice.percent_chance(70);
            let login = v1::RecordLoginRequest {
                is_past,
                time: is_past.then_some(prost_types::Timestamp { seconds: 1, nanos: 0 }),
                ..login
            };
            return self
                .client
                .record_login(login, &self.options)
                .await
                .ok()
                .map(drop);
        }
        let (key, is_success) = (
            login.request_id.clone(),
            login.result() == v1::LoginResult::Success,
        );
        let is_password =
            |one: &&v1::Credential| matches!(one.value, Some(v1::credential::Value::PasswordHash(_)));
        let password = self.read[side]
            .iter()
            .find(is_password)
            .map(|password| v1::PasswordUse {
                credential_id: password.credential_id.clone(),
                etag: password.etag.clone(),
            });
        let request = v1::CompleteLoginRequest {
            name: login.name,
            result: login.result,
            method: login.method,
            time: None,
            used: login.used.and_then(|used| match used {
                Used::Passkey(used) => Some(Factor::Passkey(used)),
                Used::RecoveryCode(used) => Some(Factor::RecoveryCode(used)),
                Used::Totp(used) => Some(Factor::Totp(used)),
                Used::Password(_) => None,
            }),
            password,
            session: Some(v1::LoginSession {
                collection: SESSION_COLLECTION.into(),
                key: key.clone(),
                value: Some(v1::login_session::Value::Json("1".into())),
                ..Default::default()
            }),
            request_id: login.request_id,
            other_factors: login.other_factors,
        };
        let invoked = trace::now();
        let answer = self.client.complete_login(request, &self.options).await;
        if answer.as_ref().err().is_none_or(ClientError::had_no_effect)
            && let Some(has_session) = self.has_session(key).await
        {
            let succeeded = is_success && answer.is_ok();
            self.record_fact(
                invoked,
                side,
                LoginFact::Completed {
                    succeeded,
                    has_session,
                },
            );
        }
        answer.ok().map(drop)
    }

    async fn has_session(&self, key: String) -> Option<bool> {
        let request = v1::LookupItemRequest {
            parent: REALM.into(),
            collection: SESSION_COLLECTION.into(),
            key,
            include_inactive: true,
            ..Default::default()
        };
        match self.client.lookup_item(request, &self.options).await {
            Ok(_) => Some(true),
            Err(error) => (error.reason == "ITEM_NOT_FOUND").then_some(false),
        }
    }
}
