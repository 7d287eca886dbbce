//! Gives accounts a password hash, so that their login records have what a login needs.

use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use holdfast_client::v1::credential::Value;
use holdfast_client::{CallOptions, v1};

use crate::cluster::Site;
use crate::items::account_id;
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::block_on;

/// Concurrent calls.
const CONCURRENT: usize = 64;
/// An invented hash with the length of a real one. Holdfast stores hashes but does not verify them.
const HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$c2FsdCBvZiAxNiBieXRlcw$c3RhbmRzIGZvciBhIGRpZ2VzdCBvZiAzMiBieXRlcyE";

/// Adds a hash to the first accounts of the step `fill`.
pub(super) fn add(site: &Site, accounts: u64) -> Result<()> {
    let request = |number| v1::AddCredentialRequest {
        name: format!("realms/default/accounts/{}", account_id(number)),
        credential: Some(v1::Credential {
            value: Some(Value::PasswordHash(v1::PasswordHash {
                hash: HASH.to_owned(),
            })),
            ..v1::Credential::default()
        }),
        ..v1::AddCredentialRequest::default()
    };
    block_on(async {
        let (client, options) = (client(site)?, CallOptions::deadline(CALL_LIMIT));
        let calls =
            futures::stream::iter(0..accounts).map(|number| client.add_credential(request(number), &options));
        Ok(calls
            .buffer_unordered(CONCURRENT)
            .try_for_each(async |_| Ok(()))
            .await?)
    })
}
