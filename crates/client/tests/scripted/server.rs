//! The servers that follow a script.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdfast_api::v1::account_service_server::{AccountService, AccountServiceServer};
use holdfast_client::v1;
use holdfast_wire::status::{Problem, Reason};
use prost::Message;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use super::{batch, imports};

/// What a server does with one call.
#[derive(Clone)]
pub(super) enum Behavior {
    Answer,
    Fail(Status),
    /// Answer, and send this address as the leader's.
    NameLeader(String),
    /// Never answer, as a frozen node does.
    Freeze,
    /// For imports: return results for this many items, then break the stream.
    BreakAfter(usize),
    /// Like `BreakAfter`, but with a pause before the stream breaks.
    BreakLater(usize, Duration),
    /// For imports: refuse messages with more bytes than this.
    RefuseAbove(usize),
    /// For imports: act as if the records of all completed items had expired.
    Expire,
    /// For exports: end the stream before its first message.
    EndAtOnce,
    /// For imports: send the header of a server that ignores the etags of items.
    IgnoreEdits,
}

/// What a server received with one call.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ReceivedCall {
    pub(super) request_id: String,
    pub(super) caller: String,
    pub(super) has_timeout: bool,
    pub(super) traceparent: String,
    pub(super) tracestate: String,
}

/// A server with a script. After the end of the script, it answers normally.
#[derive(Clone, Default)]
pub(super) struct ScriptedServer {
    pub(super) script: Arc<Mutex<VecDeque<Behavior>>>,
    pub(super) seen: Arc<Mutex<Vec<ReceivedCall>>>,
    /// Revisions of the items that imports have completed on any stream, by index.
    pub(super) settled: Arc<Mutex<std::collections::BTreeMap<u64, u64>>>,
    pub(super) address: String,
}

impl ScriptedServer {
    pub(super) async fn start(script: impl IntoIterator<Item = Behavior>) -> Self {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let scripted = ScriptedServer {
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            address,
            ..Self::default()
        };
        let service = AccountServiceServer::new(scripted.clone());
        tokio::spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming),
        );
        scripted
    }

    fn record_call<T>(&self, request: &Request<T>, request_id: &str) -> Behavior {
        let text = |key: &str| {
            request
                .metadata()
                .get(key)
                .map_or("", |value| value.to_str().unwrap())
                .to_owned()
        };
        self.seen.lock().unwrap().push(ReceivedCall {
            request_id: request_id.to_owned(),
            caller: text("holdfast-caller"),
            has_timeout: !text("grpc-timeout").is_empty(),
            traceparent: text("traceparent"),
            tracestate: text("tracestate"),
        });
        self.script
            .lock()
            .unwrap()
            .pop_front()
            .unwrap_or(Behavior::Answer)
    }

    async fn act_out_behavior<R: Default>(&self, act: Behavior) -> Result<Response<R>, Status> {
        match act {
            Behavior::Answer
            | Behavior::BreakAfter(_)
            | Behavior::BreakLater(..)
            | Behavior::RefuseAbove(_)
            | Behavior::Expire
            | Behavior::IgnoreEdits
            | Behavior::EndAtOnce => Ok(Response::new(R::default())),
            Behavior::Fail(status) => Err(status),
            Behavior::NameLeader(leader) => {
                let mut response = Response::new(R::default());
                response
                    .metadata_mut()
                    .insert("holdfast-leader", leader.parse().unwrap());
                Ok(response)
            }
            Behavior::Freeze => std::future::pending().await,
        }
    }

    pub(super) fn calls(&self) -> usize {
        self.seen.lock().unwrap().len()
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn import_header(act: &Behavior, highest: u64) -> v1::ImportAccountsResponse {
    let header = v1::ImportHeader {
        resume_after_index: highest,
        credentials: true,
        secrets: true,
        edits: !matches!(act, Behavior::IgnoreEdits),
        ..Default::default()
    };
    v1::ImportAccountsResponse {
        payload: Some(v1::import_accounts_response::Payload::Header(header)),
        resume_after_index: highest,
    }
}

#[tonic::async_trait]
impl AccountService for ScriptedServer {
    async fn create_account(
        &self,
        request: Request<v1::CreateAccountRequest>,
    ) -> Result<Response<v1::CreateAccountResponse>, Status> {
        let act = self.record_call(&request, &request.get_ref().request_id);
        self.act_out_behavior(act).await
    }

    async fn get_account(
        &self,
        request: Request<v1::GetAccountRequest>,
    ) -> Result<Response<v1::GetAccountResponse>, Status> {
        let act = self.record_call(&request, "");
        self.act_out_behavior(act).await
    }

    type ImportAccountsStream = ResponseStream<v1::ImportAccountsResponse>;

    async fn import_accounts(
        &self,
        request: Request<Streaming<v1::ImportAccountsRequest>>,
    ) -> Result<Response<Self::ImportAccountsStream>, Status> {
        let act = self.record_call(&request, "");
        if let Behavior::Fail(status) = act {
            return Err(status);
        }
        let (limit, pause) = match &act {
            Behavior::BreakAfter(count) => (*count, Duration::ZERO),
            Behavior::BreakLater(count, pause) => (*count, *pause),
            _ => (usize::MAX, Duration::ZERO),
        };
        let message_bytes_max = match &act {
            Behavior::RefuseAbove(bytes) => *bytes,
            _ => usize::MAX,
        };
        let settled = self.settled.clone();
        let highest = settled.lock().unwrap().keys().next_back().copied().unwrap_or(0);
        let forgotten_through = if matches!(act, Behavior::Expire) {
            highest
        } else {
            0
        };
        let header = import_header(&act, highest);
        let items = request.into_inner().flat_map(move |message| {
            let items = match message {
                Ok(message) if message.encoded_len() > message_bytes_max => {
                    vec![Err(imports::too_large_status(
                        message.encoded_len(),
                        message_bytes_max,
                    ))]
                }
                Ok(v1::ImportAccountsRequest {
                    payload: Some(v1::import_accounts_request::Payload::Batch(batch)),
                }) => batch.items.into_iter().map(Ok).collect(),
                _ => Vec::new(),
            };
            futures::stream::iter(items)
        });
        // Each answer has one result, even if the items arrived together.
        let results = items.filter_map(move |item| {
            let settled = settled.clone();
            async move {
                let item = match item {
                    Ok(item) => item,
                    Err(status) => return Some(Err(status)),
                };
                if item.index <= forgotten_through {
                    return Some(Err(Problem::new(Reason::RequestIdExpired, "scripted").to_status()));
                }
                Some(Ok(imports::result_of(item.index, &settled)))
            }
        });
        let broken = futures::stream::iter((limit != usize::MAX).then_some(())).then(move |()| async move {
            tokio::time::sleep(pause).await;
            Err(Status::unavailable("connection lost"))
        });
        let answers = futures::stream::iter([Ok(header)])
            .chain(results.take(limit))
            .chain(broken);
        let mut response: Response<Self::ImportAccountsStream> = Response::new(Box::pin(answers));
        if let Behavior::NameLeader(leader) = act {
            response
                .metadata_mut()
                .insert("holdfast-leader", leader.parse().unwrap());
        }
        Ok(response)
    }

    type ExportAccountsStream = ResponseStream<v1::ExportAccountsResponse>;

    async fn export_accounts(
        &self,
        request: Request<v1::ExportAccountsRequest>,
    ) -> Result<Response<Self::ExportAccountsStream>, Status> {
        let act = self.record_call(&request, "");
        if let Behavior::Fail(status) = act {
            return Err(status);
        }
        let batch = v1::ExportBatch {
            accounts: vec![v1::Account::default(); 2],
            secrets: Vec::new(),
        };
        let messages = [
            v1::export_accounts_response::Payload::Header(v1::ExportHeader::default()),
            v1::export_accounts_response::Payload::Batch(batch),
        ];
        let mut answers: Vec<Result<v1::ExportAccountsResponse, Status>> = messages
            .into_iter()
            .map(|payload| {
                Ok(v1::ExportAccountsResponse {
                    payload: Some(payload),
                })
            })
            .collect();
        match act {
            Behavior::BreakAfter(_) => answers.push(Err(Status::unavailable("connection lost"))),
            Behavior::EndAtOnce => answers.clear(),
            _ => {}
        }
        Ok(Response::new(Box::pin(futures::stream::iter(answers))))
    }

    async fn batch_get_accounts(
        &self,
        request: Request<v1::BatchGetAccountsRequest>,
    ) -> Result<Response<v1::BatchGetAccountsResponse>, Status> {
        let act = self.record_call(&request, "");
        self.act_out_behavior(act).await
    }

    async fn batch_change_accounts(
        &self,
        request: Request<v1::BatchChangeAccountsRequest>,
    ) -> Result<Response<v1::BatchChangeAccountsResponse>, Status> {
        let act = self.record_call(&request, "");
        let template = self.act_out_behavior(act).await?;
        Ok(batch::batch_response(request.into_inner(), template))
    }

    async fn lookup_account(
        &self,
        _: Request<v1::LookupAccountRequest>,
    ) -> Result<Response<v1::LookupAccountResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn batch_lookup_accounts(
        &self,
        request: Request<v1::BatchLookupAccountsRequest>,
    ) -> Result<Response<v1::BatchLookupAccountsResponse>, Status> {
        let act = self.record_call(&request, "");
        self.act_out_behavior(act).await
    }

    async fn update_account(
        &self,
        _: Request<v1::UpdateAccountRequest>,
    ) -> Result<Response<v1::UpdateAccountResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn change_identifiers(
        &self,
        _: Request<v1::ChangeIdentifiersRequest>,
    ) -> Result<Response<v1::ChangeIdentifiersResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn delete_account(
        &self,
        _: Request<v1::DeleteAccountRequest>,
    ) -> Result<Response<v1::DeleteAccountResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn undelete_account(
        &self,
        _: Request<v1::UndeleteAccountRequest>,
    ) -> Result<Response<v1::UndeleteAccountResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn list_accounts(
        &self,
        _: Request<v1::ListAccountsRequest>,
    ) -> Result<Response<v1::ListAccountsResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn search_accounts(
        &self,
        _: Request<v1::SearchAccountsRequest>,
    ) -> Result<Response<v1::SearchAccountsResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }
}
