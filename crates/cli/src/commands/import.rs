//! `holdfast import`: imports accounts from a file, each exactly once.
//!
//! The index of an account in the import is its line number, so the same file with the same import
//! ID continues where an earlier run stopped. For a file, the ID is kept in `FILE.import-id` until
//! the import is complete, so running the same command again resumes it. The progress of the report
//! is stored beside it as well. The crate `holdfast-import` reads the file and keeps the report.

mod barring;
mod dry_run;
mod realm;
mod results;
mod rules;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use clap::Args;
use futures::StreamExt;
use holdfast_client::{Client, ImportOptions, new_request_id};
use holdfast_formats::files::beside;
use holdfast_formats::providers::Origin;
use holdfast_formats::text::{self, NamedEncoding};
use holdfast_import::dry_run::ItemValidator;
use holdfast_import::lines::{self, ConversionSettings};
use holdfast_import::saved_id::{import_id, is_saved, load_or_create_id};
use holdfast_import::source::{Source, is_special_file};
use holdfast_import::{EditArgs, Input, InputOptions, Mode, Report, SavedProgress, SourceFormatArgs, survey};
use holdfast_types::{RequestId, counted};
use parking_lot::Mutex;

use self::barring::RejectedAccountBlocker;
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};
use crate::terminal::progress::{Progress, is_visible};

/// Import accounts from JSON Lines, other JSON or a CSV table.
///
/// Reads the JSON and CSV files that `export` writes. Also reads JSON objects that span several
/// lines, JSON arrays, and CSV tables whose first row names the columns. With --from, reads the
/// users of other services.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// File to import (`-`: standard input).
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// UUIDv7 of the import. Use the same ID to resume it. If not given, an ID is generated. For a
    /// file, it is kept in FILE.import-id until the import is complete, so that running the same
    /// command again resumes it.
    #[arg(long, value_name = "UUID", value_parser = import_id)]
    import_id: Option<RequestId>,
    /// What to do with accounts that already exist.
    #[arg(long, value_enum, default_value_t)]
    mode: Mode,
    /// Let the rows of a table replace whole accounts. `--mode upsert` needs this, because accounts
    /// lose everything that the table has no column for.
    #[arg(long)]
    replace: bool,
    /// Restore accounts exactly as they were exported, including creation times and deletions. If
    /// the realm has no accounts yet, its rules are restored too. Without this option, accounts
    /// whose deletion was requested are rejected.
    #[arg(long)]
    restore: bool,
    /// Encoding of a file without a byte order mark, such as windows-1252 or utf-16le. By default,
    /// it is UTF-8.
    #[arg(long, value_name = "NAME", value_parser = text::encoding)]
    encoding: Option<NamedEncoding>,
    /// Write rejected lines to this file, as JSON Lines (`-`: standard output). A resumed import
    /// appends to it, and a new one replaces it. A file with other content is refused. Without this
    /// option, the first 20 rejected lines are reported on standard error.
    ///
    /// Each entry has `line` (the line number), `code`, `reason`, `message`, `violations` and
    /// `input` (the original line, unchanged). If the line is not valid JSON, `input` is a string.
    /// If it is not UTF-8, the entry has `input_base64` instead. If the input is not one account
    /// per line, `item` is the number of the account.
    #[arg(long, value_name = "FILE")]
    rejects: Option<PathBuf>,
    /// Validate the whole file, and report what the import would do, but write nothing to the
    /// cluster. It reads the existing accounts, and counts the data that they would lose. It does
    /// not detect identifiers that other accounts already have.
    #[arg(long, conflicts_with = "import_id")]
    dry_run: bool,
    /// Write a new mapping file for --mapping. It has each column or JSON path, its guessed
    /// meaning, and counts of the effects, but no values.
    #[arg(long, value_name = "FILE", requires_all = ["dry_run", "from"], help_heading = "Files of other programs")]
    write_mapping: Option<PathBuf>,
    /// Hide the progress bar. It is shown only if standard error is a terminal.
    #[arg(long)]
    no_progress: bool,
    /// Maximum number of accounts in progress at the same time.
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = parse_window)]
    window: usize,
    #[command(flatten)]
    edits: EditArgs,
    #[command(flatten)]
    foreign: SourceFormatArgs,
    #[command(flatten)]
    why: AuditArgs,
}

impl Import {
    fn input_options(&self) -> InputOptions {
        InputOptions {
            file: self.file.clone(),
            encoding: self.encoding,
            mode: self.mode,
            replace: self.replace,
            restore: self.restore,
            rejects: self.rejects.clone(),
            write_mapping: self.write_mapping.clone(),
            edits: self.edits.clone(),
            foreign: self.foreign.clone(),
        }
    }

    fn item_validator(&self, input: &Input, global: &Global) -> Result<ItemValidator, Failure> {
        let (parent, realm) = (global.realm_name(), input.realm.as_ref());
        Ok(ItemValidator::of(
            parent,
            self.mode,
            self.restore,
            &self.edits,
            self.why.request_context(),
            realm,
        )?)
    }

    fn import_options(&self, global: &Global, import_id: RequestId) -> ImportOptions {
        let mut options = ImportOptions::new(global.realm_name(), import_id, self.mode.into());
        options.context = self.why.request_context();
        options.window = self.window;
        options.lift_restrictions = self.edits.lift_restrictions;
        if let Some(timeout) = global.timeout {
            options.patience = timeout;
        }
        options
    }

    /// The settings for converting records into import items.
    fn conversion_settings(&self, input: &mut Input, global: &Global) -> Result<ConversionSettings, Failure> {
        let rules = (self.mode == Mode::Mirror).then(|| self.item_validator(input, global));
        Ok(input.conversion_settings(rules.transpose()?))
    }

    fn progress_bar(&self, input: &Input, global: &Global) -> Box<Progress> {
        let visible = is_visible(global.output, self.no_progress);
        Box::new(Progress::new(input.source.bytes(), visible))
    }

    /// The final result of a completed import. Fails if lines were rejected.
    fn check_outcome(&self, rejected: u64, origin: &Origin) -> Result<(), Failure> {
        // A pipe cannot be scanned in advance, so a mapped field that appears in no record is
        // detected only now. With a mapping file, only warn, because the input may hold just a few
        // changed users.
        if let Some(mapping) = origin.mapping().filter(|_| is_special_file(&self.file))
            && let Err(mut failure) = survey::require_mapped_fields_seen(mapping).map_err(Failure::from)
        {
            if !mapping.is_confirmed() {
                failure.exit = Exit::PartlyRejected;
                return Err(failure.hint("the users were read without it; check its spelling"));
            }
            note!("warning: {}", failure.message);
        }
        require_no_rejects(rejected, &self.input_options())
    }
}

/// Fails if lines were rejected.
pub(super) fn require_no_rejects(rejected: u64, reading: &InputOptions) -> Result<(), Failure> {
    if rejected == 0 {
        return Ok(());
    }
    let why = match reading.mode {
        Mode::Compare => format!(
            "{} or cannot be compared",
            counted(rejected, "line differs", "lines differ")
        ),
        _ => format!("{} rejected", counted(rejected, "line was", "lines were")),
    };
    let mut failure = Failure::new(Exit::PartlyRejected, why);
    failure.hint = hint_for_rejects(reading);
    Err(failure)
}

/// A hint about rejected lines: a suggested option, and the file that lists them.
pub(super) fn hint_for_rejects(reading: &InputOptions) -> Option<String> {
    let has_lines = |path: &&Path| !is_special_file(path) && path.metadata().is_ok_and(|file| file.len() > 0);
    let list = reading.rejects.as_deref().filter(has_lines);
    let place = list.map(|path| format!("the rejected lines are in {}", path.display()));
    let suggestion = reading.foreign.suggestion(&reading.file, reading.encoding);
    let hints: Vec<String> = suggestion.into_iter().chain(place).collect();
    (!hints.is_empty()).then(|| hints.join("; "))
}

/// Prints the summary, and returns the number of rejected lines
/// ([`holdfast_import::Summary::rejected`]).
fn print_summary(report: &mut Report, format: Format, again: bool) -> Result<u64, Failure> {
    report
        .finish(again, |summary, done| {
            output::print_result(format, &summary.document, || summary.text.clone())
                .map_err(|failure| failure.after_successful_change(done))
        })
        .map(|summary| summary.rejected)
}

/// Runs the command.
pub(crate) async fn run(import: &Import, global: &Global) -> Result<(), Failure> {
    if import.restore && matches!(import.mode, Mode::Upsert | Mode::Patch) {
        return Err(Failure::usage(
            "--restore cannot be combined with --mode upsert or patch: it restores missing accounts and does \
             not change existing ones",
        ));
    }
    if import.restore && import.mode.mirrors() {
        return Err(Failure::usage(
            "--mode mirror and compare use the times of a line without --restore",
        ));
    }
    let compares = import.mode == Mode::Compare;
    if compares && (import.dry_run || import.import_id.is_some()) {
        return Err(Failure::usage(
            "--mode compare changes nothing, so it needs neither --dry-run nor --import-id",
        ));
    }
    import.edits.check(import.mode)?;
    let client = global.client()?;
    let realm = match import.dry_run || import.mode.mirrors() || import.foreign.is_given() {
        true => realm::fetch_realm(import.mode, &client, global).await?,
        false => None,
    };
    let mut input = Input::open(import.input_options(), realm)?;
    input.survey(Vec::new(), &|text| note!("{text}"), &|_| {})?;
    let origin = input.origin.clone();
    if import.dry_run {
        return import.check_outcome(dry_run::run(import, global, input).await?, &origin);
    }
    let generation = realm::mirror_generation(import.mode, input.realm.as_ref())?;
    let is_file = matches!(input.source, Source::File { .. });
    // Store the import ID in `FILE.import-id`, with a digest that detects a changed input. Do not
    // use that file if `--import-id` is given and is not the stored ID.
    let id_file = (is_file && !compares)
        .then(|| beside(&import.file, ".import-id"))
        .filter(|id_file| import.import_id.is_none_or(|id| is_saved(id_file, id)));
    let import_id = match (&id_file, import.import_id) {
        (Some(id_file), _) => load_or_create_id(
            id_file,
            &import.file,
            &(import.foreign.resume_fingerprint(origin.mapping()) + &import.edits.resume_fingerprint()),
        )?,
        (None, Some(id)) => id,
        (None, None) => new_request_id(),
    };
    if global.output == Format::Human && !compares {
        let again = match is_file {
            true => String::new(),
            false => format!(" with --import-id {import_id}"),
        };
        note!("import {import_id}; to resume it, run the same command again{again}");
    }
    if is_file {
        rules::compare_or_restore_realm_rules(&client, global, &import.file, import.restore).await?;
    } else if import.restore && matches!(input.origin, Origin::Holdfast) {
        rules::warn_rules_not_restored(global);
    }
    let rejected = send_accounts(import, global, &client, import_id, generation, input).await?;
    if let Some(id_file) = &id_file {
        // The import is complete, so another run with the same file starts a new one.
        let _ = std::fs::remove_file(id_file);
    }
    import.check_outcome(rejected, &origin)
}

/// Sends all accounts of the input. Returns how many were rejected.
async fn send_accounts(
    import: &Import,
    global: &Global,
    client: &Client,
    import_id: RequestId,
    generation: u64,
    mut input: Input,
) -> Result<u64, Failure> {
    let is_file = matches!(input.source, Source::File { .. });
    let beside_file = is_file.then_some(import.file.as_path());
    let beside_list = import.rejects.as_deref().filter(|path| !is_special_file(path));
    let places: Vec<&Path> = beside_file
        .into_iter()
        .chain(beside_list)
        .filter(|_| import.mode != Mode::Compare)
        .collect();
    let saved = SavedProgress::open(import_id, &places);
    let recorded = saved.indexes();
    let progress = import.progress_bar(&input, global);
    let report = Report::new(import_id, input.unit(), import.rejects.clone(), saved, progress);
    let report = Arc::new(Mutex::new(report.with_mode(import.mode)));
    let resume_after = Arc::new(AtomicU64::new(0));
    let (shown, is_human) = (report.clone(), global.output == Format::Human);
    let wanted = import.conversion_settings(&mut input, global)?;
    let open = move || input.records(|meanings| shown.lock().set_column_meanings(meanings, is_human));
    let items = lines::items(open, wanted, report.clone(), resume_after.clone());
    let options = import.import_options(global, import_id);
    let barring = RejectedAccountBlocker::new(client.clone(), options.clone(), generation);
    let items = items.inspect(barring.sent_item_recorder());
    let is_recorded = recorded.is_some();
    let mut events = client.import_accounts(options, items).mirroring(generation);
    if import.restore {
        events = events.restoring();
    }
    if let Some(recorded) = recorded {
        events = events.recorded_through(recorded);
    }
    let after = results::await_resume_index(&mut events, &report, &resume_after).await?;
    if after > 0 && !is_recorded && import.import_id.is_some() {
        let report = report.lock();
        report.warn_of_unverified_resume();
    }
    let received = Box::pin(results::collect_results(&mut events, &report, &barring)).await;
    received.map_err(|failure| results::add_credentials_hint(failure, import.foreign.has_credentials()))?;
    let mut report = report.lock();
    print_summary(&mut report, global.output, import.import_id.is_some())
}

fn parse_window(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(window @ 1..=4096) => Ok(window),
        _ => Err("must be a number from 1 to 4096".to_owned()),
    }
}
