//! Ends the sessions and one-time codes of a restored state, because the state lacks later logouts
//! and later uses of codes. That takes one write for each realm.

use holdfast_accounts::SessionEndCause;
use holdfast_backup::BackupError;
use holdfast_consensus::AmendableState;
use holdfast_machine::Body;
use holdfast_markers::planted;
use holdfast_storage::schema::{change, realm};
use holdfast_types::{Actor, Millis, SessionStampScope};

use crate::report::EndedSessions;
use crate::support::local_error;

/// Ends all sessions and codes. This changes the rows of the realms, so it must follow all changes
/// of accounts.
pub(crate) async fn end_sessions_and_codes(state: &mut AmendableState) -> Result<EndedSessions, BackupError> {
    let all: Vec<_> = realm::all(&*state.view()).collect::<Result<_, _>>()?;
    let mut ended = EndedSessions { realms: Vec::new() };
    // Nothing may be written to a realm once its purge has begun.
    for one in all
        .iter()
        .filter(|one| one.value.deletion.is_none_or(|deletion| !deletion.purged))
    {
        // Derive the new generation of one-time codes from the log timestamp. A plain counter could
        // repeat a value, because the stored row lacks this field if release 0.6.0 was the last to
        // write it.
        let generation = match planted!("restore-keeps-codes") {
            true => one.value.code_generation,
            false => state.state().stamp.0.max(one.value.code_generation + 1),
        };
        let mut mutation = realm::end_sessions(one, generation).map_err(local_error)?;
        mutation.events = change::encode_realm_sessions_ended(
            &one.value,
            SessionEndCause::Restore,
            &Actor::default(),
            None,
        );
        state
            .apply(Body::Mutate(mutation), Millis(0))
            .await
            .map_err(local_error)?;
        let reach = SessionStampScope::of_realm(&one.value.config);
        ended.realms.push((one.value.id.clone(), reach));
    }
    Ok(ended)
}
