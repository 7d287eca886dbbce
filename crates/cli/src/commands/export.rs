//! `holdfast export`: writes all accounts as of one position in the change log, as JSON Lines or as
//! a table for analysis.
//!
//! The file gets its name only when it is complete. `FILE.position.json` beside it has the
//! position, from which a reader of changes can continue, and the realm's rules, which a restore
//! can apply. Only the owner can read both files.

pub(super) mod target;
mod writer;

use std::fs::{File, OpenOptions, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use holdfast_client::{Client, v1};
use holdfast_formats::files::{self, beside};
use holdfast_formats::json::state;
use holdfast_formats::table::Column;
use holdfast_formats::write::{Columns, DEFAULT_COLUMNS, Encoder};
use holdfast_types::singular_or_plural;
use prost_types::FieldMask;
use serde_json::{Value, json};

use self::target::{StagedFile, Target};
use self::writer::ThreadedWriter;
use crate::commands::realm::rules;
use crate::terminal::args::{AuditArgs, Freshness, Global, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::fields::Fields;
use crate::terminal::progress::{Progress, is_visible, thousands};

/// Maximum number of attempts to export to a file.
const EXPORT_ATTEMPTS_MAX: u32 = 5;

/// If the program that reads the export pauses for longer than this, the pause may be why the
/// cluster ended the export.
const READER_STALL_THRESHOLD: Duration = Duration::from_secs(60);

/// Export all accounts as JSON Lines, CSV or Parquet.
///
/// The export is a consistent snapshot, as of one position in the change log. CSV and Parquet are
/// for analysis. They have only the chosen columns, so an import cannot restore everything from
/// them. For backups, use `holdfast backup`. For items, use `holdfast item export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// File to write (`-`: standard output, the default). It appears only when it is complete, and
    /// only its owner can read it.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The same as FILE.
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    out: Option<PathBuf>,
    /// Format of the file.
    #[arg(long, value_enum, default_value_t)]
    format: FileFormat,
    #[arg(
        long,
        value_name = "NAME,…",
        value_delimiter = ',',
        value_parser = Column::parse_exact,
        help = format!(
            "Columns of a CSV or Parquet file, such as account_id,email,attributes.country [default: {}]",
            DEFAULT_COLUMNS
        )
    )]
    columns: Vec<Column>,
    #[command(flatten)]
    fields: Fields,
    /// Export only accounts in this state (active, suspended, pending-deletion, deleted, merged).
    /// May be repeated. By default, all states except deleted are included.
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<v1::AccountState>,
    /// Include everything that `import --restore` can restore: also the IDs of purged accounts, so
    /// that they are not used again, and the time each attribute was set. Needs the JSON format.
    #[arg(long, conflicts_with = "state")]
    restorable: bool,
    /// Include credentials, the last logins, consents and their keys. This needs the JSON format
    /// and the role `mover`. Keep the file secret: it contains password hashes and MFA secrets.
    #[arg(long)]
    credentials: bool,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    #[command(flatten)]
    freshness: Freshness,
    #[command(flatten)]
    why: AuditArgs,
}

/// Format of an exported file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum FileFormat {
    /// One JSON object per line. The only format with everything that an import can restore.
    #[default]
    Json,
    /// A table for spreadsheets.
    Csv,
    /// A table with typed columns, for DuckDB, pandas, Spark and similar tools.
    Parquet,
}

/// The path of the file beside an export that holds its change log position and the realm's rules.
pub(super) fn position_file_path(export: &Path) -> PathBuf {
    beside(export, ".position.json")
}

/// A running export.
struct ExportJob<'a> {
    export: &'a Export,
    global: &'a Global,
    client: Client,
    request: v1::ExportAccountsRequest,
    to_stdout: bool,
    visible: bool,
}

/// A complete export.
struct ExportSummary {
    position: Value,
    accounts: u64,
    /// Columns from which values were left out, with the number of those values.
    left_out: Vec<(String, u64)>,
}

/// Runs the command.
pub(crate) async fn run(export: &Export, global: &Global) -> Result<(), Failure> {
    export.check_options()?;
    let states = if export.restorable {
        use v1::AccountState::{Active, Deleted, Merged, PendingDeletion, Suspended};
        vec![Active, Suspended, PendingDeletion, Deleted, Merged]
    } else {
        export.state.clone()
    };
    let path = export.file.as_ref().or(export.out.as_ref());
    export.warn_if_wrong_extension(path);
    // Check the target before anything is written.
    let target = path.map_or(Ok(Target::Stdout), |path| Target::resolve(path))?;
    let to_stdout = target == Target::Stdout;
    let work = ExportJob {
        export,
        global,
        client: global.client()?,
        request: v1::ExportAccountsRequest {
            parent: global.realm_name(),
            states: states.into_iter().map(Into::into).collect(),
            consistency: export.freshness.consistency()?,
            read_mask: export.read_mask(),
            context: export.why.request_context(),
            include_secrets: export.credentials,
        },
        to_stdout,
        visible: !to_stdout && is_visible(global.output, export.no_progress),
    };
    let (path, target) = match (path, target) {
        (Some(path), Target::File(target)) => (path, target),
        (Some(path), Target::Stream) => {
            let into = path.clone();
            let writer = ThreadedWriter::new(move || OpenOptions::new().write(true).open(into));
            return work.export_to_stream(writer, path).await;
        }
        _ => {
            let is_secret = export.credentials;
            let writer = ThreadedWriter::new(move || open_stdout(is_secret));
            return work.export_to_stream(writer, Path::new("standard output")).await;
        }
    };
    let failed = |error: std::io::Error| Failure::io(path.display(), &error);
    let mut attempt = 1;
    let exported = loop {
        let draft = StagedFile::new(&target).map_err(failed)?;
        // Opening the export is already retried until `--timeout`, so its failure is final. Only an
        // interrupted export is restarted.
        let running = work.open_export_stream().await?;
        match work.export_to_file(running, draft, path).await {
            Err(failure) if failure.exit == Exit::Unavailable && attempt < EXPORT_ATTEMPTS_MAX => {
                note!("the export was interrupted ({}); starting again", failure.message);
                attempt += 1;
            }
            other => break other?,
        }
    };
    let document = json!({
        "file": path.display().to_string(),
        "accounts": exported.accounts,
        "position": exported.position,
    });
    crate::terminal::output::print_result(global.output, &document, || {
        format!(
            "{} {} in {}, position in {}",
            thousands(exported.accounts),
            singular_or_plural(exported.accounts, "account", "accounts"),
            path.display(),
            position_file_path(path).display()
        )
    })
    .map_err(|failure| failure.after_successful_change("the export is complete"))?;
    exported.require_no_omitted_values()
}

/// Opens standard output. If the export contains secrets and the output is redirected to a file,
/// this removes other users' access to that file.
fn open_stdout(is_secret: bool) -> std::io::Result<File> {
    let file = File::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = file.metadata()?;
    if is_secret && metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(file)
}

impl Export {
    /// Refuses options that do not apply to the format, and a column that is named twice.
    fn check_options(&self) -> Result<(), Failure> {
        if self.format == FileFormat::Json && !self.columns.is_empty() {
            return Err(Failure::usage("--columns needs --format csv or --format parquet"));
        }
        if self.fields.read_mask().is_some() && (self.format != FileFormat::Json || self.restorable) {
            return Err(Failure::usage(
                "--fields is only for JSON, and not for --restorable; a table has --columns",
            ));
        }
        if self.format != FileFormat::Json && self.restorable {
            return Err(Failure::usage(
                "--restorable needs the JSON format: a table does not have everything that can be restored",
            ));
        }
        if self.credentials && (self.format != FileFormat::Json || self.fields.read_mask().is_some()) {
            return Err(Failure::usage(
                "--credentials needs whole accounts in JSON, so it cannot be combined with a table or --fields",
            ));
        }
        for (at, column) in self.columns.iter().enumerate() {
            let name = column.field();
            if self.columns[..at].iter().any(|earlier| earlier.field() == name) {
                return Err(Failure::usage(format!("--columns names {name} twice")));
            }
        }
        Ok(())
    }

    /// Warns if JSON is written to a file whose name ends in `.csv` or `.parquet`.
    fn warn_if_wrong_extension(&self, path: Option<&PathBuf>) {
        let ending = path.and_then(|path| path.extension()?.to_str());
        let ending = ending.unwrap_or_default().to_ascii_lowercase();
        if self.format == FileFormat::Json && ["csv", "parquet"].contains(&ending.as_str()) {
            note!("warning: this file gets JSON Lines; for a table, add --format {ending}");
        }
    }

    fn encoder(&self) -> Result<Encoder, Failure> {
        let columns = Columns::new(self.columns.clone());
        Ok(match self.format {
            FileFormat::Json => Encoder::json(self.restorable),
            FileFormat::Csv => Encoder::csv(columns)?,
            FileFormat::Parquet => Encoder::parquet(columns)?,
        })
    }

    /// The fields to read. A CSV or Parquet export needs only the fields in its columns.
    fn read_mask(&self) -> Option<FieldMask> {
        match self.format {
            FileFormat::Json => self.fields.read_mask(),
            FileFormat::Csv | FileFormat::Parquet => Columns::new(self.columns.clone()).read_mask(),
        }
    }
}

impl ExportSummary {
    /// Fails if the export omitted values because they did not match their column's type.
    fn require_no_omitted_values(&self) -> Result<(), Failure> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let columns = self.left_out.iter();
        let columns: Vec<String> = columns
            .map(|(name, count)| format!("{name} ({})", thousands(*count)))
            .collect();
        let why = format!(
            "values that do not have the type of their column were left out: {}",
            columns.join(", ")
        );
        Err(Failure::new(Exit::PartlyRejected, why)
            .hint("a column without a type, such as attributes.country, takes every value as text"))
    }
}

impl ExportJob<'_> {
    async fn open_export_stream(&self) -> Result<holdfast_client::Export, Failure> {
        let options = self.global.call_options();
        let export = self
            .client
            .export_accounts(self.request.clone(), &options)
            .await?;
        let rules = export
            .header
            .realm
            .as_ref()
            .and_then(|realm| realm.config.as_ref());
        if rules.is_some_and(|rules| !rules.collections.is_empty()) {
            note!("this export has no items; `holdfast item export` writes them");
        }
        Ok(export)
    }

    /// Writes to a stream, such as a pipe. The export's change log position goes to standard error.
    async fn export_to_stream(&self, writer: ThreadedWriter, name: &Path) -> Result<(), Failure> {
        let exported = self
            .write_accounts(self.open_export_stream().await?, writer, name)
            .await?;
        note!("{}", json!({ "position": exported.position }));
        exported.require_no_omitted_values()
    }

    /// Writes the export to a staged file, which replaces the target once all accounts are synced
    /// to disk.
    async fn export_to_file(
        &self,
        export: holdfast_client::Export,
        draft: StagedFile,
        path: &Path,
    ) -> Result<ExportSummary, Failure> {
        let failed = |error: std::io::Error| Failure::io(path.display(), &error);
        let file = draft.file.try_clone().map_err(failed)?;
        let exported = self
            .write_accounts(export, ThreadedWriter::new(|| Ok(file)), path)
            .await?;
        // Remove the old position file first. After a crash, it is better to have no position file
        // than one that belongs to an earlier export.
        let position_path = position_file_path(path);
        let _ = std::fs::remove_file(&position_path);
        draft.publish().map_err(failed)?;
        files::replace(&position_path, format!("{}\n", exported.position).as_bytes())
            .map_err(|error| Failure::io(position_path.display(), &error))?;
        Ok(exported)
    }

    /// Writes the accounts of one export stream to `writer`.
    async fn write_accounts(
        &self,
        mut export: holdfast_client::Export,
        writer: ThreadedWriter,
        name: &Path,
    ) -> Result<ExportSummary, Failure> {
        let mut encoder = self.export.encoder()?;
        let mut progress = Progress::new(None, self.visible);
        let mut accounts = 0;
        let mut longest_pause = Duration::ZERO;
        let failure = loop {
            let (part, ended) = match export.next_with_secrets().await {
                Ok(Some(batch)) => {
                    for _ in &batch.accounts {
                        accounts += 1;
                        progress.add_result(true, accounts);
                    }
                    (encoder.add(batch), false)
                }
                Ok(None) => (encoder.finish(), true),
                Err(error) => break Some(Failure::from(error)),
            };
            let part = part?;
            let begun = Instant::now();
            let written = writer.write(&part).await;
            longest_pause = longest_pause.max(begun.elapsed());
            if ended || !written {
                break None;
            }
        };
        progress.finish();
        if let Some(failure) = failure {
            return Err(if longest_pause > READER_STALL_THRESHOLD {
                failure.hint(format!(
                    "{} was not read for {} s; export to a file first",
                    name.display(),
                    longest_pause.as_secs()
                ))
            } else {
                failure
            });
        }
        match writer.finish().await {
            Ok(()) => Ok(ExportSummary {
                position: position_json(&export.header),
                accounts,
                left_out: encoder.left_out(),
            }),
            // The reader closed the pipe, as `| head` does.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe && self.to_stdout => {
                std::process::exit(0)
            }
            Err(error) => {
                let why = format!("cannot write the accounts to {}: {error}", name.display());
                Err(Failure::new(Exit::Internal, why))
            }
        }
    }
}

fn position_json(header: &v1::ExportHeader) -> Value {
    let shards: Vec<Value> = header
        .positions
        .iter()
        .map(|shard| json!({ "shard": shard.shard, "epoch": shard.epoch, "log_index": shard.log_index }))
        .collect();
    let mut position =
        json!({ "shards": shards, "consistency_token": consistency_token_text(&header.consistency_token) });
    if let Some(realm) = &header.realm
        && let Some(config) = &realm.config
    {
        position["realm"] = json!({ "name": realm.name, "config": rules::to_json(config) });
    }
    position
}
