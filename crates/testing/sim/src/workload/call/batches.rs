//! Calls that handle many accounts. In the history, each item is a call of its own that lasted as
//! long as the whole call. So the judges check its result like that of a single lookup or update.

use std::collections::BTreeMap;

use holdfast_client::{ClientError, v1};

use super::{Caller, Freshness, Route};
use crate::history::{AccountView, Input, Outcome, Output, Reason};
use crate::workload::convert::{self, failed_mutation_outcome, failed_read_outcome};
use crate::workload::record::CallId;
use crate::workload::request::{Mutation, REALM, TypedIdentifier};

impl Caller {
    /// Looks up several identifiers in one consistent snapshot. Returns whether any of them was
    /// found.
    pub(in crate::workload) async fn batch_lookup(
        &self,
        identifiers: &[TypedIdentifier],
        fresh: &Freshness,
        via: &Route,
    ) -> bool {
        let consistency = fresh.recorded;
        let invoked = |input| self.recorder.begin_call(self.number, None, input);
        // Record one more operation with all accounts that were found, so that the judges can check
        // that they come from one snapshot.
        let all = invoked(Input::BatchGet {
            accounts: Vec::new(),
            consistency,
        });
        let calls: Vec<CallId> = identifiers
            .iter()
            .map(|identifier| {
                invoked(Input::Lookup {
                    identifier: identifier.canonical.clone(),
                    consistency,
                })
            })
            .collect();
        let message = v1::BatchLookupAccountsRequest {
            parent: REALM.into(),
            identifiers: identifiers.iter().map(TypedIdentifier::to_reference).collect(),
            consistency: fresh.asked.clone(),
            ..v1::BatchLookupAccountsRequest::default()
        };
        let answer = match send!(self, via, batch_lookup_accounts, message) {
            Ok(answer) => answer,
            Err(error) => {
                for call in calls.into_iter().chain([all]) {
                    self.finish_call(call, None, failed_read_outcome(&error));
                }
                return false;
            }
        };
        self.check_result_count(answer.results.len(), identifiers.len());
        let token = &answer.consistency_token;
        let mut accounts: Vec<AccountView> = Vec::new();
        let mut seen: BTreeMap<&str, Outcome> = BTreeMap::new();
        for ((call, identifier), result) in calls.into_iter().zip(identifiers).zip(answer.results) {
            let outcome = match (
                result.account.as_ref().and_then(convert::account_view),
                result.error,
            ) {
                (Some(account), None) => {
                    accounts.push(account.clone());
                    self.record_success(call, Output::Account(account), token)
                }
                (None, Some(error)) if error.reason == "IDENTIFIER_NOT_FOUND" => Outcome::Ok {
                    output: Output::NotFound,
                    position: None,
                },
                (None, Some(error)) => Outcome::DefinitelyNot(Reason::Other(error.reason)),
                _ => self.record_invalid_answer(call),
            };
            let outcome = self.finish_call(call, None, outcome);
            if let Some(other) = seen.insert(&identifier.canonical, outcome.clone())
                && other != outcome
            {
                self.recorder.record_violation(format!(
                    "one batch has two results for {}: {other:?} and {outcome:?}",
                    identifier.canonical
                ));
            }
        }
        let found = !accounts.is_empty();
        let output = Output::Batch {
            accounts,
            not_found: Vec::new(),
            unread: Vec::new(),
        };
        let outcome = self.record_success(all, output, token);
        self.finish_call(all, None, outcome);
        found
    }

    /// Sends several changes in one request. Returns whether any of them succeeded.
    pub(in crate::workload) async fn batch_change(&self, changes: &[Mutation], via: &Route) -> bool {
        let invoked = |change: &Mutation| {
            self.recorder
                .begin_call(self.number, Some(change.request_id), change.input.clone())
        };
        let calls: Vec<CallId> = changes.iter().map(invoked).collect();
        let message = v1::BatchChangeAccountsRequest {
            parent: REALM.into(),
            changes: changes
                .iter()
                .filter_map(|change| change.message.to_batched())
                .collect(),
        };
        let answer = match send!(self, via, batch_change_accounts, message) {
            Ok(answer) => answer,
            Err(error) => {
                for (call, change) in calls.into_iter().zip(changes) {
                    let outcome = failed_mutation_outcome(&error, &change.edits);
                    self.finish_call(call, Some(&change.account), outcome);
                }
                return false;
            }
        };
        self.check_result_count(answer.results.len(), changes.len());
        let mut done = false;
        for ((call, change), result) in calls.into_iter().zip(changes).zip(answer.results) {
            let outcome = match result.error {
                None => {
                    done = true;
                    let revision = result.revision;
                    let account = result.account.as_ref().and_then(convert::account_view);
                    Outcome::Ok {
                        output: match account {
                            Some(account) => Output::Changed { revision, account },
                            None => Output::Touched { revision },
                        },
                        // The batch's consistency token is that of its last change, so the log
                        // position of this change is unknown.
                        position: None,
                    }
                }
                Some(error) => failed_mutation_outcome(&ClientError::of_item(error), &change.edits),
            };
            self.finish_call(call, Some(&change.account), outcome);
        }
        done
    }

    fn check_result_count(&self, results: usize, items: usize) {
        if results != items {
            self.recorder
                .record_violation(format!("a batch with {items} items has {results} results"));
        }
    }
}
