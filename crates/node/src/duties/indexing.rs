//! Builds the search indexes of realms in the background, and deletes the rows of those that were
//! dropped. The leader visits all accounts in small steps (see [`schema::sweep`]), between which
//! other writes go on. Another leader continues where this one has stopped. After an upgrade, it
//! gives claims to older passkeys in the same way (see [`schema::passkey_sweep`]).

use std::time::Duration;

use holdfast_accounts::{RowKey, SAFEGUARDS_LEVEL};
use holdfast_consensus::Committed;
use holdfast_machine::Reply;
use holdfast_markers::reached;
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::RealmNumber;

use crate::core::Core;
use crate::shard::realms;
use crate::write::jobs::Make;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome};

/// How many times a step is attempted while requests change its accounts.
const ATTEMPTS: u32 = 4;
/// How long a step waits for the requests that are changing its accounts.
const PATIENCE: Duration = Duration::from_secs(5);

/// Carries out the sweeps that are due. Returns early if a step fails; the next call continues.
pub(crate) async fn sweep(core: &Core) {
    let view = core.group.view();
    let realms: Result<Vec<_>, _> = schema::realm::all(&*view).collect();
    drop(view);
    let realms = match realms {
        Ok(realms) => realms,
        Err(error) => return drop(core.stop_on_unreadable_row(&error)),
    };
    for realm in realms {
        if realm.value.config.search.sweeping {
            while step(core, realm.value.number).await {}
        }
    }
    while core.group.state().feature_level >= SAFEGUARDS_LEVEL && claim_passkeys(core).await {}
}

/// Carries out the next step of the sweep of passkeys. Returns whether there may be another one.
async fn claim_passkeys(core: &Core) -> bool {
    let step = schema::passkey_sweep::step(&*core.group.view());
    let step = step.map_err(|error| core.stop_on_unreadable_row(&error));
    let (Ok(term), Ok(Some(step))) = (write_path::leading(core), step) else {
        return false;
    };
    let committed = match write_path::propose(core, step, term, ()).await {
        // A login has changed one of its rows, and busy accounts would do so again.
        Ok(Committed {
            reply: Reply::GuardFailed { .. },
            ..
        }) => core.queue.make(Box::new(schema::passkey_sweep::step), term).await,
        committed => committed,
    };
    matches!(proposal_outcome(committed), Ok(ProposalOutcome::Applied { .. }))
}

/// Carries out the next step of a realm's sweep. Returns whether there may be another one.
async fn step(core: &Core, number: RealmNumber) -> bool {
    let mut latches = None;
    for _ in 0..ATTEMPTS {
        let Ok(term) = write_path::leading(core) else {
            return false;
        };
        let view = core.group.view();
        let Ok(realm) = realms::by_number(core, &view, number) else {
            return false;
        };
        let search = &realm.value.config.search;
        if search.ready != search.fields && core.room_to_grow().is_err() {
            return false;
        }
        let step = match schema::sweep::step(&*view, &realm) {
            Ok(Some(step)) => step,
            Ok(None) => return false,
            Err(error) => {
                drop(core.stop_on_unreadable_row(&error));
                return false;
            }
        };
        drop(view);
        let committed = write_path::propose(core, step.mutation, term, latches.take()).await;
        match proposal_outcome(committed) {
            Ok(ProposalOutcome::Applied { .. }) => return true,
            Ok(ProposalOutcome::LookAgain) => {
                reached!("indexing.step-repeated");
                if core.uses_sequencer() {
                    return step_in_turn(core, number, term).await;
                }
                let keys = step.accounts.into_iter().map(|id| (number, RowKey::Account(id)));
                let acquired = tokio::time::timeout(PATIENCE, core.latches.acquire(keys)).await;
                latches = acquired.ok();
            }
            Err(_) => return false,
        }
    }
    false
}

/// Has the sequencer carry out the next step between the changes of requests. They have to wait for
/// the step, so this is done only after one has failed. Returns whether there may be another step.
async fn step_in_turn(core: &Core, number: RealmNumber, term: u64) -> bool {
    let next_step: Make = Box::new(move |view: &dyn View| {
        let Some(realm) = schema::realm::read(view, number)? else {
            return Ok(None);
        };
        let step = schema::sweep::step(view, &realm)?;
        Ok(step.map(|step| step.mutation))
    });
    let committed = core.queue.make(next_step, term).await;
    matches!(proposal_outcome(committed), Ok(ProposalOutcome::Applied { .. }))
}
