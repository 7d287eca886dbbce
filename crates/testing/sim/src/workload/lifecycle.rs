//! Actions of support, fraud and legal teams: restrictions that end by themselves, legal holds, and
//! immediate purges.

use holdfast_client::v1;
use holdfast_client::v1::add_restriction_request::End;
use holdfast_types::RequestId;

use super::convert::duration;
use super::request::{Message, Mutation, account_name, context_with_reason, etag, request_id};
use super::worker::Worker;
use crate::history::{Input, LifecycleChange, SUPPORT_RESTRICTION_CODE};

/// The case reference of every legal hold.
const LEGAL_HOLD_CASE: &str = "case 1";

impl Worker {
    /// Restricts an account temporarily, places a legal hold on it, or purges it immediately.
    pub(super) async fn change_lifecycle(&mut self) -> bool {
        let account = self.likely_existing_account().await;
        let mutation = self.lifecycle_mutation(account, 0);
        self.send(&mutation).await
    }

    /// Builds a random change of a restriction or legal hold, or a purge. Its request ID is
    /// backdated by `age_ms`. The change is usually valid in the account's last known state.
    pub(super) fn lifecycle_mutation(&mut self, account: String, age_ms: u64) -> Mutation {
        let seen = self.caller.pool.last_seen(&account);
        let (restricted, held) = seen.map_or((false, false), |seen| (seen.restricted, seen.held));
        let change = match self.dice.below(10) {
            0..=3 if restricted => LifecycleChange::Unrestrict,
            0..=4 => LifecycleChange::Restrict,
            5..=7 if held => LifecycleChange::Lift,
            5..=7 => LifecycleChange::Hold,
            8 => LifecycleChange::Purge,
            _ => LifecycleChange::Lift,
        };
        let lasts_ms = self.dice.between(200, 12_000);
        // A third of the changes of restrictions have an etag, and half of those etags are stale.
        let is_conditional = matches!(change, LifecycleChange::Restrict | LifecycleChange::Unrestrict)
            && lasts_ms.is_multiple_of(3);
        let if_etag = self
            .caller
            .pool
            .last_seen(&account)
            .filter(|_| is_conditional)
            .map(|seen| seen.revision.saturating_sub(lasts_ms % 2));
        Mutation::for_lifecycle_change(
            request_id(&mut self.dice, age_ms),
            account,
            change,
            lasts_ms,
            if_etag,
        )
    }
}

impl Mutation {
    /// A call of LifecycleService. `lasts_ms`: how long a restriction lasts.
    fn for_lifecycle_change(
        id: RequestId,
        account: String,
        change: LifecycleChange,
        lasts_ms: u64,
        if_etag: Option<u64>,
    ) -> Self {
        let (name, request_id, context) = (account_name(&account), id.to_string(), context_with_reason(id));
        let message = match change {
            LifecycleChange::Restrict => Message::Restrict(v1::AddRestrictionRequest {
                name,
                code: SUPPORT_RESTRICTION_CODE.into(),
                end: Some(End::Duration(duration(lasts_ms))),
                case_reference: LEGAL_HOLD_CASE.into(),
                request_id,
                context,
                read_mask: None,
                etag: etag(if_etag),
                shorten: true,
                clear_case_reference: false,
            }),
            LifecycleChange::Unrestrict => Message::Unrestrict(v1::RemoveRestrictionRequest {
                name,
                code: SUPPORT_RESTRICTION_CODE.into(),
                request_id,
                context,
                read_mask: None,
                etag: etag(if_etag),
            }),
            LifecycleChange::Hold => Message::Hold(v1::PlaceLegalHoldRequest {
                name,
                case_reference: LEGAL_HOLD_CASE.into(),
                request_id,
                context,
                read_mask: None,
            }),
            LifecycleChange::Lift => Message::Lift(v1::LiftLegalHoldRequest {
                name,
                case_reference: LEGAL_HOLD_CASE.into(),
                request_id,
                context,
                read_mask: None,
            }),
            LifecycleChange::Purge => Message::Purge(v1::PurgeAccountRequest {
                name,
                etag: String::new(),
                request_id,
                context,
                read_mask: None,
            }),
        };
        Mutation {
            request_id: id,
            input: Input::Lifecycle {
                account: account.clone(),
                change,
                if_etag,
            },
            account,
            edits: Vec::new(),
            message,
        }
    }
}
