//! Actions on identifiers that involve more than one account or a code: move an identifier, verify
//! one, and release one from its quarantine.

use holdfast_accounts::recorded_request_id;
use holdfast_client::v1;
use holdfast_types::RequestId;

use super::call::{Caller, Freshness, Route};
use super::convert::{self, IdentifierEdit, failed_mutation_outcome};
use super::record::CallId;
use super::request::{Change, Mutation, TypedIdentifier, account_name, context_with_reason, request_id};
use super::worker::{Worker, is_found};
use crate::history::{ChangeKind, Input, Outcome, Output, Reason};

impl Worker {
    /// Finds the account that has an identifier, and moves the identifier to another account in one
    /// step.
    pub(super) async fn transfer_identifier(&mut self) -> bool {
        let identifier = self.caller.pool.random_identifier(&mut self.dice);
        let typed = TypedIdentifier::new(&identifier, &mut self.dice);
        let via = self.choose_route();
        let holder = self.caller.lookup(&typed, &Freshness::linearizable(), &via).await;
        let to = self.likely_existing_account().await;
        let Outcome::Ok {
            output: Output::Account(from),
            ..
        } = holder
        else {
            // No account has the identifier, so it can be added.
            return self.add_identifier(&identifier, to).await;
        };
        if from.account == to {
            return false;
        }
        let id = request_id(&mut self.dice, 0);
        let done = self
            .caller
            .transfer_identifier(id, &from.account, &to, &typed)
            .await;
        // Read the account that lost the identifier, because the response does not contain it.
        self.caller
            .get(&from.account, &Freshness::linearizable(), &Route::Client)
            .await;
        done
    }

    /// Verifies a new account's identifier, and redeems the verification code twice concurrently.
    /// Then removes the identifier and ends its quarantine, so that another account can take it. No
    /// other client knows these accounts.
    pub(super) async fn verify_identifier(&mut self) -> bool {
        let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
        let (account, heir) = (format!("v-{fingerprint}"), format!("w-{fingerprint}"));
        let email = TypedIdentifier::new(&format!("{account}@example.org"), &mut self.dice);
        let email = std::slice::from_ref(&email);
        let id = request_id(&mut self.dice, 0);
        let creation = Mutation::create(id, account.clone(), fingerprint, email);
        if !is_found(&self.caller.mutate(&creation, &Route::Client).await) {
            return false;
        }
        let id = request_id(&mut self.dice, 0);
        let Some(code) = self.caller.create_code(id, &account, &email[0]).await else {
            return false;
        };
        let is_verified = self.redeem_code_twice(&account, &code).await;
        let id = request_id(&mut self.dice, 0);
        let removal =
            Mutation::change_identifiers(id, account.clone(), &[Change::Remove(email[0].clone())], None);
        if is_found(&self.caller.mutate(&removal, &Route::Client).await) {
            let id = request_id(&mut self.dice, 0);
            let is_released = self.caller.release_identifier(id, &account, &email[0]).await;
            let fingerprint = self.caller.recorder.next_fingerprint(self.caller.number);
            let id = request_id(&mut self.dice, 0);
            let creation = Mutation::create(id, heir, fingerprint, email);
            let taken = self.caller.mutate(&creation, &Route::Client).await;
            if is_released
                && matches!(
                    taken,
                    Outcome::DefinitelyNot(Reason::IdentifierUnavailable { .. })
                )
            {
                let what = format!(
                    "{} was released, but no account could take it",
                    email[0].canonical
                );
                self.caller.recorder.record_violation(what);
            }
        }
        is_verified
    }

    /// Redeems a code with two requests at once, of which only one may succeed.
    async fn redeem_code_twice(&mut self, account: &str, code: &str) -> bool {
        let ids = [(); 2].map(|()| request_id(&mut self.dice, 0));
        let redemptions = ids.map(|id| {
            let (caller, account, code) = (self.caller.clone(), account.to_owned(), code.to_owned());
            tokio::spawn(async move { caller.redeem_code(id, &account, code).await })
        });
        let mut successes = 0;
        for redemption in redemptions {
            successes += u32::from(redemption.await.is_ok_and(|is_verified| is_verified));
        }
        if successes > 1 {
            let what = format!("a verification code of account {account} was redeemed twice");
            self.caller.recorder.record_violation(what);
        }
        successes > 0
    }
}

impl Caller {
    /// Moves an identifier, and records what this does to each of the two accounts.
    async fn transfer_identifier(
        &self,
        id: RequestId,
        from: &str,
        to: &str,
        typed: &TypedIdentifier,
    ) -> bool {
        let identifier = typed.canonical.clone();
        let lose = Input::Lose {
            account: from.to_owned(),
            identifier: identifier.clone(),
        };
        let take = Input::ChangeIdentifiers {
            account: to.to_owned(),
            if_etag: None,
            add: vec![identifier.clone()],
            remove: Vec::new(),
        };
        let loss = self.recorder.begin_call(self.number, Some(id), lose);
        let gain = self.recorder.begin_call(self.number, Some(id), take);
        let request = v1::ChangeIdentifiersRequest {
            name: account_name(to),
            changes: vec![v1::IdentifierChange {
                change: Some(v1::identifier_change::Change::Move(v1::IdentifierMove {
                    identifier: Some(typed.to_reference()),
                    from_account: account_name(from),
                })),
            }],
            request_id: id.to_string(),
            context: context_with_reason(id),
            ..v1::ChangeIdentifiersRequest::default()
        };
        let options = self.call_options();
        let answer = self
            .with_hang_check(Box::pin(self.client.change_identifiers(request, &options)))
            .await;
        let (lost, gained) = match answer {
            // The answer does not contain the revision of the account that lost the identifier.
            Ok(answer) => (
                Outcome::Unknown,
                self.change_outcome(gain, answer.account, answer.revision, &answer.consistency_token),
            ),
            Err(error) => {
                let edit = IdentifierEdit {
                    add: Some(identifier.clone()),
                    remove: Some(identifier),
                };
                split_outcome_by_account(failed_mutation_outcome(&error, &[edit]))
            }
        };
        self.recorder.end_call(loss, lost);
        is_found(&self.finish_call(gain, Some(to), gained))
    }

    /// Creates a code to verify an identifier.
    async fn create_code(&self, id: RequestId, account: &str, typed: &TypedIdentifier) -> Option<String> {
        // The change log stores a different ID for this request, because the verification code is
        // derived from the real request ID. Record the call under the stored ID.
        let call = self.begin_revision_only_call(
            recorded_request_id(id),
            account,
            ChangeKind::VerificationRequested,
        );
        let request = v1::CreateVerificationCodeRequest {
            name: account_name(account),
            identifier: Some(typed.to_reference()),
            method: "email_link".into(),
            request_id: id.to_string(),
            context: context_with_reason(id),
            ..v1::CreateVerificationCodeRequest::default()
        };
        let options = self.call_options();
        let answer = self
            .with_hang_check(Box::pin(self.client.create_verification_code(request, &options)))
            .await;
        let (outcome, code) = match answer {
            Ok(answer) => {
                let output = Output::Touched {
                    revision: answer.revision,
                };
                (
                    self.record_success(call, output, &answer.consistency_token),
                    Some(answer.code),
                )
            }
            Err(error) => (failed_mutation_outcome(&error, &[]), None),
        };
        self.finish_call(call, Some(account), outcome);
        code
    }

    /// Redeems a code.
    async fn redeem_code(&self, id: RequestId, account: &str, code: String) -> bool {
        let call = self.begin_revision_only_call(id, account, ChangeKind::IdentifiersChanged);
        let request = v1::RedeemVerificationCodeRequest {
            name: account_name(account),
            code,
            request_id: id.to_string(),
            context: context_with_reason(id),
            ..v1::RedeemVerificationCodeRequest::default()
        };
        let options = self.call_options();
        let answer = self
            .with_hang_check(Box::pin(self.client.redeem_verification_code(request, &options)))
            .await;
        let outcome = match answer {
            Ok(answer) => {
                self.change_outcome(call, answer.account, answer.revision, &answer.consistency_token)
            }
            Err(error) => failed_mutation_outcome(&error, &[]),
        };
        is_found(&self.finish_call(call, Some(account), outcome))
    }

    /// Ends the quarantine of an identifier that this account has removed, so that others can take
    /// it.
    async fn release_identifier(&self, id: RequestId, account: &str, typed: &TypedIdentifier) -> bool {
        let call = self.begin_revision_only_call(id, account, ChangeKind::IdentifierReleased);
        let request = v1::ReleaseIdentifierRequest {
            name: account_name(account),
            identifier: Some(typed.to_reference()),
            request_id: id.to_string(),
            context: context_with_reason(id),
        };
        let options = self.call_options();
        let answer = self
            .with_hang_check(Box::pin(self.client.release_identifier(request, &options)))
            .await;
        let outcome = match answer {
            Ok(answer) => {
                let output = Output::Touched {
                    revision: answer.revision,
                };
                self.record_success(call, output, &answer.consistency_token)
            }
            Err(error) => failed_mutation_outcome(&error, &[]),
        };
        is_found(&self.finish_call(call, Some(account), outcome))
    }

    fn begin_revision_only_call(&self, id: RequestId, account: &str, kind: ChangeKind) -> CallId {
        let account = account.to_owned();
        self.recorder
            .begin_call(self.number, Some(id), Input::Touch { account, kind })
    }

    /// The outcome of a mutation whose answer contains the account.
    pub(super) fn change_outcome(
        &self,
        call: CallId,
        account: Option<v1::Account>,
        revision: u64,
        token: &[u8],
    ) -> Outcome {
        match account.as_ref().and_then(convert::account_view) {
            Some(account) => self.record_success(call, Output::Changed { revision, account }, token),
            None => self.record_invalid_answer(call),
        }
    }
}

/// Splits the outcome of a failed identifier move or merge into one outcome for the source account
/// and one for the target account. Each refusal reason concerns only one of them.
pub(super) fn split_outcome_by_account(outcome: Outcome) -> (Outcome, Outcome) {
    let other = |reason: &str| Outcome::DefinitelyNot(Reason::Other(reason.to_owned()));
    match outcome {
        Outcome::DefinitelyNot(Reason::IdentifierNotFound { .. }) => (outcome, other("IDENTIFIER_NOT_FOUND")),
        Outcome::DefinitelyNot(_) => (other("REFUSED"), outcome),
        Outcome::Ok { .. } | Outcome::Unknown => (Outcome::Unknown, outcome),
    }
}
