//! Options that several commands share: connection, caller, timeout, freshness, output format.

mod values;

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use holdfast_client::{CallOptions, Client, ClientConfig, Near, TlsOptions, TokenSource, v1};
use holdfast_wire::convert::time;

pub(crate) use self::values::{
    collect_unique_pairs, consistency_token_text, duration, duration_with_unit, not_empty, pair,
    parse_field_name, parse_time_of_day, parse_time_or_age,
};
use crate::terminal::exit::Failure;
use crate::terminal::output::Format;
use crate::terminal::{pem, sent};

/// Options of all commands that talk to a cluster. They are the same everywhere, so `-h` hides them
/// and `--help` lists them after the command's own options.
#[derive(Debug, Clone, Args)]
pub(crate) struct Global {
    /// Client addresses of the nodes.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,…",
        default_value = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) endpoints: Vec<String>,

    /// Admin addresses of the same nodes, for `cluster`, `realm` and `access` commands and for a
    /// restore.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_ADMIN_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,…",
        default_value = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) admin_endpoints: Vec<String>,

    /// ID of the cluster. Nodes of any other cluster refuse the command.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_CLUSTER",
        value_name = "UUID",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) expect_cluster: Option<uuid::Uuid>,

    /// Realm to use.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_REALM",
        default_value = "default",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) realm: String,

    /// Name of the caller, used if there is no client certificate. A retry must use the same name,
    /// because request IDs belong to a caller.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_CALLER",
        default_value = "holdfast-cli",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) caller: String,

    /// How long to keep trying, such as 500ms, 10s or 2m [default: 10s, or 10m for commands that
    /// move data].
    #[arg(long, global = true, env = "HOLDFAST_TIMEOUT", value_parser = duration, hide_short_help = true, help_heading = "Connection")]
    pub(crate) timeout: Option<Duration>,

    /// CA certificates that sign the servers' certificates (PEM file). Enables TLS.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_TLS_CA",
        value_name = "FILE",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Client certificate for mTLS (PEM file).
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_TLS_CERT",
        value_name = "FILE",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key of the client certificate (PEM file).
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_TLS_KEY",
        value_name = "FILE",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) tls_key: Option<PathBuf>,

    /// Name expected in the servers' certificates, if it differs from the host.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_TLS_SERVER_NAME",
        value_name = "NAME",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) tls_server_name: Option<String>,

    /// A file with a bearer token (JWT) that identifies the caller. It is reloaded while the
    /// command runs.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_TOKEN_FILE",
        value_name = "FILE",
        hide_short_help = true,
        help_heading = "Connection"
    )]
    pub(crate) token_file: Option<PathBuf>,

    /// Output format.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_OUTPUT",
        value_enum,
        default_value_t,
        help_heading = "Output"
    )]
    pub(crate) output: Format,
}

impl Global {
    /// Creates a client with these options. It connects at the first call.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        // Check manually that the certificate and its key are given together. clap would check
        // `requires` before it has seen the options that follow a subcommand.
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return Err(Failure::usage("--tls-cert and --tls-key need each other"));
        }
        let tls = match &self.tls_ca {
            None if self.tls_cert.is_some() || self.tls_server_name.is_some() => {
                return Err(Failure::usage("--tls-cert and --tls-server-name need --tls-ca"));
            }
            None if self.token_file.is_some() => return Err(Failure::usage("--token-file needs --tls-ca")),
            None => None,
            Some(ca) => Some(TlsOptions {
                ca_pem: pem::read_certificate(ca)?,
                identity_pem: match (&self.tls_cert, &self.tls_key) {
                    (Some(cert), Some(key)) => Some(pem::read_identity(cert, key)?),
                    _ => None,
                },
                server_name: self.tls_server_name.clone(),
            }),
        };
        let config = ClientConfig {
            endpoints: self.endpoints.clone(),
            admin_endpoints: self.admin_endpoints.clone(),
            caller: self.caller.clone(),
            tls,
            ..ClientConfig::default()
        };
        let connected = match &self.token_file {
            Some(file) => Client::connect_with_token(config, Near::default(), TokenSource::file(file)),
            None => Client::connect(config),
        };
        connected
            .and_then(|client| match self.expect_cluster {
                Some(id) => client.of_cluster(&id.to_string()),
                None => Ok(client),
            })
            .map_err(|error| {
                let needs_ca = error.endpoint.trim().starts_with("https:") && self.tls_ca.is_none();
                let failure = Failure::from(error);
                match needs_ca {
                    true => failure.hint("add --tls-ca FILE to encrypt connections"),
                    false => failure,
                }
            })
    }

    /// Options for an ordinary call.
    pub(crate) fn call_options(&self) -> CallOptions {
        CallOptions::deadline(self.timeout.unwrap_or(Duration::from_secs(10)))
    }

    /// Options for a slow call, which waits until the cluster has copied or rewritten data.
    pub(crate) fn long_call_options(&self) -> CallOptions {
        CallOptions::deadline(self.timeout.unwrap_or(Duration::from_secs(600)))
    }

    /// Options for a call that adds a node and waits until it has the data. The limit on attempts
    /// is just enough to outlast a leader election, so an address where nothing listens is reported
    /// quickly.
    pub(crate) fn add_node_call_options(&self) -> CallOptions {
        CallOptions {
            attempts_max: Some(12),
            ..self.long_call_options()
        }
    }

    /// The resource name of the realm.
    pub(crate) fn realm_name(&self) -> String {
        format!("realms/{}", self.realm)
    }

    /// Resource name of an account. `account` is its ID or already the full name.
    pub(crate) fn account_name(&self, account: &str) -> String {
        if account.starts_with("realms/") {
            account.to_owned()
        } else {
            format!("realms/{}/accounts/{account}", self.realm)
        }
    }
}

/// Who requested a change, and why. Both are stored in the change log.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AuditArgs {
    /// Opaque ID of the person or service that requested the change.
    #[arg(long, value_name = "ID", help_heading = "Change")]
    pub(crate) actor: Option<String>,
    /// Reason for the change. Must not contain personal data.
    #[arg(long, value_name = "TEXT", help_heading = "Change")]
    pub(crate) reason: Option<String>,
}

impl AuditArgs {
    /// The request context for the API, or `None` if neither option was given.
    pub(crate) fn request_context(&self) -> Option<v1::RequestContext> {
        if self.actor.is_none() && self.reason.is_none() {
            return None;
        }
        Some(v1::RequestContext {
            actor: self.actor.clone().unwrap_or_default(),
            reason: self.reason.clone().unwrap_or_default(),
            ..v1::RequestContext::default()
        })
    }
}

/// Options of every command that changes an account.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ChangeArgs {
    /// UUIDv7 of this request, which makes it idempotent. To learn the result of an earlier
    /// attempt, retry the command with the same ID. Generated if not given.
    #[arg(long, value_name = "UUID", value_parser = not_empty, help_heading = "Change")]
    request_id: Option<String>,
    #[command(flatten)]
    pub(crate) why: AuditArgs,
}

impl ChangeArgs {
    /// The request ID to send with the change.
    pub(crate) fn request_id(&self) -> String {
        sent::request_id(self.request_id.as_deref())
    }
}

/// Catches a secret on the command line. The usual error for an unexpected argument would repeat
/// it, and errors end up in logs.
#[derive(Debug, Args)]
pub(crate) struct SecretArgGuard {
    #[arg(hide = true, value_name = "SECRET")]
    misplaced: Vec<String>,
}

impl SecretArgGuard {
    /// Refuses the secret without showing it.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.misplaced.is_empty() {
            return Ok(());
        }
        let why = "a secret must not be an argument, because other users and the shell's history show it";
        Err(Failure::usage(why).hint("pass it on standard input, or name a file with --from"))
    }
}

/// How fresh a read must be.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Freshness {
    /// Allow a stale read from any node, with data at most this old, such as 5s (0s: any age).
    #[arg(long, value_name = "AGE", value_parser = duration, help_heading = "Freshness")]
    stale: Option<Duration>,
    /// Read data at least as new as an earlier response: its `consistency_token`, in Base64.
    #[arg(long, value_name = "TOKEN", help_heading = "Freshness")]
    token: Option<String>,
}

impl Freshness {
    /// The consistency for the API. `None` means a linearizable read.
    pub(crate) fn consistency(&self) -> Result<Option<v1::Consistency>, Failure> {
        if self.stale.is_none() && self.token.is_none() {
            return Ok(None);
        }
        let at_least_token = match &self.token {
            None => Vec::new(),
            Some(text) => STANDARD
                .decode(text)
                .map_err(|error| Failure::usage(format!("--token is not base64: {error}")))?,
        };
        let mode = self.stale.map(|age| {
            let max_staleness = (!age.is_zero()).then(|| time::duration(age));
            v1::consistency::Mode::Stale(v1::StaleRead { max_staleness })
        });
        Ok(Some(v1::Consistency {
            mode,
            at_least_token: at_least_token.into(),
        }))
    }
}
