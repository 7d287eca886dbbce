//! The summary at the end of an import.

use holdfast_formats::Error;
use holdfast_types::{counted, singular_or_plural, thousands};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Mode, Report};

/// The result of a whole input.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Summary {
    /// The summary as JSON.
    pub document: Value,
    /// The summary as text.
    pub text: String,
    /// The number of records that all runs of this import have rejected.
    pub rejected: u64,
}

impl Report {
    /// Ends the report. `show` gets the summary and a phrase such as "the import is complete". If
    /// `show` fails, the saved progress is kept. If `again` is true, the progress is also kept if
    /// records were rejected, so that a rerun of the same import can report their counts.
    pub fn finish<E: From<Error>>(
        &mut self,
        again: bool,
        show: impl FnOnce(&Summary, &str) -> Result<(), E>,
    ) -> Result<Summary, E> {
        if let Some(rejects) = &mut self.rejects {
            rejects
                .sync()
                .map_err(|error| Error::io("the file for rejected lines", &error))?;
        }
        self.stop();
        self.print_warnings();
        let rejected: u64 = self.rejected.values().sum();
        let earlier: u64 = self.rejected_earlier.values().sum();
        let accepted = self.created + self.updated + self.skipped;
        let mut document = json!({
            "import_id": self.import_id.to_string(),
            "lines": accepted + rejected,
            "accepted": accepted,
            "created": self.created,
            "updated": self.updated,
            "skipped": self.skipped,
            "credentials": self.credentials,
            "rejected": rejected,
            "rejected_by_reason": self.rejected,
            "rejected_earlier": earlier,
            "resumed_after_line": self.resumed_after,
            "elapsed_ms": self.began.elapsed().as_millis() as u64,
        });
        for (name, counts) in [
            ("left_out", &self.remarks.left_out),
            ("changed", &self.remarks.changed),
        ] {
            if let Some(counts) = counts.to_json() {
                document[name] = counts;
            }
        }
        for (name, count) in [
            ("without_identifier", self.without_identifier),
            ("credentials_ignored", self.credentials_ignored),
            ("incomplete", self.imported_without_credential),
        ] {
            if count > 0 {
                document[name] = Value::from(count);
            }
        }
        if !self.unrecognized_columns.is_empty() {
            document["guessed_attributes"] = json!(self.unrecognized_columns);
        }
        self.losses.add_to_summary(&mut document, self.dry_run);
        let mut done = "the import is complete";
        if self.dry_run {
            document["dry_run"] = Value::from(true);
            done = "the dry run is complete";
        }
        let summary = Summary {
            document,
            text: self.summary(accepted, rejected),
            rejected: rejected + earlier,
        };
        show(&summary, done)?;
        if again && rejected + earlier > 0 {
            self.save_progress(self.last_index);
        } else {
            self.saved.remove_file();
        }
        Ok(summary)
    }

    fn print_warnings(&self) {
        if self.last_index == 0 {
            let done = if self.mode == Mode::Compare {
                "compared"
            } else {
                "imported"
            };
            self.progress.say(&format!(
                "warning: the input contains no accounts, so nothing was {done}"
            ));
        }
        if self.without_identifier > 0 {
            self.progress.say(&format!(
                "warning: {} no identifier, which a login needs; name the column with --map \
                 email=COLUMN, username=COLUMN or phone=COLUMN",
                counted(self.without_identifier, "account has", "accounts have")
            ));
        }
        if let Some(warning) = self.losses.warning(self.dry_run) {
            self.progress.say(&warning);
        }
    }

    pub(super) fn summary(&self, accepted: u64, rejected: u64) -> String {
        let (created, updated) = if self.dry_run {
            ("to create", "to change")
        } else {
            ("created", "updated")
        };
        let mut parts = vec![format!("{} {created}", thousands(self.created))];
        for (count, what) in [(self.updated, updated), (self.skipped, "skipped")] {
            if count > 0 {
                parts.push(format!("{} {what}", thousands(count)));
            }
        }
        let mut text = format!(
            "{} accepted ({}), {} rejected, in {:.1} s ({:.0}/s)",
            thousands(accepted),
            parts.join(", "),
            thousands(rejected),
            self.began.elapsed().as_secs_f64(),
            (accepted + rejected) as f64 / self.began.elapsed().as_secs_f64().max(0.001)
        );
        if self.mode == Mode::Compare {
            text = format!("{} equal, {} not", thousands(accepted), thousands(rejected));
        }
        if self.resumed_after > 0 {
            let line = thousands(self.resumed_after);
            text.push_str(&format!(
                "; {}s up to {line} were completed by an earlier run",
                self.unit
            ));
            let earlier: u64 = self.rejected_earlier.values().sum();
            if earlier > 0 {
                text.push_str(&format!(", which rejected {}", thousands(earlier)));
            }
        }
        for (reason, count) in &self.rejected {
            text.push_str(&format!("\n  {:>10}  {reason}", thousands(*count)));
        }
        text + &self.summary_details()
    }

    /// The lines of the summary below its counts of records.
    fn summary_details(&self) -> String {
        let mut text = String::new();
        if self.credentials > 0 {
            let stored = if self.dry_run { "to store" } else { "stored" };
            let credentials = singular_or_plural(self.credentials, "credential", "credentials");
            text.push_str(&format!(
                "\n{} {credentials} {stored}",
                thousands(self.credentials)
            ));
        }
        for (count, what) in [
            (
                self.credentials_ignored,
                "Credentials that were ignored, because the account has newer ones",
            ),
            (
                self.imported_without_credential,
                "Rejected lines whose accounts are imported, but lack a credential",
            ),
        ] {
            if count > 0 {
                text.push_str(&format!("\n{what}: {}", thousands(count)));
            }
        }
        for (title, counts) in [
            ("These were left out", &self.remarks.left_out),
            ("These had an effect or were changed", &self.remarks.changed),
        ] {
            if let Some((head, rows)) = counts.table() {
                text.push_str(&format!("\n{title}:\n{}", self.progress.table(head, rows)));
            }
        }
        if !self.unrecognized_columns.is_empty() {
            text.push_str(&format!(
                "\nThese columns were taken for plain attributes, which bar no login: {}\n\
                 To decide about each column, use `holdfast import --dry-run --write-mapping FILE`.",
                self.unrecognized_columns.join(", ")
            ));
        }
        if self.dry_run {
            text.push_str("\nThis was a dry run: nothing was written to the cluster. ");
            text.push_str(&self.losses.removal_summary());
        }
        text
    }
}
