//! Compares all rows with their accounts, and looks for accounts without a row.
//!
//! Rows change during the comparison, so a difference may be transient. Its user is queued, and
//! `run` compares that user again. A difference that remains after replication has caught up is
//! real.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use holdfast_client::v1;
use holdfast_external::Error;
use serde::Serialize;
use tokio::time::Instant;

use crate::problems::{self, OpenProblems, Problem};
use crate::run::cursor_has_reached;
use crate::session::{Session, require_run_command_connected};
use crate::state::{Phase, State};
use crate::{Move, POLL_INTERVAL, Progress, RetryableResult, queue, refusal, status, without_retry};

/// How long `run` may take to notice a new mapping.
const MAPPING_RELOAD_SECONDS: u64 = 10;

/// The result of a verification.
#[derive(Debug, Serialize)]
pub struct VerificationReport {
    /// The number of users in the view.
    pub users: u64,
    /// The number of users that differed at first, and were compared again or repaired.
    pub doubted: u64,
    /// The number of problems that are not accepted.
    pub open_problems: u64,
    /// The first few problems that the operator has not accepted.
    pub problems: Vec<Problem>,
}

impl Move {
    /// Waits for the copy, and compares both sides. With `repair`, the side that takes the writes
    /// overwrites the other where they differ. Needs [`run`](Self::run).
    pub async fn verify(&self, repair: bool, progress: Progress<'_>) -> Result<VerificationReport, Error> {
        without_retry(Box::pin(async {
            let db = self.connect().await?;
            let session = self.session(&db).await?;
            let state = session.wait_for_copy(progress).await?;
            self.require_same_target(&state).await?;
            self.get_mirror_realm(&state).await?;
            session.wait_until_run_uses_same_mapping().await?;
            let before = session.fingerprints().await?;
            let before = serde_json::json!(before).to_string();
            if repair {
                let snapshot =
                    "UPDATE holdfast_move.state SET feed_cursor = '', complete_time = NULL, epoch = epoch + 1
                                WHERE phase = 'switched'";
                db.batch_execute(snapshot).await?;
            }
            session.await_replication().await?;
            let State { epoch, phase, .. } = State::read(&db).await?;
            let listing_epoch = (phase == Phase::Mirroring).then_some(epoch);
            queue::add_users_with_problems(&db, !repair).await?;
            let (rows, accounts) = (
                session.compare_rows(repair, listing_epoch, progress),
                session.queue_accounts_without_rows(repair),
            );
            let ((users, differing), rowless) = futures::try_join!(Box::pin(rows), Box::pin(accounts))?;
            if let Some(epoch) = listing_epoch {
                Box::pin(session.protect_rows_hidden_by_view(epoch)).await?;
            }
            let open = session.problems_after_catch_up(&self.settings.accept).await?;
            let after = self.session(&db).await?.fingerprints().await?;
            let sql =
                "UPDATE holdfast_move.state SET verified_with = $2, verify_time = now(), note = NULL WHERE epoch = $1";
            if let Some(why) = status::why_unverified(Some(&before), &after, None) {
                return Err(refusal(why, "change nothing else until it ends"));
            }
            if db.execute(sql, &[&epoch, &before]).await? == 0 {
                return Err(refusal(
                    "the phase has changed during the verification",
                    "run it again",
                ));
            }
            Ok(VerificationReport {
                users,
                doubted: differing + rowless,
                open_problems: open.count,
                problems: open.first,
            })
        }))
        .await
    }
}

/// The state of a polling loop that waits for `run` to replicate changes.
struct ReplicationWaiter<'s> {
    session: &'s Session<'s>,
    began: Instant,
    shown: Option<String>,
}

impl ReplicationWaiter<'_> {
    /// Sleeps for one polling interval, and fails if `run` has exited. After five seconds, it
    /// prints the last error of `run`.
    async fn pause(&mut self) -> RetryableResult<()> {
        let Session { db, migration, .. } = self.session;
        if self.began.elapsed().as_secs() >= 5
            && let Some(note) = State::read(db).await?.note
            && self.shown.as_ref() != Some(&note)
        {
            (migration.notify)(&format!("waiting for `run`, whose last error was: {note}"));
            self.shown = Some(note);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        require_run_command_connected(db).await
    }
}

impl Session<'_> {
    /// Waits until the initial copy is complete, and no cutover or rollback is in progress.
    async fn wait_for_copy(&self, progress: Progress<'_>) -> RetryableResult<State> {
        let users = self.view.estimate_users(self.db).await?;
        loop {
            let state = State::read(self.db).await?;
            require_run_command_connected(self.db).await?;
            if state.phase == Phase::Switched || state.phase == Phase::Mirroring && state.is_copied {
                return Ok(state);
            }
            progress(state.copied, users);
            tokio::time::sleep(4 * POLL_INTERVAL).await;
        }
    }

    /// Fails if `run` uses another mapping, because it would dismiss the differences found here.
    pub(crate) async fn wait_until_run_uses_same_mapping(&self) -> RetryableResult<()> {
        let began = Instant::now();
        while State::read(self.db).await?.conversion_id != Some(self.conversion_id()) {
            if began.elapsed().as_secs() >= MAPPING_RELOAD_SECONDS {
                return Err(refusal(
                    "`holdfast move run` uses another mapping, or is of another release",
                    "give both commands the same file and program, and try again",
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until `run` has replicated all changes made so far, in either direction.
    pub(crate) async fn await_replication(&self) -> RetryableResult<()> {
        let mut waiting = ReplicationWaiter {
            session: self,
            began: Instant::now(),
            shown: None,
        };
        if State::read(self.db).await?.cursor.is_some() {
            let goal = self.migration.end_of_feed().await?.cursor;
            let (mut last, mut repeats) = (Vec::new(), 0);
            while let Some(cursor) = State::read(self.db).await?.cursor
                && !cursor_has_reached(&cursor, &goal)
            {
                repeats = if cursor == last { repeats + 1 } else { 0 };
                // The stored cursor seems stuck, but on an idle feed it moves only every few
                // seconds. So ask the feed whether any change is left.
                if repeats == 4 {
                    let next = self.migration.watch(Some(&cursor)).await?.next().await?;
                    if next.changes.is_empty() && cursor_has_reached(&next.cursor, &goal) {
                        break;
                    }
                }
                last = cursor;
                waiting.pause().await?;
            }
        }
        let (_, newest) = queue::entry_number_range(self.db).await?;
        while queue::entry_number_range(self.db)
            .await?
            .0
            .is_some_and(|oldest| Some(oldest) <= newest)
        {
            waiting.pause().await?;
        }
        Ok(())
    }

    /// The open problems that remain after replication has caught up.
    pub(crate) async fn problems_after_catch_up(&self, accept: &[String]) -> RetryableResult<OpenProblems> {
        Box::pin(self.report_rows_of_purged_accounts()).await?;
        Box::pin(OpenProblems::read_after_catch_up(self.db, accept, async || {
            self.await_replication().await
        }))
        .await
    }

    /// Compares all rows, and queues the users that differ. Returns the numbers of all users and of
    /// those queued. With a `listing_epoch`, it also lists the rows that must be protected.
    async fn compare_rows(
        &self,
        repair: bool,
        listing_epoch: Option<i64>,
        progress: Progress<'_>,
    ) -> RetryableResult<(u64, u64)> {
        let Session { db, view, .. } = self;
        self.require_no_null_or_computed_ids().await?;
        let estimate = view.estimate_users(db).await?;
        let (mut users, mut doubted) = (0, 0);
        let queue_db = self.migration.connect().await?;
        let mut pages = self.pages_with_comparison_results();
        while let Some((page, results)) = pages.try_next().await? {
            let found = problems::from_results(&page, &results);
            let ids: Vec<String> = found.into_iter().map(|problem| problem.user_id).collect();
            queue::add(&queue_db, &ids, !repair).await?;
            if let Some(epoch) = listing_epoch {
                Box::pin(self.protect_uncopied_rows_in_page(&queue_db, &page, epoch)).await?;
            }
            users += page.len() as u64;
            doubted += ids.len() as u64;
            progress(users, estimate);
        }
        Ok((users, doubted))
    }

    /// Queues the accounts that have no row, and returns their number.
    async fn queue_accounts_without_rows(&self, repair: bool) -> RetryableResult<u64> {
        let Session { db, view, .. } = self;
        let states = [v1::AccountState::Active, v1::AccountState::Suspended];
        let (mut count, mut next) = (0, Some(String::new()));
        while let Some(token) = next {
            let (ids, later) = self.account_ids(&states, token).await?;
            let rowless = Vec::from_iter(view.ids_without_rows(db, ids.into_keys().collect()).await?);
            queue::add(db, &rowless, !repair).await?;
            count += rowless.len() as u64;
            next = later;
        }
        Ok(count)
    }

    /// A page of the accounts in these states, and the token of the next page.
    pub(crate) async fn account_ids(
        &self,
        states: &[v1::AccountState],
        page_token: String,
    ) -> RetryableResult<(BTreeMap<String, v1::AccountState>, Option<String>)> {
        let Session { view, migration, .. } = self;
        let request = v1::ListAccountsRequest {
            parent: migration.realm.clone(),
            page_size: 1_000,
            page_token,
            states: states.iter().copied().map(i32::from).collect(),
            read_mask: Some(prost_types::FieldMask {
                paths: vec!["account_id".to_owned(), "state".to_owned()],
            }),
            ..v1::ListAccountsRequest::default()
        };
        let page = migration.client.list_accounts(request, &migration.call).await?;
        let ids = page
            .accounts
            .iter()
            .map(|one| (view.id_in_source_format(&one.account_id), one.state()));
        let next = Some(page.next_page_token).filter(|token| !token.is_empty());
        Ok((ids.collect(), next))
    }

    /// Refuses a view whose IDs are NULL or computed, because the triggers could not queue them.
    pub(crate) async fn require_no_null_or_computed_ids(&self) -> RetryableResult<()> {
        let (view, id) = (&self.view.name, &self.view.id);
        let nameless = format!("SELECT EXISTS (SELECT FROM {view} WHERE {id} IS NULL)");
        if self.db.query_one(&nameless, &[]).await?.get(0) {
            return Err(refusal(
                format!("the view has rows whose {id} is NULL"),
                "leave them out, or give them IDs",
            ));
        }
        // Even a cast can change an ID. `EXPLAIN` reveals it without the privilege to read the
        // tables.
        let plan = self
            .db
            .query(&format!("EXPLAIN (VERBOSE) SELECT {id} FROM {view}"), &[])
            .await?;
        let output = plan
            .iter()
            .find_map(|row| row.get::<_, &str>(0).trim().strip_prefix("Output: "));
        let unquoted: String = output.unwrap_or_default().split('"').step_by(2).collect();
        if unquoted.contains('(') {
            let why = format!("the view computes {id}, so the triggers would queue other IDs");
            return Err(refusal(
                why,
                "select the column that [tables] names, without a cast",
            ));
        }
        Ok(())
    }
}
