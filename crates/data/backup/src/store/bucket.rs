//! What the buckets of all services share: the settings of their clients, and what errors mean.

mod azure;
mod google;
mod s3;

use std::str::FromStr;
use std::sync::Arc;

use object_store::client::HttpError;
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, Error, ObjectStore, RetryConfig};

use super::real::{StorageMedium, describe_error_chain, error_chain};
use super::retry::ATTEMPT_TIMEOUT;
use super::{Backend, Client, EnvironmentVariables, Versioning};
use crate::error::{Fault, StoreError};

/// Makes the clients for a URL, without a connection.
type ClientConstructor = fn(&str, &Settings<'_>) -> Result<Clients, String>;

/// For each storage service: its URL scheme, the prefix of its environment variables, and its
/// client constructor.
const STORAGE_SERVICES: [(&str, &str, ClientConstructor); 3] = [
    ("s3://", "AWS_", s3::connect),
    ("gs://", "GOOGLE_", google::connect),
    ("az://", "AZURE_", azure::connect),
];

/// What the codes of errors mean, where the HTTP status does not say it.
const ERROR_CODES: [(&str, Fault); 18] = [
    ("BlobArchived", Fault::Cold),
    ("BlobBeingRehydrated", Fault::Cold),
    ("BlobImmutableDueToPolicy", Fault::Denied),
    ("BlobImmutableDueToLegalHold", Fault::Denied),
    ("InvalidObjectState", Fault::Cold),
    ("SlowDown", Fault::Transient),
    ("InternalError", Fault::Transient),
    // The service for temporary credentials sends these codes with the status 400.
    ("IDPCommunicationError", Fault::Transient),
    ("Throttling", Fault::Transient),
    ("RequestLimitExceeded", Fault::Transient),
    // The request was slow or was damaged on its way.
    ("RequestTimeout", Fault::Transient),
    ("IncompleteBody", Fault::Transient),
    ("BadDigest", Fault::Transient),
    ("XAmzContentSHA256Mismatch", Fault::Transient),
    ("AccessDenied", Fault::Denied),
    ("ExpiredToken", Fault::Denied),
    ("InvalidToken", Fault::Denied),
    ("InvalidAccessKeyId", Fault::Denied),
];

/// A bucket that was opened.
pub(super) struct Bucket {
    prefix: &'static str,
    credentials_hint: &'static str,
}

/// The parts of [`Backend`] that depend on the service.
struct Clients {
    client: Client,
    basic_client: Option<Client>,
    versions: Versioning,
    /// What to add to a failure that the credentials may have caused.
    credentials_hint: &'static str,
}

/// Opens `SCHEME://BUCKET/PREFIX`, without a connection.
pub(super) fn open(url: &str, variables: &EnvironmentVariables) -> Result<Backend, String> {
    let service = STORAGE_SERVICES
        .into_iter()
        .find(|(scheme, ..)| url.starts_with(scheme));
    let (scheme, prefix, connect) = service.ok_or(
        "it is neither a folder nor a bucket of the form s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX",
    )?;
    holdfast_keys::tls::install_default_provider();
    let Clients {
        client,
        basic_client,
        versions,
        credentials_hint,
    } = connect(url, &Settings { prefix, variables })?;
    let root = url[scheme.len()..].split_once('/').map_or("", |(_, root)| root);
    Ok(Backend {
        client,
        basic_client,
        versions,
        root: Path::parse(root).map_err(|error| describe_error_chain(&error))?,
        medium: StorageMedium::Bucket(Bucket {
            prefix,
            credentials_hint,
        }),
    })
}

/// Disables the retries of object_store. `Store::retry` retries instead, for longer and in more
/// cases.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

/// The variables of one service. Methods take their names without the prefix.
struct Settings<'v> {
    prefix: &'static str,
    variables: &'v EnvironmentVariables,
}

impl Settings<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.variables.get(&format!("{}{name}", self.prefix))?;
        (!value.trim().is_empty()).then_some(value)
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn is_enabled(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or_default().to_ascii_lowercase();
        ["1", "true", "on", "yes", "y"].contains(&value.as_str())
    }

    /// The variables that object_store knows, with trimmed values. A value that was read from a
    /// file often ends with a newline.
    fn config_pairs<K: FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        self.variables.keys().filter_map(|name| {
            let value = self.get(name.strip_prefix(self.prefix)?)?;
            Some((name.to_ascii_lowercase().parse().ok()?, value.trim()))
        })
    }

    /// No response shows whether a bucket has soft delete. So it is assumed, unless its owner sets
    /// `DELETES_ARE_FINAL`.
    fn assumed_versioning(&self, without_soft_delete: Versioning) -> Versioning {
        match self.is_enabled("DELETES_ARE_FINAL") {
            true => without_soft_delete,
            false => Versioning::Assumed,
        }
    }

    /// The client's timeout and trusted CAs. `endpoints` are the variables that may name the
    /// server. With `has_keys`, no other server is asked for credentials.
    fn client_options(&self, endpoints: &[&str], has_keys: bool) -> Result<ClientOptions, String> {
        let (prefix, mut options) = (self.prefix, ClientOptions::new().with_timeout(ATTEMPT_TIMEOUT));
        if let Some((name, endpoint)) = endpoints.iter().find_map(|name| Some((name, self.get(name)?))) {
            let scheme = reqwest::Url::parse(endpoint).map(|url| url.scheme().to_owned());
            match scheme.as_deref() {
                Ok("https") if endpoint.trim() == endpoint => {}
                Ok("http") if endpoint.trim() == endpoint => {
                    if !self.is_enabled("ALLOW_HTTP") {
                        return Err(format!(
                            "{prefix}{name} begins with http://, so anyone on the network could read what is sent; use \
                             https://, or set {prefix}ALLOW_HTTP=true"
                        ));
                    }
                    options = options.with_no_system_certificates(has_keys);
                }
                _ => return Err(format!("{prefix}{name} is not a URL such as https://HOST:PORT")),
            }
        }
        if let Some(file) = self.get("CA_BUNDLE") {
            let pem = std::fs::read(file).map_err(|error| format!("{prefix}CA_BUNDLE: {file}: {error}"))?;
            let authorities = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            if authorities.is_empty() {
                return Err(format!(
                    "{prefix}CA_BUNDLE: {file} has no certificates in PEM format"
                ));
            }
            options = options.with_no_system_certificates(true);
            for authority in authorities {
                options = options.with_root_certificate(authority);
            }
        }
        Ok(options)
    }

    fn client_from_build_result(&self, built: Result<impl ObjectStore, Error>) -> Result<Client, String> {
        let why = match built {
            Ok(client) => return Ok(Arc::new(client)),
            Err(error) => describe_error_chain(&error),
        };
        Err(if why.contains("No CA certificates") {
            format!(
                "{why}; install the package ca-certificates, or set {}CA_BUNDLE to a PEM file",
                self.prefix
            )
        } else {
            why
        })
    }
}

impl Bucket {
    /// Classifies the error of a request, and adds a hint.
    pub(super) fn classify(&self, error: &Error) -> StoreError {
        let why = describe_error_chain(error);
        let is_unreachable = error_chain(error)
            .filter_map(|cause| cause.downcast_ref::<reqwest::Error>())
            .any(reqwest::Error::is_connect);
        let fault = if why.contains("invalid peer certificate") {
            Fault::Refused
        } else if is_unreachable {
            Fault::Unreachable
        } else if error_chain(error).any(|cause| cause.is::<HttpError>()) {
            Fault::Transient
        } else {
            parse_fault(&why)
        };
        let advice = match fault {
            Fault::Cold => "; the file is in cold storage, so ask the bucket to restore it first",
            Fault::Refused if why.contains("invalid peer certificate") => &format!(
                "; {}CA_BUNDLE names a PEM file with the CAs to trust",
                self.prefix
            ),
            Fault::Unreachable | Fault::Denied | Fault::Refused => self.credentials_hint,
            _ => "",
        };
        StoreError::new(fault, why + advice)
    }
}

/// Classifies an error response. object_store keeps the type with the HTTP status private, so the
/// status is parsed from the text.
fn parse_fault(text: &str) -> Fault {
    // An error code appears as XML, or as `(code: …)` for a single file of a bulk delete.
    let has = |code: &str| {
        let forms = [format!("<Code>{code}</Code>"), format!("(code: {code})")];
        forms.iter().any(|form| text.contains(form))
    };
    if let Some((_, fault)) = ERROR_CODES.iter().find(|(code, _)| has(code)) {
        return *fault;
    }
    // Azure gives each file of a bulk delete a status.
    let status = text
        .split_once("non-2xx status code: ")
        .or(text.split_once("(code: "));
    match status.and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok()) {
        Some(401 | 403) => Fault::Denied,
        Some(501 | 505) => Fault::Refused,
        Some(408 | 409 | 429 | 500..) => Fault::Transient,
        // A proxy in trouble may answer with a page of its own, or with half of the answer.
        None if text.contains("Got invalid") => Fault::Transient,
        _ => Fault::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passing_errors_are_recognised_whatever_their_status() {
        for (text, fault) in [
            (
                "Bulk delete request failed for key a: Server Busy (code: 503)",
                Fault::Transient,
            ),
            (
                "Bulk delete request failed for key a: Forbidden (code: 403)",
                Fault::Denied,
            ),
            (
                "non-2xx status code: 400 Bad Request: <Code>IDPCommunicationError</Code>",
                Fault::Transient,
            ),
            (
                "non-2xx status code: 400 Bad Request: <Code>Throttling</Code>",
                Fault::Transient,
            ),
            (
                "non-2xx status code: 400 Bad Request: <Code>InvalidArgument</Code>",
                Fault::Refused,
            ),
        ] {
            assert_eq!(parse_fault(text), fault, "{text}");
        }
    }
}
