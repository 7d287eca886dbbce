//! The merge of two accounts.

use holdfast_client::v1;
use holdfast_types::RequestId;

use super::call::{Caller, Freshness, Route};
use super::convert::failed_mutation_outcome;
use super::identifier_transfers::split_outcome_by_account;
use super::request::{Mutation, TypedIdentifier, account_name, context_with_reason, request_id};
use super::worker::{Worker, is_found};
use crate::history::{Input, Outcome, fingerprint_implies_restriction};

impl Worker {
    /// Creates two accounts with an identifier each, and merges them. The request is sent twice. No
    /// other client knows these accounts.
    pub(super) async fn merge_accounts(&mut self) -> bool {
        let (Some((survivor, _)), Some((merged, email))) =
            (self.new_account("s").await, self.new_account("m").await)
        else {
            return false;
        };
        let id = request_id(&mut self.dice, 0);
        let done = self.caller.merge(id, &survivor, &merged, &email).await;
        self.caller.merge(id, &survivor, &merged, &email).await;
        // Read both accounts back. The identifier must now resolve to the surviving account, and
        // the merge's response does not contain the absorbed account.
        let fresh = Freshness::linearizable();
        self.caller.lookup(&email, &fresh, &Route::Client).await;
        self.caller.get(&merged, &fresh, &Route::Client).await;
        done
    }

    /// A new account with an identifier of its own.
    async fn new_account(&mut self, kind: &str) -> Option<(String, TypedIdentifier)> {
        let recorder = &self.caller.recorder;
        let mut fingerprint = recorder.next_fingerprint(self.caller.number);
        // Skip display names that also restrict the account. A merge would move the restriction to
        // the surviving account. Its fields would then come from two requests, which the checks
        // report as a violation.
        while fingerprint_implies_restriction(&fingerprint) {
            fingerprint = recorder.next_fingerprint(self.caller.number);
        }
        let account = format!("{kind}-{fingerprint}");
        let email = TypedIdentifier::new(&format!("{account}@example.org"), &mut self.dice);
        let id = request_id(&mut self.dice, 0);
        let emails = std::slice::from_ref(&email);
        let creation = Mutation::create(id, account.clone(), fingerprint, emails);
        let created = self.caller.mutate(&creation, &Route::Client).await;
        is_found(&created).then_some((account, email))
    }
}

impl Caller {
    /// Merges two accounts, and records what this does to each of them.
    async fn merge(&self, id: RequestId, survivor: &str, merged: &str, email: &TypedIdentifier) -> bool {
        let vanish = Input::Vanish {
            account: merged.to_owned(),
        };
        let take = Input::ChangeIdentifiers {
            account: survivor.to_owned(),
            if_etag: None,
            add: vec![email.canonical.clone()],
            remove: Vec::new(),
        };
        let loss = self.recorder.begin_call(self.number, Some(id), vanish);
        let gain = self.recorder.begin_call(self.number, Some(id), take);
        let request = v1::MergeAccountsRequest {
            name: account_name(survivor),
            merged_account: account_name(merged),
            request_id: id.to_string(),
            context: context_with_reason(id),
            read_mask: None,
            // Both accounts have the attribute with their fingerprint.
            keep_survivor_values: true,
        };
        let options = self.call_options();
        let answer = self
            .with_hang_check(Box::pin(self.client.merge_accounts(request, &options)))
            .await;
        let (lost, gained) = match answer {
            // The answer does not contain the revision of the account that has disappeared.
            Ok(answer) => (
                Outcome::Unknown,
                self.change_outcome(gain, answer.account, answer.revision, &answer.consistency_token),
            ),
            Err(error) => split_outcome_by_account(failed_mutation_outcome(&error, &[])),
        };
        self.recorder.end_call(loss, lost);
        is_found(&self.finish_call(gain, Some(survivor), gained))
    }
}
