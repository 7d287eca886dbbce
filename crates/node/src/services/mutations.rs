//! The account mutations, as the leader carries them out.

use std::sync::Arc;

use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use holdfast_accounts::{ImportAction, Lifecycle, Operation, Request, Versioned};
use holdfast_types::{AuditKind, Realm, RealmId, Rejection};
use holdfast_wire::convert::{accounts, lifecycle, mutations};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::base::methods;
use crate::calls::audit;
use crate::calls::call::Call;
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::shard::reads;
use crate::shard::realms;
use crate::write::feature_level;
use crate::write::jobs::Answer;
use crate::write::write_path::{self, Done};

/// Until an upgrade from the first release is final, this many mutations that arrived together are
/// in progress at once. They have a single permit, so they must not use much more memory than one.
const ALONE_AT_ONCE: usize = 16;

/// The name of the realm, and the result of a mutation.
type Changed = (RealmId, Done);

/// The name of the realm, and a request that is ready for the write path.
pub(crate) type Prepared = Result<(RealmId, Request), Failure>;

/// The mutations that return the account.
macro_rules! account_mutations {
    ($($request:ident => $response:ident, $convert:path;)*) => {
        $(
            impl Mutation for v1::$request {
                type Response = v1::$response;
                const REPEATABLE: bool = true;

                async fn run(
                    self,
                    core: &Arc<Core>,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<v1::$response, Failure> {
                    let mutation = $convert(self)?;
                    let (realm, done) = carry_out(core, mutation, call, permit).await?;
                    Ok(v1::$response {
                        account: Some(accounts::to_message(&realm, done.account)),
                        revision: done.revision,
                        consistency_token: core.token(done.realm, done.index),
                    })
                }
            }
        )*
    };
}

account_mutations! {
    CreateAccountRequest => CreateAccountResponse, mutations::create_account;
    UpdateAccountRequest => UpdateAccountResponse, mutations::update_account;
    ChangeIdentifiersRequest => ChangeIdentifiersResponse, mutations::change_identifiers;
    DeleteAccountRequest => DeleteAccountResponse, mutations::delete_account;
    UndeleteAccountRequest => UndeleteAccountResponse, mutations::undelete_account;
    AddRestrictionRequest => AddRestrictionResponse, lifecycle::add_restriction;
    RemoveRestrictionRequest => RemoveRestrictionResponse, lifecycle::remove_restriction;
    PlaceLegalHoldRequest => PlaceLegalHoldResponse, lifecycle::place_legal_hold;
    LiftLegalHoldRequest => LiftLegalHoldResponse, lifecycle::lift_legal_hold;
    PurgeAccountRequest => PurgeAccountResponse, lifecycle::purge_account;
    MergeAccountsRequest => MergeAccountsResponse, lifecycle::merge_accounts;
    UndoMergeRequest => UndoMergeResponse, lifecycle::undo_merge;
}

/// Sends a well-formed mutation down the write path.
pub(crate) async fn carry_out(
    core: &Arc<Core>,
    mutation: mutations::Mutation,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<Changed, Failure> {
    write_path::leading(core)?;
    let realm = admit(core, &mutation, call).await?;
    let (name, request) = request_of(mutation, &realm.value, call);
    let is_undo = matches!(request.operation, Operation::Lifecycle(Lifecycle::UndoMerge));
    let done = write_path::run(core, request, call, permit).await?;
    Ok(with_holds_audited(core, call, is_undo, (name, done)))
}

/// An account that comes back from a merge or an export may bring legal holds. The audit log has
/// those, like the ones that are placed.
fn with_holds_audited(core: &Core, call: &Call, is_undo: bool, changed: Changed) -> Changed {
    let (realm, done) = &changed;
    let is_back = is_undo || done.action == Some(ImportAction::Created);
    if is_back && !done.account.legal_holds.is_empty() {
        let method = if is_undo {
            &methods::UNDO_MERGE
        } else {
            &methods::IMPORT_ACCOUNTS
        };
        let account = accounts::account_name(realm, &done.account.id);
        audit::effect(core, AuditKind::Act, call, method.name, &account);
    }
    changed
}

/// The requests for many mutations, for [`carry_out_all`].
pub(crate) async fn requests_of(
    core: &Core,
    mutations: Vec<Result<mutations::Mutation, Rejection>>,
    call: &Call,
) -> Result<Vec<Prepared>, Failure> {
    write_path::leading(core)?;
    let mutations = mutations.into_iter();
    let prepare = |mutation: Result<mutations::Mutation, Rejection>| async move {
        let mutation = mutation?;
        let realm = admit(core, &mutation, call).await?;
        Ok(request_of(mutation, &realm.value, call))
    };
    let requests: Vec<_> = mutations.map(|mutation| prepare(mutation).boxed()).collect();
    Ok(join_all(requests).await)
}

/// Sends many requests down the write path. Returns an answer to each. They take effect in their
/// order and in one log entry, unless an upgrade from the first release is unfinished.
pub(crate) async fn carry_out_all(
    core: &Arc<Core>,
    prepared: Vec<Prepared>,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<Vec<Result<Changed, Failure>>, Failure> {
    let mut requests = Vec::with_capacity(prepared.len());
    let mut realms = Vec::with_capacity(prepared.len());
    for prepared in prepared {
        realms.push(prepared.map(|(realm, request)| {
            requests.push(request);
            realm
        }));
    }
    let answers: Vec<Answer> = if requests.is_empty() {
        Vec::new()
    } else if core.uses_sequencer() {
        write_path::run_together(core, requests, call, permit).await?
    } else {
        let requests = requests.into_iter();
        let answers: Vec<_> = requests
            .map(|request| write_path::run(core, request, call, permit.clone()).boxed())
            .collect();
        stream::iter(answers).buffered(ALONE_AT_ONCE).collect().await
    };
    let mut answers = answers.into_iter();
    let answered = realms.into_iter().map(|realm| {
        let realm = realm?;
        let answer = answers.next().expect("each request has an answer");
        answer.map(|done| with_holds_audited(core, call, false, (realm, done)))
    });
    Ok(answered.collect())
}

/// Checks that all members can read the rows of this mutation. Returns the realm.
async fn admit(
    core: &Core,
    mutation: &mutations::Mutation,
    call: &Call,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let realm = realm_of(core, &mutation.realm, call).await?;
    feature_level::ensure(core, &mutation.operation, call.deadline).await?;
    Ok(realm)
}

/// The request for a mutation, and the name of its realm.
fn request_of(mutation: mutations::Mutation, realm: &Realm, call: &Call) -> (RealmId, Request) {
    let name = mutation.realm.clone();
    let mut request = mutation.into_request(realm, call.caller.clone());
    call.complete(&mut request.actor);
    (name, request)
}

/// The realm with this name, on the leader.
pub(crate) async fn realm_of(
    core: &Core,
    name: &RealmId,
    call: &Call,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    match realms::by_name(core, &core.group.view(), name) {
        // A leader that was deposed without noticing may not know the realm yet.
        Err(failure) if failure.reason() == Reason::RealmNotFound => {
            // Boxed. Otherwise every mutation would reserve memory for this rare step.
            Box::pin(reads::read_barrier(core, call.deadline)).await?;
            realms::by_name(core, &core.group.view(), name)
        }
        found => found,
    }
}
