//! A proxy before a bucket, which throttles, hangs and breaks as a test tells it to. It takes one
//! request per connection.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_backup::EnvironmentVariables;
use holdfast_tests::servers::S3_KEY;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// What happens to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// The bucket answers it.
    Pass,
    /// The proxy answers with this status, and this code of S3.
    Refuse(u16, &'static str),
    /// The bucket answers it, but only after this time.
    Delay(Duration),
    /// Nothing answers it.
    Hang,
    /// The connection ends before the bucket gets it.
    Break,
    /// The bucket carries it out, but the connection ends before the answer.
    LoseAnswer,
    /// The same before the last byte of the answer's body.
    CutAnswer,
    /// The bucket takes an upload only if it lacks the file. Otherwise the proxy refuses it, as a
    /// retention policy does.
    Retain,
    /// fake-gcs-server answers an upload. It takes those of the XML API only with a signed URL, and
    /// answers without the headers that Google sends. The proxy adds both.
    GoogleUpload,
}

/// Decides by the request's first line and headers.
type Rule = Box<dyn FnMut(&str) -> Fate + Send>;

/// A proxy on a port of its own.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    rule: Arc<Mutex<Rule>>,
}

impl Proxy {
    /// Starts a proxy that lets everything pass.
    pub(super) async fn start(bucket: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy {
            address: listener.local_addr().unwrap(),
            rule: Arc::new(Mutex::new(Box::new(|_| Fate::Pass))),
        };
        let rule = proxy.rule.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, bucket, rule.clone()));
            }
        });
        proxy
    }

    /// Replaces the rule.
    pub(super) fn decide(&self, rule: impl FnMut(&str) -> Fate + Send + 'static) {
        *self.rule.lock().unwrap() = Box::new(rule);
    }

    /// The environment of a client that uses this proxy.
    pub(super) fn variables(&self) -> EnvironmentVariables {
        let endpoint = format!("http://{}", self.address);
        let variables = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", S3_KEY),
            ("AWS_SECRET_ACCESS_KEY", S3_KEY),
        ];
        variables.map(|(name, value)| (name.into(), value.into())).into()
    }
}

async fn serve(client: TcpStream, bucket: SocketAddr, rule: Arc<Mutex<Rule>>) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let (head, body) = message(&mut client).await?;
    let fate = (rule.lock().unwrap())(&head);
    let answer = match fate {
        Fate::Hang => return client.read_u8().await.map(drop),
        Fate::Break => return Ok(()),
        Fate::Refuse(status, code) => refusal(status, code),
        Fate::Retain => {
            let head = format!("{}\r\nif-none-match: *", head.trim_end());
            match forward(bucket, &head, &body).await? {
                answer if answer.starts_with(b"HTTP/1.1 412") => refusal(403, "RetentionPolicyNotMet"),
                answer => answer,
            }
        }
        Fate::GoogleUpload => {
            let signed = head.replacen(" HTTP/", "?X-Goog-Algorithm=none HTTP/", 1);
            let answer = String::from_utf8(forward(bucket, &signed, &body).await?).unwrap();
            answer
                .replacen("\r\n", "\r\netag: \"1\"\r\nx-goog-generation: 1\r\n", 1)
                .into()
        }
        Fate::Delay(time) => {
            tokio::time::sleep(time).await;
            forward(bucket, &head, &body).await?
        }
        Fate::Pass | Fate::LoseAnswer | Fate::CutAnswer => forward(bucket, &head, &body).await?,
    };
    let sent = match fate {
        Fate::LoseAnswer => 0,
        Fate::CutAnswer => answer.len() - 1,
        _ => answer.len(),
    };
    client.write_all(&answer[..sent]).await
}

fn refusal(status: u16, code: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code></Error>");
    let length = body.len();
    format!("HTTP/1.1 {status} No\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}").into()
}

async fn forward(bucket: SocketAddr, head: &str, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut bucket = TcpStream::connect(bucket).await?;
    let head = format!("{}\r\nconnection: close\r\n\r\n", head.trim_end());
    bucket.write_all(&[head.as_bytes(), body].concat()).await?;
    // SeaweedFS sometimes closes the connection only minutes after its answer.
    let (head, body) = message(&mut BufReader::new(bucket)).await?;
    Ok([head.as_bytes(), &body].concat())
}

/// Reads a request or an answer: its first line with the headers, and its body as it was sent.
async fn message(from: &mut BufReader<TcpStream>) -> io::Result<(String, Vec<u8>)> {
    let head = String::from_utf8(read_until(from, b"\r\n\r\n").await?).unwrap();
    let headers = head.to_ascii_lowercase();
    if headers.contains("transfer-encoding: chunked") {
        return Ok((head, read_until(from, b"\r\n0\r\n\r\n").await?));
    }
    let length = headers
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    from.read_exact(&mut body).await?;
    Ok((head, body))
}

async fn read_until(from: &mut BufReader<TcpStream>, end: &[u8]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end) {
        bytes.push(from.read_u8().await?);
    }
    Ok(bytes)
}
