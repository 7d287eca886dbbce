//! `holdfast account where`

use std::num::NonZeroU64;

use clap::{ArgGroup, Args};
use holdfast_undo::BulkUpdate;

use crate::commands::undo::writing::WriteArgs;
use crate::terminal::args::{Global, pair};
use crate::terminal::exit::Failure;

/// Count or change the accounts that match conditions.
///
/// This scans all active and suspended accounts. An account is changed only if it still matches.
/// The fields are display_name, locale, time_zone, attributes.NAME and labels.NAME. `has:` and
/// `lacks:` also take restrictions.CODE.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("values").multiple(true))]
pub(crate) struct Where {
    /// FIELD=VALUE, FIELD!=VALUE, has:FIELD or lacks:FIELD. All must hold. A list matches if any of
    /// its elements does.
    #[arg(value_name = "CONDITION", required = true)]
    conditions: Vec<String>,
    /// Set a field. The value of an attribute is read as JSON if it is valid JSON, otherwise as
    /// text. May be repeated.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = pair, group = "values")]
    set: Vec<(String, String)>,
    /// Remove a field. May be repeated.
    #[arg(long, value_name = "FIELD", group = "values")]
    unset: Vec<String>,
    /// Stop once this many accounts have needed a change.
    #[arg(long, value_name = "N", requires = "values")]
    limit: Option<NonZeroU64>,
    #[command(flatten)]
    writing: WriteArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Where, global: &Global) -> Result<(), Failure> {
    let conditions = command
        .conditions
        .iter()
        .map(|text| text.parse())
        .collect::<Result<_, _>>()?;
    let set = command
        .set
        .iter()
        .map(|(name, text)| (name.as_str(), Some(text.as_str())));
    let values: Vec<_> = set
        .chain(command.unset.iter().map(|name| (name.as_str(), None)))
        .collect();
    if command.writing.apply && values.is_empty() {
        return Err(Failure::usage("--apply needs --set or --unset"));
    }
    let limit = command.limit.map_or(u64::MAX, NonZeroU64::get);
    let mut matching = BulkUpdate::new(
        command.writing.build_writer(global, "where")?,
        conditions,
        &values,
        limit,
    )?;
    command
        .writing
        .apply_edit_batches(global, None, &[], None, async || {
            Box::pin(matching.next_round()).await
        })
        .await
}
