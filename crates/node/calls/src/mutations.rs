//! Passes account mutations to the write path, on the leader.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use holdfast_accounts::{ImportAction, Lifecycle, Operation, Request, Versioned};
use holdfast_api::methods;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random;
use holdfast_node_shard::collections;
use holdfast_node_shard::write::{self, Answer, Done, Writer, proposal};
use holdfast_node_shard::{Shard, reads, realms, rules};
use holdfast_types::{AuditKind, Realm, RealmId, Rejection, Role, Secret};
use holdfast_wire::convert::{accounts, mutations};
use holdfast_wire::status::Reason;

use crate::call::Call;
use crate::{Calls, audit, session_scans};

/// The name of the realm, and the result of a mutation.
type MutationResult = (RealmId, Done);

/// A request that is ready for the write path, with the name of its realm.
pub type PreparedRequest = Result<(RealmId, Request), Failure>;

/// Executes a well-formed mutation through the write path.
///
/// Rust compiles an `async fn` in the crate that polls it. The box keeps the write path out of the
/// crate of the handlers.
pub fn execute<'a>(
    calls: &'a Calls,
    mutation: mutations::WriteRequest,
    call: &'a Call,
    permit: Option<Arc<Permit>>,
) -> BoxFuture<'a, Result<MutationResult, Failure>> {
    Box::pin(async move {
        proposal::leader_term(&calls.shard)?;
        let realm = check_mutation(&calls.writer, &mutation, call).await?;
        let (name, request) = prepare_request(mutation, &realm.value, call)?;
        let is_undo = matches!(request.operation, Operation::Lifecycle(Lifecycle::UndoMerge));
        let actor = request.actor.actor.clone();
        let done = match write::run(&calls.writer, request, call.deadline, permit.clone()).await {
            Err(Failure::Untrimmed(request)) => {
                Box::pin(repeat_after_trim(calls, call, (&name, request), permit)).await
            }
            done => done,
        };
        calls
            .writers
            .count_writes(call.caller.as_str(), &actor, std::slice::from_ref(&done));
        Ok(audit_restored_holds(calls, call, is_undo, (name, done?)))
    })
}

/// Makes room for the new sessions of a request, and executes it again.
async fn repeat_after_trim(
    calls: &Calls,
    call: &Call,
    (realm, mut request): (&RealmId, Box<Request>),
    permit: Option<Arc<Permit>>,
) -> Answer {
    session_scans::trim_for(calls, call, vec![(realm, &mut *request)]).await?;
    write::run(&calls.writer, *request, call.deadline, permit).await
}

/// Importing an account or undoing its merge can restore legal holds. This audits them like newly
/// placed holds.
fn audit_restored_holds(
    calls: &Calls,
    call: &Call,
    is_undo: bool,
    changed: MutationResult,
) -> MutationResult {
    let (realm, done) = &changed;
    let is_back = is_undo || done.action == Some(ImportAction::Created);
    if is_back && !done.account.legal_holds.is_empty() {
        let method = if is_undo {
            &methods::UNDO_MERGE
        } else {
            &methods::IMPORT_ACCOUNTS
        };
        let account = accounts::account_name(realm, &done.account.id);
        audit::record_side_effect(calls, AuditKind::Act, call, method.name, &account);
    }
    changed
}

/// Converts mutations into the requests that [`execute_all`] takes.
pub async fn prepare_requests(
    writer: &Writer,
    mutations: Vec<Result<mutations::WriteRequest, Rejection>>,
    call: &Call,
) -> Result<Vec<PreparedRequest>, Failure> {
    proposal::leader_term(&writer.shard)?;
    let mutations = mutations.into_iter();
    let prepare = |mutation: Result<mutations::WriteRequest, Rejection>| async move {
        let mutation = mutation?;
        let realm = check_mutation(writer, &mutation, call).await?;
        prepare_request(mutation, &realm.value, call)
    };
    let requests: Vec<_> = mutations.map(|mutation| prepare(mutation).boxed()).collect();
    Ok(join_all(requests).await)
}

/// Executes many requests through the write path, and returns an answer for each. The requests are
/// queued only once the future `turn` completes. They take effect in order and in one log entry.
/// The future is boxed for the same reason as in [`execute`].
pub fn execute_all<'a>(
    calls: &'a Calls,
    mut prepared: Vec<PreparedRequest>,
    call: &'a Call,
    permit: Option<Arc<Permit>>,
    turn: BoxFuture<'a, ()>,
) -> BoxFuture<'a, Result<Vec<Result<MutationResult, Failure>>, Failure>> {
    Box::pin(async move {
        // Repeating one request after a trim would change their order, so trim first.
        let mut with_sessions = Vec::new();
        for (realm, request) in prepared.iter_mut().flatten() {
            if session_scans::creates_sessions(request) {
                with_sessions.push((&*realm, request));
            }
        }
        if !with_sessions.is_empty() {
            Box::pin(session_scans::trim_for(calls, call, with_sessions)).await?;
        }
        let mut requests = Vec::with_capacity(prepared.len());
        let mut realms = Vec::with_capacity(prepared.len());
        for prepared in prepared {
            realms.push(prepared.map(|(realm, request)| {
                requests.push(request);
                realm
            }));
        }
        let actor = requests
            .last()
            .map(|last| last.actor.actor.clone())
            .unwrap_or_default();
        let answers: Vec<Answer> = if requests.is_empty() {
            Vec::new()
        } else {
            write::run_all(&calls.writer, requests, call.deadline, permit, turn).await?
        };
        calls.writers.count_writes(call.caller.as_str(), &actor, &answers);
        let mut answers = answers.into_iter();
        let answered = realms.into_iter().map(|realm| {
            let realm = realm?;
            let answer = answers.next().expect("each request has an answer");
            answer.map(|done| audit_restored_holds(calls, call, false, (realm, done)))
        });
        Ok(answered.collect())
    })
}

/// Checks that the caller of this mutation may use its collections. Returns the realm.
async fn check_mutation(
    writer: &Writer,
    mutation: &mutations::WriteRequest,
    call: &Call,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let realm = realm_of(&writer.shard, mutation, call).await?;
    if let Some(transaction) = mutation.operation.transaction() {
        collections::require_access_for_steps(&writer.shard, &call.caller, &realm.value, transaction)?;
    }
    // A migration request may just compare an account with the source database. It then writes
    // nothing, so the write path checks no role. But the result reveals information about the
    // account's secrets, so the roles are checked here.
    if mutation.operation.moves() {
        for role in [Role::Mover, Role::Login] {
            rules::require(&writer.shard, &call.caller, Some(&realm.value.id), &[role])?;
        }
    }
    Ok(realm)
}

/// The request for a mutation, and the name of its realm.
fn prepare_request(mutation: mutations::WriteRequest, realm: &Realm, call: &Call) -> PreparedRequest {
    let name = mutation.realm.clone();
    let mut request = mutation.into_request(realm, call.caller.clone());
    call.fill_trace_id(&mut request.actor);
    if let Some(secrets) = request.operation.secrets_mut()
        && !secrets.consents.decisions.is_empty()
    {
        secrets.key_seed = Some(Secret(random()?));
    }
    Ok((name, request))
}

/// Looks up the realm that a mutation addresses. This runs on the leader.
async fn realm_of(
    shard: &Shard,
    mutation: &mutations::WriteRequest,
    call: &Call,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let find = || match mutation.operation.erases() {
        true => realms::by_name_even_if_deleted(shard, &shard.group.view(), &mutation.realm),
        false => realms::by_name(shard, &shard.group.view(), &mutation.realm),
    };
    match find() {
        // A leader that was deposed without noticing may not know the realm yet.
        Err(failure) if matches!(failure.reason(), Reason::RealmNotFound | Reason::RealmDeleted) => {
            // Boxed. Otherwise the future of every mutation would reserve memory for this rare
            // step.
            Box::pin(reads::read_barrier(shard, call.deadline)).await?;
            find()
        }
        found => found,
    }
}
