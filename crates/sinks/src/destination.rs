//! Where the changes are written.

use std::time::Duration;

use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{ClientError, v1};

use super::Watch;
use super::address::{Address, password_in};
use super::encoding::{ChangeFormat, Origin};
use super::feed::Batch;
use super::nats::Nats;
use super::postgres::Postgres;
use super::sink::Sink;
use crate::exit::Failure;

/// An open destination.
pub(super) enum Destination {
    /// Standard output, a file or a pipe.
    Lines(Sink, ChangeFormat),
    /// A subject of NATS.
    Nats(Box<Nats>),
    /// A table, which keeps the cursor as well.
    Postgres(Box<Postgres>),
}

/// What has become of a batch.
pub(super) enum Written {
    /// Its changes are safe, so its cursor can be stored.
    Stored,
    /// The reader of a pipe no longer wants changes.
    Unwanted,
    /// The destination has lost earlier changes. The stream must begin again at its
    /// [start](Destination::start).
    Behind,
}

impl Destination {
    /// Opens what the command line names. Tries to connect for as long as `patience`.
    /// `is_continued`: the command has a cursor from an earlier run.
    pub(super) async fn open(watch: &Watch, is_continued: bool, patience: Duration) -> Result<Self, Failure> {
        let Some(url) = &watch.to else {
            let sink = Sink::open(watch.file.as_deref())?;
            sink.survive_rotation()?;
            return Ok(Destination::Lines(
                sink,
                watch.format.unwrap_or(ChangeFormat::Json),
            ));
        };
        let mut address = Address::parse(url)?;
        let password = match (address.password.take(), &watch.password_file) {
            (Some(password), None) => Some(password),
            (None, Some(file)) => Some(password_in(file)?),
            (None, None) => None,
            (Some(_), Some(_)) => {
                return Err(Failure::usage(
                    "--to already has a password, so omit --password-file",
                ));
            }
        };
        match address.scheme.as_str() {
            "postgres" | "postgresql" => {
                if let Some(option) = watch.option_without_meaning_for_tables() {
                    return Err(Failure::usage(format!(
                        "{option} cannot be used with a table, which holds all accounts and its own position"
                    )));
                }
                let password = password.or_else(|| std::env::var("PGPASSWORD").ok());
                let opened = Box::pin(Postgres::open(address, password, &watch.state, patience));
                Ok(Destination::Postgres(Box::new(opened.await?)))
            }
            "nats" | "tls" => {
                let format = watch.format.unwrap_or(ChangeFormat::CloudEvents);
                let opened = Box::pin(Nats::open(address, password, format, is_continued, patience));
                Ok(Destination::Nats(Box::new(opened.await?)))
            }
            _ => Err(Failure::usage(
                "--to needs a URL that begins with postgres://, nats:// or tls:// (NATS with TLS)",
            )),
        }
    }

    /// Where the stream must begin. `None` if the destination does not store a position.
    pub(super) fn start(&self) -> Option<Start> {
        let Destination::Postgres(postgres) = self else {
            return None;
        };
        Some(match postgres.cursor() {
            Some(cursor) => Start::Cursor(cursor.to_vec().into()),
            None => Start::Snapshot(v1::SnapshotStart {}),
        })
    }

    /// Whether each change needs the account.
    pub(super) fn needs_accounts(&self) -> bool {
        matches!(self, Destination::Postgres(_))
    }

    /// Writes the changes. `snapshot` names the snapshot that some of them may be part of.
    pub(super) async fn write(&mut self, batch: Batch, snapshot: &str) -> Result<Written, Failure> {
        let origin = Origin {
            cluster_id: batch.cluster_id.clone(),
            snapshot: snapshot.to_owned(),
        };
        match self {
            Destination::Lines(sink, format) => {
                let flow = sink.write(format.lines(batch.changes, &origin)?).await?;
                Ok(if flow.is_break() {
                    Written::Unwanted
                } else {
                    Written::Stored
                })
            }
            Destination::Nats(nats) => nats.write(batch.changes, &origin).await.map(|()| Written::Stored),
            Destination::Postgres(postgres) => postgres.write(batch).await,
        }
    }

    /// Adds what to do if the cluster refused the cursor.
    pub(super) fn explain(&self, error: ClientError) -> Failure {
        let table = match self {
            Destination::Postgres(postgres) => Some(postgres.table()),
            _ => None,
        };
        let is_other_stream = error.violations.iter().any(|wrong| wrong.field == "cursor");
        let hint = match (error.reason.as_str(), table) {
            ("CURSOR_EXPIRED", Some(table)) => {
                format!("empty the table {table} and run the command again, which copies all accounts")
            }
            ("CURSOR_EXPIRED", None) => format!(
                "delete the cursor file, if there is one, and begin again with --snapshot{}",
                kept_since(&error)
            ),
            ("INVALID_FIELD", Some(table)) if is_other_stream => format!(
                "the table {table} follows another cluster, realm or --state; name another one with ?table=NAME, \
                 or drop it"
            ),
            ("INVALID_FIELD", None) if is_other_stream => {
                "the cursor file belongs to another cluster, realm or set of filters; name another file, or \
                 delete it and begin again with --snapshot"
                    .to_owned()
            }
            _ => return Failure::from(error),
        };
        Failure::from(error).hint(hint)
    }
}

/// The earliest time for `--since`, if the cluster has said it.
fn kept_since(error: &ClientError) -> String {
    let oldest = error
        .metadata
        .get("oldest_time_ms")
        .and_then(|millis| millis.parse().ok());
    let Some(oldest) = oldest.and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok()) else {
        return String::new();
    };
    format!("; all changes since {oldest} are kept")
}
