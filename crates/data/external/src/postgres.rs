//! The connection to a PostgreSQL server, and what its errors mean.

mod tls;

use std::error::Error as _;
use std::path::Path;
use std::time::Duration;

use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::address::Address;
use crate::outage::AttemptError;
use crate::{Error, ErrorKind};

/// The timeout for connecting and logging in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Default connection options, which the URL can override. With them, a server that has vanished is
/// noticed within a minute. Of several hosts, the one that accepts writes is used.
const DEFAULT_OPTIONS: &str = "application_name=holdfast&connect_timeout=10&tcp_user_timeout=30\
                        &keepalives_idle=30&keepalives_interval=10&keepalives_retries=3\
                        &target_session_attrs=read-write";

/// Where Debian's PostgreSQL has its socket.
const SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// Environment variables of `psql` for protections that this command lacks, each with its harmless
/// values. `PGSERVICE` is refused, because a service file may contain any setting.
const UNSUPPORTED_PG_ENV_VARS: [(&str, &[&str]); 7] = [
    ("PGSSLCRL", &[]),
    ("PGSSLCRLDIR", &[]),
    ("PGSSLCERTMODE", &["allow"]),
    ("PGGSSENCMODE", &["disable", "prefer"]),
    ("PGREQUIREAUTH", &[]),
    ("PGREQUIREPEER", &[]),
    ("PGSERVICE", &[]),
];

/// The connection settings of a PostgreSQL server.
pub struct Server {
    /// The URL without user name, password and options, for messages.
    pub name: String,
    config: Config,
    tls: MakeRustlsConnect,
}

impl Server {
    /// Parses a PostgreSQL URL, without connecting. `setting` is the name that error messages use
    /// for the URL.
    pub fn at(url: &str, setting: &str) -> Result<Self, Error> {
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            let why = format!("{setting} is not a URL such as postgres://USER@HOST/DATABASE");
            return Err(Error::invalid(why));
        }
        let renamed = |error: Error| Error::invalid(error.message.replace("--to", setting));
        let mut address = Address::parse(url).map_err(renamed)?;
        let password = address.password.take();
        Self::with_pg_environment(address, password)
    }

    /// A server at `address`, completed from this process's `PG*` environment variables.
    pub fn with_pg_environment(address: Address, password: Option<String>) -> Result<Self, Error> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let password = password.or_else(|| std::env::var("PGPASSWORD").ok());
        Self::new(address, password, variable)
    }

    /// A server at `address`. Does not connect yet. `variable` reads the environment.
    fn new(
        mut address: Address,
        password: Option<String>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        for (name, harmless) in UNSUPPORTED_PG_ENV_VARS {
            if variable(name).is_some_and(|value| !harmless.contains(&value.as_str())) {
                let why = format!("{name} is set, but this command cannot do what it asks for");
                return Err(Error::invalid(why).hint("unset it if the connection is safe without it"));
            }
        }
        let name = address.name();
        let (mode, tls) = tls::configure(&mut address, &variable)?;
        let binding = variable("PGCHANNELBINDING").unwrap_or("prefer".to_owned());
        // User name and password are set separately, so that no parse error contains them.
        let url = format!(
            "{name}?{DEFAULT_OPTIONS}&channel_binding={binding}&{}",
            address.remaining_options_query()
        );
        let mut config = url
            .parse::<Config>()
            .map_err(|error| Error::invalid(format!("{name}: {}", describe_error(&error))))?;
        if let Some(user) = address.user {
            config.user(user);
        }
        if let Some(password) = password {
            config.password(password);
        }
        apply_pg_environment(&mut config, variable)?;
        // A Unix socket has no TLS, whatever the settings say.
        let mut hosts = config.get_hosts().iter();
        let is_local = config.get_hostaddrs().is_empty() && hosts.all(|host| matches!(host, Host::Unix(_)));
        config.ssl_mode(if is_local { SslMode::Disable } else { mode });
        Ok(Server { name, config, tls })
    }

    /// Connects and logs in.
    pub async fn connect(&self) -> Result<Client, AttemptError> {
        let login = Box::pin(self.config.connect(self.tls.clone()));
        let Ok(connected) = tokio::time::timeout(LOGIN_TIMEOUT, login).await else {
            let why = format!("the server did not answer within {} s", LOGIN_TIMEOUT.as_secs());
            return Err(AttemptError::Passing(why));
        };
        let (client, connection) = connected?;
        // This task ends with the client, or with an error that the client's calls then report.
        tokio::spawn(connection);
        Ok(client)
    }
}

/// Fills in what the URL leaves out, from the same environment variables as `psql`.
fn apply_pg_environment(config: &mut Config, variable: impl Fn(&str) -> Option<String>) -> Result<(), Error> {
    if config.get_user().is_none()
        && let Some(user) = variable("PGUSER")
    {
        config.user(user);
    }
    if config.get_dbname().is_none()
        && let Some(database) = variable("PGDATABASE")
    {
        config.dbname(database);
    }
    if !config.get_hosts().is_empty() || !config.get_hostaddrs().is_empty() {
        return Ok(());
    }
    let usual = if Path::new(SOCKET_DIRECTORY).exists() {
        SOCKET_DIRECTORY
    } else {
        "localhost"
    };
    for host in variable("PGHOST").as_deref().unwrap_or(usual).split(',') {
        config.host(host);
    }
    if config.get_ports().is_empty()
        && let Some(ports) = variable("PGPORT")
    {
        for port in ports.split(',') {
            let port = port.trim().parse();
            config
                .port(port.map_err(|_| Error::invalid(format!("PGPORT is `{ports}`, which is not a port")))?);
        }
    }
    Ok(())
}

impl From<tokio_postgres::Error> for AttemptError {
    fn from(error: tokio_postgres::Error) -> Self {
        let why = describe_error(&error);
        let cause = error
            .source()
            .and_then(|cause| cause.downcast_ref::<std::io::Error>());
        match cause.and_then(|cause| cause.get_ref()?.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                let hint = "sslrootcert=FILE names the server's certificate or its CA, and sslmode=verify-ca \
                            accepts any host name";
                return AttemptError::Lasting(Error::invalid(why).hint(hint));
            }
            Some(rustls::Error::AlertReceived(rustls::AlertDescription::InternalError)) => {}
            // The server refuses this client's certificate or its versions of TLS.
            Some(rustls::Error::AlertReceived(_) | rustls::Error::PeerIncompatible(_)) => {
                return AttemptError::Lasting(Error::invalid(why));
            }
            _ => {}
        }
        let Some(state) = error.code().map(SqlState::code) else {
            let is_connection =
                error.is_closed() || error.source().is_none_or(|cause| cause.is::<std::io::Error>());
            return if is_connection {
                AttemptError::Passing(why)
            } else {
                AttemptError::Lasting(Error::invalid(why))
            };
        };
        match state.get(..2) {
            // These SQLSTATE classes are transient. In order: connection, read-only standby,
            // transaction conflict, lack of resources, lock, shutdown or cancellation, disk.
            Some("08" | "25" | "40" | "53" | "55" | "57" | "58") => AttemptError::Passing(why),
            Some("28") => AttemptError::Lasting(Error::new(ErrorKind::Denied, why)),
            _ if state == SqlState::INSUFFICIENT_PRIVILEGE.code() => {
                AttemptError::Lasting(Error::new(ErrorKind::Denied, why))
            }
            _ => AttemptError::Lasting(Error::invalid(why)),
        }
    }
}

/// The text of an error. Leaves out the server's details, which may contain values of an account.
fn describe_error(error: &tokio_postgres::Error) -> String {
    if let Some(error) = error.as_db_error() {
        return format!("{} ({})", error.message(), error.code().code());
    }
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(url: &str) -> Result<Server, Error> {
        Server::new(Address::parse(url).unwrap(), Some("secret".to_owned()), |_| None)
    }

    #[test]
    fn protection_that_a_variable_asks_for_is_given_or_refused() {
        let with = |url: &str, set: &str, value: &str| {
            let variable = |name: &str| (name == set).then(|| value.to_owned());
            Server::new(Address::parse(url).unwrap(), None, variable).map(|server| server.config)
        };
        for (url, name, value, mode) in [
            ("postgres://db/crm", "PGSSLMODE", "require", SslMode::Require),
            ("postgres://db/crm", "PGREQUIRESSL", "1", SslMode::Require),
            ("postgres://db/crm", "PGGSSENCMODE", "disable", SslMode::Prefer),
            (
                "postgres://db/crm?sslmode=disable",
                "PGSSLMODE",
                "require",
                SslMode::Disable,
            ),
            (
                "postgres://db/crm?sslmode=prefer&sslmode=require",
                "",
                "",
                SslMode::Require,
            ),
            (
                "postgres:///crm?host=/run/postgresql",
                "PGSSLMODE",
                "require",
                SslMode::Disable,
            ),
        ] {
            assert_eq!(
                with(url, name, value).unwrap().get_ssl_mode(),
                mode,
                "{url} {name}"
            );
        }
        let bound = with("postgres://db/crm", "PGCHANNELBINDING", "require").unwrap();
        assert_eq!(
            bound.get_channel_binding(),
            tokio_postgres::config::ChannelBinding::Require
        );
        for (name, value, words) in [
            ("PGSSLMODE", "verify", "PGSSLMODE"),
            ("PGSSLMODE", "verify-ca", "would prove nothing"),
            ("PGSSLROOTCERT", "/no/such/file", "/no/such/file"),
            ("PGSSLCERT", "client.pem", "PGSSLKEY"),
            ("PGSSLCRL", "revoked.pem", "PGSSLCRL is set"),
            ("PGGSSENCMODE", "require", "PGGSSENCMODE is set"),
        ] {
            let refused = with("postgres://db/crm", name, value).unwrap_err();
            assert!(refused.message.contains(words), "{}", refused.message);
        }
    }

    #[test]
    fn the_url_can_replace_the_defaults() {
        let found = server("postgres://app@db1:5433,db2/crm?connect_timeout=3").unwrap();
        assert_eq!(found.name, "postgres://db1:5433,db2/crm");
        assert_eq!(found.config.get_user(), Some("app"));
        assert_eq!(found.config.get_password(), Some(&b"secret"[..]));
        assert_eq!(found.config.get_dbname(), Some("crm"));
        assert_eq!(found.config.get_ports(), [5433, 5432]);
        assert_eq!(found.config.get_connect_timeout(), Some(&Duration::from_secs(3)));
        assert_eq!(server("postgres:///crm").unwrap().config.get_hosts().len(), 1);
    }

    #[test]
    fn the_variables_of_psql_say_what_the_url_leaves_out() {
        let variable = |name: &str| {
            let value = match name {
                "PGHOST" => "db1,db2",
                "PGPORT" => "5433",
                "PGUSER" => "app",
                "PGDATABASE" => "crm",
                _ => return None,
            };
            Some(value.to_owned())
        };
        let mut config = Config::new();
        apply_pg_environment(&mut config, variable).unwrap();
        assert_eq!((config.get_hosts().len(), config.get_ports()), (2, &[5433][..]));
        assert_eq!(
            (config.get_user(), config.get_dbname()),
            (Some("app"), Some("crm"))
        );

        let mut config = "postgres://me@db/other".parse::<Config>().unwrap();
        apply_pg_environment(&mut config, variable).unwrap();
        assert_eq!((config.get_hosts().len(), config.get_ports()), (1, &[5432][..]));
        assert_eq!(
            (config.get_user(), config.get_dbname()),
            (Some("me"), Some("other"))
        );
        assert!(apply_pg_environment(&mut Config::new(), |_| Some("x".to_owned())).is_err());
    }

    #[test]
    fn an_unknown_option_is_refused_by_name() {
        let failure = server("postgres://app@db/crm?tabel=accounts").err().unwrap();
        assert_eq!(failure.kind, ErrorKind::Invalid);
        assert!(failure.message.contains("tabel"), "{}", failure.message);
    }
}
