//! The queue in the source: the IDs of the users that must be read again.

use std::collections::BTreeSet;

use tokio_postgres::Client;

use crate::RetryableResult;
use crate::problems::NEVER_RETRY_TIME_SQL;
use crate::view::USERS_PER_PAGE;

/// A batch of the oldest entries in the queue.
#[derive(Default)]
pub(crate) struct QueueBatch {
    numbers: Vec<i64>,
    pub(crate) changed: BTreeSet<String>,
    /// Users that are only compared, and not overwritten.
    pub(crate) compare_only: BTreeSet<String>,
}

impl QueueBatch {
    pub(crate) async fn read(db: &Client) -> RetryableResult<Self> {
        // A compare-only entry becomes an import if its user already has a problem, which keeps the
        // problem's description and acceptance. The exceptions are `differs` problems and those
        // that must not be retried.
        let sql = format!(
            "SELECT entry, user_id, compare_only AND coalesce(
                 (SELECT kind = 'differs' OR try_time = {NEVER_RETRY_TIME_SQL}
                  FROM holdfast_move.problems p WHERE p.user_id = q.user_id), true)
             FROM holdfast_move.queue q ORDER BY entry LIMIT $1"
        );
        let mut entries = QueueBatch::default();
        for row in db.query(&sql, &[&i64::from(USERS_PER_PAGE)]).await? {
            entries.numbers.push(row.get(0));
            match row.get(2) {
                true => entries.compare_only.insert(row.get(1)),
                false => entries.changed.insert(row.get(1)),
            };
        }
        Ok(entries)
    }

    /// Whether the batch is full, so that the queue may have more entries.
    pub(crate) fn is_full(&self) -> bool {
        self.numbers.len() == USERS_PER_PAGE as usize
    }

    /// Deletes exactly these entries from the queue, not a range: an entry with a lower number may
    /// have been committed since they were read.
    pub(crate) async fn delete(&self, db: &Client) -> RetryableResult<()> {
        if !self.numbers.is_empty() {
            db.execute(
                "DELETE FROM holdfast_move.queue WHERE entry = ANY ($1)",
                &[&self.numbers],
            )
            .await?;
        }
        Ok(())
    }
}

pub(crate) async fn add(db: &Client, ids: &[String], compare_only: bool) -> RetryableResult<()> {
    if !ids.is_empty() {
        let sql = "INSERT INTO holdfast_move.queue (user_id, compare_only) SELECT unnest($1::text[]), $2";
        db.execute(sql, &[&ids, &compare_only]).await?;
    }
    Ok(())
}

/// Queues all users that have a problem.
pub(crate) async fn add_users_with_problems(db: &Client, compare_only: bool) -> RetryableResult<()> {
    let sql = "INSERT INTO holdfast_move.queue (user_id, compare_only) SELECT user_id, $1 FROM holdfast_move.problems";
    db.execute(sql, &[&compare_only]).await?;
    Ok(())
}

/// The sequence numbers of the oldest and the newest entry in the queue.
pub(crate) async fn entry_number_range(db: &Client) -> RetryableResult<(Option<i64>, Option<i64>)> {
    let row = db
        .query_one("SELECT min(entry), max(entry) FROM holdfast_move.queue", &[])
        .await?;
    Ok((row.get(0), row.get(1)))
}
