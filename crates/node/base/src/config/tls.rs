//! The settings for TLS and for authenticating callers with certificates and tokens.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::validation::Problems;

/// `[tls]`. The node uses one certificate for all its ports and for its connections to other nodes.
/// Within ten seconds after the files have changed, or at once on SIGHUP, new connections use the
/// new ones. Files that cannot be used raise an alarm, and the earlier ones stay in use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
    /// The CA certificate that signed the certificates of nodes and clients, PEM. It turns on mTLS,
    /// and is required for more than one node.
    pub ca: Option<PathBuf>,
    /// Additional CA certificates for clients only, PEM. The peer port never accepts their
    /// certificates.
    pub client_ca: Option<PathBuf>,
    /// A DNS name that every node's certificate has in addition to its own name, and that no
    /// client's certificate has. It gives access to the peer port. Default:
    /// `node.holdfast.internal`.
    #[serde(default = "default_peer_name")]
    pub peer_name: String,
    /// Which name of a certificate is the caller's. With `dns`, it is the alphabetically first DNS
    /// name. Without one, URIs, email addresses, IP addresses and finally `CN=` with the common
    /// name are tried in this order. A client's `localhost` or loopback address comes last. With
    /// `uri`, URIs come first. With `upn`, `UPN=` with the user principal name in lower case comes
    /// first. A common name beside a principal name or a second common name is refused. Default:
    /// `dns`.
    #[serde(default)]
    pub client_name: ClientName,
    /// Refuse clients without a certificate, even if they have a token. Default: false.
    #[serde(default)]
    pub require_client_cert: bool,
    /// Refuse calls that have neither a certificate nor a token. Default: false.
    #[serde(default)]
    pub require_identity: bool,
    /// Use TLS on the metrics port, too. With `ca`, the console and `/metrics` then need a client
    /// certificate, and some role once roles are assigned. `/healthz` and `/readyz` need none.
    /// Default: false.
    #[serde(default)]
    pub metrics: bool,
    /// An alarm is raised if a client calls with a certificate that expires within this many days,
    /// and is in the last quarter of its validity period. 0 means no alarm. Default: 30.
    #[serde(default = "default_client_warning_days")]
    pub client_warning_days: u32,
    /// The trusted issuers of bearer tokens (JWTs). Without any, the header `authorization` is
    /// ignored.
    #[serde(default)]
    pub issuers: Vec<IssuerSection>,
}

fn default_client_warning_days() -> u32 {
    30
}

fn default_peer_name() -> String {
    "node.holdfast.internal".into()
}

/// Which kind of name in a certificate is preferred as the caller's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientName {
    /// A DNS name.
    #[default]
    Dns,
    /// A URI, such as a SPIFFE ID.
    Uri,
    /// A user principal name of Active Directory.
    Upn,
}

/// `[[tls.issuers]]`: one for each issuer of [tokens](access.md#tokens).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerSection {
    /// Its callers are named `token:NAME:CLAIM`. Up to 32 lower-case letters, digits and hyphens.
    pub name: String,
    /// The claim `iss` of its tokens. The keys are found there by OpenID Connect Discovery, unless
    /// `keys_url` or `keys_file` is set.
    pub issuer: String,
    /// Other spellings of `iss` in tokens with the same keys, such as `["accounts.google.com"]`.
    #[serde(default)]
    pub other_spellings: Vec<String>,
    /// What the claim `aud` must contain. Use one that is only for this cluster.
    pub audience: String,
    /// The claim that names the caller. `email` counts only with `email_verified`, and is put into
    /// lower case. Default: `sub`.
    #[serde(default = "default_claim")]
    pub claim: String,
    /// Claims that each token must have, such as `{ hd = "example.com" }`. A claim with a list must
    /// contain the value.
    #[serde(default)]
    pub require_claims: BTreeMap<String, String>,
    /// The address of its JSON Web Key Set. It needs `https`, except on loopback.
    pub keys_url: Option<String>,
    /// A file with the JSON Web Key Set.
    pub keys_file: Option<PathBuf>,
    /// The CA certificate of the issuer's server, PEM. Default: the system's CAs.
    pub ca: Option<PathBuf>,
    /// A file with a bearer token for fetching the keys, if the issuer's server requires one, as
    /// Kubernetes does.
    pub token_file: Option<PathBuf>,
}

impl IssuerSection {
    /// All values that the `iss` claim may have in this issuer's tokens.
    pub fn accepted_iss_values(&self) -> impl Iterator<Item = &String> {
        [&self.issuer].into_iter().chain(&self.other_spellings)
    }

    /// Whether this issuer's callers are named by their email address.
    pub fn names_callers_by_email(&self) -> bool {
        self.claim == "email"
    }
}

fn default_claim() -> String {
    "sub".into()
}

impl TlsSection {
    /// TLS settings with these files, and with defaults for everything else.
    pub fn new(cert: PathBuf, key: PathBuf, ca: Option<PathBuf>) -> Self {
        TlsSection {
            cert,
            key,
            ca,
            client_ca: None,
            peer_name: default_peer_name(),
            client_name: ClientName::default(),
            require_client_cert: false,
            require_identity: false,
            metrics: false,
            client_warning_days: default_client_warning_days(),
            issuers: Vec::new(),
        }
    }

    pub(super) fn validate(&self, problems: &mut Problems) {
        for (setting, is_set) in [
            ("require_client_cert", self.require_client_cert),
            ("require_identity", self.require_identity),
            ("client_ca", self.client_ca.is_some()),
            ("issuers", !self.issuers.is_empty()),
        ] {
            if is_set && self.ca.is_none() {
                problems.add(
                    "tls.ca",
                    format!("is needed to check clients' certificates (tls.{setting})"),
                );
            }
        }
        for (at, one) in self.issuers.iter().enumerate() {
            let is_letter = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
            let is_name = (1..=32).contains(&one.name.len()) && one.name.bytes().all(is_letter);
            let earlier = || self.issuers[..at].iter();
            let is_twin = |other: &IssuerSection| {
                let mut shared = other
                    .accepted_iss_values()
                    .filter(|text| one.accepted_iss_values().any(|own| own == *text));
                other.audience == one.audience && shared.next().is_some()
            };
            for (setting, is_wrong, why) in [
                (
                    "name",
                    !is_name,
                    "must be 1 to 32 small letters, digits and hyphens",
                ),
                (
                    "name",
                    earlier().any(|other| other.name == one.name),
                    "occurs twice",
                ),
                ("issuer", one.issuer.is_empty(), "must not be empty"),
                ("audience", one.audience.is_empty(), "must not be empty"),
                ("audience", earlier().any(is_twin), "occurs twice for this issuer"),
                ("claim", one.claim.is_empty(), "must not be empty"),
                (
                    "keys_file",
                    one.keys_file.is_some() && one.keys_url.is_some(),
                    "cannot be set with keys_url",
                ),
            ] {
                if is_wrong {
                    problems.add(format!("tls.issuers[{at}].{setting}"), why);
                }
            }
        }
    }
}
