//! Scans of an account's sessions, on the leader. Evaluation reads only single rows, so a request
//! that needs more gets the keys from here. They are only hints: evaluation checks each again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_accounts::{
    self as accounts, Found, ItemAction, ItemCondition, ItemKey, ItemStep, Operation, Request, SessionSurvey,
    StepPath, Transaction,
};
use holdfast_node_base::budget::Priority;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_node_shard::write;
use holdfast_storage::engine::View;
use holdfast_storage::schema::item::visit_collection;
use holdfast_types::{Item, ItemPlace, Realm, RealmId};
use holdfast_wire::convert::reads::{Freshness, ReadMode};
use holdfast_wire::status::{OutcomeView, Problem, Reason};

use crate::Calls;
use crate::call::Call;

/// The rows that this node has applied. On the leader, they include each answered write.
pub const APPLIED: Freshness = Freshness {
    mode: ReadMode::Stale(None),
    at_least: None,
};

/// Passes each stored item of a collection to `visit` until that breaks, and returns `found`. The
/// item key of `collection` is ignored.
pub async fn scan<T: Send + 'static>(
    (calls, call): (&Calls, &Call),
    fresh: &FreshRows<'_>,
    collection: &ItemKey,
    found: T,
    visit: impl Fn(&mut T, ItemPlace, &Item) -> ControlFlow<()> + Clone + Send + 'static,
) -> Result<T, Failure> {
    let shard = &calls.shard;
    let (mut state, mut after) = ((fresh.view.clone(), Box::new(fresh.realm().clone()), found), None);
    while !call.deadline.has_passed() {
        let (ring, collection, visit) = (shard.keys.ring.clone(), collection.clone(), visit.clone());
        let step = move |(view, realm, found): &mut (Arc<dyn View>, Box<Realm>, T)| {
            visit_collection(&**view, (&ring, realm), &collection, after, |place, item| {
                visit(found, place, item)
            })
        };
        let stepped;
        (state, stepped) = shard.node.budget.run(Priority::Normal, state, step).await;
        after = stepped.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        if after.is_none() {
            return Ok(state.2);
        }
    }
    Err(Problem::deadline(OutcomeView::NotApplied).into())
}

/// Trims each collection that the new sessions of these requests may overfill, and marks the
/// requests as trimmed.
pub(crate) async fn trim_for<'r>(
    calls: &Calls,
    call: &Call,
    requests: Vec<(&'r RealmId, &'r mut Request)>,
) -> Result<(), Failure> {
    let mut incoming: BTreeMap<(&RealmId, ItemKey), (&Request, u64)> = BTreeMap::new();
    for (realm, request) in requests {
        if let Some(transaction) = request.operation.transaction_mut() {
            transaction.is_trimmed = true;
        }
        let request = &*request;
        for collection in collections_of_new_sessions(request) {
            incoming.entry((realm, collection)).or_insert((request, 0)).1 += 1;
        }
    }
    for ((realm, collection), (request, count)) in incoming {
        let fresh = fresh_rows(&calls.shard, realm, &APPLIED, call.deadline).await?;
        trim((calls, call), fresh, (&collection, count), request).await?;
    }
    Ok(())
}

/// Whether the request may create a session.
pub(crate) fn creates_sessions(request: &Request) -> bool {
    !collections_of_new_sessions(request).is_empty()
}

/// The account and the collection of each session that a request may create.
fn collections_of_new_sessions(request: &Request) -> Vec<ItemKey> {
    let Some(all) = request.operation.transaction() else {
        return Vec::new();
    };
    let parts = all
        .parts
        .iter()
        .map(|part| (part.account.as_ref(), &part.transaction));
    let mut collections = Vec::new();
    for (account, part) in parts.chain([(None, all)]) {
        let is_new = |step: &&ItemStep| matches!(step.action, ItemAction::Put { stamp: Some(_), .. });
        let places = part
            .steps
            .iter()
            .filter(is_new)
            .map(|step| ItemPlace::new(&step.place.collection, ""));
        collections.extend(places.map(|place| ItemKey::new(account.unwrap_or(&request.account), &place)));
    }
    collections
}

/// Removes the ended and the surplus sessions of a collection, unless it has room for `incoming`
/// more. The steps run as the caller of `request`.
async fn trim(
    (calls, call): (&Calls, &Call),
    fresh: FreshRows<'_>,
    (collection, incoming): (&ItemKey, u64),
    request: &Request,
) -> Result<(), Failure> {
    let place = &collection.place;
    let rules = fresh.realm().config.collections.get(&place.collection);
    let Some(rules) = rules.filter(|rules| rules.sessions).cloned() else {
        return Ok(());
    };
    let found = fresh.read(|rows| accounts::find_inventory(rows, rows.realm(), &collection.account));
    let Found::In(account, inventory) = found.await? else {
        return Ok(());
    };
    let (tally, items_max) = (inventory.collections.get(&place.collection), rules.items_max);
    if tally.is_none_or(|tally| tally.items + incoming <= items_max) {
        return Ok(());
    }
    let (safe_time, known) = (calls.shard.safe_time(&*fresh.view)?, Arc::new((inventory, rules)));
    let add = move |survey: &mut SessionSurvey, place: ItemPlace, item: &Item| {
        survey.add((&known.0, &known.1), safe_time, place, item);
        ControlFlow::Continue(())
    };
    let collection = ItemKey::new(&account, place);
    let survey = scan((calls, call), &fresh, &collection, SessionSurvey::default(), add).await?;
    drop(fresh);
    for action in survey.into_trims(items_max) {
        let step = ItemStep {
            path: StepPath::Alone,
            place: place.clone(),
            condition: ItemCondition::Any,
            action: ItemAction::Session(action),
        };
        let trim = Request {
            realm: request.realm,
            caller: request.caller.clone(),
            actor: request.actor.clone(),
            request_id: None,
            account: account.clone(),
            operation: Operation::Transact(Transaction {
                steps: vec![step],
                ..Transaction::default()
            }),
        };
        match write::run(&calls.writer, trim, call.deadline, None).await {
            Ok(_) => {}
            // The request meets the same obstacle, and must get its own recorded answer.
            Err(failure) if matches!(failure.reason(), Reason::AccountPurged | Reason::StateForbids) => break,
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}
