//! The forms in which a change is written.

use holdfast_client::v1;
use holdfast_external::{Error, ErrorKind};
use holdfast_formats::json::ChangeJson;
use serde::Serialize;

/// The text that a change's line begins with, for each [`ChangeFormat`].
pub(crate) const CHANGE_LINE_PREFIXES: [&[u8]; 2] = [b"{\"account_id\":", b"{\"specversion\":"];

/// The output format of a change. Each variant's number is part of NATS message IDs, so it must not
/// change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeFormat {
    /// A JSON object.
    Json,
    /// The same object in a CloudEvents envelope.
    CloudEvents,
}

/// The cluster and snapshot that a change comes from. They distinguish changes with the same
/// account and revision.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// The cluster's id.
    pub cluster_id: String,
    /// A unique name for the snapshot with which the stream began.
    pub snapshot: String,
}

impl Origin {
    /// The suffix that makes a change's id unique. In a snapshot, it is the snapshot's name.
    /// Changes to items do not raise the account's revision, so they get their time, request ID and
    /// first item. A login event has an ID of its own.
    pub(crate) fn unique_change_id_suffix(&self, change: &v1::AccountChange) -> String {
        match change.kind() {
            v1::ChangeKind::Snapshot => format!("@{}", self.snapshot),
            v1::ChangeKind::ItemsChanged => {
                let time = change.change_time.unwrap_or_default();
                let first = change
                    .items
                    .first()
                    .map(|item| format!("{}/{}", item.collection, item.key));
                // Hash the item's key, because it may be personal data.
                let item = &blake3::hash(first.unwrap_or_default().as_bytes()).to_hex()[..16];
                format!("@{}.{:09}@{}@{item}", time.seconds, time.nanos, change.request_id)
            }
            _ => change
                .login
                .as_ref()
                .map_or_else(String::new, |login| format!("@{}", login.event_id)),
        }
    }
}

/// A new unique name, from a UUID.
pub(crate) fn new_unique_name() -> String {
    uuid::Uuid::now_v7().simple().to_string()
}

/// A change to write.
#[derive(Debug, Clone)]
pub(crate) struct OutgoingChange {
    pub(crate) change: v1::AccountChange,
    /// Whether the account was removed from the change, because it is too large for the
    /// destination.
    pub(crate) is_account_omitted: bool,
}

impl From<v1::AccountChange> for OutgoingChange {
    fn from(change: v1::AccountChange) -> Self {
        OutgoingChange {
            change,
            is_account_omitted: false,
        }
    }
}

impl ChangeFormat {
    /// Adds the change to `out`, without a line break.
    pub(crate) fn encode(
        self,
        item: OutgoingChange,
        origin: &Origin,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let encoded = match self {
            ChangeFormat::Json => serde_json::to_writer(out, &ChangePayload::from(item)),
            ChangeFormat::CloudEvents => serde_json::to_writer(out, &CloudEvent::new(item, origin)),
        };
        encoded.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
    }

    /// Encodes the changes as JSON Lines.
    pub(crate) fn encode_lines(
        self,
        changes: Vec<v1::AccountChange>,
        origin: &Origin,
    ) -> Result<Vec<u8>, Error> {
        let mut lines = Vec::new();
        for change in changes {
            self.encode(change.into(), origin, &mut lines)?;
            lines.push(b'\n');
        }
        Ok(lines)
    }
}

/// A change as a JSON object.
#[derive(Debug, Serialize)]
struct ChangePayload {
    #[serde(flatten)]
    change: ChangeJson,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    account_omitted: bool,
}

impl From<OutgoingChange> for ChangePayload {
    fn from(item: OutgoingChange) -> Self {
        ChangePayload {
            change: item.change.into(),
            account_omitted: item.is_account_omitted,
        }
    }
}

/// An event in the JSON format of CloudEvents 1.0.
#[derive(Debug, Serialize)]
struct CloudEvent {
    specversion: &'static str,
    /// The event's id, which is unique together with `source`.
    id: String,
    source: String,
    #[serde(rename = "type")]
    kind: String,
    /// The account's id.
    subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    datacontenttype: &'static str,
    data: ChangePayload,
}

impl CloudEvent {
    fn new(item: OutgoingChange, origin: &Origin) -> Self {
        let realm = item.change.name.split("/accounts/").next().unwrap_or_default();
        let source = format!("//holdfast/{realm}?cluster={}", origin.cluster_id);
        let suffix = origin.unique_change_id_suffix(&item.change);
        let data = ChangePayload::from(item);
        let change = &data.change;
        let kind = change.kind.to_lowercase();
        CloudEvent {
            specversion: "1.0",
            id: format!("{}@{}@{kind}{suffix}", change.account_id, change.revision),
            source,
            kind: format!("dev.holdfast.account.{kind}"),
            subject: change.account_id.clone(),
            time: change.change_time.clone(),
            datacontenttype: "application/json",
            data,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change() -> v1::AccountChange {
        v1::AccountChange {
            name: "realms/default/accounts/ann".into(),
            revision: 2,
            change_time: Some(prost_types::Timestamp::default()),
            kind: v1::ChangeKind::IdentifiersChanged.into(),
            ..v1::AccountChange::default()
        }
    }

    fn origin(cluster_id: &str, snapshot: &str) -> Origin {
        Origin {
            cluster_id: cluster_id.into(),
            snapshot: snapshot.into(),
        }
    }

    #[test]
    fn source_and_id_are_the_same_only_for_the_same_event() {
        use v1::ChangeKind::{Created, Snapshot};
        let name = |kind: v1::ChangeKind, cluster, snapshot| {
            let change = v1::AccountChange {
                kind: kind.into(),
                ..change()
            };
            let event = CloudEvent::new(change.into(), &origin(cluster, snapshot));
            (event.source, event.id)
        };
        let different = std::collections::BTreeSet::from([
            name(Created, "c1", "s1"),
            name(Created, "c2", "s1"),
            name(Snapshot, "c1", "s1"),
            name(Snapshot, "c1", "s2"),
        ]);
        assert_eq!(different.len(), 4);
        assert_eq!(name(Created, "c1", "s1"), name(Created, "c1", "s2"));
    }

    #[test]
    fn an_event_has_the_attributes_that_cloudevents_requires() {
        let line = ChangeFormat::CloudEvents
            .encode_lines(vec![change()], &origin("c1", "s1"))
            .unwrap();
        let event: serde_json::Value = serde_json::from_slice(&line).unwrap();
        let expected = serde_json::json!({
            "specversion": "1.0",
            "id": "ann@2@identifiers_changed",
            "source": "//holdfast/realms/default?cluster=c1",
            "type": "dev.holdfast.account.identifiers_changed",
            "subject": "ann",
            "time": "1970-01-01T00:00:00Z",
            "datacontenttype": "application/json",
            "data": {
                "account_id": "ann",
                "kind": "IDENTIFIERS_CHANGED",
                "revision": 2,
                "change_time": "1970-01-01T00:00:00Z",
            },
        });
        assert_eq!(event, expected);
    }

    #[test]
    fn every_form_has_a_known_start() {
        for (format, start) in [ChangeFormat::Json, ChangeFormat::CloudEvents]
            .into_iter()
            .zip(CHANGE_LINE_PREFIXES)
        {
            assert!(
                format
                    .encode_lines(vec![change()], &origin("c1", "s1"))
                    .unwrap()
                    .starts_with(start)
            );
        }
    }

    #[test]
    fn login_events_of_one_request_have_different_ids() {
        let ended = |event_id: &str| {
            let login = v1::LoginEvent {
                event_id: event_id.to_owned(),
                cause: v1::SessionEndCause::Eviction.into(),
                ..Default::default()
            };
            let change = v1::AccountChange {
                name: "realms/default/accounts/ada".to_owned(),
                kind: v1::ChangeKind::SessionEnded.into(),
                login: Some(login),
                ..Default::default()
            };
            serde_json::to_value(CloudEvent::new(change.into(), &Origin::default())).unwrap()
        };
        let first = ended("7-0");
        assert_eq!(first["id"], "ada@0@session_ended@7-0");
        assert_eq!(
            first["data"]["login"],
            serde_json::json!({ "event_id": "7-0", "cause": "EVICTION" })
        );
        assert_ne!(first["id"], ended("7-1")["id"]);
    }
}
