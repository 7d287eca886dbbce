//! Reads the credentials and consents that exports and change streams include on request.

use std::sync::Arc;

use holdfast_accounts::{Versioned, View as _, kind, read_credentials};
use holdfast_keys::Keyring;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::{Shard, rules};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountId, Caller, Realm, Role};
use holdfast_wire::convert::secrets;
use holdfast_wire::v1;

/// Reads the credentials and consents of a realm's accounts, for a caller with the role to see
/// them.
#[derive(Clone)]
pub(super) struct SecretReader {
    ring: Arc<Keyring>,
    realm: Arc<Versioned<Realm>>,
    caller: Caller,
}

impl SecretReader {
    pub(super) fn open(
        shard: &Shard,
        realm: &Arc<Versioned<Realm>>,
        caller: &Caller,
    ) -> Result<Self, Failure> {
        let secrets = SecretReader {
            ring: shard.keys.ring.clone(),
            realm: realm.clone(),
            caller: caller.clone(),
        };
        secrets.require_role(shard).map(|()| secrets)
    }

    /// Checks the caller's role. Streams call this before each message, because the role may be
    /// revoked.
    pub(super) fn require_role(&self, shard: &Shard) -> Result<(), Failure> {
        rules::require(shard, &self.caller, Some(&self.realm.value.id), &[Role::Mover])
    }

    pub(super) fn read_secrets(
        &self,
        view: &Arc<dyn View>,
        id: &AccountId,
    ) -> Result<v1::AccountSecrets, EngineError> {
        let rows = RowView::new(view.clone(), self.realm.clone()).with_decryption_keys(&self.ring);
        let (credentials, activity) = read_credentials(&rows, id)?;
        let consents = rows.get::<kind::Consents>(id)?.map(|row| row.value);
        Ok(secrets::to_message(
            credentials,
            activity,
            consents.unwrap_or_default(),
        ))
    }
}
