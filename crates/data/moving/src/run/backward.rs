//! Replicates from Holdfast to the source, after the switch.
//!
//! One transaction calls `put_back` for some changes, stores the feed's cursor, and queues their
//! users. Queued users are then compared. That finds data which the source cannot store, and which
//! a return would therefore lose.

use std::collections::BTreeSet;
use std::time::Instant;

use futures::{FutureExt, StreamExt, stream};
use holdfast_client::v1;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_external::{Acknowledger, AttemptError, Error, ErrorKind};
use holdfast_formats::json::{account_id, time_text};
use holdfast_wire::convert::changes;

use super::PeriodicChecks;
use super::rewind::{FEED_IDLE_MAX, LastReplicatedChange};
use crate::importer::Importer;
use crate::problems::{self, OpenProblems};
use crate::put_back::{self, PutBackStatement};
use crate::queue;
use crate::session::Session;
use crate::state::{Phase, State};
use crate::view::User;
use crate::{POLL_INTERVAL, RetryableResult, message_with_hint, protected, withheld};

/// A batch from the change feed is full once it reaches both limits below. A message has up to
/// about 256 KiB, but under steady traffic only one change. Committing every few messages would
/// then be too slow.
const FULL_BATCH_MESSAGES: usize = 4;
const FULL_BATCH_CHANGES: usize = 256;

/// Whether `cursor` is past the snapshot, and at or past `goal`.
pub(crate) fn cursor_has_reached(cursor: &[u8], goal: &[u8]) -> bool {
    let position = |cursor: &[u8]| {
        let request = v1::WatchAccountsRequest {
            // Decoding a cursor needs only the filter, so any realm name works.
            parent: "realms/default".into(),
            start: Some(Start::Cursor(cursor.to_vec().into())),
            ..v1::WatchAccountsRequest::default()
        };
        match changes::watch_accounts(request).ok()?.start {
            changes::Start::Cursor(cursor) if cursor.position.accounts.is_complete() => {
                Some((cursor.position.index, cursor.position.sequence))
            }
            _ => None,
        }
    };
    position(cursor)
        .zip(position(goal))
        .is_some_and(|(cursor, goal)| cursor >= goal)
}

impl Session<'_> {
    pub(crate) async fn replicate_to_source(&self, state: &State) -> RetryableResult<()> {
        self.store_conversion_id().await?;
        Box::pin(self.fill_protected_list(state)).await?;
        if state.phase == Phase::Switched {
            self.queue_users_with_differing_bans().await?;
        }
        let acknowledger = self.migration.register_consumer().await?;
        let ended = tokio::select! {
            biased;
            error = Box::pin(acknowledger.run()) => Err(error.into()),
            ended = Box::pin(self.follow_feed(state, &acknowledger)) => ended,
        };
        match ended {
            Err(AttemptError::Lasting(Error {
                kind: ErrorKind::Cluster(cause),
                ..
            })) if cause.reason == "CURSOR_EXPIRED" => {
                let sql =
                    "UPDATE holdfast_move.state SET feed_cursor = NULL, epoch = epoch + 1 WHERE epoch = $1";
                self.db.execute(sql, &[&state.epoch]).await?;
                Err(AttemptError::Passing(format!(
                    "{cause}; see `holdfast move status`"
                )))
            }
            Err(AttemptError::Lasting(Error {
                kind: ErrorKind::Cluster(cause),
                ..
            })) if cause.violations.iter().any(|wrong| wrong.field == "cursor") => {
                self.invalidate_verification_and_cursor().await
            }
            ended => ended,
        }
    }

    async fn follow_feed(&self, first: &State, acknowledger: &Acknowledger) -> RetryableResult<()> {
        let Session { db, migration, .. } = self;
        let mut put_back = PutBackStatement::prepare(db, &migration.settings).await?;
        let mut comparer = Importer::new(migration, None);
        let goal = match first.phase {
            Phase::Closing => Some(migration.end_of_feed().await?.cursor),
            _ => None,
        };
        let mut feed = match &first.cursor {
            Some(cursor) => {
                let next = async |mut watch: holdfast_client::Watch| Some((watch.next().await, watch));
                stream::unfold(migration.watch(Some(cursor)).await?, next).boxed_local()
            }
            None => stream::pending().boxed_local(),
        };
        self.require_cluster_not_rewound(first).await?;
        let (mut checks, mut last_response) = (PeriodicChecks::new(), Instant::now());
        loop {
            let state = State::read(db).await?;
            if state.epoch != first.epoch || state.is_overdue {
                return Ok(());
            }
            if checks.is_due() && !Box::pin(checks.run_checks(self, &state)).await? {
                return Ok(());
            }
            let has_all = (state.cursor.as_ref().zip(goal.as_ref()))
                .is_some_and(|(cursor, goal)| cursor_has_reached(cursor, goal));
            // During a rollback, pass all changes to `put_back` first, so that no row is compared
            // while it lags behind its account.
            if has_all || goal.is_none() {
                let entries = self.read_queue().await?;
                self.compare_users(&mut comparer, &(&entries.changed | &entries.compare_only), &state)
                    .await?;
                entries.delete(db).await?;
                if entries.is_full() {
                    continue;
                }
            }
            if has_all {
                return Box::pin(self.complete_rollback(state)).await;
            }
            if let Ok(Some(message)) = tokio::time::timeout(POLL_INTERVAL, feed.next()).await {
                if last_response.elapsed() > FEED_IDLE_MAX {
                    self.require_cluster_not_rewound(&state).await?;
                }
                last_response = Instant::now();
                let (mut all, mut messages) = (message?, 1);
                while (messages < FULL_BATCH_MESSAGES || all.changes.len() < FULL_BATCH_CHANGES)
                    && let Some(Some(message)) = feed.next().now_or_never()
                {
                    messages += 1;
                    let message = message?;
                    all.changes.extend(message.changes);
                    (all.cursor, all.complete_time) = (message.cursor, message.complete_time);
                }
                Box::pin(self.commit_changes_to_source(
                    &mut put_back,
                    &mut comparer,
                    &state,
                    all,
                    acknowledger,
                ))
                .await?;
            }
        }
    }

    async fn commit_changes_to_source(
        &self,
        put_back: &mut PutBackStatement,
        comparer: &mut Importer<'_>,
        state: &State,
        mut message: v1::WatchAccountsResponse,
        acknowledger: &Acknowledger,
    ) -> RetryableResult<()> {
        let db = self.db;
        let (cursor, time) = (message.cursor.to_vec(), message.complete_time.map(time_text));
        let last = message
            .changes
            .iter()
            .rfind(|change| {
                !matches!(
                    change.kind(),
                    v1::ChangeKind::Snapshot | v1::ChangeKind::ItemsChanged
                )
            })
            .map(LastReplicatedChange::of_change);
        let protected = self.protections_for_changes(&message.changes).await?;
        self.treat_settled_as_snapshot(&mut message.changes, &protected);
        Box::pin(self.limit_changes_to_differing_fields(comparer, &mut message.changes)).await?;
        let withheld = self.withhold_changes_to_protected_rows(&mut message.changes, &protected);
        let reasons = self.restrict_revived_accounts(&withheld, &protected).await?;
        self.add_merge_events_of_purged_survivors(&mut message.changes, &withheld)
            .await?;
        let ids: Vec<String> = (message.changes.iter().chain(&withheld))
            .map(|change| self.source_user_id(change))
            .collect();
        let [changed, withheld] =
            [&message.changes, &withheld].map(|changes| self.users_with_non_automatic_changes(changes));
        let calls = Box::pin(put_back.build_arguments(self, message.changes)).await?;
        db.batch_execute(put_back::BEGIN_BYPASSING_FENCE).await?;
        let sql = "UPDATE holdfast_move.state SET feed_cursor = $2, complete_time = $3::text::timestamptz
                   WHERE epoch = $1";
        if db.execute(sql, &[&state.epoch, &cursor, &time]).await? == 0 {
            return Ok(db.batch_execute("ROLLBACK").await?);
        }
        put_back.call(db, &calls).await?;
        protected::update_protected_list(db, &reasons, &ids).await?;
        // Queue all these users for a comparison. The triggers have queued only those whose rows
        // were written.
        queue::add(db, &ids, true).await?;
        withheld::reopen_problems(db, &changed, &withheld).await?;
        self.store_last_change(last).await?;
        db.batch_execute("COMMIT").await?;
        if time.is_some() {
            acknowledger.committed(cursor);
        }
        Ok(())
    }

    pub(crate) fn source_user_id(&self, change: &v1::AccountChange) -> String {
        self.view.id_in_source_format(&account_id(&change.name))
    }

    /// Limits the changes of a snapshot to the fields that differ, and drops those of equal
    /// accounts.
    async fn limit_changes_to_differing_fields(
        &self,
        comparer: &mut Importer<'_>,
        changes: &mut Vec<v1::AccountChange>,
    ) -> RetryableResult<()> {
        let is_snapshot = |change: &v1::AccountChange| change.kind() == v1::ChangeKind::Snapshot;
        let ids: BTreeSet<String> = changes
            .iter()
            .filter(|one| is_snapshot(one))
            .map(|one| self.source_user_id(one))
            .collect();
        if ids.is_empty() {
            return Ok(());
        }
        let users = self.view.read_users(self.db, &ids).await?;
        let results = comparer.send(&users).await?;
        changes.retain_mut(|change| {
            if is_snapshot(change) {
                let id = self.source_user_id(change);
                let state = change.account.as_ref().map(v1::Account::state);
                change.fields = match results.get(&id) {
                    _ if state == Some(v1::AccountState::Deleted) && users[&id].has_row() => {
                        put_back::writable_field_paths(change)
                    }
                    _ if matches!(users[&id], User::Unreadable(..)) => put_back::writable_field_paths(change),
                    None => return false,
                    // Skip the change: the only difference is an identifier that the row has and
                    // the account cannot get.
                    Some(result) if result.reason() == v1::Reason::IdentifierUnavailable => return false,
                    Some(result) if result.reason() == v1::Reason::AccountDiffers => {
                        problems::violated_fields(result)
                    }
                    Some(_) => put_back::writable_field_paths(change),
                };
            }
            true
        });
        Ok(())
    }

    /// Completes the rollback by disabling the fence, or aborts it. The realm must be closed, and
    /// all its changes written to the source.
    async fn complete_rollback(&self, mut state: State) -> RetryableResult<()> {
        if let Err(trouble) = OpenProblems::read(self.db, &self.migration.settings.accept)
            .await?
            .require_none()
        {
            return state.abort(self.db, message_with_hint(&trouble)).await;
        }
        // Rows written while the triggers were disabled may be stale, and would overwrite their
        // accounts.
        if let Some(why) = self.why_unverified(&state).await? {
            return state.abort(self.db, why).await;
        }
        state.note = None;
        state.enter_phase(self.db, Phase::Mirroring, None).await?;
        // Reimport the users with accepted problems, so that their accounts match their rows now,
        // and not at some later change. There may be millions, so this comes after the write pause.
        // If it fails, their problems stay stored.
        queue::add_users_with_problems(self.db, false).await?;
        self.warn_of_replaced_bans().await
    }
}
