//! Detects a cluster that has been rewound, as by a start from a disk snapshot.
//!
//! The source stores the last replicated change in the column `witness`. A rewound cluster may lack
//! that change. After the switch, its new changes may also lie before the source's cursor.

use std::time::Duration;

use holdfast_client::v1;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_external::{AttemptError, Error, ErrorKind};
use holdfast_formats::json::{self, time_text};
use prost_types::Timestamp;

use super::cursor_has_reached;
use crate::RetryableResult;
use crate::session::Session;
use crate::state::State;

/// After this long without a message, check for a rewind, because the stream may have reconnected
/// to a rewound cluster. An idle feed sends a message every 5 s.
pub(super) const FEED_IDLE_MAX: Duration = Duration::from_secs(6);

/// The last change that was replicated, in either direction.
#[derive(PartialEq)]
pub(super) struct LastReplicatedChange {
    name: String,
    revision: u64,
    /// The time of the change. Empty before the switch, when only the move writes, so that the
    /// revision identifies the change.
    time: String,
}

impl LastReplicatedChange {
    pub(super) fn of_result(result: &v1::ImportItemResult) -> Self {
        LastReplicatedChange {
            name: result.name.clone(),
            revision: result.revision,
            time: String::new(),
        }
    }

    pub(super) fn of_change(change: &v1::AccountChange) -> Self {
        LastReplicatedChange {
            name: change.name.clone(),
            revision: change.revision,
            time: change.change_time.map(time_text).unwrap_or_default(),
        }
    }

    /// The last replicated change that `state` stores, unless it belongs to an earlier target
    /// cluster.
    fn from_state(state: &State) -> Option<Self> {
        let mut words = state.witness.strip_suffix(state.target.as_ref()?)?.split(' ');
        Some(LastReplicatedChange {
            name: words.next()?.to_owned(),
            revision: words.next()?.parse().ok()?,
            time: words.next()?.to_owned(),
        })
    }
}

impl Session<'_> {
    pub(super) async fn store_last_change(&self, last: Option<LastReplicatedChange>) -> RetryableResult<()> {
        if let Some(LastReplicatedChange { name, revision, time }) = last {
            let sql = "UPDATE holdfast_move.state SET witness = $1 || target";
            self.db
                .execute(sql, &[&format!("{name} {revision} {time} ")])
                .await?;
        }
        Ok(())
    }

    /// Fails with a transient error if the cluster has been rewound.
    pub(crate) async fn require_cluster_not_rewound(&self, state: &State) -> RetryableResult<()> {
        let is_there = match LastReplicatedChange::from_state(state) {
            Some(witness) => Box::pin(self.cluster_has_change(&witness)).await?,
            None => true,
        };
        match is_there && !Box::pin(self.cursor_would_skip_change(state)).await? {
            true => Ok(()),
            false => self.invalidate_verification_and_cursor().await,
        }
    }

    /// Invalidates the verification and the cursor, and fails with a transient error.
    pub(super) async fn invalidate_verification_and_cursor(&self) -> RetryableResult<()> {
        let sql = "UPDATE holdfast_move.state SET verified_with = NULL, readings = readings + 1,
                   epoch = epoch + (feed_cursor IS NOT NULL)::int, feed_cursor = NULL, witness = ''";
        self.db.batch_execute(sql).await?;
        let why = "Holdfast has gone back in time, as after a start from a disk snapshot; `holdfast move verify` \
                   names the users that differ";
        // Warn here, because `run` reports only the first failure of an outage, and that was the
        // cluster's restart.
        (self.migration.notify)(&format!("warning: {why}"));
        Err(AttemptError::Passing(why.to_owned()))
    }

    /// Whether the cluster has this change. Also `true` if the change is older than the retained
    /// history.
    async fn cluster_has_change(&self, witness: &LastReplicatedChange) -> RetryableResult<bool> {
        let (migration, name) = (self.migration, &witness.name);
        let request = v1::GetAccountRequest {
            name: name.clone(),
            ..Default::default()
        };
        let is_new_enough = match Box::pin(migration.client.get_account(request, &migration.call)).await {
            Ok(found) => found
                .account
                .is_some_and(|account| account.revision >= witness.revision),
            Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => false,
            Err(error) if error.reason == "ACCOUNT_PURGED" => true,
            Err(error) => return Err(error.into()),
        };
        if !is_new_enough || witness.time.is_empty() {
            return Ok(is_new_enough);
        }
        let mut request = v1::ListAccountChangesRequest {
            name: name.clone(),
            ..Default::default()
        };
        loop {
            let page = Box::pin(
                migration
                    .client
                    .list_account_changes(request.clone(), &migration.call),
            )
            .await?;
            match page
                .changes
                .iter()
                .find(|change| change.revision <= witness.revision)
            {
                Some(change) => return Ok(LastReplicatedChange::of_change(change) == *witness),
                None if page.next_page_token.is_empty() => return Ok(true),
                None => request.page_token = page.next_page_token,
            }
        }
    }

    /// Whether resuming from the cursor would skip a change that is later than `complete_time`.
    async fn cursor_would_skip_change(&self, state: &State) -> RetryableResult<bool> {
        let (Some(cursor @ [_, ..]), Some(time)) = (state.cursor.as_deref(), &state.complete_time) else {
            return Ok(false);
        };
        let time = json::time(time).map_err(Error::invalid)?;
        let first_from = |start| Box::pin(self.first_change_after(start, time));
        match first_from(Start::StartTime(time)).await {
            Ok(None) => Ok(false),
            Ok(first) => Ok(first != first_from(Start::Cursor(cursor.to_vec().into())).await?),
            // A trimmed change log cannot start at a time before its first entry.
            Err(AttemptError::Lasting(Error {
                kind: ErrorKind::Cluster(cause),
                ..
            })) if cause.reason == "CURSOR_EXPIRED" => Ok(false),
            Err(trouble) => Err(trouble),
        }
    }

    /// The first change of a stream that is later than `time`, if there is one yet.
    async fn first_change_after(
        &self,
        start: Start,
        time: Timestamp,
    ) -> RetryableResult<Option<LastReplicatedChange>> {
        let end = self.migration.end_of_feed().await?.cursor;
        let mut watch = self.migration.watch_from(Some(start)).await?;
        let is_later = |at: Timestamp| (at.seconds, at.nanos) > (time.seconds, time.nanos);
        loop {
            let message = watch.next().await?;
            let first = message
                .changes
                .iter()
                .find(|change| change.change_time.is_some_and(is_later));
            if first.is_some() || cursor_has_reached(&message.cursor, &end) {
                return Ok(first.map(LastReplicatedChange::of_change));
            }
        }
    }
}
