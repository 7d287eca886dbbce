//! `holdfast account list`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::{AccountJson, state};

use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::fields::Fields;
use crate::terminal::output::{self, Format};

/// The fields of an account that the table of an [`AccountPrinter`] shows.
pub(super) const TABLE_FIELDS: [&str; 5] = ["account_id", "state", "etag", "display_name", "identifiers"];

/// List accounts.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show only accounts in this state (active, suspended, pending-deletion, deleted, merged). May
    /// be repeated. By default, all states except deleted are included.
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<v1::AccountState>,
    /// Maximum number of accounts to list. 0 lists all.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
    /// Accounts per request, at most 1000.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(i32).range(1..=1000))]
    page_size: i32,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(crate) async fn run(list: &List, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let read_mask = list.fields.table_read_mask(global, &TABLE_FIELDS)?;
    print_pages(
        global.output,
        list.limit,
        list.page_size,
        async |page_size, page_token| {
            let request = v1::ListAccountsRequest {
                parent: global.realm_name(),
                page_size,
                page_token,
                states: list.state.iter().map(|state| (*state).into()).collect(),
                consistency: list.freshness.consistency()?,
                read_mask: read_mask.clone(),
            };
            let page = client.list_accounts(request, &global.call_options()).await?;
            Ok((page.accounts, page.next_page_token))
        },
    )
    .await
}

/// Prints up to `limit` accounts (`0`: all). The callback `read` takes a page size and a page
/// token, and returns that page's accounts and the next page token.
pub(super) async fn print_pages(
    format: Format,
    limit: u64,
    page_size_max: i32,
    read: impl AsyncFn(i32, String) -> Result<(Vec<v1::Account>, String), Failure>,
) -> Result<(), Failure> {
    let mut left = if limit == 0 { u64::MAX } else { limit };
    let mut page_token = String::new();
    let mut printer = AccountPrinter::new(format);
    loop {
        let page_size = page_size_max.min(i32::try_from(left).unwrap_or(i32::MAX));
        let (accounts, next) = read(page_size, page_token).await?;
        for account in accounts {
            printer.add_account(account)?;
            left -= 1;
        }
        if left == 0 || next.is_empty() {
            return printer.print_remaining_rows(!next.is_empty());
        }
        page_token = next;
    }
}

/// Prints a list of accounts that arrives in pages.
struct AccountPrinter {
    format: Format,
    rows: Vec<Vec<String>>,
    is_empty: bool,
}

impl AccountPrinter {
    fn new(format: Format) -> Self {
        AccountPrinter {
            format,
            rows: Vec::new(),
            is_empty: true,
        }
    }

    /// Prints an account as JSON, or buffers its row for the table.
    fn add_account(&mut self, account: v1::Account) -> Result<(), Failure> {
        self.is_empty = false;
        let account = AccountJson::from(account);
        match self.format {
            Format::Json => {
                let line = serde_json::to_string(&account)
                    .map_err(|error| Failure::new(Exit::Internal, error.to_string()))?;
                output::print_line(&line)
            }
            Format::Human => {
                self.rows.push(account_row(&account));
                // Print a long list in parts instead of collecting all of it in memory.
                if self.rows.len() >= 1_000 {
                    self.print_table()
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Prints the remaining rows. `more` says that the cluster has further accounts.
    fn print_remaining_rows(mut self, more: bool) -> Result<(), Failure> {
        self.print_table()?;
        if self.format == Format::Json {
            return Ok(());
        }
        if more {
            note!("there are more accounts; --limit 0 lists all");
        } else if self.is_empty {
            note!("no account was found");
        }
        Ok(())
    }

    fn print_table(&mut self) -> Result<(), Failure> {
        if self.rows.is_empty() {
            return Ok(());
        }
        output::print_line(&output::format_table(
            &["ACCOUNT", "STATE", "ETAG", "NAME", "IDENTIFIERS"],
            std::mem::take(&mut self.rows),
        ))
    }
}

fn account_row(account: &AccountJson) -> Vec<String> {
    let mut identifiers: Vec<&str> = account
        .identifiers
        .iter()
        .take(2)
        .map(|i| i.value.as_str())
        .collect();
    if account.identifiers.len() > 2 {
        identifiers.push("…");
    }
    vec![
        account.account_id.clone(),
        account.state.clone(),
        account.etag.clone(),
        account.display_name.clone(),
        identifiers.join(" "),
    ]
}
