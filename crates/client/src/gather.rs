//! Combines what many tasks do at the same time into batches.

use std::sync::Arc;

use holdfast_api::v1;
use holdfast_api::v1::batched_change::Change;

use crate::batch_changes::Changes;
use crate::batch_reads::Reads;
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::ClientError;

/// Combines the reads and the changes of many tasks into batches. Cheap to clone: clones share
/// their batches. Its methods must run within a Tokio runtime.
#[derive(Clone)]
pub struct Gather {
    reads: Arc<Reads<v1::Account>>,
    changes: Arc<Changes<Change>>,
    item_reads: Arc<Reads<v1::Item>>,
    transactions: Arc<Changes<v1::TransactRequest>>,
}

impl Client {
    /// Combines reads and changes in one realm (`realms/{realm}`). The options apply to each
    /// batch, except for the request id.
    pub fn gather(&self, parent: impl Into<String>, options: CallOptions) -> Gather {
        let parent = parent.into();
        Gather {
            reads: Reads::new(self.clone(), parent.clone(), options.clone()),
            item_reads: Reads::new(self.clone(), parent.clone(), options.clone()),
            transactions: Changes::new(self.clone(), parent.clone(), options.clone()),
            changes: Changes::new(self.clone(), parent, options),
        }
    }
}

impl Gather {
    /// Reads one account by id. Returns `None` if it does not exist, and INVALID_ARGUMENT if the id
    /// is invalid.
    pub async fn get_account(&self, account_id: &str) -> Result<Option<v1::Account>, ClientError> {
        self.reads.get(self.reads.name_of(account_id)?).await
    }

    /// Reads one item. Returns `None` if it or its account does not exist.
    pub async fn get_item(
        &self,
        account_id: &str,
        collection: &str,
        key: &str,
    ) -> Result<Option<v1::Item>, ClientError> {
        let account = self.item_reads.name_of(account_id)?;
        self.item_reads
            .get(format!("{account}/collections/{collection}/items/{key}"))
            .await
    }

    /// Puts and deletes items of one account, and changes the account, all or nothing.
    pub async fn transact(&self, request: v1::TransactRequest) -> Result<v1::TransactResponse, ClientError> {
        self.transactions.send(request).await
    }

    /// Creates an account. This and the other changes get a new request id if they have none.
    pub async fn create_account(
        &self,
        request: v1::CreateAccountRequest,
    ) -> Result<v1::CreateAccountResponse, ClientError> {
        self.changes.send(Change::Create(request)).await.map(Into::into)
    }

    /// Changes fields and attributes of an account.
    pub async fn update_account(
        &self,
        request: v1::UpdateAccountRequest,
    ) -> Result<v1::UpdateAccountResponse, ClientError> {
        self.changes.send(Change::Update(request)).await.map(Into::into)
    }

    /// Adds, removes and replaces identifiers. Either all changes are applied or none.
    pub async fn change_identifiers(
        &self,
        request: v1::ChangeIdentifiersRequest,
    ) -> Result<v1::ChangeIdentifiersResponse, ClientError> {
        let change = Change::ChangeIdentifiers(request);
        self.changes.send(change).await.map(Into::into)
    }

    /// Deletes an account. It can be restored until it is purged.
    pub async fn delete_account(
        &self,
        request: v1::DeleteAccountRequest,
    ) -> Result<v1::DeleteAccountResponse, ClientError> {
        self.changes.send(Change::Delete(request)).await.map(Into::into)
    }

    /// Restores a deleted account that has not been purged yet.
    pub async fn undelete_account(
        &self,
        request: v1::UndeleteAccountRequest,
    ) -> Result<v1::UndeleteAccountResponse, ClientError> {
        self.changes.send(Change::Undelete(request)).await.map(Into::into)
    }
}
