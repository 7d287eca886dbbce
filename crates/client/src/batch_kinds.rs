//! What can be gathered into batches: the reads and changes of accounts and of items.

use holdfast_api::v1;
use holdfast_api::v1::batched_change::Change;
use prost::Message;

use crate::batch::request_id_of;
use crate::batch_changes::{Answer, Batchable, InBatch};
use crate::batch_reads::{Found, Readable};
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::ClientError;

impl Readable for v1::Account {
    fn name(&self) -> &str {
        &self.name
    }

    async fn read(
        parent: String,
        names: Vec<String>,
        client: &Client,
        options: &CallOptions,
    ) -> Result<Found<Self>, ClientError> {
        let request = v1::BatchGetAccountsRequest {
            parent,
            names,
            ..Default::default()
        };
        let response = client.batch_get_accounts(request, options).await?;
        Ok(Found {
            present: response.accounts,
            absent: response.not_found_names,
            unread: response.unread_names,
        })
    }
}

impl Readable for v1::Item {
    fn name(&self) -> &str {
        &self.name
    }

    async fn read(
        parent: String,
        names: Vec<String>,
        client: &Client,
        options: &CallOptions,
    ) -> Result<Found<Self>, ClientError> {
        let request = v1::BatchGetItemsRequest {
            parent,
            names,
            ..Default::default()
        };
        let response = client.batch_get_items(request, options).await?;
        Ok(Found {
            present: response.items,
            absent: response.not_found_names,
            unread: response.unread_names,
        })
    }
}

/// The result of a change. All changes of accounts have the same.
pub(crate) struct Changed {
    account: Option<v1::Account>,
    revision: u64,
    consistency_token: bytes::Bytes,
}

/// The responses to changes, which all have the same fields.
macro_rules! responses {
    ($($response:ident)*) => {
        $(
            impl From<v1::$response> for Changed {
                fn from(response: v1::$response) -> Self {
                    Changed {
                        account: response.account,
                        revision: response.revision,
                        consistency_token: response.consistency_token,
                    }
                }
            }

            impl From<Changed> for v1::$response {
                fn from(changed: Changed) -> Self {
                    v1::$response {
                        account: changed.account,
                        revision: changed.revision,
                        consistency_token: changed.consistency_token,
                    }
                }
            }
        )*
    };
}

responses! {
    CreateAccountResponse
    UpdateAccountResponse
    ChangeIdentifiersResponse
    DeleteAccountResponse
    UndeleteAccountResponse
}

impl Batchable for Change {
    type Done = Changed;

    fn request_id(&mut self) -> &mut String {
        request_id_of(self)
    }

    fn bytes(&self) -> usize {
        self.encoded_len()
    }

    async fn alone(self, client: &Client, options: &CallOptions) -> Answer<Self> {
        Ok(match self {
            Change::Create(request) => client.create_account(request, options).await?.into(),
            Change::Update(request) => client.update_account(request, options).await?.into(),
            Change::ChangeIdentifiers(request) => client.change_identifiers(request, options).await?.into(),
            Change::Delete(request) => client.delete_account(request, options).await?.into(),
            Change::Undelete(request) => client.undelete_account(request, options).await?.into(),
        })
    }

    async fn together(
        all: Vec<Self>,
        parent: String,
        client: &Client,
        options: &CallOptions,
    ) -> Result<Vec<InBatch<Self>>, ClientError> {
        let changes = all
            .into_iter()
            .map(|change| v1::BatchedChange { change: Some(change) });
        let request = v1::BatchChangeAccountsRequest {
            parent,
            changes: changes.collect(),
        };
        let response = client.batch_change_accounts(request, options).await?;
        let result = |one: v1::BatchChangeResult| match one.error {
            Some(error) => Err(Box::new(error)),
            None => Ok(one.account.map(|account| Changed {
                account: Some(account),
                revision: one.revision,
                consistency_token: response.consistency_token.clone(),
            })),
        };
        Ok(response.results.into_iter().map(result).collect())
    }
}

impl Batchable for v1::TransactRequest {
    type Done = v1::TransactResponse;

    fn request_id(&mut self) -> &mut String {
        &mut self.request_id
    }

    fn bytes(&self) -> usize {
        self.encoded_len()
    }

    async fn alone(self, client: &Client, options: &CallOptions) -> Answer<Self> {
        client.transact(self, options).await
    }

    async fn together(
        transactions: Vec<Self>,
        parent: String,
        client: &Client,
        options: &CallOptions,
    ) -> Result<Vec<InBatch<Self>>, ClientError> {
        let response = client
            .batch_transact(v1::BatchTransactRequest { parent, transactions }, options)
            .await?;
        let result = |one: v1::BatchTransactResult| match one.error {
            Some(error) => Err(Box::new(error)),
            None => Ok(one.response.map(|done| v1::TransactResponse {
                consistency_token: response.consistency_token.clone(),
                ..done
            })),
        };
        Ok(response.results.into_iter().map(result).collect())
    }
}
