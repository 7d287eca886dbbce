//! An HTTP/1.1 client that sends one request per connection.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The headers, one per line, with names in lower case.
    pub(crate) headers: String,
    pub(crate) body: Vec<u8>,
}

impl HttpResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }

    /// The detail of an error that has this type, as JSON.
    pub(crate) fn detail(&self, name: &str) -> Value {
        let error = self.json();
        let details = error["details"]
            .as_array()
            .unwrap_or_else(|| panic!("no details: {error}"));
        let found = details.iter().find(|detail| detail["type"] == name);
        found.map_or(Value::Null, |detail| detail["debug"].clone())
    }
}

/// Sends a request: its first line without the version, more headers, and its body.
pub(crate) async fn send_request(
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    line: &str,
    headers: &[&str],
    body: &[u8],
) -> HttpResponse {
    let mut request = format!("{line} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n");
    for header in headers {
        request.push_str(&format!("{header}\r\n"));
    }
    if !headers.iter().any(|header| header.starts_with("content-length")) {
        request.push_str(&format!("content-length: {}\r\n", body.len()));
    }
    request.push_str("\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();
    connection.write_all(body).await.unwrap();
    connection.flush().await.unwrap();
    let mut answer = Vec::new();
    connection.read_to_end(&mut answer).await.unwrap();
    parse_response(&answer)
}

fn parse_response(answer: &[u8]) -> HttpResponse {
    let end = answer
        .windows(4)
        .position(|bytes| bytes == b"\r\n\r\n")
        .unwrap_or_else(|| panic!("no HTTP: {:?}", String::from_utf8_lossy(answer)));
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    let (line, headers) = head.split_once("\r\n").unwrap();
    HttpResponse {
        status: line.split(' ').nth(1).unwrap().parse().unwrap(),
        headers: headers.to_lowercase(),
        body: answer[end + 4..].to_vec(),
    }
}

/// Calls a method such as `AccountService/GetAccount` with JSON.
pub(crate) async fn call(address: SocketAddr, method: &str, request: &Value) -> HttpResponse {
    let connection = TcpStream::connect(address).await.unwrap();
    let line = format!("POST /holdfast.v1.{method}");
    let body = request.to_string();
    send_request(
        connection,
        &line,
        &["content-type: application/json"],
        body.as_bytes(),
    )
    .await
}
