//! Reads of accounts: one, several, a page of a list, or all.

use holdfast_client::{ClientError, v1};

use super::{Caller, Freshness, Route, client_batches_calls, stale_read_mode};
use crate::history::{AccountView, Input, Outcome, Output, has_workload_specific_checker};
use crate::workload::Endpoint;
use crate::workload::convert::{self, failed_read_outcome};
use crate::workload::record::CallId;
use crate::workload::request::{REALM, TypedIdentifier, account_name};

/// The order of a list.
#[derive(Debug, Clone, Copy)]
pub(in crate::workload) enum ListOrder {
    /// The order of ListAccounts.
    Any,
    /// By creation time, using SearchAccounts. That time never changes, so the scan has the same
    /// guarantees as ListAccounts.
    CreateTime,
}

impl Caller {
    /// Reads an account.
    pub(in crate::workload) async fn get(&self, account: &str, fresh: &Freshness, via: &Route) -> Outcome {
        let call = self.recorder.begin_call(
            self.number,
            None,
            Input::Get {
                account: account.to_owned(),
                consistency: fresh.recorded,
            },
        );
        let message = v1::GetAccountRequest {
            name: account_name(account),
            consistency: fresh.asked.clone(),
            ..v1::GetAccountRequest::default()
        };
        let answer = match via {
            Route::Node(node) => self.get_from_node(node, call, message).await,
            Route::Client => self.get_with_extra_reads(message).await,
        };
        let answer = answer.map(|answer| (answer.account, answer.consistency_token));
        self.finish_read(call, Some(account), answer)
    }

    /// Reads an account with the production client. A client that batches its calls also sends a
    /// stale read and a duplicate read, so that the node receives several reads that it could
    /// answer together.
    async fn get_with_extra_reads(
        &self,
        message: v1::GetAccountRequest,
    ) -> Result<v1::GetAccountResponse, ClientError> {
        if !client_batches_calls(self.number) {
            return send_via_client!(self, get_account, message);
        }
        let any_age = v1::Consistency {
            mode: Some(stale_read_mode(None)),
            ..v1::Consistency::default()
        };
        let old = v1::GetAccountRequest {
            consistency: Some(any_age),
            ..message.clone()
        };
        let get = async |message| send_via_client!(self, get_account, message);
        let (_, _, judged) = futures::join!(get(old), get(message.clone()), get(message));
        judged
    }

    /// Reads an account from one node. If the response reports how stale it is, that bound is
    /// recorded and checked too.
    async fn get_from_node(
        &self,
        node: &Endpoint,
        call: CallId,
        message: v1::GetAccountRequest,
    ) -> Result<v1::GetAccountResponse, ClientError> {
        let mut service = self.stub(node)?;
        let read = async {
            let answer = service.get_account(self.grpc_request(message)).await?;
            let age = answer.metadata().get("holdfast-staleness-ms");
            if let Some(age_ms) = age.and_then(|age| age.to_str().ok()?.parse().ok()) {
                self.recorder.tighten_staleness_bound(call, age_ms);
            }
            Ok(answer)
        };
        self.attempt_once(Box::pin(read)).await
    }

    /// Looks up the account that has an identifier.
    pub(in crate::workload) async fn lookup(
        &self,
        identifier: &TypedIdentifier,
        fresh: &Freshness,
        via: &Route,
    ) -> Outcome {
        let call = self.recorder.begin_call(
            self.number,
            None,
            Input::Lookup {
                identifier: identifier.canonical.clone(),
                consistency: fresh.recorded,
            },
        );
        let message = v1::LookupAccountRequest {
            parent: REALM.into(),
            identifier: Some(identifier.to_reference()),
            consistency: fresh.asked.clone(),
            ..v1::LookupAccountRequest::default()
        };
        let answer = send!(self, via, lookup_account, message);
        let answer = answer.map(|answer| (answer.account, answer.consistency_token));
        self.finish_read(call, None, answer)
    }

    fn finish_read(
        &self,
        call: CallId,
        account: Option<&str>,
        answer: Result<(Option<v1::Account>, bytes::Bytes), ClientError>,
    ) -> Outcome {
        let outcome = match answer {
            Ok((Some(found), _)) if convert::is_merged(&found) => Outcome::Ok {
                output: Output::Purged,
                position: None,
            },
            Ok((found, token)) => match found.as_ref().and_then(convert::account_view) {
                Some(found) => self.record_success(call, Output::Account(found), &token),
                None => self.record_invalid_answer(call),
            },
            Err(error) => failed_read_outcome(&error),
        };
        self.finish_call(call, account, outcome)
    }

    /// Reads several accounts from one consistent snapshot.
    pub(in crate::workload) async fn batch_get(
        &self,
        accounts: &[String],
        fresh: &Freshness,
        via: &Route,
    ) -> Outcome {
        let call = self.recorder.begin_call(
            self.number,
            None,
            Input::BatchGet {
                accounts: accounts.to_vec(),
                consistency: fresh.recorded,
            },
        );
        let message = v1::BatchGetAccountsRequest {
            parent: REALM.into(),
            names: accounts.iter().map(|account| account_name(account)).collect(),
            consistency: fresh.asked.clone(),
            ..v1::BatchGetAccountsRequest::default()
        };
        let outcome = match send!(self, via, batch_get_accounts, message) {
            Ok(answer) => match account_views_for_history(&answer.accounts) {
                Some(accounts) => {
                    let merged = answer.accounts.iter().filter(|one| convert::is_merged(one));
                    let merged = merged.map(|account| account.account_id.clone());
                    let output = Output::Batch {
                        accounts,
                        not_found: merged.chain(account_ids(&answer.not_found_names)).collect(),
                        unread: account_ids(&answer.unread_names),
                    };
                    self.record_success(call, output, &answer.consistency_token)
                }
                None => self.record_invalid_answer(call),
            },
            Err(error) => failed_read_outcome(&error),
        };
        self.finish_call(call, None, outcome)
    }

    /// Reads a page of a list. The second value is the token of the next page, or empty after the
    /// last one.
    pub(in crate::workload) async fn list_page(
        &self,
        (scan, page): (u64, u32),
        order: ListOrder,
        (size, token): (i32, String),
        fresh: &Freshness,
        via: &Route,
    ) -> (Outcome, String) {
        let call = self.recorder.begin_call(
            self.number,
            None,
            Input::List {
                scan,
                page,
                consistency: fresh.recorded,
            },
        );
        let answer = match order {
            ListOrder::Any => {
                let message = v1::ListAccountsRequest {
                    parent: REALM.into(),
                    page_size: size,
                    page_token: token,
                    consistency: fresh.asked.clone(),
                    ..v1::ListAccountsRequest::default()
                };
                let answer = send!(self, via, list_accounts, message);
                answer.map(|page| (page.accounts, page.next_page_token, page.consistency_token))
            }
            ListOrder::CreateTime => {
                let message = v1::SearchAccountsRequest {
                    parent: REALM.into(),
                    field: "create_time".into(),
                    page_size: size,
                    page_token: token,
                    consistency: fresh.asked.clone(),
                    ..v1::SearchAccountsRequest::default()
                };
                let answer = send!(self, via, search_accounts, message);
                answer.map(|page| (page.accounts, page.next_page_token, page.consistency_token))
            }
        };
        let mut next = String::new();
        let outcome = match answer {
            Ok((accounts, next_page_token, consistency_token)) => {
                match account_views_for_history(&accounts) {
                    Some(accounts) => {
                        next = next_page_token;
                        let last = next.is_empty();
                        self.record_success(call, Output::Page { accounts, last }, &consistency_token)
                    }
                    None => self.record_invalid_answer(call),
                }
            }
            Err(error) => failed_read_outcome(&error),
        };
        (self.finish_call(call, None, outcome), next)
    }

    /// Reads all accounts as a stream. An interrupted export counts as failed.
    pub(in crate::workload) async fn export(&self, fresh: &Freshness) -> Outcome {
        let call = self.recorder.begin_call(
            self.number,
            None,
            Input::Export {
                consistency: fresh.recorded,
            },
        );
        let message = v1::ExportAccountsRequest {
            parent: REALM.into(),
            consistency: fresh.asked.clone(),
            ..v1::ExportAccountsRequest::default()
        };
        let options = self.call_options();
        let answer = match self
            .with_hang_check(Box::pin(self.client.export_accounts(message, &options)))
            .await
        {
            Ok(mut export) => {
                let token = export.header.consistency_token.clone();
                let mut accounts = Vec::new();
                let read = async {
                    while let Some(batch) = export.next_batch().await? {
                        accounts.extend(batch);
                    }
                    Ok::<_, ClientError>(())
                };
                let read = self.with_deadline(Box::pin(read)).await;
                read.map(|()| (accounts, token))
            }
            Err(error) => Err(error),
        };
        let outcome = match answer {
            Ok((accounts, token)) => match account_views_for_history(&accounts) {
                Some(accounts) => self.record_success(call, Output::Page { accounts, last: true }, &token),
                None => self.record_invalid_answer(call),
            },
            Err(error) => failed_read_outcome(&error),
        };
        self.finish_call(call, None, outcome)
    }
}

/// Converts accounts to the form used in the history. Omits merged accounts, and those of the
/// login, item and privacy workloads.
fn account_views_for_history(accounts: &[v1::Account]) -> Option<Vec<AccountView>> {
    let there = accounts.iter().filter(|account| {
        !convert::is_merged(account) && !has_workload_specific_checker(&account.account_id)
    });
    there.map(convert::account_view).collect()
}

/// The account ids in resource names.
fn account_ids(names: &[String]) -> Vec<String> {
    let id = |name: &String| name.rsplit('/').next().unwrap_or_default().to_owned();
    names.iter().map(id).collect()
}
