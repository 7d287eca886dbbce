//! `holdfast account restrict` and `holdfast account unrestrict`

use std::time::Duration;

use clap::Args;
use holdfast_client::v1;
use holdfast_client::v1::add_restriction_request::End;
use holdfast_formats::json;
use holdfast_wire::convert::time;
use prost_types::Timestamp;

use super::show;
use crate::terminal::args::{ChangeArgs, Global, duration_with_unit, not_empty};
use crate::terminal::exit::Failure;

/// Restrict (suspend or ban) an account, temporarily or until the restriction is removed.
///
/// If the account has a restriction with the same code, that one gets the new end. An account that
/// waits for its purge can be restricted, too.
#[derive(Debug, Args)]
pub(crate) struct Restrict {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Short code for why the account must not be used, such as fraud.
    #[arg(value_name = "CODE")]
    code: String,
    /// End the restriction after this time, such as 15m, 2h or 30d.
    #[arg(long = "for", value_name = "TIME", value_parser = duration_with_unit, conflicts_with = "until")]
    lasts: Option<Duration>,
    /// End the restriction at this time, such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = json::time)]
    until: Option<Timestamp>,
    /// Case that the restriction belongs to. Must not contain personal data.
    #[arg(long = "case", value_name = "REFERENCE", value_parser = not_empty)]
    case_reference: Option<String>,
    /// Allow an end that is earlier than that of the account's restriction with this code.
    #[arg(long)]
    shorten: bool,
    /// Restrict the account only if it has this etag.
    #[arg(long)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Remove a restriction from an account.
#[derive(Debug, Args)]
pub(crate) struct Unrestrict {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Code of the restriction.
    #[arg(value_name = "CODE")]
    code: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs `account restrict`.
pub(crate) async fn add_restriction(restrict: &Restrict, global: &Global) -> Result<(), Failure> {
    let lasts = restrict.lasts.map(|lasts| End::Duration(time::duration(lasts)));
    let request = v1::AddRestrictionRequest {
        name: global.account_name(&restrict.account),
        code: restrict.code.clone(),
        end: lasts.or(restrict.until.map(End::ExpireTime)),
        case_reference: restrict.case_reference.clone().unwrap_or_default(),
        request_id: restrict.change.request_id(),
        context: restrict.change.why.request_context(),
        read_mask: None,
        etag: restrict.etag.clone().unwrap_or_default(),
        shorten: restrict.shorten,
        clear_case_reference: false,
    };
    let response = global
        .client()?
        .add_restriction(request, &global.call_options())
        .await?;
    show::print_changed_account(
        global,
        "restricted",
        response.account,
        &response.consistency_token,
    )
}

/// Runs `account unrestrict`.
pub(crate) async fn remove_restriction(unrestrict: &Unrestrict, global: &Global) -> Result<(), Failure> {
    let request = v1::RemoveRestrictionRequest {
        name: global.account_name(&unrestrict.account),
        code: unrestrict.code.clone(),
        request_id: unrestrict.change.request_id(),
        context: unrestrict.change.why.request_context(),
        read_mask: None,
        etag: String::new(),
    };
    let response = global
        .client()?
        .remove_restriction(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "changed", response.account, &response.consistency_token)
}
