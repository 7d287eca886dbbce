//! The secrets that exports and streams of changes have on request.

use std::sync::Arc;

use holdfast_accounts::{Kind, Versioned, View as _, kind};
use holdfast_keys::Keyring;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountId, Caller, Realm, Role};
use holdfast_wire::convert::secrets;
use holdfast_wire::v1;

use crate::base::failure::Failure;
use crate::shard::{Shard, rules};

/// Reads the secrets of a realm for a caller that may have them.
#[derive(Clone)]
pub(super) struct Secrets {
    ring: Arc<Keyring>,
    realm: Arc<Versioned<Realm>>,
    caller: Caller,
}

impl Secrets {
    pub(super) fn open(
        shard: &Shard,
        realm: &Arc<Versioned<Realm>>,
        caller: &Caller,
    ) -> Result<Self, Failure> {
        let secrets = Secrets {
            ring: shard.keys.ring.clone(),
            realm: realm.clone(),
            caller: caller.clone(),
        };
        secrets.require_role(shard).map(|()| secrets)
    }

    /// A stream asks this before each message, because the caller may lose the role.
    pub(super) fn require_role(&self, shard: &Shard) -> Result<(), Failure> {
        rules::require(shard, &self.caller, Some(&self.realm.value.id), &[Role::Mover])
    }

    pub(super) fn of(&self, view: &Arc<dyn View>, id: &AccountId) -> Result<v1::AccountSecrets, EngineError> {
        let rows = RowView::new(view.clone(), self.realm.clone()).opening(&self.ring);
        Ok(secrets::to_message(
            beside::<kind::Credentials>(&rows, id)?,
            beside::<kind::Activity>(&rows, id)?,
            beside::<kind::Consents>(&rows, id)?,
        ))
    }
}

fn beside<K: Kind<Value: Default>>(rows: &RowView, id: &K::Key) -> Result<K::Value, EngineError> {
    Ok(rows.get::<K>(id)?.map(|row| row.value).unwrap_or_default())
}
