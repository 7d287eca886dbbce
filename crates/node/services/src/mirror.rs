//! SetMirror: sets whether a realm accepts writes itself, or mirrors another database.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{FieldViolation, Realm, Rejection};
use holdfast_wire::convert::mirror::{SetMirror, set_mirror};
use holdfast_wire::convert::realms;
use holdfast_wire::v1;

use super::Service;
use super::realm::realm_if_etag_matches;

impl ExecuteOnLeader<Service> for v1::SetMirrorRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _: Option<Arc<Permit>>,
    ) -> Result<v1::SetMirrorResponse, Failure> {
        let request = set_mirror(self)?;
        let decide = |view: &Arc<dyn View>| evaluate_set_mirror(&calls.shard, view, &request, call);
        let basis = ReadFreshness::Acknowledged(call.deadline);
        let changed = calls.writer.change("the realm's mirror", basis, decide).await?;
        Ok(v1::SetMirrorResponse {
            realm: Some(realms::to_message(&changed.value)),
            consistency_token: calls.shard.token(changed.value.number, changed.index),
        })
    }
}

fn evaluate_set_mirror(
    shard: &Shard,
    view: &Arc<dyn View>,
    request: &SetMirror,
    call: &Call,
) -> Result<WriteDecision<Realm>, Failure> {
    let found = realm_if_etag_matches(shard, view, &request.realm, &request.etag)?;
    let mut realm = found.value.clone();
    realm.revision += 1;
    let before = std::mem::replace(&mut realm.config.mirror, request.mirror.clone());
    let mut must_be_empty = false;
    if let Some(mirror) = &mut realm.config.mirror {
        mirror.generation = realm.revision;
        if mirror.caller.is_empty() {
            call.caller.as_str().clone_into(&mut mirror.caller);
        }
        must_be_empty = !request.is_confirmed && before.is_none_or(|before| before.source != mirror.source);
    }
    let mut mutation = schema::realm::change(&found, &realm);
    if must_be_empty {
        let inhabited = schema::inhabited::read(&**view, realm.number);
        if inhabited.map_err(|error| shard.stop_on_unreadable_row(&error))? {
            let why = "must be the realm's name, because the realm has accounts, which the new source can overwrite";
            return Err(Rejection::Invalid(vec![FieldViolation::new("confirm", why)]).into());
        }
        mutation
            .guards
            .push(schema::inhabited::no_account_guard(realm.number));
    }
    Ok(match request.validate_only {
        true => WriteDecision::keep(realm),
        false => WriteDecision::write(mutation, realm),
    })
}
