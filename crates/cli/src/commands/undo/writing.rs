//! The options and the output of the commands that change many accounts.

use std::num::NonZeroU32;

use clap::Args;
use holdfast_types::{SessionStampScope, counted};
use holdfast_undo::{Change, Edit, Error, Field, Outcome, Writer};
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::sources::connect_cluster;
use crate::commands::reach::{SESSION_STAMP_NOTE, SessionOwner};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};
use crate::terminal::progress;

/// Whether and how fast to write.
#[derive(Debug, Args)]
pub(crate) struct WriteArgs {
    /// Apply the changes. Without this, the command is a dry run.
    #[arg(long, help_heading = "Change")]
    pub(crate) apply: bool,
    /// Change at most this many accounts per second.
    #[arg(long, value_name = "N", default_value = "2000", help_heading = "Change")]
    rate: NonZeroU32,
    #[command(flatten)]
    why: AuditArgs,
    /// Print only the conflicts and the summary.
    #[arg(long)]
    quiet: bool,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
}

impl WriteArgs {
    /// Creates the writer. Its changes always have an actor, so that `undo --by-actor` can revert
    /// them.
    pub(crate) fn build_writer(&self, global: &Global, default_actor: &str) -> Result<Writer, Failure> {
        let mut context = self.why.request_context().unwrap_or_default();
        if context.actor.is_empty() {
            default_actor.clone_into(&mut context.actor);
        }
        Ok(Writer::new(
            connect_cluster(global)?,
            self.apply.then_some(context),
            self.rate,
        ))
    }

    pub(crate) fn progress_bar(&self, global: &Global, total: Option<u64>, template: &str) -> ProgressBar {
        progress::bar(
            total,
            template,
            progress::is_visible(global.output, self.no_progress),
        )
    }

    /// Applies the edits batch by batch, and prints each change and a summary. Fails if a field has
    /// a conflict, or if `unseen` is not empty. `unseen` lists the collections without a change
    /// feed, in which conflicts cannot be detected. `reach` lists the collections in which sessions
    /// can be ended; only `holdfast undo` passes it.
    pub(crate) async fn apply_edit_batches(
        &self,
        global: &Global,
        total: Option<u64>,
        unseen: &[String],
        reach: Option<&SessionStampScope>,
        mut next_round: impl AsyncFnMut() -> Result<Option<Vec<Edit>>, Error>,
    ) -> Result<(), Failure> {
        let template = match total {
            Some(_) => "{bar:32} {human_pos} of {human_len} accounts  {elapsed} elapsed, {eta} left",
            None => "{spinner} {human_pos} accounts  {elapsed} elapsed",
        };
        let (bar, mut fields, mut conflicts, mut changed) = (
            self.progress_bar(global, total, template),
            0_u64,
            unseen.len() as u64,
            0_u64,
        );
        let (mut ended, mut open) = (0, Vec::new());
        while let Some(edits) = next_round()
            .await
            .map_err(|error| self.failure_after_partial_undo(error))?
        {
            for edit in &edits {
                let fields_before = fields;
                for change in &edit.changes {
                    let is_left = matches!(change.outcome, Outcome::Left(_));
                    conflicts += u64::from(is_left);
                    fields += u64::from(!is_left);
                    if is_left || !self.quiet {
                        bar.suspend(|| print_change(global, &edit.account, change))?;
                    }
                }
                changed += u64::from(fields > fields_before);
                ended += u64::from(edit.ends_sessions);
                open.extend(edit.may_leave_attacker_login().then(|| edit.account.clone()));
                if edit.ends_sessions && !self.quiet {
                    bar.suspend(|| self.print_sessions_ended(global, &edit.account))?;
                }
            }
            bar.inc(edits.len() as u64);
        }
        let matched = bar.position();
        bar.finish_and_clear();
        unseen
            .iter()
            .try_for_each(|name| print_conflict_for_missing_feed(global, name))?;
        let mut summary = json!({ "matched": matched, "accounts": changed, "fields": fields, "conflicts": conflicts, "applied": self.apply });
        if let Some(reach) = reach {
            summary["sessions"] = self.report_ended_sessions(global, reach, ended, &open)?;
        }
        output::print_result(global.output, &summary, || {
            let matched = counted(matched, "account matches", "accounts match");
            let what = format!(
                "{} of {}",
                counted(fields, "field", "fields"),
                counted(changed, "account", "accounts")
            );
            match (self.apply, fields) {
                (true, _) => format!("{matched}; changed {what}"),
                (false, 0) => matched,
                (false, _) => format!("{matched}; --apply would change {what}"),
            }
        })?;
        require_no_conflicts(conflicts, unseen)
    }

    fn print_sessions_ended(&self, global: &Global, account: &str) -> Result<(), Failure> {
        let outcome = if self.apply { "changed" } else { "planned" };
        let line = json!({ "field": "sessions", "from": null, "to": null, "account_id": account, "outcome": outcome });
        output::print_result(global.output, &line, || {
            format!("{outcome:<8}  {account}  sessions end")
        })
    }

    /// Prints which sessions an undo ends, and returns that as JSON. `open` has the IDs of the
    /// accounts that an attacker may still be able to log in to.
    fn report_ended_sessions(
        &self,
        global: &Global,
        reach: &SessionStampScope,
        ended: u64,
        open: &[String],
    ) -> Result<Value, Failure> {
        let any = global.account_name("ACCOUNT");
        let (whose, mut lines) = (SessionOwner::Account(&any), Vec::new());
        if ended > 0 {
            let accounts = counted(ended, "account", "accounts");
            lines.push(match (reach.reached.join(", ").as_str(), self.apply) {
                ("", _) => format!(
                    "no collection is declared with --sessions, so only the session stamp changes for {accounts}"
                ),
                (names, true) => format!("the sessions of {accounts} have ended in: {names}"),
                (names, false) => format!("--apply would end the sessions of {accounts} in: {names}"),
            });
            lines.extend(whose.unended_session_lines(reach));
            lines.push(SESSION_STAMP_NOTE.to_owned());
        }
        if !open.is_empty() {
            lines.push(format!(
                "not reached: an identifier or a credential that was added by the job or after it stays in {}, \
                 so a stranger may still log in; after a break-in, treat each as taken over:",
                counted(open.len() as u64, "account", "accounts")
            ));
            lines.extend(open.iter().map(|account| format!("  {account}")));
        }
        let realm = global.realm_name();
        let realm = realm.trim_start_matches("realms/");
        let ending_all = format!("holdfast realm end-sessions {realm} --confirm {realm}");
        lines.push(format!(
            "not reached: sessions that the job itself has made, which an undo cannot find; after a \
             break-in, run `{ending_all}`"
        ));
        if global.output != Format::Json {
            output::print_line(&lines.join("\n"))?;
        }
        let mut document = whose.collections_json(reach);
        document["accounts"] = ended.into();
        document["accounts_left_open"] = open.into();
        document["after_a_break_in"] = ending_all.into();
        Ok(document)
    }

    /// Converts an error during the run. Earlier rounds may have changed accounts, so the failure
    /// must not claim that nothing has changed.
    fn failure_after_partial_undo(&self, error: Error) -> Failure {
        let mut failure = Failure::from(error);
        if !self.apply {
            return failure;
        }
        if !matches!(failure.exit, Exit::Unavailable | Exit::UnknownOutcome) {
            failure.message += "; some accounts may have changed already, and the same command continues";
            return failure;
        }
        Failure::new(Exit::UnknownOutcome, failure.message)
            .hint("run the same command again: it changes only what is still missing")
    }
}

fn require_no_conflicts(conflicts: u64, unseen: &[String]) -> Result<(), Failure> {
    let left = Failure::new(
        Exit::PartlyRejected,
        counted(conflicts, "conflict is left", "conflicts are left"),
    );
    match (conflicts, unseen.join(",").as_str()) {
        (0, _) => Ok(()),
        (_, "") => Err(left),
        (_, names) => Err(left.hint(format!(
            "changes in collections without a feed are neither found nor undone: {names}; if the job \
                 made none there, or they may stay, add --accept-no-feed {names}"
        ))),
    }
}

/// A change as JSON and as text.
pub(crate) fn render_change(change: &Change) -> (Value, String) {
    let field = &change.field;
    let [from, to] = [&change.from, &change.to].map(|value| field.to_redacted_json(value.as_ref()));
    let text = match from.is_null() && to.is_null() {
        true => field.to_string(),
        false => {
            let [short_from, short_to] = [&from, &to].map(identifier_values);
            // Show only the identifiers' values, unless the values are equal and only other details
            // have changed.
            match matches!(field, Field::Identifiers(_)) && short_from != short_to {
                true => format!("{field}: {short_from} → {short_to}"),
                false => format!("{field}: {from} → {to}"),
            }
        }
    };
    (
        json!({ "field": field.to_string(), "from": from, "to": to }),
        text,
    )
}

/// The values of a list of identifiers, without their other details.
fn identifier_values(identifiers: &Value) -> Value {
    let all = identifiers.as_array().into_iter().flatten();
    all.map(|one| one["value"].clone()).collect()
}

/// Prints the conflict for a collection without a change feed. It may concern any account, so its
/// account ID is `*`, which no account has.
fn print_conflict_for_missing_feed(global: &Global, collection: &str) -> Result<(), Failure> {
    let field = format!("items.{collection}");
    let message = "the collection had no feed, so the job's changes in it cannot be found";
    let line = json!({
        "field": field, "from": null, "to": null, "conflict": "NO_FEED", "message": message,
        "account_id": "*", "outcome": "conflict",
    });
    output::print_result(global.output, &line, || {
        format!("conflict  *  {field} ({message})")
    })
}

fn print_change(global: &Global, account: &str, change: &Change) -> Result<(), Failure> {
    let (mut line, mut text) = render_change(change);
    let outcome = match &change.outcome {
        Outcome::Planned => "planned",
        Outcome::Done => "changed",
        Outcome::Left(conflict) => {
            line["conflict"] = json!(conflict.name());
            line["message"] = json!(conflict.to_string());
            text += &format!(" ({conflict})");
            "conflict"
        }
    };
    line["account_id"] = json!(account);
    line["outcome"] = json!(outcome);
    output::print_result(global.output, &line, || {
        format!("{outcome:<8}  {account}  {text}")
    })
}
