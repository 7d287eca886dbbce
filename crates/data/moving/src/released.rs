//! Migrates the tables of a move that release 0.4.0 or 0.5.0 has begun.
//!
//! The setup SQL adds the missing columns and the list of [protected](crate::protected) rows, but
//! leaves them empty. This module fills them. Such a move has stored a problem's cause only in its
//! `detail`. No other module may parse `detail`.

use tokio_postgres::Client;

use crate::RetryableResult;
use crate::problems::{self, ProblemCause};
use crate::state::State;

/// The suffix of a stored [conversion ID](crate::session::Session::conversion_id) which shows that
/// the problems need no migration.
pub(crate) const MIGRATED_SUFFIX: &str = " listing";

/// Fills the columns `cause`, `paths` and `vanished` of the problems, if the last `run` has stored
/// them without those. The matched phrases are stored data, and must not change.
pub(crate) async fn migrate_problems(db: &Client, state: &State) -> RetryableResult<()> {
    if (state.conversion_id.as_ref()).is_none_or(|id| id.ends_with(MIGRATED_SUFFIX)) {
        return Ok(());
    }
    let causes = [
        (ProblemCause::ViewFails, "the view fails for this user%"),
        (ProblemCause::Merged, "its account is merged into another%"),
        (
            ProblemCause::BecameUnreadable,
            "the row no longer makes an account%",
        ),
        (ProblemCause::PasskeyTaken, "%has a passkey with this id%"),
    ];
    let cases = causes.map(|(cause, words)| format!("WHEN detail LIKE '{words}' THEN '{}'", cause.name()));
    // The condition keeps the columns that a `run` has written since `state` was read.
    let sql = format!(
        "UPDATE holdfast_move.problems
         SET cause = CASE {} END,
             paths = CASE kind WHEN 'differs' THEN string_to_array(detail, ', ') END,
             vanished = substring(detail FROM '^([0-9]+) users have vanished')::bigint
         WHERE (SELECT reading FROM holdfast_move.state) = $1",
        cases.join(" ")
    );
    Ok(db.execute(&sql, &[&state.conversion_id]).await.map(drop)?)
}

/// Corrects a newly built list of protected rows, using the problems and the table `inactive` that
/// an earlier release has stored.
pub(crate) async fn correct_protected_list_from_old_setup(db: &Client) -> RetryableResult<()> {
    let sql = format!(
        "-- A person may have cleared the mark of a row whose account is still deleted.
         INSERT INTO holdfast_move.protected (user_id)
         SELECT user_id FROM holdfast_move.problems WHERE 'deletion' = ANY (paths) ON CONFLICT DO NOTHING;
         DO $$ BEGIN
             IF to_regclass('holdfast_move.inactive') IS NOT NULL THEN
                 DELETE FROM holdfast_move.protected WHERE user_id IN (TABLE holdfast_move.inactive);
             END IF;
         END $$;
         INSERT INTO holdfast_move.protected (user_id, reason)
         SELECT user_id, 'unread' FROM holdfast_move.problems WHERE {}
         ON CONFLICT (user_id) DO UPDATE SET reason = excluded.reason",
        problems::is_uncopied_sql()
    );
    Ok(db.batch_execute(&sql).await?)
}
