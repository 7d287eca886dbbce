//! `holdfast account history`

use clap::Args;
use holdfast_accounts::is_restriction_code_field;
use holdfast_client::v1;
use holdfast_formats::json::ChangeJson;

use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};

/// Show the change history of an account, newest first.
///
/// Works for purged accounts, too. `holdfast realm get` shows how long changes are kept.
#[derive(Debug, Args)]
pub(crate) struct History {
    /// ID of the account.
    account: String,
    /// Show the changes of its items instead, for collections that are in the change feed.
    #[arg(long)]
    items: bool,
    /// Maximum number of changes to show. 0 shows all.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(crate) async fn run(history: &History, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let mut left = match history.limit {
        0 => u64::MAX,
        limit => limit,
    };
    let mut page_token = String::new();
    let mut rows = Vec::new();
    let (mut more, mut expired) = (false, false);
    while left > 0 {
        let request = v1::ListAccountChangesRequest {
            name: global.account_name(&history.account),
            page_size: i32::try_from(left).unwrap_or(i32::MAX),
            page_token,
            consistency: history.freshness.consistency()?,
            of_items: history.items,
        };
        let page = client
            .list_account_changes(request, &global.call_options())
            .await?;
        for change in page.changes {
            let change = ChangeJson::from(change);
            match global.output {
                Format::Json => {
                    let line = serde_json::to_string(&change)
                        .map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
                    output::print_line(&line)?;
                }
                Format::Human => rows.push(change_row(&change)),
            }
            left -= 1;
        }
        page_token = page.next_page_token;
        more = !page_token.is_empty();
        expired = page.earlier_changes_expired;
        if !more {
            break;
        }
    }
    if !rows.is_empty() {
        let head = [
            "TIME", "CHANGE", "REVISION", "FIELDS", "ACTOR", "REASON", "CALLER",
        ];
        output::print_line(&output::format_table(&head, rows))?;
    }
    if more {
        note!("there are earlier changes; --limit 0 shows all");
    }
    if expired {
        note!("earlier changes are no longer kept");
    }
    Ok(())
}

fn change_row(change: &ChangeJson) -> Vec<String> {
    vec![
        change.change_time.clone().unwrap_or_default(),
        format!("{} {}", change.kind, change.other_account_id)
            .trim_end()
            .to_owned(),
        change.revision.to_string(),
        changed_fields(change),
        change.actor.clone(),
        change.reason.clone(),
        change.caller.clone(),
    ]
}

/// The names of the fields or items that a change has touched, for a table cell.
fn changed_fields(change: &ChangeJson) -> String {
    let item = |item: &serde_json::Value| {
        let sign = if item["deleted"] == true { "-" } else { "+" };
        format!(
            "{sign}{}/{}",
            item["collection"].as_str().unwrap_or_default(),
            item["key"]
        )
    };
    match &change.items[..] {
        [] => {
            // The codes of restrictions make the name of their group redundant.
            let has_codes = change.fields.iter().any(|field| is_restriction_code_field(field));
            let fields = change.fields.iter().map(String::as_str);
            Vec::from_iter(fields.filter(|field| !has_codes || *field != "restrictions")).join(" ")
        }
        items => items.iter().map(item).collect::<Vec<_>>().join(" "),
    }
}
