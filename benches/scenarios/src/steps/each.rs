//! The step `each`: the same change of many accounts, which prepares other steps.

use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use holdfast_client::v1::credential::Value;
use holdfast_client::{CallOptions, Client, ClientError, v1};
use serde::Deserialize;

use super::Turn;
use crate::items::account_id;
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;

/// Concurrent calls.
const CONCURRENT: usize = 64;
/// An invented hash with the length of a real one. Holdfast stores hashes but does not verify them.
const HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$c2FsdCBvZiAxNiBieXRlcw$c3RhbmRzIGZvciBhIGRpZ2VzdCBvZiAzMiBieXRlcyE";

/// The purpose to which accounts consent. The scenario declares it.
pub(super) const PURPOSE: &str = "ads";

/// What happens to an account.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    /// It gets a password hash, so that its login record has what a login needs.
    Password,
    /// It consents, and so gets a purpose key.
    Consent,
    /// It is restricted.
    Restrict,
    /// It is purged.
    Purge,
}

pub(super) fn account_name(number: u64) -> String {
    format!("realms/default/accounts/{}", account_id(number))
}

impl Turn<'_> {
    pub(super) fn each(&self, change: Change, accounts: u64) -> Result<()> {
        let (all, count) = (self.accounts(), self.accounts().min(accounts));
        let first = if matches!(change, Change::Purge) {
            all - count
        } else {
            0
        };
        block_on(async {
            let client = client(&self.cluster.site)?;
            let calls = futures::stream::iter(first..first + count)
                .map(|number| call(&client, change, account_name(number)));
            Ok(calls.buffer_unordered(CONCURRENT).try_collect().await?)
        })
    }
}

async fn call(client: &Client, change: Change, name: String) -> Result<(), ClientError> {
    let options = CallOptions::deadline(CALL_LIMIT);
    match change {
        Change::Password => {
            let credential = Some(v1::Credential {
                value: Some(Value::PasswordHash(v1::PasswordHash { hash: HASH.into() })),
                ..Default::default()
            });
            let request = v1::AddCredentialRequest {
                name,
                credential,
                ..Default::default()
            };
            client.add_credential(request, &options).await.map(drop)
        }
        Change::Consent => {
            let request = v1::RecordConsentRequest {
                name,
                purpose: PURPOSE.into(),
                decision: v1::ConsentDecision::Granted.into(),
                text_version: "2026-01".into(),
                ..Default::default()
            };
            client.record_consent(request, &options).await.map(drop)
        }
        Change::Restrict => {
            let request = v1::AddRestrictionRequest {
                name,
                code: "fraud".into(),
                ..Default::default()
            };
            client.add_restriction(request, &options).await.map(drop)
        }
        Change::Purge => client.purge_account(purge(name), &options).await.map(drop),
    }
}

pub(super) fn purge(name: String) -> v1::PurgeAccountRequest {
    v1::PurgeAccountRequest {
        name,
        context: Some(v1::RequestContext {
            reason: "benchmark".to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    }
}
