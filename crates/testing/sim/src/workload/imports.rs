//! Imports: streams of items that are interrupted and resumed under the same id, sometimes by two
//! streams at the same time. Some imports are restores, which can also contain accounts that are
//! pending deletion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use holdfast_client::{ImportEvent, ImportOptions, v1};
use holdfast_types::{Millis, RequestId};
use holdfast_wire::convert::time;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::call::{Caller, DEADLINE_OVERRUN_MAX};
use super::convert;
use super::record::CallId;
use super::request::{self, REALM, TypedIdentifier};
use super::worker::Worker;
use crate::history::{ImportAction, ImportMode, Input, Outcome, Output};

/// An import with its items, which stay the same each time it is resumed.
#[derive(Debug, Clone)]
pub(super) struct ImportJob {
    import: RequestId,
    mode: ImportMode,
    restore: bool,
    items: Vec<Item>,
}

#[derive(Debug, Clone)]
struct Item {
    index: u64,
    account: String,
    fingerprint: String,
    identifiers: Vec<TypedIdentifier>,
    /// When the deletion was requested and when the purge is due, if the account is restored as
    /// pending deletion.
    deletion: Option<(Millis, Millis)>,
}

/// The items of one import stream that have no result yet. The history records each item as a call.
#[derive(Default)]
struct UnansweredCalls {
    calls: BTreeMap<u64, CallId>,
    /// The client skips items up to this index, because they already have a result.
    resumed_after: u64,
}

impl Worker {
    /// Runs a new import, or resumes an interrupted one.
    pub(super) async fn import(&mut self) -> bool {
        let batch = match self.import_to_resend.take() {
            Some(import_to_resend) if self.dice.percent_chance(70) => import_to_resend,
            _ => self.draw_import(),
        };
        let break_after = self
            .dice
            .percent_chance(40)
            .then(|| self.dice.below(batch.items.len() as u64));
        let window = self.dice.between(1, 64) as usize;
        let pace = Duration::from_millis(match self.dice.below(3) {
            0 => 0,
            _ => self.dice.between(0, 30),
        });
        let twin = self.dice.percent_chance(15).then(|| {
            let (caller, batch) = (self.caller.clone(), batch.clone());
            tokio::spawn(async move { run_import_stream(&caller, &batch, window, pace, None).await })
        });
        let complete = run_import_stream(&self.caller, &batch, window, pace, break_after).await;
        if let Some(twin) = twin {
            // Ignore a panic of the task: its calls then stay in the history with an unknown
            // outcome.
            drop(twin.await);
        }
        // Keep an incomplete import to resume it later. Sometimes resend a complete one too, for
        // which the service must know the result of every item.
        if !complete || self.dice.percent_chance(20) {
            self.import_to_resend = Some(batch);
        }
        complete
    }

    fn draw_import(&mut self) -> ImportJob {
        let mode = match self.dice.below(5) {
            0 => ImportMode::Create,
            1 => ImportMode::Skip,
            2 => ImportMode::Patch,
            _ => ImportMode::Upsert,
        };
        let restore = matches!(mode, ImportMode::Create | ImportMode::Skip) && self.dice.percent_chance(40);
        let import = request::request_id(&mut self.dice, 0);
        let now = import.birth();
        let mut items = Vec::new();
        let mut index = 0;
        for _ in 0..self.dice.between(3, 30) {
            index += self.dice.between(1, 2);
            let account = self.random_account();
            let identifiers = self.draw_initial_identifiers(&account);
            // Some restored accounts are pending deletion, and some of their purges are already
            // due.
            let deletion = (restore && self.dice.percent_chance(30)).then(|| {
                let asked = now.minus(self.dice.between(5_000, 10_000));
                (asked, asked.plus(self.dice.between(0, 20_000)))
            });
            items.push(Item {
                index,
                identifiers,
                deletion,
                fingerprint: self.caller.recorder.next_fingerprint(self.caller.number),
                account,
            });
        }
        ImportJob {
            import,
            mode,
            restore,
            items,
        }
    }
}

/// Runs one stream of an import until its end, or until it has returned `break_after` results.
/// Returns whether the import was completed.
async fn run_import_stream(
    caller: &Caller,
    batch: &ImportJob,
    window: usize,
    pace: Duration,
    break_after: Option<u64>,
) -> bool {
    let open = Arc::new(Mutex::new(UnansweredCalls::default()));
    let mode = match batch.mode {
        ImportMode::Create => v1::ImportMode::Create,
        ImportMode::Upsert => v1::ImportMode::Upsert,
        ImportMode::Skip => v1::ImportMode::Skip,
        ImportMode::Patch => v1::ImportMode::Patch,
    };
    let mut options = ImportOptions::new(REALM, batch.import, mode);
    options.lift_restrictions = batch.mode == ImportMode::Upsert;
    options.window = window;
    options.stall_timeout = caller.deadline.min(Duration::from_secs(3));
    options.patience = caller.deadline;
    // Allow for one more `stall_timeout`, because the last attempt can begin just before
    // `options.patience` runs out.
    let limit = options.patience + options.stall_timeout + DEADLINE_OVERRUN_MAX;
    let source = item_stream(caller.clone(), batch.clone(), Arc::clone(&open), pace);
    let mut import = caller.client.import_accounts(options, source);
    if batch.restore {
        import = import.restoring();
    }
    let mut results = 0;
    let complete = loop {
        if break_after.is_some_and(|after| results >= after) {
            break false;
        }
        match tokio::time::timeout(limit, Box::pin(import.next())).await {
            Ok(Some(Ok(ImportEvent::Resumed { after_index }))) => lock(&open).resumed_after = after_index,
            Ok(Some(Ok(ImportEvent::Result(result)))) => {
                results += 1;
                let call = lock(&open).calls.remove(&result.index);
                match call {
                    Some(call) => caller.recorder.end_call(call, outcome_of_import_item(&result)),
                    None => caller.recorder.record_violation(format!(
                        "import {} returned a result for item {}, which has no open call",
                        batch.import, result.index
                    )),
                }
            }
            Ok(Some(Err(_))) => break false,
            Ok(None) => break true,
            Err(_) => {
                caller.report_hang(limit);
                break false;
            }
        }
    };
    // Interrupts the stream if it is still open.
    drop(import);
    let rest = std::mem::take(&mut lock(&open).calls);
    for call in rest.into_values() {
        caller.recorder.end_call(call, Outcome::Unknown);
    }
    complete
}

/// The items as a stream. Each one is recorded as a call when the client takes it from the stream.
fn item_stream(
    caller: Caller,
    batch: ImportJob,
    open: Arc<Mutex<UnansweredCalls>>,
    pace: Duration,
) -> impl futures::Stream<Item = v1::ImportItem> + Send + 'static {
    let (import, mode) = (batch.import, batch.mode);
    futures::stream::iter(batch.items).then(move |item| {
        let (caller, open) = (caller.clone(), Arc::clone(&open));
        async move {
            if !pace.is_zero() {
                sleep(pace).await;
            }
            let mut open = lock(&open);
            if item.index > open.resumed_after {
                let input = Input::ImportItem {
                    import: import.to_string(),
                    index: item.index,
                    mode,
                    account: item.account.clone(),
                    fingerprint: item.fingerprint.clone(),
                    identifiers: request::canonical_identifiers(&item.identifiers),
                    pending: item.deletion.is_some(),
                };
                let call = caller.recorder.begin_call(caller.number, None, input);
                open.calls.insert(item.index, call);
            }
            v1::ImportItem {
                index: item.index,
                account: Some(account_of_import_item(mode, &item)),
                account_id: item.account,
                ..v1::ImportItem::default()
            }
        }
    })
}

/// The item's account, pending deletion if the item says so.
fn account_of_import_item(mode: ImportMode, item: &Item) -> v1::Account {
    if mode == ImportMode::Patch {
        return request::account_for_patch_import(&item.fingerprint, &item.identifiers);
    }
    let account = request::new_account(&item.fingerprint, &item.identifiers);
    let Some((asked, due)) = item.deletion else {
        return account;
    };
    v1::Account {
        state: v1::AccountState::PendingDeletion.into(),
        delete_time: Some(time::timestamp(asked)),
        purge_time: Some(time::timestamp(due)),
        ..account
    }
}

/// The outcome of an item. The service reports only final results, so it is never unknown.
fn outcome_of_import_item(result: &v1::ImportItemResult) -> Outcome {
    let action = match result.action() {
        v1::ImportAction::Created => ImportAction::Created,
        v1::ImportAction::Updated => ImportAction::Updated,
        v1::ImportAction::Skipped => ImportAction::Skipped,
        v1::ImportAction::Rejected | v1::ImportAction::Unspecified => {
            let name = result.reason().as_str_name();
            let name = name.strip_prefix("REASON_").unwrap_or(name);
            return Outcome::DefinitelyNot(convert::parse_reason(name, &BTreeMap::new(), &[]));
        }
    };
    Outcome::Ok {
        output: Output::Imported {
            action,
            revision: result.revision,
        },
        position: None,
    }
}

fn lock(open: &Mutex<UnansweredCalls>) -> parking_lot::MutexGuard<'_, UnansweredCalls> {
    open.lock()
}
