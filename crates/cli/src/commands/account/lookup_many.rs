//! `holdfast account lookup` with several identifiers. Each has a line in the result, in the order
//! in which they were given.

use holdfast_client::v1;
use holdfast_formats::json::{AccountJson, IdentifierJson};
use holdfast_types::counted;
use holdfast_wire::convert::batch::BATCH_ITEMS_MAX;
use serde_json::{Value, json};

use super::reference;
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::fields::Fields;
use crate::terminal::output::{self, Format};

/// Looks up the account of each identifier, in batches.
pub(super) async fn run(
    wanted: &[v1::IdentifierReference],
    freshness: &Freshness,
    fields: &Fields,
    global: &Global,
) -> Result<(), Failure> {
    let client = global.client()?;
    let read_mask = fields.table_read_mask(global, &["account_id", "state", "display_name"])?;
    let (mut rows, mut missing) = (Vec::new(), 0);
    let mut left = wanted;
    while !left.is_empty() {
        let batch = &left[..left.len().min(BATCH_ITEMS_MAX)];
        let request = v1::BatchLookupAccountsRequest {
            parent: global.realm_name(),
            identifiers: batch.to_vec(),
            consistency: freshness.consistency()?,
            read_mask: read_mask.clone(),
        };
        let response = client
            .batch_lookup_accounts(request, &global.call_options())
            .await?;
        let results = response.results;
        if results.len() != batch.len() {
            let why = "the response does not have a result for each identifier";
            return Err(Failure::new(Exit::Internal, why));
        }
        // The response has a size limit. Accounts that exceeded it are looked up in the next
        // request. The first account always fits.
        let fitting = results.iter().position(exceeds_size_limit).unwrap_or(batch.len());
        left = &left[fitting.max(1)..];
        for (identifier, result) in batch.iter().zip(results).take(fitting.max(1)) {
            missing += usize::from(result.account.is_none());
            match global.output {
                Format::Json => output::print_line(&result_json(identifier, result).to_string())?,
                Format::Human => rows.push(result_row(identifier, result)),
            }
        }
    }
    if global.output == Format::Human {
        let head = ["IDENTIFIER", "ACCOUNT", "STATE", "NAME"];
        output::print_line(&output::format_table(&head, rows))?;
    }
    if missing > 0 {
        let why = format!(
            "no account was found for {missing} of {}",
            counted(wanted.len(), "identifier", "identifiers")
        );
        return Err(Failure::new(Exit::PartlyRejected, why));
    }
    Ok(())
}

fn exceeds_size_limit(result: &v1::BatchLookupResult) -> bool {
    result
        .error
        .as_ref()
        .is_some_and(|error| error.reason == "LIMIT_EXCEEDED")
}

/// The lookup result for one identifier, as JSON.
fn result_json(identifier: &v1::IdentifierReference, result: v1::BatchLookupResult) -> Value {
    let mut document = json!({
        "identifier": reference::reference_text(identifier),
        "account": result.account.map(AccountJson::from),
    });
    if let Some(matched) = result.matched_identifier {
        document["matched_identifier"] = json!(IdentifierJson::from(matched));
    }
    if let Some(error) = result.error {
        document["error"] = json!({ "reason": error.reason, "message": error.message });
    }
    document
}

fn result_row(identifier: &v1::IdentifierReference, result: v1::BatchLookupResult) -> Vec<String> {
    let typed = identifier.value.clone();
    match (result.account.map(AccountJson::from), result.error) {
        (Some(account), _) => vec![typed, account.account_id, account.state, account.display_name],
        (None, error) => {
            let is_invalid = error.is_some_and(|error| error.reason == "INVALID_FIELD");
            let what = if is_invalid { "(invalid)" } else { "(none)" };
            vec![typed, what.to_owned(), String::new(), String::new()]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed_result(reason: &str) -> v1::BatchLookupResult {
        v1::BatchLookupResult {
            error: Some(v1::BatchError {
                reason: reason.to_owned(),
                ..v1::BatchError::default()
            }),
            ..v1::BatchLookupResult::default()
        }
    }

    #[test]
    fn an_identifier_without_an_account_has_a_line_too() {
        let identifier = reference::parse_reference("email=a@example.com").unwrap();
        let found = v1::BatchLookupResult {
            account: Some(v1::Account {
                account_id: "ann".to_owned(),
                ..v1::Account::default()
            }),
            ..v1::BatchLookupResult::default()
        };
        for (result, account) in [
            (found, "ann"),
            (failed_result("IDENTIFIER_NOT_FOUND"), "(none)"),
            (failed_result("INVALID_FIELD"), "(invalid)"),
        ] {
            assert_eq!(
                result_row(&identifier, result.clone())[..2],
                ["a@example.com", account]
            );
            let document = result_json(&identifier, result);
            assert_eq!(document["identifier"], "email=a@example.com");
            assert_eq!(document["account"].is_null(), account != "ann", "{document}");
            assert_eq!(document["error"].is_null(), account == "ann", "{document}");
        }
    }
}
