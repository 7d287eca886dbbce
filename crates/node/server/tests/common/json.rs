//! Calls any method over gRPC with its messages as JSON, which keeps long stories short.

use bytes::{Buf, BufMut, Bytes};
use holdfast_api::methods::ALL;
use holdfast_backup::time_text;
use holdfast_types::Clock;
use holdfast_wire::json::Method;
use holdfast_wire::status::ErrorView;
use serde_json::{Value, json};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{Cluster, request_id};

/// The connections of one caller to one node.
pub(crate) struct Api {
    pub(crate) client: Channel,
    pub(crate) admin: Channel,
}

impl Api {
    pub(crate) fn of(cluster: &Cluster, node: u64) -> Self {
        let config = &cluster.configs[&node];
        Api {
            client: cluster.channel(config.listen_client()),
            admin: cluster.channel(config.listen_admin()),
        }
    }

    /// Calls the method with this name. A change gets a request id if it has none.
    pub(crate) async fn call(&self, verb: &str, mut request: Value) -> Result<Value, ErrorView> {
        let method = ALL
            .iter()
            .find(|method| method.service_and_verb().1 == verb)
            .unwrap();
        if method.has_request_id() && !verb.starts_with("Batch") && request["requestId"].is_null() {
            request["requestId"] = request_id().into();
        }
        let path = format!("/{}", method.name);
        let json = Method::at(&path).unwrap();
        let request = Request::new(Bytes::from(
            json.request_from_json(request.to_string().as_bytes()).unwrap(),
        ));
        let channel = if method.is_on_client_port() {
            &self.client
        } else {
            &self.admin
        };
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        match grpc.unary(request, path.parse().unwrap(), RawCodec).await {
            Ok(response) => {
                Ok(serde_json::from_slice(&json.response_to_json(response.get_ref()).unwrap()).unwrap())
            }
            Err(status) => Err(ErrorView::of(&status).unwrap_or_else(|| panic!("{status:?}"))),
        }
    }

    /// Sends these messages to a streaming method, and returns its first `count` answers.
    pub(crate) async fn stream(
        &self,
        path: &str,
        requests: &[Value],
        count: usize,
    ) -> Result<Vec<Value>, String> {
        let path = format!("/holdfast.v1.{path}");
        let json = Method::at(&path).unwrap();
        let encode =
            |request: &Value| Bytes::from(json.request_from_json(request.to_string().as_bytes()).unwrap());
        let requests = Request::new(futures::stream::iter(
            requests.iter().map(encode).collect::<Vec<_>>(),
        ));
        let reason = |status: Status| ErrorView::of(&status).unwrap().reason;
        let mut grpc = tonic::client::Grpc::new(self.client.clone());
        grpc.ready().await.unwrap();
        let mut stream = grpc
            .streaming(requests, path.parse().unwrap(), RawCodec)
            .await
            .map_err(reason)?
            .into_inner();
        let mut answers = Vec::new();
        while answers.len() < count
            && let Some(answer) = stream.message().await.map_err(reason)?
        {
            answers.push(serde_json::from_slice(&json.response_to_json(&answer).unwrap()).unwrap());
        }
        Ok(answers)
    }

    pub(crate) async fn ok(&self, verb: &str, request: Value) -> Value {
        self.call(verb, request)
            .await
            .unwrap_or_else(|error| panic!("{verb}: {error:?}"))
    }

    /// The reason of a failure, and the first invalid field if there is one.
    pub(crate) async fn fails(&self, verb: &str, request: Value) -> String {
        let error = self.call(verb, request).await.expect_err(verb);
        let field = error.violations.first().map(|violation| violation.field.as_str());
        format!("{} {}", error.reason, field.unwrap_or_default())
            .trim_end()
            .to_owned()
    }

    /// Replaces one rule of a realm. `rule` is its name in JSON.
    pub(crate) async fn try_rule(&self, realm: &str, rule: &str, value: Value) -> Result<Value, ErrorView> {
        let etag = self.ok("GetRealm", json!({ "name": realm })).await["realm"]["etag"].clone();
        let realm = json!({ "name": realm, "config": { rule: value } });
        self.call(
            "UpdateRealm",
            json!({ "realm": realm, "updateMask": format!("config.{rule}"), "etag": etag }),
        )
        .await
    }

    pub(crate) async fn set_rule(&self, realm: &str, rule: &str, value: Value) {
        self.try_rule(realm, rule, value).await.unwrap();
    }

    /// Creates an account with the address `ID@example.com`, and returns its name.
    pub(crate) async fn account(&self, realm: &str, id: &str) -> String {
        let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": format!("{id}@example.com") });
        let request = json!({ "parent": realm, "accountId": id, "account": { "identifiers": [email] } });
        self.ok("CreateAccount", request).await;
        format!("{realm}/accounts/{id}")
    }

    /// Confirms this clock's time, as an operator does after a long outage.
    pub(crate) async fn confirm_time(&self, clock: &dyn Clock) -> Value {
        let request = || json!({ "time": time_text(clock.now()) });
        match self.call("ConfirmTime", request()).await {
            // The leader may record the same jump of the clocks at this moment. It does so once.
            Err(refused) if refused.reason == "CONTENTION" => self.ok("ConfirmTime", request()).await,
            answer => answer.unwrap(),
        }
    }

    /// The accounts, items and bytes of a realm.
    pub(crate) async fn usage(&self, realm: &str) -> [u64; 3] {
        let usage = self.ok("GetRealm", json!({ "name": realm })).await["realm"]["usage"].clone();
        assert!(usage.is_object(), "the realm is not counted");
        ["accounts", "items", "storedBytes"]
            .map(|field| usage[field].as_str().map_or(0, |text| text.parse().unwrap()))
    }
}

/// A codec that passes encoded messages on unchanged.
#[derive(Clone, Copy)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
