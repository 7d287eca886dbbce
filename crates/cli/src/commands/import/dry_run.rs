//! `--dry-run`: runs the checks of [`holdfast_import::dry_run`] against the cluster's existing
//! accounts.

mod existing;

use holdfast_client::{CallOptions, new_request_id, v1};
use holdfast_import::dry_run::validate_records;
use holdfast_import::{Input, Report, SavedProgress};

use self::existing::AccountReader;
use super::realm::REALM_READ_TIMEOUT;
use super::{Import, print_summary};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// Runs `import --dry-run`. Returns how many lines would be rejected.
pub(super) async fn run(import: &Import, global: &Global, mut input: Input) -> Result<u64, Failure> {
    let rules = import.item_validator(&input, global)?;
    let import_id = new_request_id();
    let existing = AccountReader {
        client: global.client()?,
        parent: global.realm_name(),
        // If the realm could not be read, the cluster is probably unreachable, so use a short
        // timeout.
        call: if input.realm.is_some() {
            global.call_options()
        } else {
            CallOptions::deadline(REALM_READ_TIMEOUT)
        },
    };
    // In mirror mode, do not compare with the existing accounts: a mirror import also replaces
    // secrets, which a dry run cannot read. `--mode compare` compares them.
    let existing = (!import.mode.mirrors()).then_some(existing);
    let progress = import.progress_bar(&input, global);
    let saved = SavedProgress::open(import_id, &[]);
    let report = Report::new(import_id, input.unit(), import.rejects.clone(), saved, progress);
    let mut report = report.for_dry_run();
    let wanted = import.conversion_settings(&mut input, global)?;
    let checking = tokio::task::spawn_blocking(move || {
        report.begin(0)?;
        let records = input.records(|meanings| report.set_column_meanings(meanings, true))?;
        let existing =
            existing.map(|existing| move |items: Vec<&v1::ImportItem>| existing.read(items.into_iter()));
        validate_records(records, wanted, rules, existing, &mut report)?;
        Ok::<_, Failure>(report)
    });
    let checked = checking.await;
    let mut report = checked.map_err(|error| Failure::new(Exit::Internal, error.to_string()))??;
    print_summary(&mut report, global.output, false)
}
