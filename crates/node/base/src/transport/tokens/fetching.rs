//! Reads an issuer's key set from a file, from an address, or through OpenID Connect Discovery.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use crate::config::IssuerSection;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, Client, Url};
use rustls::CertificateError;
use serde_json::Value;

/// The `User-Agent` header. Common firewall rules block requests without one.
const USER_AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn fetch_key_set(section: &IssuerSection) -> Result<Value, String> {
    if let Some(file) = section.keys_file.clone() {
        return run_blocking(move || read_key_set_file(&file)).await;
    }
    let first = get_json(section, key_set_or_discovery_url(section)?).await?;
    if section.keys_url.is_some() {
        return Ok(first);
    }
    if first["issuer"] != section.issuer {
        return Err(format!(
            "its server calls itself {:.200}",
            first["issuer"].to_string()
        ));
    }
    let keys = first["jwks_uri"]
        .as_str()
        .ok_or("its server names no `jwks_uri`")?;
    if section.issuer.starts_with("https:") && !keys.starts_with("https:") {
        return Err("its `jwks_uri` must begin with https://".into());
    }
    get_json(section, parse_secure_url(keys)?).await
}

pub(super) fn read_key_set_file(file: &Path) -> Result<Value, String> {
    serde_json::from_str(&read_text(file)?)
        .map_err(|error| format!("{} is not JSON: {error}", file.display()))
}

/// The URL of the keys, or else of the discovery document that names it.
pub(super) fn key_set_or_discovery_url(section: &IssuerSection) -> Result<Url, String> {
    let discovery = format!(
        "{}/.well-known/openid-configuration",
        section.issuer.trim_end_matches('/')
    );
    parse_secure_url(section.keys_url.as_ref().unwrap_or(&discovery))
}

/// Parses a URL, and refuses one at which an attacker on the network could replace the keys.
fn parse_secure_url(text: &str) -> Result<Url, String> {
    let is_safe = |url: &Url| {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        url.password().is_none() && (url.scheme() == "https" || (url.scheme() == "http" && is_loopback))
    };
    let url = Url::parse(text).ok().filter(is_safe);
    url.ok_or_else(|| {
        "its keys need an address with https:// and without a password; set keys_url or keys_file".into()
    })
}

async fn get_json(section: &IssuerSection, url: Url) -> Result<Value, String> {
    let (section, is_plain) = (section.clone(), url.scheme() == "http");
    let client = run_blocking(move || build_http_client(&section, is_plain)).await?;
    let failed = |error: reqwest::Error| format!("{url}: {}", root_cause(&error));
    let mut answer = client.get(url.clone()).send().await.map_err(failed)?;
    if !answer.status().is_success() {
        return Err(format!("{url} answers with {}", answer.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("{url} sends more than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body).map_err(|error| format!("{url} does not send JSON: {error}"))
}

/// The CA certificates in the file that the setting `ca` names.
pub(super) fn read_ca_file(file: &Path) -> Result<Vec<Certificate>, String> {
    let found = Certificate::from_pem_bundle(read_text(file)?.as_bytes()).ok();
    found
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{} is not PEM", file.display()))
}

/// Builds a new client for each fetch, because the CA file and the token file may have been
/// renewed.
fn build_http_client(section: &IssuerSection, is_plain: bool) -> Result<Client, String> {
    holdfast_keys::tls::install_default_provider();
    let mut builder = Client::builder()
        .user_agent(USER_AGENT)
        .redirect(reqwest::redirect::Policy::none())
        .timeout(FETCH_TIMEOUT);
    if is_plain {
        builder = builder.no_proxy().tls_certs_only([]);
    } else if let Some(file) = &section.ca {
        builder = builder.tls_certs_only(read_ca_file(file)?);
    }
    if let Some(file) = &section.token_file {
        let header = HeaderValue::try_from(format!("Bearer {}", read_text(file)?));
        let mut header = header.map_err(|_| format!("{} has no token", file.display()))?;
        header.set_sensitive(true);
        builder = builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, header)]));
    }
    builder.build().map_err(|error| root_cause(&error))
}

/// Runs in a thread for blocking work, because a network file system may not answer.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?
}

fn read_text(file: &Path) -> Result<String, String> {
    let text =
        holdfast_text::read_file(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(text.trim().to_owned())
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    // An `io::Error` does not give the error that it wraps as its source.
    let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    if let Some(inner) = wrapped.map(|inner| inner as &dyn Error).or(error.source()) {
        return root_cause(inner);
    }
    match error.downcast_ref() {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other)))
            if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
        {
            "its server shows a CA certificate; give it one that this CA has signed".into()
        }
        _ => error.to_string(),
    }
}
