//! BatchLookupAccounts and BatchChangeAccounts: many accounts in one call, each with its own
//! result.
//!
//! All lookups of a batch use one view, so they share one read barrier, and wait for the disk
//! together. The changes of a batch are independent, but usually share a log entry. A refused
//! change has the refusal as its result. A failure that is not specific to one change, such as a
//! leader election, fails the whole call. The call can be retried, because each change has its own
//! request ID.

use std::future::ready;
use std::sync::Arc;

use holdfast_accounts::{self as accounts, LookupResult};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::{execute_all, prepare_requests};
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::Shard;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_storage::reading::READINGS_PER_FETCH;
use holdfast_storage::schema::RowView;
use holdfast_types::{CanonicalIdentifier, FieldViolation, Realm, RealmNumber, Rejection};
use holdfast_wire::convert::accounts as messages;
use holdfast_wire::convert::batch::{self, BatchLookup, WantedIdentifier};
use holdfast_wire::convert::reads::{Freshness, LOOKUP_VALUE_FIELD};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use prost::Message;

use super::Service;
use super::account::RESPONSE_BYTES_MAX;

/// Looks up the identifiers of a batch.
pub(super) async fn look_up_identifiers(
    shard: &Shard,
    mut read: BatchLookup,
    deadline: Deadline,
) -> Result<v1::BatchLookupAccountsResponse, Failure> {
    let mut again = true;
    loop {
        let fresh = fresh_rows(shard, &read.realm, &read.freshness, deadline)
            .await?
            .with_read_mask(Some(&read.mask));
        if let Some(results) = lookup_results(&fresh, &read, again).await? {
            return Ok(v1::BatchLookupAccountsResponse {
                results,
                consistency_token: fresh.token(),
            });
        }
        // An identifier's index row (claim) and its account disagree. As in LookupAccount, retry as
        // a linearizable read.
        again = false;
        read.freshness = Freshness::default();
    }
}

/// The result for each identifier. `None`: an identifier's index row and its account disagree, and
/// `again` allows a retry.
async fn lookup_results(
    fresh: &FreshRows<'_>,
    read: &BatchLookup,
    again: bool,
) -> Result<Option<Vec<v1::BatchLookupResult>>, Failure> {
    let realm = fresh.realm();
    let mut results = Vec::with_capacity(read.identifiers.len());
    let mut bytes = 0;
    for wanted in read.identifiers.chunks(READINGS_PER_FETCH) {
        let named: Vec<_> = wanted.iter().map(|wanted| canonicalize(realm, wanted)).collect();
        let find = |rows: &RowView, named: &CanonicalLookup<'_>| match named {
            Ok((wanted, named)) => {
                accounts::look_up(rows, rows, &wanted.identifier, named, wanted.login_only, realm).map(Ok)
            }
            Err(wrong) => Ok(Err(wrong.clone())),
        };
        for found in fresh.read_each(&named, find).await? {
            let error = match found {
                Ok(LookupResult::Found(account, matched)) => {
                    let found = v1::BatchLookupResult {
                        account: Some(read.mask.apply(messages::to_message(&realm.id, *account))),
                        matched_identifier: Some(messages::identifier_to_message(matched)),
                        error: None,
                    };
                    let with_this = bytes + found.encoded_len();
                    if with_this <= RESPONSE_BYTES_MAX || bytes == 0 {
                        bytes = with_this;
                        results.push(found);
                        continue;
                    }
                    response_full_error(with_this)
                }
                Ok(LookupResult::Disagreement) if again => return Ok(None),
                Ok(LookupResult::Nothing | LookupResult::Disagreement) => {
                    Problem::new(Reason::IdentifierNotFound, "no account matches this identifier")
                }
                Err(wrong) => wrong.into(),
            };
            results.push(v1::BatchLookupResult {
                error: Some(batch::error(&error)),
                ..v1::BatchLookupResult::default()
            });
        }
    }
    Ok(Some(results))
}

/// An identifier with its canonical form, if it is well formed.
type CanonicalLookup<'w> = Result<(&'w WantedIdentifier, CanonicalIdentifier), Rejection>;

fn canonicalize<'w>(realm: &Realm, wanted: &'w Result<WantedIdentifier, Rejection>) -> CanonicalLookup<'w> {
    let wanted = wanted.as_ref().map_err(Rejection::clone)?;
    let named = accounts::normalize::canonicalize_for_lookup(&wanted.identifier, &realm.config)
        .map_err(|wrong| Rejection::Invalid(vec![FieldViolation::new(LOOKUP_VALUE_FIELD, wrong)]))?;
    Ok((wanted, named))
}

/// The error for an account that does not fit into the response after the earlier ones.
fn response_full_error(bytes: usize) -> Problem {
    let message = "the accounts before this one fill the response; look this one up again, with fewer others or with a \
                   `read_mask`";
    Problem::new(Reason::LimitExceeded, message)
        .fact("what", "response_bytes")
        .fact("limit", RESPONSE_BYTES_MAX)
        .fact("actual", bytes)
}

impl ExecuteOnLeader<Service> for v1::BatchChangeAccountsRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::BatchChangeAccountsResponse, Failure> {
        let changes = batch::changes(self)?;
        let masks: Vec<_> = changes
            .iter()
            .map(|change| change.as_ref().map(|one| one.mask.clone()).unwrap_or_default())
            .collect();
        let requests = prepare_requests(&calls.writer, changes, call).await?;
        let answers = execute_all(calls, requests, call, permit, Box::pin(ready(()))).await?;
        let answers = results_or_batch_failure(answers)?;
        let mut results = Vec::with_capacity(answers.len());
        let mut bytes = 0;
        let mut newest: Option<(u64, RealmNumber)> = None;
        for (answer, mask) in answers.into_iter().zip(masks) {
            results.push(match answer {
                Ok((realm, done)) => {
                    newest = newest.max(Some((done.index, done.realm)));
                    let account = mask.apply(messages::to_message(&realm, done.account));
                    bytes += account.encoded_len();
                    v1::BatchChangeResult {
                        account: (bytes <= RESPONSE_BYTES_MAX).then_some(account),
                        revision: done.revision,
                        error: None,
                    }
                }
                Err(failure) => v1::BatchChangeResult {
                    error: Some(failure.into_batch_error()),
                    ..v1::BatchChangeResult::default()
                },
            });
        }
        let token = newest.map(|(index, realm)| calls.shard.token(realm, index));
        Ok(v1::BatchChangeAccountsResponse {
            results,
            consistency_token: token.unwrap_or_default(),
        })
    }
}

/// Returns the result of each change, or the first failure that affects the whole batch. After such
/// a failure, the forwarding node or the client retries the batch. The failure says whether any
/// change may have taken effect.
pub(super) fn results_or_batch_failure<T>(
    answers: Vec<Result<T, Failure>>,
) -> Result<Vec<Result<T, Failure>>, Failure> {
    let mut failures = answers.iter().filter_map(|answer| answer.as_ref().err());
    let failure = failures
        .find(|failure| !affects_only_one_change(failure.reason()))
        .cloned();
    let Some(failure) = failure else {
        return Ok(answers);
    };
    let may_have_effect = answers.iter().any(|answer| match answer {
        Ok(_) => true,
        Err(failure) => failure.may_have_applied(),
    });
    Err(match may_have_effect {
        true => failure.after("some of the changes may have taken effect"),
        false => failure,
    })
}

/// Whether this reason is specific to one change. Any other reason concerns the whole batch.
fn affects_only_one_change(reason: Reason) -> bool {
    !matches!(
        reason,
        Reason::NotLeader
            | Reason::NoLeader
            | Reason::NodeNotServing
            | Reason::ClockSkew
            | Reason::OutcomeUnknown
            | Reason::DeadlineExceeded
            | Reason::RealmNotFound
            | Reason::RealmDeleted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_with(reason: Reason) -> Result<(), Failure> {
        Err(Failure::new(reason, "scripted"))
    }

    #[test]
    fn a_batch_without_all_results_fails_and_does_not_hide_an_effect() {
        let refused = || failure_with(Reason::AccountNotFound);
        assert_eq!(
            results_or_batch_failure(vec![Ok(()), refused()]).unwrap().len(),
            2
        );
        let unknown = || Err(Problem::outcome_unknown().into());
        for (answers, may_have_applied) in [
            (vec![refused(), failure_with(Reason::NotLeader)], false),
            (vec![Ok(()), failure_with(Reason::NotLeader)], true),
            (vec![failure_with(Reason::NotLeader), unknown()], true),
        ] {
            let failure = results_or_batch_failure(answers).unwrap_err();
            assert_eq!(failure.may_have_applied(), may_have_applied, "{failure:?}");
        }
    }

    #[test]
    fn a_change_that_may_succeed_later_does_not_fail_the_others() {
        for reason in [
            Reason::EtagMismatch,
            Reason::Contention,
            Reason::DiskFull,
            Reason::RequestIdExpired,
            Reason::UpgradeUnfinished,
        ] {
            assert!(
                results_or_batch_failure(vec![Ok(()), failure_with(reason)]).is_ok(),
                "{reason:?}"
            );
        }
    }
}
