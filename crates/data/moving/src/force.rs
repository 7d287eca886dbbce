//! `back --force`: returns to the source without Holdfast's last changes.
//!
//! A cluster that this command cannot reach may still serve the application. So the fence stays
//! until the realm is closed, or an operator has declared the cluster lost.

use holdfast_external::{AttemptError, Error, ErrorKind};
use serde::Serialize;
use tokio_postgres::Client;

use crate::session::AdvisoryLock;
use crate::state::{Phase, State};
use crate::{Move, RetryableResult, problems, realm, refusal, timeline, without_retry};

/// The result of `back --force`, a rollback to the source without Holdfast's last changes.
#[derive(Debug, Serialize)]
pub struct ForcedRollbackReport {
    /// The source has all of Holdfast's changes before this time. `None`: that is not known.
    pub complete_time: Option<String>,
}

impl Move {
    /// Closes the realm for writes, and lets the source take writes again. `lost` is the ID of the
    /// target cluster, if all its nodes are stopped permanently. It is ignored while one of them
    /// answers.
    pub async fn force_rollback(&self, lost: Option<&str>) -> Result<ForcedRollbackReport, Error> {
        without_retry(Box::pin(async {
            let (db, state) = self.connect_with_step_lock(&[]).await?;
            if let Some(target) = &state.target
                && target.split(' ').next() != Some(self.realm.as_str())
            {
                return Err(refusal(format!("this move goes to {target}"), "check --realm"));
            }
            // Make sure that `run` is stopped. In this phase, it could reopen the realm for writes
            // at any time.
            if state.phase == Phase::Opening {
                AdvisoryLock::Run.take(&db).await?;
            }
            let found = match self.fetch_target_id().await {
                Ok(found) => {
                    if state.target.as_ref().is_some_and(|target| *target != found) {
                        require_cluster_declared_lost(
                            &state,
                            lost,
                            &format!("the endpoints lead to {found}"),
                        )?;
                    }
                    Some(found)
                }
                Err(AttemptError::Passing(why)) => {
                    require_cluster_declared_lost(&state, lost, &why).map(|()| None)?
                }
                Err(lasting) => return Err(lasting),
            };
            db.batch_execute("UPDATE holdfast_move.state SET verified_with = NULL")
                .await?;
            // Change the queue only on the first attempt, while the source still refuses writes. On
            // a retry, the queue may hold newer writes of the source, which must be copied.
            if state.phase.has_fence() || timeline::has_unhandled_failover(&db).await? {
                make_queue_compare_only(&db).await?;
            }
            if let Some(found) = found {
                Box::pin(self.close_realm_for_writes(&db, &state, &found)).await?;
            }
            timeline::allow_writes(&db).await?;
            self.enter_phase(&db, state, Phase::Forced).await?;
            Ok(ForcedRollbackReport {
                complete_time: State::read(&db).await?.complete_time,
            })
        }))
        .await
    }

    /// Closes the realm for writes. `found` identifies the realm and cluster that the endpoints
    /// lead to. A restored cluster needs this too, if the realm was open in the backup.
    async fn close_realm_for_writes(&self, db: &Client, state: &State, found: &str) -> RetryableResult<()> {
        if state.target.is_none() {
            self.require_no_other_mirror_realm(state).await?;
        }
        let realm = match self.get_realm().await {
            Err(AttemptError::Lasting(Error {
                kind: ErrorKind::Cluster(cause),
                ..
            })) if cause.reason == "REALM_NOT_FOUND" => return Ok(()),
            Err(AttemptError::Passing(why)) => {
                return Err(refusal(
                    format!("a node still runs, but the realm cannot be closed ({why})"),
                    "restore the quorum, or stop all nodes for good and add --lost-cluster",
                ));
            }
            realm => realm?,
        };
        self.require_move_not_finished(state, &realm).await?;
        let is_open = realm.mirror.as_ref().is_none_or(|mirror| mirror.switched);
        if realm::is_mirror_of(&realm, state) {
            // Store the restored cluster as the migration's target before closing its realm.
            // Afterwards, a retry could not tell that the realm had accepted writes.
            if is_open {
                realm::set_target_to_restored_cluster(db, found).await?;
            }
            // A promoted standby may also have missed the end of the initial copy. Mark the copy as
            // complete, because copying again would undo all later changes.
            if self.was_switch_ever_attempted().await? {
                let sql = "UPDATE holdfast_move.state SET target = $1, is_copied = true
                           WHERE coalesce(target, $1) = $1";
                db.execute(sql, &[&found]).await?;
            }
            self.set_mirror_switched(db, state, realm, false, "").await?;
        } else if is_open && state.target.as_deref() == Some(found) {
            return Err(refusal(
                format!(
                    "{} takes writes, and is no longer the mirror of this move",
                    self.realm
                ),
                format!(
                    "close it with `holdfast realm mirror --source {}`",
                    state.mirror_source_name()
                ),
            ));
        }
        Ok(())
    }
}

/// Turns all queued imports and retries into comparisons. Accounts that are newer than their rows
/// are then reported by `verify`, not overwritten.
async fn make_queue_compare_only(db: &Client) -> RetryableResult<()> {
    problems::stop_retries(db).await?;
    Ok(db
        .batch_execute("UPDATE holdfast_move.queue SET compare_only = true")
        .await?)
}

/// Fails unless `lost` is the ID of the move's cluster. Before the first `run`, any ID is accepted.
fn require_cluster_declared_lost(state: &State, lost: Option<&str>, why: &str) -> RetryableResult<()> {
    let cluster = state.target.as_ref().and_then(|target| target.rsplit(' ').next());
    if lost.is_some() && (cluster.is_none() || lost == cluster) {
        return Ok(());
    }
    Err(refusal(
        format!("the realm cannot be closed, so both sides could take writes ({why})"),
        format!(
            "nothing was changed; reach the cluster, or stop all its nodes for good and add --lost-cluster {}",
            cluster.unwrap_or("ID")
        ),
    ))
}
