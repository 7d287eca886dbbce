//! The transit engine of OpenBao and Vault, which wraps data keys without revealing its root key.
//!
//! A wrapped key is the byte [`WRAPPED_BY_TRANSIT`] and the server's ciphertext,
//! `vault:vVERSION:…`. Requests carry the token and plain data keys. So they go only to the
//! configured address: no redirect is followed, no proxy of the environment is used, and only
//! loopback may lack TLS.

use std::error::Error;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Certificate, Client, RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use zeroize::Zeroizing;

use super::command::redact_output;
use super::{KeySourceError, RootKeySource, Token, WRAPPED_BY_TRANSIT, text};
use crate::{DataKey, WrappedDataKey};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The parts of a `transit_url`.
pub(super) struct TransitUrl {
    /// The URL up to `/keys/`.
    engine: String,
    /// The base URL of the token API. The server derives the namespace from the token.
    tokens: String,
    key: String,
    pub(super) is_loopback: bool,
}

impl TransitUrl {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const URL_FORMAT_HINT: &str = "must be like https://bao.example:8200/v1/transit/keys/holdfast";
        let url = Url::parse(text).map_err(|_| URL_FORMAT_HINT)?;
        if text.contains(['@', '?', '#']) {
            return Err(
                "must have no user, password, query or fragment; put the token into transit_token_file",
            );
        }
        let host = url.host_str().ok_or(URL_FORMAT_HINT)?.trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        match url.scheme() {
            "https" => {}
            "http" if is_loopback => {}
            "http" => return Err("must begin with https://, unless the server is on this machine"),
            _ => return Err(URL_FORMAT_HINT),
        }
        let (engine, key) = url
            .path()
            .trim_end_matches('/')
            .rsplit_once("/keys/")
            .ok_or(URL_FORMAT_HINT)?;
        let (base, _) = engine
            .split_once("/v1/")
            .filter(|_| !key.contains('/'))
            .ok_or(URL_FORMAT_HINT)?;
        let origin = url.origin().ascii_serialization();
        Ok(TransitUrl {
            engine: format!("{origin}{engine}"),
            tokens: format!("{origin}{base}/v1/auth/token"),
            key: key.to_owned(),
            is_loopback,
        })
    }
}

pub(super) struct TransitClient {
    address: TransitUrl,
    client: Client,
    token: Option<HeaderValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VaultResponse {
    data: Option<ResponseData>,
    errors: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseData {
    ciphertext: String,
    plaintext: String,
    ttl: i64,
    creation_ttl: u64,
}

impl TransitClient {
    /// Reads the token file and the CA file. This blocks, but makes no connection.
    pub(super) fn new(source: &RootKeySource) -> Result<Self, KeySourceError> {
        let address = TransitUrl::parse(source.transit_url.as_deref().unwrap_or_default());
        let address = address.map_err(KeySourceError::permanent)?;
        crate::tls::install_default_provider();
        let mut builder = Client::builder()
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT);
        if let Some(file) = &source.transit_ca_file {
            builder = builder.tls_certs_only(read_configured_file(
                "transit_ca_file",
                file,
                parse_ca_certificates,
            )?);
        } else if address.engine.starts_with("http:") {
            // Plain HTTP needs no CAs, so do not require the system to have any.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.build().map_err(|error| {
            let why = root_cause(&error);
            KeySourceError::permanent(format!("{why}; set transit_ca_file to the server's CA"))
        })?;
        let token = source.transit_token_file.as_ref();
        let token = token.map(|file| read_configured_file("transit_token_file", file, token_header));
        let token = token.transpose()?;
        Ok(TransitClient {
            address,
            client,
            token,
        })
    }

    pub(super) async fn wrap(&self, key: &DataKey) -> Result<WrappedDataKey, KeySourceError> {
        let plain = Zeroizing::new(BASE64_STANDARD.encode(key.bytes()));
        let ciphertext = self
            .call_transit_engine("encrypt", "plaintext", &plain)
            .await?
            .ciphertext;
        let version = key_version_of(&ciphertext).ok_or_else(unexpected_response_error)?;
        let wrapped = WrappedDataKey {
            root_key: format!("transit key {}, version {version}", self.address.key),
            bytes: [&[WRAPPED_BY_TRANSIT], ciphertext.as_bytes()].concat(),
        };
        // Verify by unwrapping: a token that may only encrypt would lock the cluster out at its
        // next start.
        if self.unwrap(&wrapped.bytes).await? != *key {
            return Err(unexpected_response_error());
        }
        Ok(wrapped)
    }

    pub(super) async fn unwrap(&self, wrapped: &[u8]) -> Result<DataKey, KeySourceError> {
        let ciphertext = str::from_utf8(&wrapped[1..]).ok();
        let ciphertext = ciphertext.filter(|text| key_version_of(text).is_some());
        let data = self.call_transit_engine(
            "decrypt",
            "ciphertext",
            ciphertext.ok_or_else(KeySourceError::corrupt_wrapped_key)?,
        );
        let plain = Zeroizing::new(data.await?.plaintext);
        let plain = Zeroizing::new(BASE64_STANDARD.decode(&*plain).unwrap_or_default());
        let bytes = <[u8; 32]>::try_from(plain.as_slice());
        bytes.map(DataKey::from).map_err(|_| unexpected_response_error())
    }

    async fn call_transit_engine(
        &self,
        operation: &str,
        field: &str,
        value: &str,
    ) -> Result<ResponseData, KeySourceError> {
        let url = format!("{}/{operation}/{}", self.address.engine, self.address.key);
        let request = self
            .client
            .post(url)
            .body(serde_json::json!({ field: value }).to_string());
        let (status, answer) = self.send(request).await?;
        if status.is_success() {
            return answer.data.ok_or_else(unexpected_response_error);
        }
        let said = answer.errors.join("; ").replace(value, "[hidden]");
        Err(status_error(operation, status, &redact_output(&said)))
    }

    /// Renews the token if the server allows that. `source` names the server in messages.
    pub(super) async fn renew_token(&self, source: String) -> Result<Token, KeySourceError> {
        let url = |call: &str| format!("{}/{call}", self.address.tokens);
        let refused = |call: &str, status: StatusCode, answer: &VaultResponse| {
            let said = redact_output(&answer.errors.join("; "));
            format!(
                "auth/token/{call} answered with status {} and \"{said}\"",
                status.as_u16()
            )
        };
        let (status, answer) = self.send(self.client.post(url("renew-self")).body("{}")).await?;
        let refusal = (!status.is_success()).then(|| refused("renew-self", status, &answer));
        let (status, answer) = self.send(self.client.get(url("lookup-self"))).await?;
        if !status.is_success() {
            return Err(KeySourceError::transient(refused("lookup-self", status, &answer)));
        }
        let data = answer.data.ok_or_else(unexpected_response_error)?;
        Ok(Token {
            source,
            lifetime_s: data.creation_ttl,
            left_s: data.ttl.try_into().unwrap_or(0),
            refusal,
        })
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<(StatusCode, VaultResponse), KeySourceError> {
        request = request.header(CONTENT_TYPE, "application/json");
        // A Vault agent can be set to refuse requests without this header.
        request = request.header("X-Vault-Request", "true");
        if let Some(token) = &self.token {
            request = request.header("X-Vault-Token", token);
        }
        let mut response = request.send().await.map_err(connection_error)?;
        let mut body = Zeroizing::new(Vec::with_capacity(4096));
        while let Some(chunk) = response.chunk().await.map_err(connection_error)? {
            if body.len() + chunk.len() > text::KEY_SOURCE_BYTES_MAX {
                return Err(unexpected_response_error());
            }
            body.extend_from_slice(&chunk);
        }
        Ok((
            response.status(),
            serde_json::from_slice(&body).unwrap_or_default(),
        ))
    }
}

fn read_configured_file<T>(
    field: &str,
    file: &Path,
    parse: fn(&[u8]) -> Result<T, KeySourceError>,
) -> Result<T, KeySourceError> {
    let parsed = text::read_secret_file(file).and_then(|content| parse(&content));
    parsed.map_err(|cause| KeySourceError {
        why: format!("{field} {}: {}", file.display(), cause.why),
        ..cause
    })
}

fn parse_ca_certificates(content: &[u8]) -> Result<Vec<Certificate>, KeySourceError> {
    let authorities = Certificate::from_pem_bundle(text::decode_text(content).as_bytes()).ok();
    let authorities = authorities.filter(|all| !all.is_empty());
    authorities.ok_or_else(|| KeySourceError::permanent("it has no certificates in PEM format"))
}

fn token_header(content: &[u8]) -> Result<HeaderValue, KeySourceError> {
    let text = text::decode_text(content);
    let token = text.trim();
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let header = HeaderValue::from_str(token).ok().filter(|_| is_token);
    let mut header =
        header.ok_or_else(|| KeySourceError::permanent("it must contain one token and nothing else"))?;
    header.set_sensitive(true);
    Ok(header)
}

fn key_version_of(ciphertext: &str) -> Option<u32> {
    ciphertext.split(':').nth(1)?.strip_prefix('v')?.parse().ok()
}

fn unexpected_response_error() -> KeySourceError {
    KeySourceError::permanent("its answer is not that of a transit engine; correct transit_url")
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.last().unwrap_or(error).to_string()
}

fn connection_error(error: reqwest::Error) -> KeySourceError {
    let why = root_cause(&error);
    if why.contains("invalid peer certificate") {
        KeySourceError::permanent(format!(
            "{why}; check the host's name, and set transit_ca_file to its CA"
        ))
    } else if error.is_timeout() {
        KeySourceError::transient(format!(
            "it did not answer within {REQUEST_TIMEOUT:?}; check the server and the network"
        ))
    } else {
        KeySourceError::transient(format!(
            "it is down or cannot be reached: {why}; check the server and the network"
        ))
    }
}

fn status_error(operation: &str, status: StatusCode, said: &str) -> KeySourceError {
    let (may_pass, advice) = match status.as_u16() {
        300..=399 => (
            false,
            "redirects are not followed, so name the active server or its load balancer",
        ),
        401 | 403 => (
            false,
            "the token was refused; replace it, and allow it `update` on encrypt and decrypt of an existing key",
        ),
        404 | 405 => (false, "no transit engine is at this path; correct transit_url"),
        503 if said.contains("sealed") => (true, "the server is sealed; unseal it"),
        408 | 412 | 429 | 472 | 473 | 500.. => (true, "the server cannot serve now; see its log"),
        _ if said.contains("too old") => (false, "lower min_decryption_version of the transit key"),
        _ if said.contains("not found") => (false, "the server has no such key; correct transit_url"),
        _ if said.contains("authentication failed") || said.contains("too new") => (
            false,
            "the server has another key than the one that was used, or the wrapped bytes were changed; \
             name the server and key that this cluster has used",
        ),
        _ => (false, "check transit_url and the type of the key"),
    };
    let said = if said.is_empty() {
        String::new()
    } else {
        format!(" and \"{said}\"")
    };
    let why = format!(
        "it answered {operation} with status {}{said}: {advice}",
        status.as_u16()
    );
    KeySourceError { why, may_pass }
}
