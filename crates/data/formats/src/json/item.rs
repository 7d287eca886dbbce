//! The JSON form of an item: one line of an export of items.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_wire::v1;
use serde::{Deserialize, Serialize};

use super::time::{time, time_text};

/// An item as JSON. It has either `json` or `data`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ItemJson {
    /// The ID of the account that owns the item.
    pub account_id: String,
    /// The name of the item's collection.
    pub collection: String,
    /// The item's key.
    pub key: String,
    /// The item's JSON value, embedded as a string so that a round trip preserves its exact bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub json: Option<String>,
    /// A binary value, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// The item's etag, which an import ignores.
    #[serde(default)]
    pub etag: String,
    /// When the item was last written. If set, an import restores the item with this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_time: Option<String>,
    /// When the item expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<String>,
}

impl From<v1::Item> for ItemJson {
    fn from(item: v1::Item) -> Self {
        let parts: Vec<&str> = item.name.splitn(8, '/').collect();
        let part = |at: usize| parts.get(at).copied().unwrap_or_default().to_owned();
        let (json, data) = match item.value {
            Some(v1::item::Value::Json(text)) => (Some(text), None),
            Some(v1::item::Value::Data(bytes)) => (None, Some(STANDARD.encode(bytes))),
            None => (None, None),
        };
        ItemJson {
            account_id: part(3),
            collection: part(5),
            key: part(7),
            json,
            data,
            etag: item.etag,
            update_time: item.update_time.map(time_text),
            expire_time: item.expire_time.map(time_text),
        }
    }
}

impl ItemJson {
    /// The request that stores the item in this realm (`realms/{realm}`), unless it exists.
    ///
    /// # Errors
    /// The invalid field, and why. The message contains no key and no value.
    pub fn into_put(self, realm: &str) -> Result<v1::PutItemRequest, String> {
        use v1::put_item_request::Value;
        let ItemJson {
            account_id,
            collection,
            key,
            ..
        } = &self;
        if account_id.contains('/') || collection.contains('/') {
            return Err("account_id and collection must not contain `/`".to_owned());
        }
        let read = |field: &str, text: &Option<String>| {
            let read = text.as_deref().map(time).transpose();
            read.map_err(|why| format!("{field}: {why}"))
        };
        Ok(v1::PutItemRequest {
            name: format!("{realm}/accounts/{account_id}/collections/{collection}/items/{key}"),
            expire_time: read("expire_time", &self.expire_time)?,
            restored_update_time: read("update_time", &self.update_time)?,
            if_absent: true,
            value: Some(match (self.json, self.data) {
                (Some(text), None) => Value::Json(text),
                (None, Some(data)) => {
                    Value::Data(STANDARD.decode(data).map_err(|_| "data: is not Base64")?.into())
                }
                _ => return Err("must have either json or data".to_owned()),
            }),
            ..v1::PutItemRequest::default()
        })
    }
}
