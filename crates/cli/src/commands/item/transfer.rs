//! `holdfast item export` and `holdfast item import`

use std::fs::File;
use std::io::{BufRead, BufWriter, Read, Write};
use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt, stream};
use holdfast_client::{Client, v1};
use holdfast_formats::files::beside;
use holdfast_formats::json::ItemJson;
use holdfast_import::rejects::{Rejects, ensure_safe_to_overwrite};
use holdfast_import::source::{ensure_different_files, is_special_file};
use holdfast_text::{DecodeError, Reader};
use holdfast_wire::status::code_name;
use serde_json::json;
use tonic::Code;

use super::journal::{Journal, realm_identity};
use super::read::for_each_item;
use super::{collection_resource_name, open_input};
use crate::commands::export::target::{StagedFile, Target};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Maximum number of concurrent puts of an import.
const PUTS_IN_FLIGHT_MAX: usize = 64;
/// Maximum size of a line. It allows the largest value with every byte escaped.
const LINE_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Export the items of all accounts and of the realm as JSON Lines.
///
/// This is not a consistent snapshot: each item is exported as it is when its page is read. For a
/// snapshot, use `holdfast backup`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// File to write (`-`: standard output). It appears only when it is complete, and only its
    /// owner can read it.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Only this collection.
    #[arg(long, value_name = "NAME", default_value = "-")]
    collection: String,
}

impl Export {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let failed = |error: std::io::Error| Failure::io(self.file.display(), &error);
        let count = match Target::resolve(&self.file)? {
            Target::Stdout => self.write_items(global, std::io::stdout()).await?,
            Target::Stream => {
                let stream = File::options().write(true).open(&self.file).map_err(failed)?;
                self.write_items(global, stream).await?
            }
            Target::File(path) => {
                let draft = StagedFile::new(&path).map_err(failed)?;
                let count = self.write_items(global, &draft.file).await?;
                draft.publish().map_err(failed)?;
                count
            }
        };
        note!("items exported: {count}");
        Ok(())
    }

    async fn write_items(&self, global: &Global, out: impl Write) -> Result<u64, Failure> {
        let failed = |error: std::io::Error| Failure::io(self.file.display(), &error);
        let request = v1::ListItemsRequest {
            parent: collection_resource_name(global, "-", &self.collection),
            include_realm_items: true,
            ..v1::ListItemsRequest::default()
        };
        let (mut out, mut count) = (BufWriter::new(out), 0);
        let write = |item: ItemJson| {
            count += 1;
            writeln!(out, "{}", json!(item)).map_err(failed)
        };
        for_each_item(&global.client()?, global, request, usize::MAX, write).await?;
        out.flush().map_err(failed)?;
        Ok(count)
    }
}

/// Import items from JSON Lines, as `item export` writes them.
///
/// The accounts and the collections must exist. An existing item is left as it is. Running the
/// command again skips the completed lines, so it does not bring back an item that was taken since.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// File to read (`-`: standard input).
    file: PathBuf,
    /// File that records the completed lines. Default: FILE.imported, and none for a pipe.
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
    /// Write rejected lines to this file, as `holdfast import` does.
    #[arg(long, value_name = "FILE")]
    rejects: Option<PathBuf>,
    /// Only validate the format of each line, and send nothing to the cluster.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// The result of importing one line.
enum LineOutcome {
    Imported,
    Existing,
    /// An earlier run has already imported the line.
    Skipped,
    Expired,
    /// The line was rejected, with a gRPC code, a reason and a message.
    Rejected(Code, String, String),
}

impl Import {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let client = &global.client()?;
        let file = open_input(&self.file).and_then(|file| Reader::new(file, None));
        let mut file = file.map_err(|error| self.unreadable(&error))?;
        let mut rejects = self.open_rejects()?;
        let journal = self.open_journal(client, global).await?;
        let unnoted = |error| Failure::io("the journal", &error);
        let lines =
            (1_u64..).map_while(|number| Some((number, self.next_line(&mut file, number).transpose()?)));
        let lines = lines.filter(|(_, line)| !line.as_ref().is_ok_and(|line| line.trim().is_empty()));
        let stored = stream::iter(lines).map(async |(number, line)| {
            let fate = async {
                let line = line?;
                let fate = match &journal {
                    Some(journal) if journal.contains_line(&line) => LineOutcome::Skipped,
                    _ => self.import_line(client, global, &line).await?,
                };
                if let (Some(journal), LineOutcome::Imported | LineOutcome::Existing) = (&journal, &fate) {
                    journal.record_line(&line).map_err(unnoted)?;
                }
                Ok((fate, line))
            };
            (number, fate.await)
        });
        let mut stored = std::pin::pin!(stored.buffered(PUTS_IN_FLIGHT_MAX));
        let [mut imported, mut existing, mut expired, mut rejected, mut skipped] = [0_u64; 5];
        while let Some((number, fate)) = stored.next().await {
            let stopped = |mut failure: Failure| {
                failure.message = format!(
                    "the import stopped at line {number}, and can be run again: {}",
                    failure.message
                );
                if failure.exit == Exit::UnknownOutcome {
                    // Replace the default hint. It names one request ID, but each line has its own
                    // request ID.
                    failure.hint =
                        Some("import the same file again; existing items stay as they are".to_owned());
                }
                failure
            };
            let (fate, line) = fate.map_err(stopped)?;
            match fate {
                LineOutcome::Skipped => (existing, skipped) = (existing + 1, skipped + 1),
                LineOutcome::Imported => imported += 1,
                LineOutcome::Existing => existing += 1,
                LineOutcome::Expired => expired += 1,
                LineOutcome::Rejected(code, reason, why) => {
                    let entry =
                        json!({ "line": number, "code": code_name(code), "reason": reason, "message": why });
                    match &mut rejects {
                        Some(rejects) => rejects
                            .write(&entry, line.trim().as_bytes())
                            .map_err(|error| Failure::io("the file for rejected lines", &error))?,
                        None => note!("line {number}: {why}"),
                    }
                    rejected += 1;
                }
            }
        }
        journal.iter().try_for_each(Journal::sync).map_err(unnoted)?;
        self.print_counts(global, [imported, existing, expired, rejected, skipped])
    }

    /// Prints the counts, and fails if lines were rejected.
    fn print_counts(
        &self,
        global: &Global,
        [imported, existing, expired, rejected, skipped]: [u64; 5],
    ) -> Result<(), Failure> {
        let mut document =
            json!({ "imported": imported, "existing": existing, "expired": expired, "rejected": rejected });
        if skipped > 0 {
            document["skipped"] = skipped.into();
            note!(
                "lines that an earlier run has completed: {skipped}; to import them again, delete the journal (FILE.imported)"
            );
        }
        if self.dry_run {
            document["dry_run"] = true.into();
        }
        output::print_result(global.output, &document, || {
            if self.dry_run {
                return format!("well-formed: {imported}, rejected: {rejected}; nothing was sent");
            }
            format!("imported: {imported}, existing: {existing}, expired: {expired}, rejected: {rejected}")
        })?;
        match rejected {
            0 => Ok(()),
            _ => Err(Failure::new(
                Exit::PartlyRejected,
                "some items were rejected; correct their lines, and import the file again",
            )),
        }
    }

    fn open_rejects(&self) -> Result<Option<Rejects>, Failure> {
        let Some(path) = &self.rejects else {
            return Ok(None);
        };
        ensure_different_files(&self.file, path)?;
        ensure_safe_to_overwrite(path)?;
        let (rejects, _) = Rejects::open(path, 0).map_err(|error| Failure::io(path.display(), &error))?;
        Ok(Some(rejects))
    }

    async fn open_journal(&self, client: &Client, global: &Global) -> Result<Option<Journal>, Failure> {
        let usual = (!is_special_file(&self.file)).then(|| beside(&self.file, ".imported"));
        let Some(path) = self.journal.clone().or(usual).filter(|_| !self.dry_run) else {
            return Ok(None);
        };
        match Journal::open(&path, &realm_identity(client, global).await?) {
            Ok(journal) => Ok(Some(journal)),
            // The default journal is beside the input file, which may be in a read-only directory.
            Err(error) if self.journal.is_none() && !path.exists() => {
                note!(
                    "warning: {}: {error}; without --journal, a second run brings taken items back",
                    path.display()
                );
                Ok(None)
            }
            Err(error) => Err(Failure::io(path.display(), &error)),
        }
    }

    fn unreadable(&self, error: &std::io::Error) -> Failure {
        match DecodeError::of(error) {
            Some(_) => Failure::usage(format!("{}: {error}", self.file.display())),
            None => Failure::io(self.file.display(), error),
        }
    }

    fn next_line(&self, file: &mut impl BufRead, number: u64) -> Result<Option<String>, Failure> {
        let mut bytes = Vec::new();
        let read = file.take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
        match read.map_err(|error| self.unreadable(&error))? as u64 {
            0 => Ok(None),
            LINE_BYTES_MAX => Err(Failure::usage(format!(
                "{}: a line has more than 2 MiB; each item needs a line of its own",
                self.file.display()
            ))),
            _ => match String::from_utf8(bytes) {
                // Concatenated files have byte order marks in the middle.
                Ok(line) if !line.contains('\0') => Ok(Some(line.trim_start_matches('\u{feff}').to_owned())),
                _ => Err(self.unreadable(&DecodeError::Malformed(number).into())),
            },
        }
    }

    /// Imports one line. Fails only for errors that do not depend on the line, such as an
    /// unavailable cluster.
    async fn import_line(
        &self,
        client: &Client,
        global: &Global,
        line: &str,
    ) -> Result<LineOutcome, Failure> {
        // serde's own message may include a value, so it is not shown.
        let item = serde_json::from_str::<ItemJson>(line).map_err(|error| {
            let fields =
                "account_id, collection, key, json or data, and perhaps etag, update_time and expire_time";
            format!(
                "column {}: must be a JSON object with the texts {fields}",
                error.column()
            )
        });
        let mut request = match item.and_then(|item| item.into_put(&global.realm_name())) {
            Ok(_) if self.dry_run => return Ok(LineOutcome::Imported),
            Ok(request) => request,
            Err(why) => {
                return Ok(LineOutcome::Rejected(
                    Code::InvalidArgument,
                    "MALFORMED_LINE".to_owned(),
                    why,
                ));
            }
        };
        request.context = self.why.request_context();
        // Send even an item that seems expired, because only the cluster's clock decides that.
        // Count the item as expired if the cluster rejects its `expire_time`, and that time is less
        // than an hour ahead of the local clock.
        let is_near =
            (request.expire_time).is_some_and(|end| end.seconds < jiff::Timestamp::now().as_second() + 3_600);
        let Err(error) = client.put_item(request, &global.call_options()).await else {
            return Ok(LineOutcome::Imported);
        };
        let is_past = |wrong: &holdfast_types::FieldViolation| is_near && wrong.field == "expire_time";
        Ok(match error.code {
            Code::AlreadyExists if error.reason == "ITEM_EXISTS" => LineOutcome::Existing,
            Code::InvalidArgument if error.violations.iter().any(is_past) => LineOutcome::Expired,
            _ if error.reason.starts_with("REALM_")
                || error.reason.starts_with("REQUEST_ID_")
                || error.reason == "UPGRADE_UNFINISHED" =>
            {
                return Err(error.into());
            }
            Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::AlreadyExists => {
                LineOutcome::Rejected(error.code, error.reason.clone(), error.to_string())
            }
            _ => return Err(error.into()),
        })
    }
}
