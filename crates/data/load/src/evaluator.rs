//! Evaluates an import item as the leader does, but writes no idempotency record and no change
//! events.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_accounts::{
    Context, EvaluateError, Evaluation, ImportAction, Operation, Outcome, Plan, Request, Versioned, evaluate,
};
use holdfast_client::v1;
use holdfast_keys::Keyring;
use holdfast_machine::{FEATURE_LEVEL, State, Write};
use holdfast_storage::engine::View;
use holdfast_storage::schema::{RowView, encode_plan_without_guards, keys, ledger};
use holdfast_types::{
    Caller, ClockUncertainty, Millis, Realm, Refusal, Secret, ShardId, Stamp, Usage, UsageOwner,
};
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::status::Problem;

use crate::{Error, Result};

pub(crate) const CALLER: &str = "holdfast-load";
pub(crate) const SHARD: ShardId = ShardId(0);

pub(crate) fn now() -> Millis {
    Millis(jiff::Timestamp::now().as_millisecond().unsigned_abs())
}

pub(crate) fn shard_state_at(stamp: Stamp) -> State {
    State {
        stamp,
        feature_level: FEATURE_LEVEL,
        ..State::new(SHARD)
    }
}

/// The result of evaluating an item. In mirror mode, even a rejected item may have writes.
#[derive(Default)]
pub(crate) struct ItemOutcome {
    pub(crate) result: v1::ImportItemResult,
    /// The rows to write, with secrets already encrypted. The realm's usage, and the row that marks
    /// the realm as having had accounts, are written once at the end of the load.
    pub(crate) writes: Vec<Write>,
    pub(crate) growth: Usage,
}

pub(crate) struct Evaluator {
    pub(crate) options: ImportOptions,
    pub(crate) state: State,
    pub(crate) ring: Arc<Keyring>,
    pub(crate) key_id: Option<u8>,
}

impl Evaluator {
    /// The stamp (row version) of the rows that the line at `index` writes.
    pub(crate) fn stamp_for_line(&self, index: u64) -> Stamp {
        Stamp(self.state.stamp.0 + index)
    }

    /// The index of the line whose rows have this stamp.
    pub(crate) fn line_index_for_stamp(&self, stamp: Stamp) -> u64 {
        stamp.0 - self.state.stamp.0
    }

    pub(crate) fn evaluate_item(
        &self,
        view: Arc<dyn View>,
        realm: &Arc<Versioned<Realm>>,
        item: v1::ImportItem,
    ) -> Result<ItemOutcome> {
        let index = item.index;
        let rejected = |why| ItemOutcome {
            result: import::rejected(index, &Problem::rejected(&why)),
            ..ItemOutcome::default()
        };
        let mut request = match import::item(&self.options, self.options.import_id.birth(), item) {
            Ok(mutation) => mutation.into_request(&realm.value, Caller::new(CALLER)),
            Err(why) => return Ok(rejected(why)),
        };
        request.request_id = None;
        if let Some(secrets) = request.operation.secrets_mut()
            && !secrets.consents.decisions.is_empty()
        {
            secrets.key_seed = Some(Secret(rand::random()));
        }
        let rows = RowView::new(view, realm.clone())
            .with_decryption_keys(&self.ring)
            .for_write_evaluation(&self.state, 0)
            .with_has_had_accounts_flag(Arc::new(AtomicBool::new(true)));
        let now = now().max(self.state.stamp.millis());
        let context = Context {
            realm: &realm.value,
            now,
            log_clock: now,
            doubt: ClockUncertainty::default(),
        };
        let mut plan = match evaluate(&rows, &context, &request) {
            Ok(Evaluation::Propose(plan)) => plan,
            Ok(Evaluation::Replay(_)) => unreachable!("the request has no ID"),
            Err(EvaluateError::Rejected(why)) => return Ok(rejected(why)),
            Err(EvaluateError::View(error)) => return Err(error.into()),
            Err(EvaluateError::Inconsistent(what)) => return Err(Error::Damaged(what)),
        };
        plan.events.clear();
        let mut mutation = encode_plan_without_guards(&rows, &plan)?;
        let erasures = plan.erasures.iter().map(|one| (Some(&realm.value), one));
        mutation.extend(ledger::append(rows.stored(), erasures)?);
        keys::seal(&mut mutation.writes, self.key_id, &self.ring)?;
        Ok(ItemOutcome {
            result: item_result(index, &plan, &request),
            writes: mutation.writes,
            growth: plan.growth.remove(&UsageOwner::Realm).unwrap_or_default(),
        })
    }
}

fn item_result(index: u64, plan: &Plan, request: &Request) -> v1::ImportItemResult {
    let (revision, action) = match (&plan.outcome, &request.operation) {
        (
            Outcome::Refused {
                refusal: Refusal::AccountNotFound,
                ..
            },
            Operation::Mirror(_),
        ) => (0, None),
        (Outcome::Refused { refusal, .. }, operation) => {
            return import::rejected(index, &Problem::refused(refusal, operation));
        }
        (Outcome::Done { revision, action, .. }, _) => (*revision, *action),
        (Outcome::Transacted { .. }, _) => unreachable!("an item is no transaction"),
    };
    let action = match action {
        Some(ImportAction::Created) => v1::ImportAction::Created,
        Some(ImportAction::Updated) => v1::ImportAction::Updated,
        Some(ImportAction::Skipped) | None => v1::ImportAction::Skipped,
    };
    v1::ImportItemResult {
        index,
        action: action.into(),
        revision,
        credentials_ignored: plan.credentials_ignored,
        ..v1::ImportItemResult::default()
    }
}
