//! Chooses the sink for a URL. A new kind of server gets its scheme here.

use std::path::Path;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_external::{Address, Error, Notify, read_password_file};

use crate::encoding::ChangeFormat;
use crate::nats::NatsSink;
use crate::postgres::PostgresSink;
use crate::sink::Sink;

/// A NATS or PostgreSQL server that changes are written to. It is not connected yet.
pub struct Destination {
    server: ServerKind,
    address: Address,
    password: Option<String>,
}

#[derive(PartialEq, Eq)]
enum ServerKind {
    Nats,
    Postgres,
}

/// How to write to a [`Destination`].
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// The form of messages. `None`: CloudEvents.
    pub format: Option<ChangeFormat>,
    /// Only accounts in these states have a row in a table. Empty: all that are not purged.
    pub states: &'a [v1::AccountState],
    /// Whether the feed has login events, which need a second table.
    pub has_logins: bool,
    /// Whether the change feed is filtered, so that it has only some of the changes.
    pub is_filtered: bool,
    /// Whether an earlier run has stored a cursor. That run may already have written changes after
    /// the cursor.
    pub is_continued: bool,
    /// The timeout for the first connection. Later, a sink waits until its server works again.
    pub connect_timeout: Duration,
    /// Receives the messages that tell the user about outages.
    pub notify: Notify,
}

impl Destination {
    /// Reads a URL. The password is in the URL, or in the first line of `password_file`.
    pub fn parse(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let mut address = Address::parse(url)?;
        let password = match (address.password.take(), password_file) {
            (Some(password), None) => Some(password),
            (None, Some(file)) => Some(read_password_file(file)?),
            (None, None) => None,
            (Some(_), Some(_)) => {
                return Err(Error::invalid(
                    "--to already has a password, so omit --password-file",
                ));
            }
        };
        let server = match address.scheme.as_str() {
            "postgres" | "postgresql" => ServerKind::Postgres,
            "nats" | "tls" => ServerKind::Nats,
            _ => {
                return Err(Error::invalid(
                    "--to needs a URL that begins with postgres://, nats:// or tls:// (NATS with TLS)",
                ));
            }
        };
        Ok(Destination {
            server,
            address,
            password,
        })
    }

    /// Whether the destination is a PostgreSQL table, which holds a copy of all accounts and stores
    /// its own cursor.
    pub fn is_table(&self) -> bool {
        self.server == ServerKind::Postgres
    }

    /// Connects, and creates the table or stream if it does not exist.
    pub async fn open(self, options: Options<'_>) -> Result<Box<dyn Sink>, Error> {
        let Destination {
            server,
            address,
            password,
        } = self;
        Ok(match server {
            ServerKind::Nats => Box::new(Box::pin(NatsSink::open(address, password, options)).await?),
            ServerKind::Postgres => Box::new(Box::pin(PostgresSink::open(address, password, options)).await?),
        })
    }
}
