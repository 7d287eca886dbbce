//! Applies an edit through ordinary API requests, so rules, roles, uniqueness, the change feed and
//! the audit log all apply. Each request has an etag, and one account's requests are sequential.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, v1};
use holdfast_types::{AccountId, CredentialValue, ItemPlace, ItemValue};
use holdfast_wire::convert::{credentials, time};
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::{Change, Conflict, Edit, Field, Outcome, Value};

/// The maximum number of accounts written concurrently. Other clients' requests queue behind them.
const CONCURRENT_ACCOUNTS_MAX: usize = 32;
/// The maximum number of attempts for an account whose etag keeps changing.
pub(crate) const WRITE_ATTEMPTS_MAX: usize = 8;
/// The [`write_order_rank`] of a deletion. Changes of this rank or higher are written only after
/// the account's atomic groups have been reverted.
const DELETION_WRITE_RANK: u8 = 7;

/// A connection to one realm of a running cluster.
pub struct Cluster {
    /// The client for the cluster.
    pub client: Client,
    /// The realm's resource name, `realms/{realm}`.
    pub realm: String,
    /// The options of each call.
    pub call: CallOptions,
}

impl Cluster {
    pub(crate) fn account_resource_name(&self, account: &str) -> String {
        format!("{}/accounts/{account}", self.realm)
    }

    /// An account as it is now. `None`: it was purged.
    pub(crate) async fn account(&self, id: &str) -> Result<Option<v1::Account>, ClientError> {
        if id == AccountId::realm().as_str() {
            return Ok(Some(realm_placeholder_account()));
        }
        let request = v1::GetAccountRequest {
            name: self.account_resource_name(id),
            ..Default::default()
        };
        match self.client.get_account(request, &self.call).await {
            Err(error) if error.reason == "ACCOUNT_PURGED" => Ok(None),
            read => Ok(read?.account),
        }
    }
}

/// A placeholder account for the realm, which owns items like an account but has no record.
pub(crate) fn realm_placeholder_account() -> v1::Account {
    v1::Account {
        account_id: AccountId::realm().to_string(),
        ..Default::default()
    }
}

/// Changes accounts at a limited rate.
pub struct Writer {
    pub(crate) cluster: Cluster,
    /// The actor and reason for each request. `None` in a dry run.
    pub(crate) context: Option<v1::RequestContext>,
    rate: NonZeroU32,
    next_round: Instant,
}

impl Writer {
    /// Creates a writer. Without a `context`, it is a dry run and sends nothing. `rate` is in
    /// accounts per second.
    pub fn new(mut cluster: Cluster, context: Option<v1::RequestContext>, rate: NonZeroU32) -> Self {
        cluster.client = cluster.client.gathering();
        Writer {
            cluster,
            context,
            rate,
            next_round: Instant::now(),
        }
    }

    pub(crate) fn batch_size(&self) -> usize {
        CONCURRENT_ACCOUNTS_MAX.min(self.rate.get() as usize)
    }

    /// Waits until the rate limit allows changing this many more accounts.
    pub(crate) async fn throttle(&mut self, accounts: usize) {
        if self.context.is_some() && accounts > 0 {
            sleep_until(self.next_round).await;
            self.next_round = Instant::now() + Duration::from_secs(accounts as u64) / self.rate.get();
        }
    }

    /// Sends the planned changes that are in no atomic group. Returns `false` if the remaining
    /// changes must be re-evaluated, because the account changed, or a deletion, restriction or
    /// credential was refused.
    pub(crate) async fn write(&self, edit: &mut Edit) -> Result<bool, ClientError> {
        if self.context.is_none() {
            return Ok(true);
        }
        let name = self.cluster.account_resource_name(&edit.account);
        edit.changes.sort_by_key(write_order_rank);
        let waits = edit.planned_changes_mut().any(|one| one.atomic_group.is_some());
        let mut planned: Vec<_> = edit
            .changes
            .iter_mut()
            .filter(|one| one.outcome == Outcome::Planned && one.atomic_group.is_none())
            .filter(|one| !waits || write_order_rank(one) < DELETION_WRITE_RANK)
            .collect();
        for changes in planned.chunk_by_mut(|one, next| is_profile_update(one) && is_profile_update(next)) {
            let (name, etag) = (name.clone(), edit.revision.to_string());
            let (first, labels) = (&*changes[0], edit.labels.clone());
            let sent = match &first.field {
                Field::Deletion => Box::pin(self.write_deletion(name, etag, first)).await,
                Field::Identifiers(_) => Box::pin(self.write_identifiers(name, etag, first)).await,
                Field::Restriction(code) => {
                    Box::pin(self.write_restriction(name, etag, code.clone(), first)).await
                }
                Field::Credential(_) => Box::pin(self.write_credential(name, etag, first)).await,
                Field::Item(place, _) => Box::pin(self.write_item(&name, place, first))
                    .await
                    .map(|()| edit.revision),
                _ => Box::pin(self.write_update(name, etag, labels, changes)).await,
            };
            let outcome = match sent {
                Ok(revision) => {
                    // Replacing a credential checks only the credential's etag, so it misses
                    // concurrent changes of the account. Advance the expected revision by at most
                    // one, so that the next request's etag check detects such a change.
                    edit.revision = revision.min(edit.revision + 1);
                    changes
                        .iter()
                        .for_each(|change| change.apply_to_labels(&mut edit.labels));
                    Outcome::Done
                }
                Err(error) if matches!(&*error.reason, "ETAG_MISMATCH" | "ACCOUNT_PURGED") => {
                    return Ok(false);
                }
                Err(error) => Outcome::Left(refusal_to_conflict(error, first.field.is_secret())?),
            };
            changes
                .iter_mut()
                .for_each(|change| change.outcome = outcome.clone());
            if outcome != Outcome::Done
                && matches!(
                    changes[0].to,
                    Some(Value::Pending | Value::Restriction(_) | Value::Credential(_))
                )
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn write_update(
        &self,
        name: String,
        etag: String,
        labels: BTreeMap<String, String>,
        changes: &[&mut Change],
    ) -> Result<u64, ClientError> {
        let mut request = v1::UpdateAccountRequest {
            etag,
            context: self.context.clone(),
            ..build_update_request(labels, changes.iter().map(|change| &**change))
        };
        request.account.get_or_insert_default().name = name;
        request
            .read_mask
            .get_or_insert_default()
            .paths
            .push("etag".into());
        Ok(self
            .cluster
            .client
            .update_account(request, &self.cluster.call)
            .await?
            .revision)
    }

    async fn write_deletion(&self, name: String, etag: String, change: &Change) -> Result<u64, ClientError> {
        let (Cluster { client, call, .. }, context) = (&self.cluster, self.context.clone());
        if change.to.is_some() {
            let request = v1::DeleteAccountRequest {
                name,
                etag,
                context,
                ..Default::default()
            };
            return Ok(client.delete_account(request, call).await?.revision);
        }
        let request = v1::UndeleteAccountRequest {
            name,
            etag,
            context,
            ..Default::default()
        };
        Ok(client.undelete_account(request, call).await?.revision)
    }

    async fn write_identifiers(
        &self,
        name: String,
        etag: String,
        change: &Change,
    ) -> Result<u64, ClientError> {
        let request = v1::ChangeIdentifiersRequest {
            name,
            changes: identifier_changes(change, &[]),
            etag,
            context: self.context.clone(),
            ..Default::default()
        };
        Ok(self
            .cluster
            .client
            .change_identifiers(request, &self.cluster.call)
            .await?
            .revision)
    }

    async fn write_restriction(
        &self,
        name: String,
        etag: String,
        code: String,
        change: &Change,
    ) -> Result<u64, ClientError> {
        let (Cluster { client, call, .. }, context) = (&self.cluster, self.context.clone());
        let Some(Value::Restriction(to)) = &change.to else {
            let request = v1::RemoveRestrictionRequest {
                name,
                code,
                etag,
                context,
                ..Default::default()
            };
            return Ok(client.remove_restriction(request, call).await?.revision);
        };
        let had_case =
            matches!(&change.from, Some(Value::Restriction(from)) if !from.case_reference.is_empty());
        let request = v1::AddRestrictionRequest {
            name,
            code,
            etag,
            context,
            end: to.expire_time.map(v1::add_restriction_request::End::ExpireTime),
            case_reference: to.case_reference.clone(),
            shorten: change.lifts_restriction(),
            clear_case_reference: to.case_reference.is_empty() && had_case,
            ..Default::default()
        };
        Ok(client.add_restriction(request, call).await?.revision)
    }

    async fn write_credential(
        &self,
        name: String,
        account_etag: String,
        change: &Change,
    ) -> Result<u64, ClientError> {
        let (Cluster { client, call, .. }, context) = (&self.cluster, self.context.clone());
        let [old, credential] = [&change.from, &change.to].map(|value| match value {
            Some(Value::Credential(one)) => Some(credentials::to_message(one.clone(), true)),
            _ => None,
        });
        let Some(v1::Credential {
            credential_id, etag, ..
        }) = old
        else {
            let request = v1::AddCredentialRequest {
                name,
                credential,
                account_etag,
                context,
                ..Default::default()
            };
            return Ok(client.add_credential(request, call).await?.revision);
        };
        if credential.is_none() {
            let request = v1::RevokeCredentialRequest {
                name,
                credential_id,
                account_etag,
                context,
                ..Default::default()
            };
            return Ok(client.revoke_credential(request, call).await?.revision);
        }
        let request = v1::ReplaceCredentialRequest {
            name,
            credential_id,
            // The earlier value has an outdated etag, which must not become a condition.
            credential: credential.map(|earlier| v1::Credential {
                etag: String::new(),
                ..earlier
            }),
            etag,
            context,
            ..Default::default()
        };
        Ok(client.replace_credential(request, call).await?.revision)
    }

    async fn write_item(&self, account: &str, place: &ItemPlace, change: &Change) -> Result<(), ClientError> {
        let (Cluster { client, call, .. }, context) = (&self.cluster, self.context.clone());
        let name = format!("{account}/collections/{}/items/{}", place.collection, place.key);
        let etag = match &change.from {
            Some(Value::Item(item)) => item.revision.to_string(),
            _ => String::new(),
        };
        let Some(Value::Item(to)) = change.to.clone() else {
            let request = v1::DeleteItemRequest {
                name,
                etag,
                context,
                ..Default::default()
            };
            return client.delete_item(request, call).await.map(drop);
        };
        let request = v1::PutItemRequest {
            name,
            if_absent: etag.is_empty(),
            etag,
            context,
            value: Some(match to.value {
                ItemValue::Data(data) => v1::put_item_request::Value::Data(data),
                ItemValue::Json(text) => v1::put_item_request::Value::Json(text),
            }),
            expire_time: to.expire_time.map(time::timestamp),
            // Pass the original update time. Otherwise an item that had no expiry would get the
            // collection's default TTL.
            restored_update_time: Some(time::timestamp(to.update_time)),
            ..Default::default()
        };
        client.put_item(request, call).await.map(drop)
    }
}

/// Builds the update request for `changes`, without name and etag. `labels` holds the account's
/// current labels.
pub(crate) fn build_update_request<'c>(
    labels: BTreeMap<String, String>,
    changes: impl Iterator<Item = &'c Change>,
) -> v1::UpdateAccountRequest {
    let mut request = v1::UpdateAccountRequest::default();
    let mut account = v1::Account {
        labels,
        ..Default::default()
    };
    let paths = &mut request.update_mask.get_or_insert_default().paths;
    for change in changes {
        change.apply_to_labels(&mut account.labels);
        match (&change.field, change.to.clone()) {
            (Field::Attribute(name), Some(Value::Attribute(to))) => {
                drop(request.set_attributes.insert(name.clone(), to))
            }
            (Field::Attribute(name), _) => request.remove_attributes.push(name.clone()),
            (Field::Text("display_name"), Some(Value::Text(to))) => account.display_name = to,
            (Field::Text("locale"), Some(Value::Text(to))) => account.locale = to,
            (Field::Text("time_zone"), Some(Value::Text(to))) => account.time_zone = to,
            // A text field is cleared by listing it in the update mask without a value.
            _ => {}
        }
        if !matches!(change.field, Field::Attribute(_))
            && !paths.contains(&change.field.name_in_change_events())
        {
            paths.push(change.field.name_in_change_events());
        }
    }
    if !paths.iter().any(|path| path == "labels") {
        account.labels.clear();
    }
    request.account = Some(account);
    request
}

/// Converts a change into identifier operations. `moved` lists the identifiers that come from other
/// accounts, each with the name of its source account.
pub(crate) fn identifier_changes(
    change: &Change,
    moved: &[(&v1::Identifier, String)],
) -> Vec<v1::IdentifierChange> {
    use v1::identifier_change::Change::{Add, Move, Remove, Replace};
    let (from, to) = (identifiers(change.from.as_ref()), identifiers(change.to.as_ref()));
    let giver = |new| {
        moved
            .iter()
            .find(|(one, _)| is_same_identifier(one, new))
            .map(|(_, name)| name.clone())
    };
    // A request that moves an identifier between accounts cannot set its primary flag. The first
    // identifier without an explicit flag becomes primary, so send the primary one first.
    let moves_primary = to.iter().any(|new| new.primary() && giver(new).is_some());
    let mut set: Vec<_> = to
        .iter()
        .filter(|new| moves_primary || !from.contains(new))
        .collect();
    set.sort_by_key(|new| !(moves_primary && new.primary()));
    let set = set
        .into_iter()
        .map(|new| match (find_identifier(from, new), giver(new)) {
            (None, None) => Add(new.clone()),
            (None, Some(from_account)) => Move(v1::IdentifierMove {
                identifier: Some(identifier_reference(new)),
                from_account,
            }),
            (Some(old), _) => Replace(v1::IdentifierReplacement {
                old_identifier: Some(identifier_reference(old)),
                new_identifier: Some(new.clone()),
            }),
        });
    let removed = identifiers_only_in(&change.from, &change.to).map(|old| Remove(identifier_reference(old)));
    let changes = removed.chain(set);
    changes
        .map(|change| v1::IdentifierChange { change: Some(change) })
        .collect()
}

/// Whether this change is written with an `UpdateAccount` request.
pub(crate) fn is_profile_update(change: &Change) -> bool {
    matches!(
        change.field,
        Field::Text(_) | Field::Attribute(_) | Field::Label(_)
    )
}

/// The order in which an account's changes are written. A run may stop after any change, so
/// restrictions and second factors are added first and removed last. On a deleted account, only
/// restrictions can change.
fn write_order_rank(change: &Change) -> u8 {
    match (&change.field, &change.to) {
        // Changes in atomic groups all get the last rank, so that the stable sort keeps several
        // changes of one field in order.
        _ if change.atomic_group.is_some() => u8::MAX,
        _ if change.adds_restriction() => 0,
        (Field::Deletion, None) => 1,
        // Restore second factors before passwords, so that a password alone never allows a login.
        (_, Some(Value::Credential(one))) if !matches!(one.value, CredentialValue::PasswordHash(_)) => 2,
        _ if is_profile_update(change) => 3,
        (Field::Identifiers(_) | Field::Item(..), None) => 4,
        (Field::Credential(_), None) => 6,
        (Field::Deletion, Some(_)) => DELETION_WRITE_RANK,
        (Field::Restriction(_), _) => DELETION_WRITE_RANK + 1,
        _ => 5,
    }
}

/// Converts the refusal of a single request into a conflict, so that the run can continue. Any
/// other error is returned.
pub(crate) fn refusal_to_conflict(error: ClientError, has_secret: bool) -> Result<Conflict, ClientError> {
    let is_general = matches!(
        error.code,
        Code::PermissionDenied | Code::Unauthenticated | Code::Internal
    );
    if !error.had_no_effect() || error.is_retryable() || error.reason.is_empty() || is_general {
        return Err(error);
    }
    // For a secret field, keep only the reason code, because the full message might contain a
    // secret item key.
    Ok(Conflict::Refused(if has_secret {
        error.reason.clone()
    } else {
        error.to_string()
    }))
}

pub(crate) fn identifiers(value: Option<&Value>) -> &[v1::Identifier] {
    match value {
        Some(Value::Identifiers(all)) => all,
        _ => &[],
    }
}

pub(crate) fn find_identifier<'i>(
    all: &'i [v1::Identifier],
    one: &v1::Identifier,
) -> Option<&'i v1::Identifier> {
    all.iter().find(|other| is_same_identifier(one, other))
}

/// Whether two entries are the same identifier.
pub(crate) fn is_same_identifier(one: &v1::Identifier, other: &v1::Identifier) -> bool {
    (one.kind, &one.issuer, &one.canonical_value) == (other.kind, &other.issuer, &other.canonical_value)
}

/// The identifiers that are in the value `has`, but not in the value `lacks`.
pub(crate) fn identifiers_only_in<'v>(
    has: &'v Option<Value>,
    lacks: &'v Option<Value>,
) -> impl Iterator<Item = &'v v1::Identifier> {
    let all = identifiers(has.as_ref()).iter();
    all.filter(|one| find_identifier(identifiers(lacks.as_ref()), one).is_none())
}

pub(crate) fn identifier_reference(identifier: &v1::Identifier) -> v1::IdentifierReference {
    v1::IdentifierReference {
        kind: identifier.kind,
        issuer: identifier.issuer.clone(),
        value: match identifier.kind() {
            // Use the canonical number, because the realm's default region may have changed.
            v1::IdentifierKind::Phone => identifier.canonical_value.clone(),
            _ => identifier.value.clone(),
        },
        login_only: false,
    }
}
