//! A consumer of changes that acknowledges them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use serde_json::{Value, json};

use super::json::Api;

pub(crate) struct Consumer<'a> {
    api: &'a Api,
    request: v1::WatchAccountsRequest,
    stream: tonic::Streaming<v1::WatchAccountsResponse>,
    /// The cursor of the last message, in Base64.
    pub(crate) cursor: String,
    pub(crate) changes: Vec<v1::AccountChange>,
}

impl Api {
    /// Registers a consumer and reads its first message. `request` has the other fields.
    pub(crate) async fn consume(&self, realm: &str, name: &str, mut request: Value) -> Consumer<'_> {
        self.ok("AcknowledgeChanges", json!({ "parent": realm, "consumer": name }))
            .await;
        (request["parent"], request["consumer"]) = (realm.into(), name.into());
        let request: v1::WatchAccountsRequest = holdfast_wire::json::to_message(&request).unwrap();
        let opened = ChangeServiceClient::new(self.client.clone())
            .watch_accounts(request.clone())
            .await;
        let mut consumer = Consumer {
            api: self,
            request,
            stream: opened.unwrap().into_inner(),
            cursor: String::new(),
            changes: Vec::new(),
        };
        consumer.read().await.unwrap();
        consumer
    }
}

impl Consumer<'_> {
    /// Reads a message. Returns whether it is complete, or the reason why the stream has ended.
    pub(crate) async fn read(&mut self) -> Result<bool, String> {
        let message = self.stream.message().await;
        let message = message
            .map_err(|status| ErrorView::of(&status).unwrap().reason)?
            .unwrap();
        self.cursor = BASE64_STANDARD.encode(&message.cursor);
        self.changes.extend(message.changes);
        Ok(message.complete_time.is_some())
    }

    /// Reads until the stream has delivered a change of this kind for the account.
    pub(crate) async fn read_until(&mut self, account: &str, kind: v1::ChangeKind) {
        while !self
            .changes
            .iter()
            .any(|one| one.name == account && one.kind() == kind)
        {
            self.read().await.unwrap();
        }
    }

    /// Acknowledges the current cursor. Returns whether the cluster reports a gap.
    pub(crate) async fn acknowledge(&self) -> bool {
        let request = json!({ "parent": self.request.parent, "consumer": self.request.consumer, "cursor": self.cursor });
        self.api.ok("AcknowledgeChanges", request).await["gap"].is_string()
    }
}
