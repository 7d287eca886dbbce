//! RecordConsent, ListConsents and BatchGetPurposeKeys.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{View as _, find_account, find_final_survivor, kind};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::random::random;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::{Shard, rules};
use holdfast_storage::engine::EngineError;
use holdfast_storage::reading::READINGS_PER_FETCH;
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountId, AccountState, Consents, FieldViolation, Realm, Rejection};
use holdfast_wire::convert::privacy as messages;
use holdfast_wire::convert::reads::Freshness;
use holdfast_wire::status::Problem;
use holdfast_wire::v1;

use super::Service;
use crate::leader_reads::Read;

impl ExecuteOnLeader<Service> for v1::RecordConsentRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<Self::Response, Failure> {
        let (id, key) = (random()?, random()?);
        let (_, done) = execute(calls, messages::record_consent(self, (id, key))?, call, permit).await?;
        Ok(v1::RecordConsentResponse {
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

/// The consents of an account, or of the account that it was merged into. The merge is looked up
/// only if the account has no consents of its own, so the usual read needs one row.
fn consents_of_account_or_survivor(rows: &RowView, id: &AccountId) -> Result<Consents, EngineError> {
    let mut found = rows.get::<kind::Consents>(id)?;
    if found.is_none()
        && let Some(person) = find_final_survivor(rows, id)?.filter(|person| person.id != *id)
    {
        found = rows.get::<kind::Consents>(&person.id)?;
    }
    Ok(found.map(|row| row.value).unwrap_or_default())
}

impl Read for v1::ListConsentsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let read = messages::parse_account_read(&self.name, self.consistency, None)?;
        let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline).await?;
        let found = fresh.read(|rows| {
            Ok((
                find_account(rows, &read.account)?,
                consents_of_account_or_survivor(rows, &read.account)?,
            ))
        });
        let (account, consents) = found.await?;
        if let state @ (None | Some(AccountState::Deleted)) = account.map(|row| row.value.state()) {
            return Err(Problem::account_not_readable(state).into());
        }
        let purposes: BTreeSet<&String> = consents.decisions.iter().map(|one| &one.purpose).collect();
        let granted = purposes
            .into_iter()
            .filter(|purpose| consents.is_granted(purpose));
        Ok(v1::ListConsentsResponse {
            granted_purposes: granted.cloned().collect(),
            records: consents
                .decisions
                .into_iter()
                .map(|one| messages::decision_to_message(&read.realm, one))
                .collect(),
            consistency_token: fresh.token(),
        })
    }
}

/// Refuses a consent purpose that the realm has not declared, and a caller that is not among the
/// purpose's allowed callers.
fn require_access_to_purpose(shard: &Shard, call: &Call, realm: &Realm, name: &str) -> Result<(), Failure> {
    let Some(purpose) = realm.config.purposes.get(name) else {
        let violation = FieldViolation::new("purpose", "is not a purpose that the realm has declared");
        return Err(Rejection::Invalid(vec![violation]).into());
    };
    let caller = call.caller.as_str();
    match rules::enforced_rules(shard)? {
        Some(rules)
            if !purpose.callers.contains(caller) && !rules.value.allow(caller, Some(&realm.id), &[]) =>
        {
            let mut refusal = rules::refusal(&rules.value, caller, Some(&realm.id), &[]);
            refusal.message = format!(
                "the keys of the purpose {name:?} are only for the callers that it names, and {caller:?} is none of them"
            );
            Err(refusal.fact("purpose", name).into())
        }
        _ => Ok(()),
    }
}

impl Read for v1::BatchGetPurposeKeysRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let (realm, accounts) = messages::batch_get_purpose_keys(&self)?;
        let fresh = fresh_rows(&calls.shard, &realm, &Freshness::default(), call.deadline).await?;
        require_access_to_purpose(&calls.shard, call, fresh.realm(), &self.purpose)?;
        let mut answer = v1::BatchGetPurposeKeysResponse {
            consistency_token: fresh.token(),
            ..Default::default()
        };
        let mut names = self.names.into_iter();
        for ids in accounts.chunks(READINGS_PER_FETCH) {
            for (consents, name) in fresh
                .read_each(ids, consents_of_account_or_survivor)
                .await?
                .into_iter()
                .zip(&mut names)
            {
                let keys = consents.keys_for(&self.purpose);
                answer.keys.extend(keys.iter().map(|key| v1::PurposeKey {
                    name: name.clone(),
                    id: Bytes::copy_from_slice(&key.id),
                    key: Bytes::copy_from_slice(&key.key.0),
                    decrypt_only: !key.origin.is_empty(),
                }));
                answer.not_found_names.extend(keys.is_empty().then_some(name));
            }
        }
        Ok(answer)
    }
}
