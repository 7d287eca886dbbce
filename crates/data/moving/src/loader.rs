//! Reads the source for `holdfast move load`, which replaces the initial copy.
//!
//! Each user is read after the triggers exist, so any later change is in the queue. That holds as
//! long as no `run` drains the queue into another cluster. So the load takes the lock of `run`, and
//! writes its ID to the column `reading`. Every `run` overwrites that column before it reads the
//! queue.

use std::collections::BTreeMap;

use holdfast_client::v1;
use holdfast_external::Error;
use tokio_postgres::Client;

use crate::session::AdvisoryLock;
use crate::state::State;
use crate::view::{Rows, User, View};
use crate::{Move, RetryableResult, catalog, queue, realm, refusal, timeline, without_retry};

/// The prefix of the load's ID in `holdfast_move.state.reading`, where `run` stores its conversion
/// ID.
const LOAD_ID_PREFIX: &str = "load ";

/// Reads the view for a cluster that does not run yet.
pub struct Loader<'m> {
    migration: &'m Move,
    db: Client,
    view: View,
    target: String,
    /// The value for the realm's `Mirror.source`, which ties the realm to this move.
    pub source: String,
    /// The estimated number of users.
    pub estimate: u64,
    /// Fingerprints that must be unchanged when an interrupted load resumes.
    pub facts: BTreeMap<String, String>,
}

impl Move {
    /// Connects, and checks the setup as `run` does. Changes nothing.
    pub async fn loader(&self, realm: &v1::Realm, cluster: &str) -> Result<Loader<'_>, Error> {
        without_retry(Box::pin(async {
            realm::require_min_deletion_grace(realm)?;
            let db = self.connect().await?;
            let source = State::read(&db).await?.mirror_source_name();
            AdvisoryLock::Run.take(&db).await?;
            let rules = realm.config.clone().unwrap_or_default();
            let unchecked = self.session_with_rules(&db, &rules);
            let session = self.session_with_id_check(&db, unchecked).await?;
            session.require_no_null_or_computed_ids().await?;
            let view = session.view;
            let mut facts = catalog::fingerprints(&db, &self.settings).await?;
            facts.retain(|name, _| name == "the view");
            facts.insert("the mapping".to_owned(), view.conversion_id.clone());
            Ok(Loader {
                migration: self,
                estimate: view.estimate_users(&db).await?,
                target: self.target_id_for_cluster(cluster),
                db,
                view,
                source,
                facts,
            })
        }))
        .await
    }
}

impl Loader<'_> {
    /// Reads the migration's state. Fails unless the source database has the newest data, and its
    /// triggers queue all its changes.
    async fn read_checked_state(&self) -> RetryableResult<State> {
        let state = State::read(&self.db).await?;
        if state.phase.has_fence() {
            return Err(refusal(
                format!(
                    "the move's phase is {}, so the source may lack changes",
                    state.phase.name()
                ),
                "return with `holdfast move back` first",
            ));
        }
        if timeline::refuses_writes(&self.db).await? {
            return Err(refusal(
                "after a failover, the source refuses writes, because it may have missed a switch",
                "if no cluster takes the writes, `holdfast move back --force --lost-cluster ID` gives them to the source",
            ));
        }
        let mut gaps = catalog::unlisted_table_errors(&self.db, &self.migration.settings).await?;
        gaps.extend(catalog::missing_triggers(&self.db, &self.migration.settings).await?);
        if !gaps.is_empty() {
            return Err(refusal(
                gaps.join("; "),
                "a change during the load could be lost; fix that first",
            ));
        }
        Ok(state)
    }

    /// Makes the new cluster the move's target. If the move has another target already, `confirm`
    /// must be the realm's ID.
    pub async fn begin_load(&self, id: &str, confirm: &str) -> Result<(), Error> {
        self.migration.check_confirmation(confirm)?;
        without_retry(Box::pin(async {
            let state = self.read_checked_state().await?;
            let is_unfinished = !state.is_copied
                && state
                    .conversion_id
                    .is_some_and(|conversion_id| conversion_id.starts_with(LOAD_ID_PREFIX));
            match state.target {
                Some(target) if target == self.target && is_unfinished => {}
                // Refuse a second cluster with the same ID, because a verification of either would
                // count for both.
                Some(target) if target == self.target => {
                    return Err(refusal(
                        format!("{target} has been filled already"),
                        "a new cluster needs a new cluster.id from `uuidgen`",
                    ));
                }
                Some(target) if confirm.is_empty() => {
                    return Err(refusal(
                        format!("this move goes to {target}"),
                        "to give that cluster up, name the new realm with --confirm",
                    ));
                }
                _ => {}
            }
            let sql = "UPDATE holdfast_move.state SET target = $1, reading = $2, readings = readings + 1,
                       copied = 0, copied_through = NULL, copied_per_second = NULL, is_copied = false,
                       verified_with = NULL, verify_time = NULL, complete_time = NULL, note = NULL";
            self.db
                .execute(sql, &[&self.target, &format!("{LOAD_ID_PREFIX}{id}")])
                .await?;
            Ok(())
        }))
        .await
    }

    /// Fails if another `run` or `load` has taken over the migration since the load `id` began,
    /// because the queue may then lack changes.
    pub async fn require_no_takeover_since_load(&self, id: &str) -> Result<(), Error> {
        without_retry(Box::pin(async {
            let state = self.read_checked_state().await?;
            if state.target.as_ref() == Some(&self.target)
                && state.conversion_id == Some(format!("{LOAD_ID_PREFIX}{id}"))
            {
                return Ok(());
            }
            Err(refusal(
                "another `run` or `load` has taken this move over, so the queue may lack changes",
                "empty the data directory, and load again",
            ))
        }))
        .await
    }

    /// The next page of rows, and its last ID if more rows follow.
    pub async fn read_page(&self, after: Option<&str>) -> Result<(Rows, Option<String>), Error> {
        without_retry(Box::pin(self.view.read_page_rows_throttled(&self.db, after))).await
    }

    /// Converts the rows to import items. Each comes with `true` if its row is unreadable, or lost
    /// values in the conversion.
    pub fn import_items(&self, rows: Rows) -> impl Iterator<Item = (v1::ImportItem, bool)> {
        self.view
            .converter
            .to_users(rows)
            .into_iter()
            .map(|(id, user)| match user {
                User::Present(user) => (user.item, !user.losses.is_empty()),
                other => (other.to_import_item(&id), matches!(other, User::Unreadable(..))),
            })
    }

    /// Queues these users, so that `run` imports them again and stores their problems.
    pub async fn queue_users(&self, ids: &[String]) -> Result<(), Error> {
        without_retry(Box::pin(queue::add(&self.db, ids, false))).await
    }

    /// Marks the initial copy as complete, so that `run` skips it.
    pub async fn mark_copy_complete(&self, id: &str, users: u64) -> Result<(), Error> {
        self.require_no_takeover_since_load(id).await?;
        without_retry(Box::pin(async {
            // Queue the users whose problems were found with an earlier target cluster, so that
            // they are checked again.
            queue::add_users_with_problems(&self.db, false).await?;
            let sql = "UPDATE holdfast_move.state SET copied = $1, is_copied = true";
            self.db.execute(sql, &[&users.cast_signed()]).await?;
            Ok(())
        }))
        .await
    }
}
