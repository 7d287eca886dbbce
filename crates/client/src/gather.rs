//! Shorthands for common calls in one realm, on a [batching](Client::gathering) client.

use holdfast_api::v1;
use holdfast_types::{AccountId, FieldViolation};
use tonic::Code;

use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};

/// The error reasons that mean "not found". Reading the items of a merged account fails with
/// `STATE_FORBIDS`.
const NOT_FOUND_REASONS: [&str; 4] = [
    "ACCOUNT_NOT_FOUND",
    "ACCOUNT_PURGED",
    "ITEM_NOT_FOUND",
    "STATE_FORBIDS",
];

/// Combines the reads and the changes of many tasks into batches. Cheap to clone: clones share
/// their batches. Its methods must run within a Tokio runtime.
#[derive(Clone)]
pub struct Gather {
    client: Client,
    parent: String,
    options: CallOptions,
}

impl Client {
    /// Combines reads and changes in one realm (`realms/{realm}`). The options apply to each call,
    /// except for the request id.
    pub fn gather(&self, parent: impl Into<String>, options: CallOptions) -> Gather {
        Gather {
            client: self.gathering(),
            parent: parent.into(),
            options: CallOptions {
                request_id: None,
                ..options
            },
        }
    }
}

/// Converts a "not found" error into `None`.
fn none_if_not_found<T>(answer: Result<Option<T>, ClientError>) -> Result<Option<T>, ClientError> {
    answer.or_else(|error| match NOT_FOUND_REASONS.contains(&error.reason.as_str()) {
        true => Ok(None),
        false => Err(error),
    })
}

impl Gather {
    /// The name of an account of this realm.
    fn account_name(&self, account_id: &str) -> Result<String, ClientError> {
        let account_id = AccountId::of_owner(account_id).map_err(|why| {
            let message = format!("account_id: {why}");
            let mut error = ClientError::local(Code::InvalidArgument, message, Outcome::NotApplied);
            error
                .violations
                .push(FieldViolation::new("account_id", why.to_string()));
            error
        })?;
        Ok(format!("{}/accounts/{account_id}", self.parent))
    }

    /// Reads one account by id. Returns `None` if it does not exist, and INVALID_ARGUMENT if the id
    /// is invalid.
    pub async fn get_account(&self, account_id: &str) -> Result<Option<v1::Account>, ClientError> {
        let name = self.account_name(account_id)?;
        let request = v1::GetAccountRequest {
            name: name.clone(),
            ..Default::default()
        };
        let answer = self.client.get_account(request, &self.options).await;
        // Return the account name as the caller spelled it. An ID that is a UUID may be stored in a
        // different letter case.
        Ok(none_if_not_found(answer.map(|response| response.account))?
            .map(|account| v1::Account { name, ..account }))
    }

    /// Reads one item. Returns `None` if it or its account does not exist. The account ID `-` means
    /// the realm itself, or the account that has the key in a collection with unique keys.
    pub async fn get_item(
        &self,
        account_id: &str,
        collection: &str,
        key: &str,
    ) -> Result<Option<v1::Item>, ClientError> {
        let name = format!(
            "{}/collections/{collection}/items/{key}",
            self.account_name(account_id)?
        );
        let request = v1::GetItemRequest {
            name: name.clone(),
            consistency: None,
        };
        let answer = self.client.get_item(request, &self.options).await;
        Ok(
            none_if_not_found(answer.map(|response| response.item))?.map(|item| {
                if account_id == "-" {
                    item
                } else {
                    v1::Item { name, ..item }
                }
            }),
        )
    }

    /// Atomically puts and deletes items of one account, and changes the account.
    pub async fn transact(&self, request: v1::TransactRequest) -> Result<v1::TransactResponse, ClientError> {
        self.client.transact(request, &self.options).await
    }

    /// Creates an account. This and the other changes get a new request id if they have none.
    pub async fn create_account(
        &self,
        request: v1::CreateAccountRequest,
    ) -> Result<v1::CreateAccountResponse, ClientError> {
        self.client.create_account(request, &self.options).await
    }

    /// Changes fields and attributes of an account.
    pub async fn update_account(
        &self,
        request: v1::UpdateAccountRequest,
    ) -> Result<v1::UpdateAccountResponse, ClientError> {
        self.client.update_account(request, &self.options).await
    }

    /// Adds, removes and replaces identifiers. Either all changes are applied or none.
    pub async fn change_identifiers(
        &self,
        request: v1::ChangeIdentifiersRequest,
    ) -> Result<v1::ChangeIdentifiersResponse, ClientError> {
        self.client.change_identifiers(request, &self.options).await
    }

    /// Deletes an account. It can be restored until it is purged.
    pub async fn delete_account(
        &self,
        request: v1::DeleteAccountRequest,
    ) -> Result<v1::DeleteAccountResponse, ClientError> {
        self.client.delete_account(request, &self.options).await
    }

    /// Restores a deleted account that has not been purged yet.
    pub async fn undelete_account(
        &self,
        request: v1::UndeleteAccountRequest,
    ) -> Result<v1::UndeleteAccountResponse, ClientError> {
        self.client.undelete_account(request, &self.options).await
    }
}
