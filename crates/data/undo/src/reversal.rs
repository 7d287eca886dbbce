//! Builds and sends the transaction that reverts an atomic group.

use std::collections::BTreeMap;

use holdfast_accounts::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_PARTS_MAX, TRANSACTION_STEPS_MAX};
use holdfast_client::{ClientError, v1};
use holdfast_types::{ItemPlace, ItemValue, Realm};
use holdfast_wire::convert::time;

use crate::write::{
    build_update_request, find_identifier, identifier_changes, identifiers, identifiers_only_in,
    is_profile_update, is_same_identifier, refusal_to_conflict,
};
use crate::{Change, Cluster, Conflict, Edit, Field, Outcome, Value, Writer};

/// An account, and its changes in an atomic group.
pub(crate) struct AccountChanges<'p> {
    pub(crate) edit: &'p Edit,
    pub(crate) changes: Vec<&'p Change>,
}

pub(crate) struct RevertTransaction {
    request: v1::TransactRequest,
    /// The accounts in the request, in the order of its parts.
    accounts: Vec<String>,
    /// The accounts from which the request moves identifiers, with their expected revisions.
    source_accounts: Vec<(String, u64)>,
    has_secret: bool,
}

impl RevertTransaction {
    /// Builds the request. The error says why no single request can make these changes.
    pub(crate) fn new(
        cluster: &Cluster,
        realm: &Realm,
        parties: &[AccountChanges<'_>],
    ) -> Result<Self, &'static str> {
        let changes = || parties.iter().flat_map(|party| &party.changes);
        let sizes = changes().filter_map(|change| match (&change.field, &change.to) {
            (_, Some(Value::Item(item))) => Some(item.value.as_bytes().len()),
            (Field::Item(..), _) => Some(0),
            _ => None,
        });
        if parties.len() > TRANSACTION_PARTS_MAX
            || sizes.clone().count() > TRANSACTION_STEPS_MAX
            || sizes.sum::<usize>() > TRANSACTION_BYTES_MAX
        {
            return Err("together, the changes exceed the limits of a transaction");
        }
        let mut reversal = RevertTransaction {
            request: v1::TransactRequest::default(),
            accounts: Vec::new(),
            source_accounts: Vec::new(),
            has_secret: changes().any(|change| change.field.is_secret()),
        };
        if changes().any(|change| matches!(change.field, Field::Identifiers(_))) {
            reversal.build_identifier_move(cluster, realm, parties)?;
        } else {
            reversal.request.parent.clone_from(&cluster.realm);
            for party in parties {
                reversal
                    .request
                    .parts
                    .push(party.transaction_part(cluster, realm)?);
                reversal.accounts.push(party.edit.account.clone());
            }
        }
        Ok(reversal)
    }

    /// Builds a transaction that changes identifiers. It can name only one account, so the only
    /// possible change to other accounts is that identifiers move from them to that one.
    fn build_identifier_move(
        &mut self,
        cluster: &Cluster,
        realm: &Realm,
        parties: &[AccountChanges<'_>],
    ) -> Result<(), &'static str> {
        let at = parties
            .iter()
            .position(|party| party.gained_identifiers().next().is_some());
        let taker = &parties[at.unwrap_or_default()];
        let mut moved = Vec::new();
        for giver in parties
            .iter()
            .filter(|party| party.edit.account != taker.edit.account)
        {
            let name = cluster.account_resource_name(&giver.edit.account);
            moved.extend(
                giver
                    .identifiers_moved_to(taker)?
                    .into_iter()
                    .map(|one| (one, name.clone())),
            );
            self.source_accounts
                .push((giver.edit.account.clone(), giver.edit.revision));
        }
        let changes = taker
            .changes
            .iter()
            .flat_map(|change| identifier_changes(change, &moved));
        let part = taker.transaction_part(cluster, realm)?;
        self.accounts.push(taker.edit.account.clone());
        self.request = v1::TransactRequest {
            name: part.name,
            conditions: part.conditions,
            writes: part.writes,
            account_etag: part.account_etag,
            account: part.account,
            update_mask: part.update_mask,
            set_attributes: part.set_attributes,
            remove_attributes: part.remove_attributes,
            identifier_changes: changes.collect(),
            ..Default::default()
        };
        Ok(())
    }

    /// Sends the request. Returns its outcome, and for each account the etag of the written items.
    pub(crate) async fn send(
        mut self,
        writer: &Writer,
    ) -> Result<(Outcome, BTreeMap<String, u64>), ClientError> {
        let (cluster, mut etags) = (&writer.cluster, BTreeMap::new());
        if writer.context.is_none() {
            return Ok((Outcome::Planned, etags));
        }
        // Moving an identifier takes no etag for the source account, so check its revision here.
        for (id, revision) in &self.source_accounts {
            let giver = Box::pin(cluster.account(id)).await?;
            if giver.is_none_or(|giver| giver.revision != *revision) {
                return Ok((Outcome::Left(Conflict::Meanwhile), etags));
            }
        }
        self.request.context.clone_from(&writer.context);
        let outcome = match Box::pin(cluster.client.transact(self.request, &cluster.call)).await {
            Ok(done) => {
                let written = done
                    .parts
                    .into_iter()
                    .map(|part| part.item_etag)
                    .chain([done.item_etag]);
                let written = self.accounts.into_iter().zip(written);
                etags.extend(written.filter_map(|(account, etag)| Some((account, etag.parse().ok()?))));
                Outcome::Done
            }
            Err(error) => Outcome::Left(match &*error.reason {
                "ETAG_MISMATCH" | "ITEM_EXISTS" | "ITEM_NOT_FOUND" | "ACCOUNT_PURGED" => Conflict::Meanwhile,
                _ => refusal_to_conflict(error, self.has_secret)?,
            }),
        };
        Ok((outcome, etags))
    }
}

impl<'p> AccountChanges<'p> {
    fn gained_identifiers(&self) -> impl Iterator<Item = &v1::Identifier> {
        self.changes
            .iter()
            .flat_map(|change| identifiers_only_in(&change.to, &change.from))
    }

    /// The identifiers that move from this account to `taker`. Fails if the account needs any other
    /// change.
    fn identifiers_moved_to(
        &self,
        taker: &AccountChanges<'_>,
    ) -> Result<Vec<&'p v1::Identifier>, &'static str> {
        const MOVE_WITH_OTHER_CHANGES_REASON: &str =
            "an identifier would have to move, and the account that has it would have to change, too";
        let is_alike = |one: &v1::Identifier, other: &v1::Identifier| {
            (&one.value, one.login_enabled, &one.verification)
                == (&other.value, other.login_enabled, &other.verification)
        };
        let mut given = Vec::new();
        for change in self.changes.iter().copied() {
            let (from, to) = (identifiers(change.from.as_ref()), identifiers(change.to.as_ref()));
            let stays = |kept: &v1::Identifier| {
                find_identifier(from, kept)
                    .is_some_and(|one| is_alike(one, kept) && (to.len() == 1 || one.primary == kept.primary))
            };
            if from.len() <= to.len() || !to.iter().all(stays) {
                return Err(MOVE_WITH_OTHER_CHANGES_REASON);
            }
            for one in identifiers_only_in(&change.from, &change.to) {
                if !is_alike(
                    one,
                    taker
                        .gained_identifiers()
                        .find(|gain| is_same_identifier(gain, one))
                        .ok_or(MOVE_WITH_OTHER_CHANGES_REASON)?,
                ) {
                    return Err(
                        "the identifier has another spelling, verification or login flag than at its earlier owner",
                    );
                }
                given.push(one);
            }
        }
        Ok(given)
    }

    /// The transaction part for all of this account's changes except those of identifiers.
    fn transaction_part(
        &self,
        cluster: &Cluster,
        realm: &Realm,
    ) -> Result<v1::TransactionPart, &'static str> {
        let updated = self
            .changes
            .iter()
            .copied()
            .filter(|change| is_profile_update(change));
        let update = build_update_request(self.edit.labels.clone(), updated);
        let mut part = v1::TransactionPart {
            name: cluster.account_resource_name(&self.edit.account),
            account: update.account,
            update_mask: update.update_mask,
            set_attributes: update.set_attributes,
            remove_attributes: update.remove_attributes,
            ..Default::default()
        };
        for change in &self.changes {
            let Field::Item(place, _) = &change.field else {
                part.account_etag = self.edit.revision.to_string();
                continue;
            };
            part.conditions.push(v1::ItemCondition {
                collection: place.collection.clone(),
                key: place.key.clone(),
                expected: Some(match &change.from {
                    Some(Value::Item(item)) => v1::item_condition::Expected::Etag(item.revision.to_string()),
                    _ => v1::item_condition::Expected::Exists(false),
                }),
            });
            part.writes.push(build_item_write(realm, place, change)?);
        }
        Ok(part)
    }
}

fn build_item_write(
    realm: &Realm,
    place: &ItemPlace,
    change: &Change,
) -> Result<v1::ItemWrite, &'static str> {
    use v1::item_update::Value as Updated;
    use v1::item_write::Change::{Data, Delete, Json, Update};
    let mut write = v1::ItemWrite {
        collection: place.collection.clone(),
        key: place.key.clone(),
        change: Some(Delete(true)),
        ..Default::default()
    };
    let Some(Value::Item(to)) = change.to.clone() else {
        return Ok(write);
    };
    // Choose between a put and an update. A put without an expiry would give the item the
    // collection's default TTL, while an update keeps its expiry.
    let rules = realm.config.collections.get(&place.collection);
    let updates =
        to.expire_time.is_none() && rules.is_some_and(|rules| rules.effective_default_ttl_ms().is_some());
    if updates && !matches!(&change.from, Some(Value::Item(from)) if from.expire_time.is_none()) {
        return Err("the item had no expiry, and a transaction would give it the collection's");
    }
    let update = |value| Update(v1::ItemUpdate { value: Some(value) });
    write.expire_time = to.expire_time.map(time::timestamp);
    write.change = Some(match (to.value, updates) {
        (ItemValue::Data(data), false) => Data(data),
        (ItemValue::Json(text), false) => Json(text),
        (ItemValue::Data(data), true) => update(Updated::Data(data)),
        (ItemValue::Json(text), true) => update(Updated::Json(text)),
    });
    Ok(write)
}
