//! `holdfast account hold`, `holdfast account held` and `holdfast account lift-hold`

use clap::Args;
use holdfast_client::v1;

use super::show;
use crate::terminal::args::{AuditArgs, ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;

/// Place a legal hold, which blocks the account's purge and preserves its data until it is lifted.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Case for which the account must be kept. Must not contain personal data.
    #[arg(long = "case", value_name = "REFERENCE", value_parser = not_empty)]
    case_reference: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Show an account as it was when a legal hold was placed.
#[derive(Debug, Args)]
pub(crate) struct Held {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Case of the hold.
    #[arg(long = "case", value_name = "REFERENCE", value_parser = not_empty)]
    case_reference: String,
    #[command(flatten)]
    why: AuditArgs,
}

/// Lift the legal hold for one case.
///
/// If it was the last hold on a deleted account whose grace period is over, the account is purged
/// within seconds.
#[derive(Debug, Args)]
pub(crate) struct LiftHold {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Case of the hold.
    #[arg(long = "case", value_name = "REFERENCE", value_parser = not_empty)]
    case_reference: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs `account hold`.
pub(crate) async fn place_hold(hold: &Hold, global: &Global) -> Result<(), Failure> {
    let request = v1::PlaceLegalHoldRequest {
        name: global.account_name(&hold.account),
        case_reference: hold.case_reference.clone(),
        request_id: hold.change.request_id(),
        context: hold.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .place_legal_hold(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "held", response.account, &response.consistency_token)
}

/// Runs `account held`.
pub(crate) async fn show_held_account(held: &Held, global: &Global) -> Result<(), Failure> {
    let request = v1::GetHeldAccountRequest {
        name: global.account_name(&held.account),
        case_reference: held.case_reference.clone(),
        context: held.why.request_context(),
        consistency: None,
    };
    let response = global
        .client()?
        .get_held_account(request, &global.call_options())
        .await?;
    if let Some(account) = &response.account
        && changed_since_hold(account, &held.case_reference)
    {
        note!(
            "warning: the values that the hold has kept are missing, as after the import of an export; \
             these are later ones"
        );
    }
    show::print_account(global, response.account, &response.consistency_token)
}

/// Whether the account was updated after the legal hold was placed. If so, `account` is not the
/// snapshot that the hold preserves, because that snapshot's last update is the hold itself.
fn changed_since_hold(account: &v1::Account, case: &str) -> bool {
    let order = |time: Option<prost_types::Timestamp>| time.map(|time| (time.seconds, time.nanos));
    let mut holds = account.legal_holds.iter();
    holds.any(|hold| hold.case_reference == case && order(hold.create_time) < order(account.update_time))
}

/// Runs `account lift-hold`.
pub(crate) async fn lift_hold(lift: &LiftHold, global: &Global) -> Result<(), Failure> {
    let request = v1::LiftLegalHoldRequest {
        name: global.account_name(&lift.account),
        case_reference: lift.case_reference.clone(),
        request_id: lift.change.request_id(),
        context: lift.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .lift_legal_hold(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "changed", response.account, &response.consistency_token)
}
