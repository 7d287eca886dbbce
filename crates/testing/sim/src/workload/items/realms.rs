//! The realms of the items. Two last for the whole run. A third is created, filled up to its quota
//! and deleted, again and again under the same name.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, v1};
use prost_types::FieldMask;
use tokio::time::{Instant, sleep};

use super::calls::{BRIEF_COLLECTION_TTL_MS, collection_id, items_of_account};
use super::{ItemClient, RETRY_DELAY};
use crate::cluster::{Cluster, OPERATOR_CALLER};
use crate::config::Configuration;
use crate::history::{Collection, ItemAddress, REALM_PSEUDO_ACCOUNT};
use crate::workload::convert::duration;
use crate::workload::request::REALM;

pub(super) const SECOND_REALM: &str = "realms/second";
pub(super) const TEMPORARY_REALM: &str = "realms/passing";
/// The temporary realm's storage quota is smaller than this many values of [`VALUE_BYTES`] bytes.
const VALUES_TO_EXCEED_QUOTA: usize = 5;
const VALUE_BYTES: usize = 200;

/// Declares the collections, and creates the second realm. In some runs, that realm has a rate
/// limit which its clients exceed.
pub(in crate::workload) async fn declare_collections(
    client: &Client,
    configuration: &Configuration,
) -> Result<(), ClientError> {
    let options = CallOptions::deadline(Duration::from_secs(10));
    let collections = [
        (Collection::Aside, v1::OnMerge::SetAside, None),
        (
            Collection::Brief,
            v1::OnMerge::Delete,
            Some(BRIEF_COLLECTION_TTL_MS),
        ),
        (Collection::Moved, v1::OnMerge::Move, None),
        (Collection::Credit, v1::OnMerge::SetAside, None),
        (Collection::Reserved, v1::OnMerge::SetAside, None),
        (Collection::Unique, v1::OnMerge::Move, None),
        (Collection::Unowned, v1::OnMerge::Move, None),
    ];
    let collections = collections.map(|(collection, on_merge, ttl_ms)| {
        let of_realm = collection == Collection::Unowned;
        let rules = v1::Collection {
            owner: if of_realm {
                v1::CollectionOwner::Realm.into()
            } else {
                0
            },
            no_personal_data: of_realm,
            default_ttl: ttl_ms.map(duration),
            feed: collection != Collection::Aside,
            on_merge: on_merge.into(),
            secret: (collection == Collection::Reserved).then_some(false),
            unique_keys: Some(collection.has_unique_keys()),
            ..Default::default()
        };
        (collection_id(collection), rules)
    });
    let request = v1::GetRealmRequest {
        name: REALM.into(),
        consistency: None,
    };
    let first = client
        .get_realm(request, &options)
        .await?
        .realm
        .unwrap_or_default();
    if first.config.is_none_or(|config| config.collections.is_empty()) {
        let config = v1::RealmConfig {
            collections: collections.into(),
            ..Default::default()
        };
        let (realm, update_mask) = realm_with_config(REALM, config, &["collections"]);
        let request = v1::UpdateRealmRequest {
            realm,
            update_mask,
            etag: first.etag,
            ..Default::default()
        };
        client.update_realm(request, &options).await?;
    }
    // Give callers a quota, because the service counts a caller's stored bytes only if it has a
    // quota.
    let share = v1::Share {
        requests_per_second_max: if configuration.seed.is_multiple_of(5) {
            10
        } else {
            0
        },
        stored_bytes_max: 1 << 30,
    };
    let config = v1::RealmConfig {
        deletion_grace: Some(duration(4_000)),
        caller_shares: BTreeMap::from([(OPERATOR_CALLER.to_owned(), share)]),
        ..Default::default()
    };
    let request = create_realm_request(SECOND_REALM, config, &["deletion_grace", "caller_shares"]);
    match client.create_realm(request, &options).await {
        Err(error) if error.reason != "REALM_EXISTS" => Err(error),
        _ => Ok(()),
    }
}

fn realm_with_config(
    name: &str,
    config: v1::RealmConfig,
    fields: &[&str],
) -> (Option<v1::Realm>, Option<FieldMask>) {
    let realm = v1::Realm {
        name: name.into(),
        config: Some(config),
        ..Default::default()
    };
    let paths = fields.iter().map(|field| format!("config.{field}")).collect();
    (Some(realm), Some(FieldMask { paths }))
}

/// Builds a request for a realm with the rules of the default realm, except for `fields`.
fn create_realm_request(name: &str, config: v1::RealmConfig, fields: &[&str]) -> v1::CreateRealmRequest {
    let (realm, update_mask) = realm_with_config(name, config, fields);
    v1::CreateRealmRequest {
        realm,
        update_mask,
        rules_of: REALM.into(),
        ..Default::default()
    }
}

impl ItemClient {
    /// Repeatedly creates, fills and deletes the temporary realm until the time is over.
    pub(super) async fn create_and_delete_realm_repeatedly(mut self, cluster: &Cluster) {
        self.pair.number = 1;
        while Instant::now() < self.until {
            self.pair.client = cluster.operators_client();
            // Ignore errors, because the realm's name stays taken until the previous realm's purge
            // is complete.
            let _ = Box::pin(self.create_and_fill_realm()).await;
            let request = v1::DeleteRealmRequest {
                name: TEMPORARY_REALM.into(),
                confirm: TEMPORARY_REALM.trim_start_matches("realms/").into(),
                grace: Some(duration(0)),
                ..Default::default()
            };
            let deleted = Box::pin(self.pair.client.delete_realm(request, &self.pair.options)).await;
            if deleted.is_ok()
                && Box::pin(self.count_items_on_first_page())
                    .await
                    .is_ok_and(|count| count > 0)
            {
                self.recorder
                    .record_violation("a deleted realm shows its items".into());
            }
            sleep(RETRY_DELAY * 4).await;
        }
    }

    async fn create_and_fill_realm(&self) -> Result<(), ClientError> {
        let (client, options) = (&self.pair.client, &self.pair.options);
        let share = v1::Share {
            requests_per_second_max: 0,
            stored_bytes_max: (VALUES_TO_EXCEED_QUOTA * VALUE_BYTES) as u64,
        };
        let config = v1::RealmConfig {
            share: Some(share),
            ..Default::default()
        };
        client
            .create_realm(create_realm_request(TEMPORARY_REALM, config, &["share"]), options)
            .await?;
        if self.count_items_on_first_page().await? > 0 {
            self.recorder
                .record_violation("a new realm has items of another".into());
        }
        self.pair.create_account(0).await?;
        let counter = ItemAddress(REALM_PSEUDO_ACCOUNT, Collection::Unowned, 0);
        Box::pin(
            self.pair
                .increment(self.pair.item_name(counter), 1, Some(60_000), String::new()),
        )
        .await?;
        for place in items_of_account(0)
            .rev()
            .filter(|place| place.1 != Collection::Brief)
            .take(VALUES_TO_EXCEED_QUOTA)
        {
            let request = v1::PutItemRequest {
                name: self.pair.item_name(place),
                value: Some(v1::put_item_request::Value::Data(vec![0; VALUE_BYTES].into())),
                ..Default::default()
            };
            client.put_item(request, options).await?;
        }
        self.recorder
            .record_violation("a realm stores more than its quota".into());
        Ok(())
    }

    /// The number of items on the first page of a list of all the realm's items.
    async fn count_items_on_first_page(&self) -> Result<usize, ClientError> {
        let parent = format!("{TEMPORARY_REALM}/accounts/-/collections/-");
        let request = v1::ListItemsRequest {
            parent,
            include_realm_items: true,
            ..Default::default()
        };
        Ok(self
            .pair
            .client
            .list_items(request, &self.pair.options)
            .await?
            .items
            .len())
    }
}
