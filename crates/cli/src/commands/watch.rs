//! `holdfast watch`: follows the changes of accounts and writes them to a [`Sink`].

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, ValueEnum};
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{Client, v1};
use holdfast_external::Acknowledger;
use holdfast_formats::json::{change_kind, state, time_text};
use holdfast_sinks::{ChangeFormat, CursorFile, Destination, Lines, Options, Selection, Sink, follow};
use holdfast_types::RequestId;
use prost_types::Timestamp;
use tokio::signal::unix::SignalKind;

use crate::commands::export::position_file_path;
use crate::terminal::args::{AuditArgs, Global, not_empty, parse_field_name, parse_time_or_age};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::signals;

/// The timeout for connecting to the destination when the command starts. After the start, the
/// command waits indefinitely for the destination to recover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The options that store a position in the feed. They conflict with the `--by-…` and `--until`
/// filters, because the position would move past the filtered changes.
const OPTIONS_THAT_STORE_POSITION: [&str; 4] = ["to", "cursor_file", "snapshot", "acknowledge"];

/// Stream the changes of accounts (CDC): as JSON Lines, into a PostgreSQL table or to NATS.
///
/// Without `--snapshot`, `--since` or `--from-export`, the first changes are those that happen from
/// now on. Every change is written at least once; `account_id` and `revision` identify it. A table
/// begins with all accounts, and every change takes effect in it exactly once.
#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// File to append to (`-`: standard output, the default). Only its owner can read it.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Write to a server instead: postgres://USER@HOST/DATABASE?table=NAME keeps a table in sync
    /// with the accounts, and nats://HOST/SUBJECT publishes each change to JetStream. With
    /// ?erase=true, NATS gets a subject for each account, and a purge deletes the person's earlier
    /// messages.
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    to: Option<String>,
    /// File with the password for `--to`. The URL can contain it, too, and for PostgreSQL the
    /// variable PGPASSWORD. PGHOST, PGPORT, PGUSER, PGDATABASE, PGSSLMODE and PGSSLROOTCERT supply
    /// what the URL leaves out.
    #[arg(long, value_name = "FILE", requires = "to")]
    password_file: Option<PathBuf>,
    /// Format of each change [default: json, and cloudevents for NATS].
    #[arg(long, value_enum)]
    format: Option<FormatArg>,
    /// File that stores the stream's position. If it exists, the command resumes there.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Begin with all accounts, then follow their changes.
    #[arg(long, conflicts_with_all = ["since", "from_export"])]
    snapshot: bool,
    /// Begin at this time, such as 2026-01-31T12:00:00Z, or this long ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age, conflicts_with = "from_export")]
    since: Option<Timestamp>,
    /// Begin after this export, at the position that is stored beside the file.
    #[arg(long, value_name = "FILE")]
    from_export: Option<PathBuf>,
    /// End before this time, or this long ago. `0s` is now.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age, conflicts_with_all = OPTIONS_THAT_STORE_POSITION)]
    until: Option<Timestamp>,
    /// Only changes that this caller made. `--caller` is your own name.
    #[arg(long, value_name = "NAME", value_parser = not_empty, conflicts_with_all = OPTIONS_THAT_STORE_POSITION)]
    by_caller: Option<String>,
    /// Only changes with this actor. `--actor` is your own name.
    #[arg(long, value_name = "NAME", value_parser = not_empty, conflicts_with_all = OPTIONS_THAT_STORE_POSITION)]
    by_actor: Option<String>,
    /// Only changes that this import made.
    #[arg(long, value_name = "UUID", value_parser = RequestId::parse, conflicts_with_all = OPTIONS_THAT_STORE_POSITION)]
    by_import: Option<RequestId>,
    /// Add the account to each change, as it is now.
    #[arg(long)]
    accounts: bool,
    /// Include the changes of items, for the collections that are in the change feed.
    #[arg(long)]
    items: bool,
    /// Include logins, failed logins and the end of sessions, if the realm records them. With
    /// PostgreSQL, they go to the table holdfast_logins.
    #[arg(long)]
    logins: bool,
    /// Only changes of this kind (created, updated, identifiers-changed, identifier-displaced,
    /// identifier-released, verification-requested, credentials-changed, deletion-requested,
    /// undeleted, purged, merged, merge-undone, items-changed, logged-in, login-failed,
    /// session-ended, sessions-ended). May be repeated.
    #[arg(long, value_name = "KIND", value_parser = change_kind)]
    kind: Vec<v1::ChangeKind>,
    /// Only changes of this field, such as display_name, identifiers or attributes.plan. May be
    /// repeated.
    #[arg(long, value_name = "FIELD", value_delimiter = ',', value_parser = parse_field_name)]
    field: Vec<String>,
    /// Only accounts in this state (active, suspended, pending-deletion, deleted, merged), and
    /// changes that may have altered the state. May be repeated.
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<v1::AccountState>,
    /// Name of this consumer in the cluster's metrics and status.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    consumer: Option<String>,
    /// Register the consumer in the cluster, and acknowledge the changes that the destination has
    /// stored. Erasure receipts list the consumer from then on, until `holdfast consumer remove`.
    /// Needs a table, or --cursor-file with a file or NATS.
    #[arg(long, requires = "consumer")]
    acknowledge: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Format of a change.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum FormatArg {
    /// A JSON object.
    Json,
    /// The same object in a CloudEvents envelope.
    #[value(name = "cloudevents")]
    CloudEvents,
}

impl From<FormatArg> for ChangeFormat {
    fn from(form: FormatArg) -> Self {
        match form {
            FormatArg::Json => ChangeFormat::Json,
            FormatArg::CloudEvents => ChangeFormat::CloudEvents,
        }
    }
}

/// Runs the command until it is interrupted, or has reached `--until`.
pub(crate) async fn run(watch: &Watch, global: &Global) -> Result<(), Failure> {
    let cursor_file = match &watch.cursor_file {
        Some(path) => Some(CursorFile::open(path, watch.file.as_deref())?),
        None => None,
    };
    let is_continued = match &cursor_file {
        Some(file) => file.read()?.is_some(),
        None => false,
    };
    if is_continued {
        watch.warn_if_output_deleted();
    }
    let mut sink = watch.open_sink(is_continued, global).await?;
    let mut request = v1::WatchAccountsRequest {
        parent: global.realm_name(),
        // When continuing from a cursor, ignore the start options. The export that the first run
        // began with may be gone.
        start: if is_continued {
            None
        } else {
            watch.start_position()?
        },
        include_accounts: watch.accounts,
        kinds: watch.kind.iter().map(|kind| (*kind).into()).collect(),
        fields: watch.field.clone(),
        states: watch.state.iter().map(|state| (*state).into()).collect(),
        consumer: watch.consumer.clone().unwrap_or_default(),
        context: watch.why.request_context(),
        include_items: watch.items,
        include_logins: watch.logins,
        include_secrets: false,
    };
    let (client, call) = (global.client()?, global.call_options());
    let acknowledger = match watch.acknowledge {
        true => Some(
            register_consumer(
                &client,
                &mut request,
                is_continued || sink.start().is_some(),
                global,
            )
            .await?,
        ),
        false => None,
    };
    let (file, acknowledger) = (cursor_file.as_ref(), acknowledger.as_ref());
    let following = follow(
        &client,
        request,
        &call,
        &mut *sink,
        file,
        acknowledger,
        print_notice,
    );
    let Some(acknowledger) = acknowledger else {
        return Ok(following.await?);
    };
    let mut signals = signals::Signals::install()?;
    let ended = tokio::select! {
        biased;
        signal = signals.next() => match signal {
            "SIGINT" => Err(Failure::interrupted()),
            _ => Ok(()),
        },
        ended = Box::pin(following) => ended.map_err(Failure::from),
    };
    let flushed = acknowledger.flush().await;
    ended.and(flushed.map_err(Failure::from))
}

/// Registers the consumer. Refuses a start position later than the consumer's acknowledged one,
/// because erasure receipts would then claim that it has processed the skipped purges. A new
/// consumer starts at the time of its registration.
async fn register_consumer(
    client: &Client,
    request: &mut v1::WatchAccountsRequest,
    has_position: bool,
    global: &Global,
) -> Result<Acknowledger, Failure> {
    let name = request.consumer.clone();
    let (acknowledger, known) = Acknowledger::register(
        client,
        request.parent.clone(),
        name.clone(),
        &global.call_options(),
        print_notice,
    )
    .await?;
    let Some(acknowledged) = known.acknowledged_time.or(known.create_time) else {
        return Ok(acknowledger);
    };
    if known.acknowledged_time.is_none() {
        request.start.get_or_insert(Start::StartTime(acknowledged));
    }
    let leaves_gap = match &request.start {
        None => !has_position,
        Some(Start::StartTime(since)) => {
            (since.seconds, since.nanos) > (acknowledged.seconds, acknowledged.nanos)
        }
        Some(_) => false,
    };
    if !leaves_gap {
        return Ok(acknowledger);
    }
    let time = time_text(acknowledged);
    let why = format!("the consumer {name} has come up to the changes of {time}, and would miss later ones");
    Err(Failure::new(Exit::Conflict, why).hint(format!(
        "name its cursor file, or begin with --since {time} or --snapshot --accounts; if its copy is deleted, \
         run `holdfast consumer remove {name}`"
    )))
}

fn print_notice(message: &str) {
    note!("{message}");
}

/// Ignores SIGHUP from now on, unless the command runs in a terminal. Log rotation sends that
/// signal.
fn ignore_sighup() -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() && !std::io::stderr().is_terminal() {
        // Tokio's signal handler stays installed after its stream is dropped.
        drop(signals::listen(SignalKind::hangup())?);
    }
    Ok(())
}

impl Watch {
    /// Whether the command itself handles Ctrl-C, to flush its acknowledgement before it exits.
    pub(crate) fn handles_signals(&self) -> bool {
        self.acknowledge
    }

    /// Refuses `--acknowledge` if the destination could silently miss a purge.
    fn check_acknowledge_option(&self, is_table: bool) -> Result<(), Failure> {
        let has_purges = self.kind.is_empty() || self.kind.contains(&v1::ChangeKind::Purged);
        if self.acknowledge && (!has_purges || !self.field.is_empty()) {
            let why = "--acknowledge needs all purges, so omit --field, and add `purged` to any --kind";
            return Err(Failure::usage(why));
        }
        // A consumer that filters out merge events stays pending in erasure receipts once it misses
        // one. Only warn, because the realm may never merge accounts.
        let merges = [v1::ChangeKind::Merged, v1::ChangeKind::MergeUndone];
        if self.acknowledge && !self.kind.is_empty() && !merges.iter().all(|kind| self.kind.contains(kind)) {
            print_notice(
                "warning: without `--kind merged --kind merge-undone`, receipts name this consumer as pending once it \
                 misses such a change",
            );
        }
        if self.acknowledge && !is_table && self.cursor_file.is_none() {
            let why = "--acknowledge needs --cursor-file, because a restart would skip changes without it";
            return Err(Failure::usage(why));
        }
        Ok(())
    }

    /// Opens the sink that the options name. `is_continued`: an earlier run has stored a cursor.
    async fn open_sink(&self, is_continued: bool, global: &Global) -> Result<Box<dyn Sink>, Failure> {
        let format = self.format.map(ChangeFormat::from);
        let Some(url) = &self.to else {
            self.check_acknowledge_option(false)?;
            let lines = Lines::open(
                self.file.as_deref(),
                format.unwrap_or(ChangeFormat::Json),
                print_notice,
            )?;
            if self.acknowledge && !lines.is_durable() {
                let why = "--acknowledge needs a file or --to, because the reader of a pipe may lose changes";
                return Err(Failure::usage(why));
            }
            if lines.is_named_file() {
                ignore_sighup()?;
            }
            return Ok(Box::new(Selection {
                lines,
                caller: self.by_caller.clone(),
                actor: self.by_actor.clone(),
                import_id: self.by_import.map(|id| id.to_string()),
                until: self.until,
            }));
        };
        let destination = Destination::parse(url, self.password_file.as_deref())?;
        if destination.is_table()
            && let Some(option) = self.unsupported_table_option()
        {
            return Err(Failure::usage(format!(
                "{option} cannot be used with a table, which holds all accounts and its own position"
            )));
        }
        self.check_acknowledge_option(destination.is_table())?;
        let options = Options {
            is_filtered: !(self.kind.is_empty() && self.field.is_empty() && self.state.is_empty()),
            format,
            states: &self.state,
            has_logins: self.logins,
            is_continued,
            connect_timeout: global.timeout.unwrap_or(CONNECT_TIMEOUT),
            notify: print_notice,
        };
        Ok(destination.open(options).await?)
    }

    /// The start position in the change feed if there is no cursor. `None`: begin with the next
    /// change.
    fn start_position(&self) -> Result<Option<Start>, Failure> {
        if self.snapshot {
            return Ok(Some(Start::Snapshot(v1::SnapshotStart {})));
        }
        let begin = self.since.unwrap_or_else(|| SystemTime::now().into());
        if self.from_export.is_none()
            && self
                .until
                .is_some_and(|end| (end.seconds, end.nanos) <= (begin.seconds, begin.nanos))
        {
            return Err(
                Failure::usage("--until is not after the beginning").hint("begin earlier with --since")
            );
        }
        match &self.from_export {
            Some(export) => Ok(Some(Start::ConsistencyToken(read_export_token(export)?.into()))),
            None => Ok(self.since.map(Start::StartTime)),
        }
    }

    /// Warns if the output file of `--snapshot` was deleted, but its cursor file remains. The
    /// command then resumes at the cursor without a new snapshot, so the new file has only the
    /// accounts that change later.
    fn warn_if_output_deleted(&self) {
        let (Some(file), Some(cursor)) = (&self.file, &self.cursor_file) else {
            return;
        };
        if self.snapshot && file.as_path() != Path::new("-") && !file.exists() {
            note!(
                "warning: {} is new, but gets only the changes after the position in {}; to begin with all accounts, \
                 delete that file, too",
                file.display(),
                cursor.display()
            );
        }
    }

    /// The first given option that cannot be used with a PostgreSQL table as the destination. Such
    /// a table always holds all accounts, and stores its own feed position.
    fn unsupported_table_option(&self) -> Option<&'static str> {
        let options = [
            ("--cursor-file", self.cursor_file.is_some()),
            ("--since", self.since.is_some()),
            ("--from-export", self.from_export.is_some()),
            ("--format", self.format.is_some()),
            ("--items", self.items),
            ("--kind", !self.kind.is_empty()),
            ("--field", !self.field.is_empty()),
        ];
        let given = options.into_iter().find(|(_, is_given)| *is_given);
        given.map(|(name, _)| name)
    }
}

/// Reads the consistency token from an export's position file.
fn read_export_token(export: &Path) -> Result<Vec<u8>, Failure> {
    let path = position_file_path(export);
    let text = std::fs::read_to_string(&path).map_err(|error| Failure::io(path.display(), &error))?;
    let position: Option<serde_json::Value> = serde_json::from_str(&text).ok();
    let token = position.and_then(|position| {
        let token = position.get("consistency_token")?.as_str()?;
        STANDARD.decode(token).ok()
    });
    token.ok_or_else(|| Failure::usage(format!("{} is not the position of an export", path.display())))
}
