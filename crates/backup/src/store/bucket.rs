//! A bucket of S3 or of a service with its interface: the settings, and what its errors mean.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpError;
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, Error, RetryConfig};

use super::patience::ATTEMPT;
use super::real::{Medium, causes, describe};
use super::{Client, Opened, Variables};
use crate::error::{StoreError, Trouble};

/// How the URL of a bucket begins.
pub(super) const SCHEME: &str = "s3://";

/// With none of these variables, the credentials are those of the machine's role.
const CREDENTIALS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_SKIP_SIGNATURE",
];
/// Variables with which Amazon's tools find credentials in files. object_store reads no such files.
const PROFILES: [&str; 3] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE",
];

/// What the codes of S3's errors mean, where the HTTP status does not say it.
const CODES: [(&str, Trouble); 11] = [
    ("InvalidObjectState", Trouble::Cold),
    ("SlowDown", Trouble::Passing),
    ("InternalError", Trouble::Passing),
    // The request was slow or was damaged on its way.
    ("RequestTimeout", Trouble::Passing),
    ("IncompleteBody", Trouble::Passing),
    ("BadDigest", Trouble::Passing),
    ("XAmzContentSHA256Mismatch", Trouble::Passing),
    ("AccessDenied", Trouble::Denied),
    ("ExpiredToken", Trouble::Denied),
    ("InvalidToken", Trouble::Denied),
    ("InvalidAccessKeyId", Trouble::Denied),
];

/// A bucket that was opened.
pub(super) struct Bucket {
    uses_machine_role: bool,
}

/// Opens `s3://BUCKET/PREFIX`, without a connection.
pub(super) fn open(url: &str, variables: &Variables) -> Result<Opened, String> {
    // This fails if the process has a default provider already, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let uses_machine_role = CREDENTIALS.iter().all(|name| get(variables, name).is_none());
    if uses_machine_role && let Some(name) = PROFILES.iter().find(|name| get(variables, name).is_some()) {
        return Err(format!(
            "{name} is set, but Holdfast reads no profiles; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, as \
             `aws configure export-credentials --format env` prints them, or unset it to use the machine's role"
        ));
    }
    // `Store::ask` repeats requests, for longer and in more cases than object_store would.
    let once = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::new()
        .with_url(url)
        .with_retry(once)
        .with_client_options(client_options(variables)?);
    for (name, value) in variables {
        if name.starts_with("AWS_")
            && !value.is_empty()
            && let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>()
        {
            builder = builder.with_config(key, value);
        }
    }
    let prefix = url.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/'));
    let root = Path::parse(prefix.map_or("", |(_, prefix)| prefix)).map_err(|error| describe(&error))?;
    let basic = builder.clone().with_disable_bulk_delete(true);
    // A bucket with Object Lock refuses uploads without a checksum.
    if get(variables, "AWS_CHECKSUM_ALGORITHM").is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(Opened {
        client: build(builder)?,
        basic_client: Some(build(basic)?),
        root,
        medium: Medium::Bucket(Bucket { uses_machine_role }),
    })
}

fn get<'v>(variables: &'v Variables, name: &str) -> Option<&'v str> {
    let value = variables.get(name)?;
    (!value.is_empty()).then_some(value)
}

/// The time limit, and whom the client trusts.
fn client_options(variables: &Variables) -> Result<ClientOptions, String> {
    let mut options = ClientOptions::new().with_timeout(ATTEMPT);
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = names.iter().find_map(|name| Some((name, get(variables, name)?)));
    if let Some((name, endpoint)) = endpoint {
        let scheme = reqwest::Url::parse(endpoint).map(|url| url.scheme().to_owned());
        match scheme.as_deref() {
            Ok("https") if endpoint.trim() == endpoint => {}
            Ok("http") if endpoint.trim() == endpoint => {
                let allowed = get(variables, "AWS_ALLOW_HTTP").unwrap_or_default();
                if !["1", "true", "on", "yes", "y"].contains(&allowed.to_ascii_lowercase().as_str()) {
                    return Err(format!(
                        "{name} begins with http://, so anyone on the network could read what is sent; use \
                         https://, or set AWS_ALLOW_HTTP=true"
                    ));
                }
                // With these keys, no request uses TLS.
                let has_keys = get(variables, "AWS_ACCESS_KEY_ID").is_some();
                options = options.with_no_system_certificates(has_keys);
            }
            _ => return Err(format!("{name} is not a URL such as https://HOST:PORT")),
        }
    }
    if let Some(file) = get(variables, "AWS_CA_BUNDLE") {
        let pem = std::fs::read(file).map_err(|error| format!("AWS_CA_BUNDLE: {file}: {error}"))?;
        let authorities = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        if authorities.is_empty() {
            return Err(format!("AWS_CA_BUNDLE: {file} has no certificates in PEM format"));
        }
        options = options.with_no_system_certificates(true);
        for authority in authorities {
            options = options.with_root_certificate(authority);
        }
    }
    Ok(options)
}

fn build(builder: AmazonS3Builder) -> Result<Client, String> {
    let why = match builder.build() {
        Ok(client) => return Ok(Arc::new(client)),
        Err(error) => describe(&error),
    };
    Err(if why.contains("No CA certificates") {
        format!("{why}; install the package ca-certificates, or set AWS_CA_BUNDLE to a PEM file")
    } else {
        why
    })
}

impl Bucket {
    /// What the failure of a request means.
    pub(super) fn explain(&self, error: &Error) -> StoreError {
        let why = describe(error);
        let is_unreachable = causes(error)
            .filter_map(|cause| cause.downcast_ref::<reqwest::Error>())
            .any(reqwest::Error::is_connect);
        let trouble = if why.contains("invalid peer certificate") {
            Trouble::Refused
        } else if is_unreachable {
            Trouble::Unreachable
        } else if causes(error).any(|cause| cause.is::<HttpError>()) {
            Trouble::Passing
        } else {
            of_answer(&why)
        };
        let advice = match trouble {
            Trouble::Cold => "; the file is in cold storage, so ask the bucket to restore it first",
            Trouble::Refused if why.contains("invalid peer certificate") => {
                "; AWS_CA_BUNDLE names a PEM file with the authorities to trust"
            }
            Trouble::Unreachable | Trouble::Denied | Trouble::Refused if self.uses_machine_role => {
                "; AWS_ACCESS_KEY_ID is not set, so the machine's role is used (~/.aws/credentials is not read)"
            }
            _ => "",
        };
        StoreError::new(trouble, why + advice)
    }
}

/// What an answer means. object_store keeps the type with the status private, so it is read from
/// the text.
fn of_answer(text: &str) -> Trouble {
    // The second form is for one of the files of a bulk delete.
    let has = |code: &str| {
        let forms = [format!("<Code>{code}</Code>"), format!("(code: {code})")];
        forms.iter().any(|form| text.contains(form))
    };
    if let Some((_, trouble)) = CODES.iter().find(|(code, _)| has(code)) {
        return *trouble;
    }
    let status = text.split_once("non-2xx status code: ");
    match status.and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok()) {
        Some(401 | 403) => Trouble::Denied,
        Some(501 | 505) => Trouble::Refused,
        Some(408 | 409 | 429 | 500..) => Trouble::Passing,
        // A proxy in trouble may answer with a page of its own, or with half of the answer.
        None if text.contains("Got invalid") => Trouble::Passing,
        _ => Trouble::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(more: &[(&str, &str)]) -> Option<String> {
        let usual = [
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9"),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "made-up"),
            ("AWS_SECRET_ACCESS_KEY", "made-up"),
        ];
        let pairs = usual.iter().chain(more);
        let variables = pairs.map(|(name, value)| (name.to_string(), value.to_string()));
        open("s3://bucket/prefix", &variables.collect()).err()
    }

    #[test]
    fn a_setting_that_cannot_work_is_refused_by_name() {
        assert_eq!(refusal(&[]), None);
        assert_eq!(refusal(&[("AWS_PROFILE", "other")]), None, "the keys come first");
        for (variables, words) in [
            (&[("AWS_ALLOW_HTTP", "")][..], "set AWS_ALLOW_HTTP=true"),
            (&[("AWS_ALLOW_HTTP", "false")], "set AWS_ALLOW_HTTP=true"),
            (
                &[("AWS_ENDPOINT_URL", "127.0.0.1:9")],
                "AWS_ENDPOINT_URL is not a URL",
            ),
            (
                &[("AWS_CA_BUNDLE", "/no/such/file")],
                "AWS_CA_BUNDLE: /no/such/file",
            ),
            (&[("AWS_CA_BUNDLE", "/dev/null")], "has no certificates"),
            (
                &[("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", "other")],
                "AWS_PROFILE is set",
            ),
        ] {
            let refusal = refusal(variables).unwrap();
            assert!(refusal.contains(words), "{refusal}");
        }
    }
}
