//! The migration problems that the operator has not accepted. They block the next step of a move.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use super::advice::advice;
use super::{
    KIND_DIFFERS, NEVER_RETRY_TIME_SQL, Problem, ProblemCause, STALE_ROW_WARNING, is_accepted_sql,
    is_uncopied_sql, retry_collisions,
};
use crate::{POLL_INTERVAL, RetryableResult, refusal};

/// The most problems that a report lists. The table `holdfast_move.problems` has all of them.
const SHOWN_PROBLEMS_MAX: i64 = 50;

/// How long a difference between row and account may take to resolve itself. An example is the
/// brief collision while two users swap their addresses.
const TRANSIENT_PROBLEM_DURATION_MAX: Duration = Duration::from_secs(2);

/// The problems that are not accepted. In the methods, `accept` lists the field paths that are
/// accepted for all users.
pub(crate) struct OpenProblems {
    pub(crate) count: u64,
    pub(crate) first: Vec<Problem>,
}

impl OpenProblems {
    pub(crate) async fn read(db: &Client, accept: &[String]) -> RetryableResult<Self> {
        let condition = format!("NOT {}", is_accepted_sql());
        OpenProblems::select(db, &condition, &[&accept]).await
    }

    /// The open problems that were first found no later than `time`.
    async fn read_found_before(db: &Client, accept: &[String], time: SystemTime) -> RetryableResult<Self> {
        let is_accepted = is_accepted_sql();
        let condition = format!("NOT {is_accepted} AND (find_time > $2) IS NOT TRUE");
        OpenProblems::select(db, &condition, &[&accept, &time]).await
    }

    /// The open problem of one user.
    pub(crate) async fn read_for_user(db: &Client, accept: &[String], id: &str) -> RetryableResult<Self> {
        let condition = format!("NOT {} AND user_id = $2", is_accepted_sql());
        OpenProblems::select(db, &condition, &[&accept, &id]).await
    }

    /// The open problems in which the account may be newer than the row.
    pub(crate) async fn read_where_account_may_be_newer(db: &Client) -> RetryableResult<Self> {
        let is_merged = ProblemCause::Merged.condition_sql();
        let condition = format!(
            "NOT accepted AND (kind = '{KIND_DIFFERS}' OR try_time = {NEVER_RETRY_TIME_SQL} OR {is_merged})"
        );
        OpenProblems::select(db, &condition, &[]).await
    }

    async fn select(db: &Client, condition: &str, values: &[&(dyn ToSql + Sync)]) -> RetryableResult<Self> {
        let sql = format!(
            "SELECT user_id, kind, detail || CASE WHEN {} AND try_time = {NEVER_RETRY_TIME_SQL}
                    THEN '; {STALE_ROW_WARNING}' ELSE '' END,
                    count(*) OVER (), coalesce(paths, '{{}}'),
                    (SELECT phase IN ('opening', 'switched', 'closing') FROM holdfast_move.state)
             FROM holdfast_move.problems WHERE {condition} ORDER BY user_id LIMIT {SHOWN_PROBLEMS_MAX}",
            is_uncopied_sql()
        );
        let rows = db.query(&sql, values).await?;
        let problem = |row: &Row| Problem {
            advice: advice(row.get(1), &row.get::<_, Vec<String>>(4), row.get(5)),
            ..Problem::new(row.get(0), row.get(1), row.get(2))
        };
        Ok(OpenProblems {
            count: rows.first().map_or(0, |row| row.get::<_, i64>(3).unsigned_abs()),
            first: rows.iter().map(problem).collect(),
        })
    }

    /// The problems that are open now, and stay open after `run` has handled all queued changes.
    /// `catch_up` waits for that.
    pub(crate) async fn read_after_catch_up(
        db: &Client,
        accept: &[String],
        catch_up: impl AsyncFn() -> RetryableResult<()>,
    ) -> RetryableResult<Self> {
        catch_up().await?;
        let now = db.query_one("SELECT now()", &[]).await?.get(0);
        let end = Instant::now() + TRANSIENT_PROBLEM_DURATION_MAX;
        let mut open = OpenProblems::read_found_before(db, accept, now).await?;
        let mut is_last = false;
        while open.count > 0 && !is_last {
            is_last = Instant::now() >= end;
            tokio::time::sleep(4 * POLL_INTERVAL).await;
            retry_collisions(db).await?;
            catch_up().await?;
            open = OpenProblems::read_found_before(db, accept, now).await?;
        }
        Ok(open)
    }

    pub(crate) fn require_none(&self) -> RetryableResult<()> {
        let Some(first) = self.first.first() else {
            return Ok(());
        };
        Err(refusal(
            format!(
                "open problems: {}, such as user {:?} ({}: {})",
                self.count, first.user_id, first.kind, first.detail
            ),
            format!("{}; `holdfast move status` lists the problems", first.advice),
        ))
    }
}
