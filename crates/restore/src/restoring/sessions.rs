//! Ends the sessions of a restored state, because it lacks the logouts that came after it.

use holdfast_backup::BackupError;
use holdfast_consensus::Amending;
use holdfast_machine::Body;
use holdfast_storage::schema::realm;
use holdfast_types::Millis;

use super::local;

/// This changes the rows of the realms, so it must follow all changes of accounts.
pub(super) async fn end_all(state: &mut Amending) -> Result<(), BackupError> {
    let all: Vec<_> = realm::all(&*state.view()).collect::<Result<_, _>>()?;
    // Nothing may be written to a realm once its purge has begun.
    for one in all
        .iter()
        .filter(|one| one.value.deletion.is_none_or(|deletion| !deletion.purged))
    {
        let mutation = realm::end_sessions(one).map_err(local)?;
        state
            .apply(Body::Mutate(mutation), Millis(0))
            .await
            .map_err(local)?;
    }
    Ok(())
}
