//! Short constructors for requests, and plain gRPC clients for one chosen node. These clients
//! neither retry nor look for the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::{CallOptions, Client};
use holdfast_wire::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// The realm that exists from the start.
pub const REALM: &str = "realms/default";

/// Deadline of one plain call.
pub const CALL_LIMIT: Duration = Duration::from_secs(10);

/// A client of AccountService at `address`.
pub type Accounts = v1::account_service_client::AccountServiceClient<Channel>;

/// A client of ClusterService at `address`.
pub type ClusterAdmin = v1::cluster_service_client::ClusterServiceClient<Channel>;

/// A connection to `address`.
pub async fn channel(address: &str) -> Result<Channel, tonic::transport::Error> {
    Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(Duration::from_secs(2))
        .connect()
        .await
}

/// AccountService at `address`.
pub async fn accounts(address: &str) -> Result<Accounts, tonic::transport::Error> {
    Ok(Accounts::new(channel(address).await?))
}

/// ClusterService at `address`.
pub async fn cluster_service(address: &str) -> Result<ClusterAdmin, tonic::transport::Error> {
    Ok(ClusterAdmin::new(channel(address).await?))
}

/// RealmService at `address`.
pub async fn realm_service(
    address: &str,
) -> Result<v1::realm_service_client::RealmServiceClient<Channel>, tonic::transport::Error> {
    Ok(v1::realm_service_client::RealmServiceClient::new(
        channel(address).await?,
    ))
}

/// `message` with a deadline, and the caller name that the stories use.
pub fn request<M>(message: M, deadline: Duration) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(deadline);
    request
        .metadata_mut()
        .insert("holdfast-caller", "stories".parse().unwrap());
    request
}

/// True if the node at `address` answers a linearizable read. Then there is a leader, and it has
/// confirmed with a quorum that it leads.
pub async fn answers(address: &str) -> bool {
    let Ok(mut client) = accounts(address).await else {
        return false;
    };
    let read = v1::GetAccountRequest {
        name: account_name("nobody"),
        ..Default::default()
    };
    matches!(client.get_account(request(read, Duration::from_secs(2))).await, Err(status) if status.code() == Code::NotFound)
}

/// The resource name of an account.
pub fn account_name(id: &str) -> String {
    format!("{REALM}/accounts/{id}")
}

/// A fresh request id.
pub fn request_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

/// A primary identifier, as in a request that creates or changes an account.
pub fn identifier(kind: v1::IdentifierKind, value: &str) -> v1::Identifier {
    v1::Identifier {
        kind: kind.into(),
        value: value.to_owned(),
        primary: Some(true),
        ..Default::default()
    }
}

/// An identifier, as in a lookup.
pub fn reference(kind: v1::IdentifierKind, value: &str) -> v1::IdentifierReference {
    v1::IdentifierReference {
        kind: kind.into(),
        value: value.to_owned(),
        ..Default::default()
    }
}

/// A request that creates account `id` with one email. If `id` is empty, the server derives one
/// from the request id.
pub fn create(id: &str, email: &str, request_id: &str) -> v1::CreateAccountRequest {
    v1::CreateAccountRequest {
        parent: REALM.to_owned(),
        account_id: id.to_owned(),
        account: Some(v1::Account {
            display_name: format!("Owner of {email}"),
            identifiers: vec![identifier(v1::IdentifierKind::Email, email)],
            ..Default::default()
        }),
        request_id: request_id.to_owned(),
        context: None,
        read_mask: None,
    }
}

/// A linearizable read of account `id`.
pub fn get(id: &str) -> v1::GetAccountRequest {
    v1::GetAccountRequest {
        name: account_name(id),
        ..v1::GetAccountRequest::default()
    }
}

/// A linearizable lookup of an email.
pub fn lookup(email: &str) -> v1::LookupAccountRequest {
    v1::LookupAccountRequest {
        parent: REALM.to_owned(),
        identifier: Some(reference(v1::IdentifierKind::Email, email)),
        ..v1::LookupAccountRequest::default()
    }
}

/// A request that sets attribute `counter` of account `id`.
pub fn set_counter(id: &str, value: i64, request_id: &str) -> v1::UpdateAccountRequest {
    let attribute = v1::Attribute {
        value: Some(v1::attribute::Value::Int64Value(value)),
        ..Default::default()
    };
    v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account_name(id),
            ..Default::default()
        }),
        set_attributes: [("counter".to_owned(), attribute)].into(),
        request_id: request_id.to_owned(),
        ..Default::default()
    }
}

/// Attribute `counter` of an account; 0 if it has none.
pub fn counter(account: &v1::Account) -> i64 {
    match account
        .attributes
        .get("counter")
        .and_then(|attribute| attribute.value.as_ref())
    {
        Some(v1::attribute::Value::Int64Value(value)) => *value,
        _ => 0,
    }
}

/// The password hashes that a login service gets for what a person typed.
pub async fn password_hashes(client: &Client, typed: &str) -> Vec<String> {
    let request = v1::GetLoginRecordRequest {
        parent: REALM.to_owned(),
        identifier: typed.to_owned(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..Default::default()
    };
    let options = CallOptions::deadline(CALL_LIMIT);
    let record = client.get_login_record(request, &options).await.unwrap();
    let credentials = record.credentials.into_iter();
    credentials
        .map(|credential| match credential.value {
            Some(v1::credential::Value::PasswordHash(password)) => password.hash,
            other => panic!("{other:?}"),
        })
        .collect()
}

/// The reason and metadata of the one `google.rpc.ErrorInfo` that every error carries.
pub fn error_info(status: &Status) -> (String, BTreeMap<String, String>) {
    let view = holdfast_wire::status::ErrorView::of(status)
        .unwrap_or_else(|| panic!("no ErrorInfo of Holdfast in {status:?}"));
    (view.reason, view.metadata)
}

/// Whether the failed call may have taken effect.
pub fn outcome(status: &Status) -> holdfast_wire::status::OutcomeView {
    holdfast_wire::status::ErrorView::of(status)
        .unwrap_or_else(|| panic!("no ErrorInfo in {status:?}"))
        .outcome
}

/// The reason of an error.
pub fn reason(status: &Status) -> String {
    error_info(status).0
}

/// Asserts that a call failed with this code and reason.
pub fn assert_status<T: std::fmt::Debug>(answer: Result<T, Status>, code: Code, expected: &str) -> Status {
    let status = answer.expect_err("an error was expected");
    assert_eq!(
        (status.code(), reason(&status).as_str()),
        (code, expected),
        "{status:?}"
    );
    status
}

/// Sets how long a removed identifier stays reserved.
pub async fn set_quarantine(admin_address: &str, quarantine: Duration) {
    let mut client = realm_service(admin_address).await.unwrap();
    let realm = client
        .get_realm(request(
            v1::GetRealmRequest {
                name: REALM.to_owned(),
                consistency: None,
            },
            CALL_LIMIT,
        ))
        .await
        .unwrap()
        .into_inner()
        .realm
        .unwrap();
    let config = v1::RealmConfig {
        quarantine: Some(prost_types::Duration {
            seconds: quarantine.as_secs() as i64,
            nanos: quarantine.subsec_nanos() as i32,
        }),
        ..Default::default()
    };
    let update = v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name: REALM.to_owned(),
            config: Some(config),
            ..Default::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["config.quarantine".to_owned()],
        }),
        etag: realm.etag,
        ..Default::default()
    };
    client.update_realm(request(update, CALL_LIMIT)).await.unwrap();
}

/// Sends one HTTP/1.1 request, without a client library. Returns the whole response.
pub async fn http_get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let text = String::from_utf8_lossy(&answer).into_owned();
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    text
}

/// Calls a method such as `AccountService/GetAccount` with JSON over HTTP/1.1, without a client
/// library. Returns the HTTP status and the answer.
pub async fn http_call(address: &str, method: &str, request: &str) -> (u16, serde_json::Value) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "POST /holdfast.v1.{method} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Holdfast-Caller: stories\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{request}",
        request.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).unwrap())
}
