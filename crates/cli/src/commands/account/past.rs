//! `holdfast account past`

use clap::Args;
use holdfast_formats::json::{AccountJson, ChangeJson};
use holdfast_types::Millis;
use holdfast_undo::PastChange;
use serde_json::json;

use super::show;
use crate::commands::undo::sources::{BackupArgs, connect_cluster, parse_past_time};
use crate::commands::undo::writing::render_change;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Show an account's changes with their values, or the account as it was, from the backups.
///
/// The cluster must be running, so that erased people stay hidden.
#[derive(Debug, Args)]
pub(crate) struct Past {
    /// ID of the account.
    account: String,
    #[command(flatten)]
    sources: BackupArgs,
    /// Show the account at this point in time, such as 2026-01-31T14:00:00Z, or at an age such as
    /// 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, conflicts_with_all = ["since", "all"])]
    at: Option<Millis>,
    /// Show the changes after this point in time [default: as far back as the backups have no gap].
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    since: Option<Millis>,
    /// Also show which credentials have changed, and the items of collections in the change feed.
    /// Secrets are never shown.
    #[arg(long)]
    all: bool,
}

/// Runs the command.
pub(crate) async fn run(past: &Past, global: &Global) -> Result<(), Failure> {
    let (cluster, backups) = (connect_cluster(global)?, past.sources.open(global)?);
    let read = holdfast_undo::ArchivedHistory::read(
        &cluster,
        backups,
        &past.account,
        past.at.or(past.since),
        past.all,
    );
    let found = Box::pin(read).await?;
    if past.at.is_some() {
        let account = AccountJson::from(found.account?);
        let document = json!({ "account": account, "backup_files_read": found.files_read });
        return output::print_result(global.output, &document, || show::account_text(&account));
    }
    if found.steps.is_empty() {
        let restored = match found.is_restored && past.since.is_none() {
            true => "; this cluster was restored, and what happened before is not in its backups",
            false => "",
        };
        note!(
            "the account has not changed since {}{restored}",
            holdfast_backup::time_text(found.since)
        );
    }
    found
        .steps
        .into_iter()
        .try_for_each(|step| print_past_change(step, global))
}

fn print_past_change(step: PastChange, global: &Global) -> Result<(), Failure> {
    let events: Vec<ChangeJson> = step.events.into_iter().map(Into::into).collect();
    let (changes, mut lines): (Vec<_>, Vec<_>) = step.changes.iter().flatten().map(render_change).unzip();
    let is_hidden = step.changes.is_none();
    lines.extend(
        is_hidden.then(|| "the values are hidden, because some may be those of an erased person".into()),
    );
    output::print_result(
        global.output,
        &json!({ "events": events, "changes": changes, "hidden": is_hidden }),
        || {
            let heads = events.iter().map(|event| {
                let ChangeJson {
                    kind,
                    caller,
                    actor,
                    reason,
                    ..
                } = event;
                let time = event.change_time.as_deref().unwrap_or_default();
                format!("{time}  {kind}  caller {caller:?}, actor {actor:?}, reason {reason:?}\n")
            });
            heads
                .chain(lines.iter().map(|line| format!("  {line}\n")))
                .collect()
        },
    )
}
