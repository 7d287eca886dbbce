//! The methods of AccountService. A mutation without a request id gets a new one. If a read's
//! request has no consistency, it gets the one of its `CallOptions`.

use holdfast_api::v1;
use holdfast_api::v1::account_service_client::AccountServiceClient;
use tonic::transport::Channel;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::error::ClientError;

pub(crate) fn service(channel: Channel) -> AccountServiceClient<Channel> {
    AccountServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// Creates an account.
    pub async fn create_account(
        &self,
        request: v1::CreateAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::CreateAccountResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).create_account(request).await },
        )
        .await
    }

    /// Reads one account by name.
    pub async fn get_account(
        &self,
        mut request: v1::GetAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::GetAccountResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).get_account(request).await
        })
        .await
    }

    /// Reads several accounts from one consistent view.
    pub async fn batch_get_accounts(
        &self,
        mut request: v1::BatchGetAccountsRequest,
        options: &CallOptions,
    ) -> Result<v1::BatchGetAccountsResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).batch_get_accounts(request).await
        })
        .await
    }

    /// Finds an account by one of its identifiers.
    pub async fn lookup_account(
        &self,
        mut request: v1::LookupAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::LookupAccountResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).lookup_account(request).await
        })
        .await
    }

    /// Changes fields and attributes of an account.
    pub async fn update_account(
        &self,
        request: v1::UpdateAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::UpdateAccountResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).update_account(request).await },
        )
        .await
    }

    /// Adds, removes and replaces identifiers. Either all changes are applied or none.
    pub async fn change_identifiers(
        &self,
        request: v1::ChangeIdentifiersRequest,
        options: &CallOptions,
    ) -> Result<v1::ChangeIdentifiersResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).change_identifiers(request).await },
        )
        .await
    }

    /// Deletes an account. It can be restored until it is purged.
    pub async fn delete_account(
        &self,
        request: v1::DeleteAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::DeleteAccountResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).delete_account(request).await },
        )
        .await
    }

    /// Restores a deleted account that has not been purged yet.
    pub async fn undelete_account(
        &self,
        request: v1::UndeleteAccountRequest,
        options: &CallOptions,
    ) -> Result<v1::UndeleteAccountResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).undelete_account(request).await },
        )
        .await
    }

    /// Returns one page of accounts.
    pub async fn list_accounts(
        &self,
        mut request: v1::ListAccountsRequest,
        options: &CallOptions,
    ) -> Result<v1::ListAccountsResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).list_accounts(request).await
        })
        .await
    }

    /// Returns one page of the accounts that match. The realm must have an index of the field.
    pub async fn search_accounts(
        &self,
        mut request: v1::SearchAccountsRequest,
        options: &CallOptions,
    ) -> Result<v1::SearchAccountsResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).search_accounts(request).await
        })
        .await
    }
}
