//! Replicates from the source to Holdfast, before the switch.
//!
//! Each round imports the queued users and one page of the initial copy, while it reads the next
//! page. That page is newer than everything imported before it. If one of its users changes after
//! the read, the queue entry is handled in the page's round or later, so the newer row wins.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_formats::json::{account_id, kind_name, time_text};
use holdfast_formats::providers::ConvertedSourceRow;
use tokio::time::Instant;

use super::PeriodicChecks;
use super::rewind::{FEED_IDLE_MAX, LastReplicatedChange};
use crate::importer::Importer;
use crate::problems::{self, KIND_COLLISION, OpenProblems, Problem};
use crate::queue;
use crate::session::Session;
use crate::state::{self, Phase, State};
use crate::view::{Page, User, Users};
use crate::{POLL_INTERVAL, RetryableResult, catalog, hidden, message_with_hint, protected, realm, refusal};

/// The times of the last minute's deletions, for `deletions_per_minute_max`.
#[derive(Default)]
pub(super) struct RecentDeletions(VecDeque<Instant>);

struct ForwardReplicator<'s> {
    session: &'s Session<'s>,
    writer: Importer<'s>,
    /// When the writing import stream last received results from the cluster.
    last_response: Option<Instant>,
    comparer: Importer<'s>,
    deletions: &'s mut RecentDeletions,
    /// The page that the next round stores.
    page: Option<Page>,
    next_page_time: Instant,
    began: Instant,
    /// How many users were copied since `began`.
    copied: i64,
}

impl Session<'_> {
    pub(super) async fn replicate_to_realm(
        &self,
        generation: u64,
        deletions: &mut RecentDeletions,
    ) -> RetryableResult<()> {
        self.store_conversion_id().await?;
        self.require_cluster_not_rewound(&State::read(self.db).await?)
            .await?;
        let mut forward = ForwardReplicator {
            session: self,
            writer: Importer::new(self.migration, Some(generation)),
            comparer: Importer::new(self.migration, None),
            deletions,
            last_response: None,
            page: None,
            next_page_time: Instant::now(),
            began: Instant::now(),
            copied: 0,
        };
        let mut checks = PeriodicChecks::new();
        loop {
            let state = State::read(self.db).await?;
            match state.phase {
                Phase::Mirroring => {}
                Phase::Fenced => return Box::pin(forward.complete_switch(state)).await,
                _ => return Ok(()),
            }
            if checks.is_due() {
                let realm = self.migration.get_mirror_realm(&state).await?;
                if realm::is_switched(&realm) || !Box::pin(checks.run_checks(self, &state)).await? {
                    return Ok(());
                }
                realm::require_min_deletion_grace(&realm)?;
                problems::queue_retries(self.db).await?;
            }
            if !Box::pin(forward.import_next_batch(&state)).await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Adds to the problem's detail which accounts hold this user's identifiers. Returns the IDs of
    /// the holders that are pending deletion.
    pub(super) async fn describe_collision(
        &self,
        problem: &mut Problem,
        user: &ConvertedSourceRow,
    ) -> RetryableResult<Vec<String>> {
        let identifiers = user.item.account.iter().flat_map(|account| &account.identifiers);
        let identifiers = identifiers.map(|one| v1::IdentifierReference {
            kind: one.kind,
            issuer: one.issuer.clone(),
            value: one.value.clone(),
            login_only: false,
        });
        let request = v1::BatchLookupAccountsRequest {
            parent: self.migration.realm.clone(),
            identifiers: identifiers.collect(),
            ..v1::BatchLookupAccountsRequest::default()
        };
        if request.identifiers.is_empty() {
            return Ok(Vec::new());
        }
        let found = self
            .migration
            .client
            .batch_lookup_accounts(request, &self.migration.call)
            .await?;
        let accounts = found.results.iter().filter_map(|result| result.account.as_ref());
        let deleted = accounts
            .filter(|one| one.state() == v1::AccountState::PendingDeletion)
            .map(|one| self.view.id_in_source_format(&one.account_id))
            .collect();
        let holders = found.results.into_iter().filter_map(|result| {
            let (holder, kind) = (result.account?.account_id, result.matched_identifier?.kind());
            (holder != problem.user_id).then(|| format!("user {holder} has the same {}", kind_name(kind)))
        });
        let holders: Vec<String> = holders.collect();
        if !holders.is_empty() {
            problem.detail = problems::describe_rejection_and_losses(Some(holders.join(", ")), user);
        }
        Ok(deleted)
    }

    /// Queues the deleted accounts that still hold this user's passkeys. Copying them frees the
    /// passkeys.
    async fn queue_deleted_passkey_holders(&self, item: &v1::ImportItem) -> RetryableResult<()> {
        let Session {
            db, view, migration, ..
        } = self;
        for credential in item
            .secrets
            .as_ref()
            .map_or(&item.credentials, |all| &all.credentials)
        {
            let Some(v1::credential::Value::Passkey(key)) = &credential.value else {
                continue;
            };
            let request = v1::GetLoginRecordRequest {
                parent: migration.realm.clone(),
                passkey_raw_id: key.raw_id.clone(),
                ..v1::GetLoginRecordRequest::default()
            };
            let holder = match migration.client.get_login_record(request, &migration.call).await {
                Err(error) if error.reason.ends_with("_NOT_FOUND") => continue,
                found => found?,
            };
            if holder.state() == v1::AccountState::PendingDeletion {
                queue::add(db, &[view.id_in_source_format(&account_id(&holder.name))], false).await?;
            }
        }
        Ok(())
    }
}

impl ForwardReplicator<'_> {
    /// Handles one batch of the queue and one page of the copy. Returns whether more work is
    /// waiting.
    async fn import_next_batch(&mut self, state: &State) -> RetryableResult<bool> {
        let Session {
            db, view, migration, ..
        } = self.session;
        let entries = self.session.read_queue().await?;
        self.session
            .compare_users(&mut self.comparer, &entries.compare_only, state)
            .await?;
        let is_copied = self.page.as_ref().is_some_and(|page| page.last.is_none());
        let Page { mut users, last } = self.page.take().unwrap_or_default();
        let copied = users.len() as i64;
        users.extend(view.read_users(db, &entries.changed).await?);
        hidden::mark_hidden_users_soft_deleted(db, &mut users).await?;
        let reads_page =
            !state.is_copied && !is_copied && !entries.is_full() && Instant::now() >= self.next_page_time;
        if reads_page {
            self.next_page_time = view.earliest_next_page_time();
        }
        let after = last.as_deref().or(state.copied_through.as_deref());
        let next_page = async {
            match reads_page {
                true => view.read_page(db, after).await.map(Some),
                false => Ok(None),
            }
        };
        let ((), next) = futures::try_join!(Box::pin(self.import_users(state, &users)), next_page)?;
        entries.delete(db).await?;
        if copied > 0 || is_copied {
            self.copied += copied;
            let rate = self.copied as f64 / self.began.elapsed().as_secs_f64();
            let sql = "UPDATE holdfast_move.state
                       SET copied = copied + $1, copied_through = $2, copied_per_second = $3, is_copied = $4";
            db.execute(sql, &[&copied, &after, &rate, &is_copied]).await?;
        }
        if is_copied {
            (migration.notify)("all users are copied; `holdfast move verify` is next");
        }
        self.page = next;
        Ok(entries.is_full() || reads_page)
    }

    /// Makes the accounts equal to these users, or stores why that is not possible.
    async fn import_users(&mut self, state: &State, users: &Users) -> RetryableResult<()> {
        // Check for a rewound cluster only after the import stream was idle. The check is a read,
        // and a node throttles imports while it serves reads.
        if !users.is_empty()
            && self
                .last_response
                .is_none_or(|last_response| last_response.elapsed() > FEED_IDLE_MAX)
        {
            self.session.require_cluster_not_rewound(state).await?;
        }
        self.enforce_deletion_rate_limit(users).await?;
        let mut results = self.writer.send(users).await?;
        if !users.is_empty() {
            self.last_response = Some(Instant::now());
        }
        // Retry collisions once, because a later item of this batch may have released the
        // identifier.
        let mut collided = problems::from_results(users, &results);
        collided.retain(|problem| problem.kind == KIND_COLLISION);
        for problem in &collided {
            results.remove(&problem.user_id);
        }
        let again = collided
            .iter()
            .filter_map(|problem| users.get_key_value(&problem.user_id));
        results.extend(self.writer.send(again).await?);
        let last = results
            .values()
            .filter(|result| result.code == 0)
            .max_by_key(|result| result.index);
        self.session
            .store_last_change(last.map(LastReplicatedChange::of_result))
            .await?;
        let mut found = problems::from_results(users, &results);
        let mut to_restrict = Users::new();
        for problem in &mut found {
            let rejected = results.get(&problem.user_id).filter(|result| result.code != 0);
            match (
                rejected.map(v1::ImportItemResult::reason),
                &users[&problem.user_id],
            ) {
                (None, _) | (_, User::Unreadable(..)) => {}
                (Some(v1::Reason::IdentifierUnavailable), User::Present(user)) => {
                    // An account that was deleted after a cutover keeps its identifiers until its
                    // source row is imported again.
                    let deleted = self.session.describe_collision(problem, user).await?;
                    queue::add(self.session.db, &deleted, false).await?;
                }
                // The row was rejected, so restrict its account. Otherwise it could keep a password
                // or a right that the row no longer has.
                _ => drop(to_restrict.insert(problem.user_id.clone(), User::Unreadable(String::new(), None))),
            }
        }
        // If this import is rejected too, the problem stays open, and is retried.
        self.writer.send(&to_restrict).await?;
        for (id, result) in &results {
            if let (v1::Reason::CredentialExists, User::Present(user)) = (result.reason(), &users[id]) {
                Box::pin(self.session.queue_deleted_passkey_holders(&user.item)).await?;
            }
        }
        // Look for merged accounts only after the initial copy, because the reads would slow it
        // down. The verification after the copy finds the earlier ones.
        if state.is_copied {
            Box::pin(self.session.mark_problems_caused_by_merge(&mut found)).await?;
        }
        problems::store(self.session.db, users, &found, true).await?;
        protected::update_protected_list_from_problems(self.session.db, users, &found, false).await
    }

    /// Fails if importing these users would exceed `deletions_per_minute_max`. Absent users without
    /// an account do not count as deletions.
    async fn enforce_deletion_rate_limit(&mut self, users: &Users) -> RetryableResult<()> {
        let absent = users
            .iter()
            .filter(|(_, user)| matches!(user, User::Absent { .. }));
        let results = self.comparer.send(absent).await?;
        if results.is_empty() {
            return Ok(());
        }
        let ids: Vec<&String> = results.keys().collect();
        let recent = &mut self.deletions.0;
        recent.drain(..recent.partition_point(|time| time.elapsed() > Duration::from_secs(60)));
        recent.extend(std::iter::repeat_n(Instant::now(), ids.len()));
        // A restart of `run` must not carry out the deletions that it has just refused.
        let refused = problems::stored_vanished_user_count(self.session.db, &ids).await?;
        let count = recent.len().max(refused);
        if count <= self.session.migration.settings.deletions_per_minute_max() {
            return Ok(());
        }
        Err(refusal(
            problems::store_vanished_user_problems(self.session.db, &ids, count).await?,
            "fix the view if it hides them; if they were deleted, raise deletions_per_minute_max",
        ))
    }

    /// Drains the queue, and then enters the phase that opens the realm, or aborts the switch. The
    /// fence must be enabled.
    async fn complete_switch(&mut self, mut state: State) -> RetryableResult<()> {
        let Session { db, migration, .. } = self.session;
        let fence: String = db
            .query_one("SELECT pg_current_wal_flush_lsn()::text", &[])
            .await?
            .get(0);
        self.session.require_cluster_not_rewound(&state).await?;
        let mut has_retried = false;
        loop {
            let now = State::read(db).await?;
            if now.epoch != state.epoch {
                return Ok(());
            }
            if now.is_overdue {
                return state.abort(db, now.timeout_reason()).await;
            }
            if Box::pin(self.import_next_batch(&now)).await? {
                continue;
            }
            if !std::mem::replace(&mut has_retried, true) {
                problems::retry_collisions(db).await?;
            } else if catalog::standbys_have_flushed(db, &fence).await? {
                break;
            } else {
                state::store_last_error(db, "a standby has not received the fence").await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        let mut obstacles = self
            .session
            .obstacles(&state, &migration.get_mirror_realm(&state).await?)
            .await?;
        obstacles.extend(
            OpenProblems::read(db, &migration.settings.accept)
                .await?
                .require_none()
                .err()
                .as_ref()
                .map(message_with_hint),
        );
        if !obstacles.is_empty() {
            return state.abort(db, obstacles.join("; ")).await;
        }
        migration.register_consumer().await?;
        let end = migration.end_of_feed().await?;
        let sql = "UPDATE holdfast_move.state SET complete_time = $1::text::timestamptz";
        db.execute(sql, &[&end.complete_time.map(time_text)]).await?;
        protected::mark_protected_list_complete(db, &state).await?;
        (state.cursor, state.note) = (Some(end.cursor.to_vec()), None);
        state.enter_phase(db, Phase::Opening, None).await
    }
}
