//! Keeps replication lag from being reported as a difference between row and account.
//!
//! After the switch, a row is compared with the account as it is now. A user who keeps changing is
//! always ahead of the row. So a field does not count while it has a *pending* change: one that
//! `put_back` has not received yet. Putting that change back queues the user again.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_client::v1;
use holdfast_client::v1::ChangeKind::{Created, DeletionRequested, MergeUndone, Merged, Purged, Undeleted};
use holdfast_external::Error;
use holdfast_formats::json;
use prost_types::Timestamp;

use crate::RetryableResult;
use crate::importer::ImportResults;
use crate::problems::{self, KIND_DIFFERS};
use crate::session::Session;
use crate::view::Users;

/// How many histories of accounts are read at once.
const CONCURRENT_HISTORY_READS_MAX: usize = 16;

/// The pending changes of one account.
#[derive(Default)]
struct UnreplicatedChanges {
    fields: BTreeSet<String>,
    /// Whether a pending change creates, deletes or merges the account, which can affect every
    /// field.
    has_lifecycle: bool,
}

impl UnreplicatedChanges {
    fn affects(&self, path: &str) -> bool {
        self.has_lifecycle || self.fields.contains(problems::top_level_field(path))
    }
}

impl Session<'_> {
    /// Removes from `results` the differences that changes after `complete_time` may explain, and
    /// returns the IDs of those users. If a user's stored problem must stay unchanged, the user is
    /// also removed from `users`.
    pub(super) async fn ignore_differences_due_to_lag(
        &self,
        users: &mut Users,
        results: &mut ImportResults,
        complete_time: &str,
    ) -> RetryableResult<BTreeSet<String>> {
        let complete_time = json::time(complete_time).map_err(Error::invalid)?;
        let mut differing: BTreeMap<String, Vec<String>> = (results.iter())
            .filter(|(_, result)| problems::kind_of_rejection(result) == KIND_DIFFERS)
            .map(|(id, result)| (id.clone(), problems::differing_path_list(result)))
            .collect();
        if differing.is_empty() {
            return Ok(BTreeSet::new());
        }
        let kept = self
            .accepted_or_uncopied_problems(&Vec::from_iter(differing.keys()))
            .await?;
        // Skip new differences that the setting `accept` covers. Millions of users may have them,
        // and each would cost a read of the account's history.
        let accept = &self.migration.settings.accept;
        differing
            .retain(|id, paths| kept.contains_key(id) || paths.iter().any(|path| !accept.contains(path)));
        let histories =
            stream::iter(differing.keys()).map(|id| Box::pin(self.unreplicated_changes(id, complete_time)));
        let all: Vec<UnreplicatedChanges> = histories
            .buffered(CONCURRENT_HISTORY_READS_MAX)
            .try_collect()
            .await?;
        let mut lagging = BTreeSet::new();
        for ((id, mut paths), pending) in differing.into_iter().zip(all) {
            if !paths.iter().any(|path| pending.affects(path)) {
                continue;
            }
            paths.retain(|path| !pending.affects(path));
            let Some(mut result) = results.remove(&id) else {
                continue;
            };
            match kept.get(&id) {
                Some((is_uncopied, known))
                    if *is_uncopied || paths.iter().all(|path| known.contains(path)) =>
                {
                    users.remove(&id);
                }
                _ if paths.is_empty() => {}
                _ => {
                    problems::set_differing_paths(&mut result, paths);
                    results.insert(id.clone(), result);
                }
            }
            lagging.insert(id);
        }
        Ok(lagging)
    }

    /// The problems of these users that a partial comparison must not replace, because they are
    /// accepted or their rows were never copied. For each, returns whether the row was never
    /// copied, and the differing paths.
    async fn accepted_or_uncopied_problems(
        &self,
        ids: &[&String],
    ) -> RetryableResult<BTreeMap<String, (bool, Vec<String>)>> {
        let is_uncopied = problems::is_uncopied_sql();
        let sql = format!(
            "SELECT user_id, {is_uncopied}, coalesce(paths, '{{}}') FROM holdfast_move.problems
             WHERE user_id = ANY ($1) AND (accepted OR {is_uncopied})"
        );
        let rows = self.db.query(&sql, &[&ids]).await?;
        Ok(rows
            .iter()
            .map(|row| (row.get(0), (row.get(1), row.get(2))))
            .collect())
    }

    async fn unreplicated_changes(
        &self,
        id: &str,
        complete_time: Timestamp,
    ) -> RetryableResult<UnreplicatedChanges> {
        let migration = self.migration;
        let mut request = v1::ListAccountChangesRequest {
            name: format!("{}/accounts/{id}", migration.realm),
            ..Default::default()
        };
        let is_later = |at: Timestamp| (at.seconds, at.nanos) > (complete_time.seconds, complete_time.nanos);
        let mut pending = UnreplicatedChanges::default();
        loop {
            let page = match migration
                .client
                .list_account_changes(request.clone(), &migration.call)
                .await
            {
                Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => return Ok(pending),
                page => page?,
            };
            // The newest change comes first.
            for change in page.changes {
                if !change.change_time.is_some_and(is_later) {
                    return Ok(pending);
                }
                pending.has_lifecycle |= matches!(
                    change.kind(),
                    Created | DeletionRequested | Undeleted | Purged | Merged | MergeUndone
                );
                pending.fields.extend(change.fields);
            }
            if page.next_page_token.is_empty() {
                return Ok(pending);
            }
            request.page_token = page.next_page_token;
        }
    }
}
