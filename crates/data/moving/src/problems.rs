//! A *problem* records a user whose account differs from the source row, or whose row cannot be
//! migrated. It is removed once account and row are equal.

mod advice;
mod facts;
mod open;

use std::collections::BTreeSet;

use holdfast_client::v1;
use holdfast_formats::providers::ConvertedSourceRow;
use holdfast_wire::status::differing_paths;
use serde::Serialize;
use tokio_postgres::{Client, Row};

pub(crate) use self::facts::{ProblemCause, is_accepted_sql, is_uncopied_sql};
pub(crate) use self::open::OpenProblems;
use crate::RetryableResult;
use crate::encoding::EncodingSupport;
use crate::importer::ImportResults;
use crate::view::{User, Users};

/// The pseudo field path that marks a row with values that could not be converted. The setting
/// `accept` cannot name it.
const UNCONVERTED_PSEUDO_PATH: &str = "unconverted";

pub(crate) const KIND_COLLISION: &str = "collision";
pub(crate) const KIND_UNREADABLE: &str = "unreadable";
const KIND_INCOMPLETE: &str = "incomplete";
pub(crate) const KIND_DIFFERS: &str = "differs";
const KIND_STRAY_ID: &str = "stray";
pub(crate) const KIND_PURGED: &str = "purged";
const KIND_VANISHED: &str = "vanished";

/// SQL for the `try_time` of a problem that is never retried. A retry would overwrite an account
/// that may be newer than its row.
pub(crate) const NEVER_RETRY_TIME_SQL: &str = "'infinity'::timestamptz";

/// The warning for a row that was never copied, and whose account may have changed since.
const STALE_ROW_WARNING: &str = "the row may lack later changes of the account, such as a ban, so re-apply them to \
     the row or use `holdfast move settle` after a switch";

/// Why an account is not equal to its row.
#[derive(Debug, Clone, Serialize)]
pub struct Problem {
    /// The user's ID in the source database.
    pub user_id: String,
    /// `collision`, `unreadable`, `incomplete`, `differs`, `stray`, `purged` or `vanished`.
    pub kind: String,
    /// The affected fields, and what is wrong with them. The text contains no secret.
    pub detail: String,
    /// What the operator should do about the problem.
    pub advice: String,
    #[serde(skip)]
    pub(crate) cause: Option<ProblemCause>,
    /// The comma-separated paths of the fields that differ.
    #[serde(skip)]
    pub(crate) paths: Option<String>,
}

impl Problem {
    pub(crate) fn new(user_id: &str, kind: &str, detail: String) -> Self {
        Problem {
            user_id: user_id.to_owned(),
            kind: kind.to_owned(),
            detail,
            advice: String::new(),
            cause: None,
            paths: None,
        }
    }

    /// Whether the source row was rejected as a whole, so that none of its data was copied to the
    /// account.
    pub(crate) fn is_uncopied(&self) -> bool {
        self.kind == KIND_UNREADABLE || self.cause == Some(ProblemCause::PasskeyTaken)
    }
}

/// Derives the problems of these users from the results of an import or a comparison.
pub(crate) fn from_results(users: &Users, results: &ImportResults) -> Vec<Problem> {
    let problem = |(id, user): (&String, &User)| {
        let new = |kind, detail| Problem::new(id, kind, detail);
        Some(match (user, results.get(id).filter(|result| result.code != 0)) {
            (User::Unreadable(why, cause), _) => Problem {
                cause: *cause,
                ..new(KIND_UNREADABLE, why.clone())
            },
            (User::Absent { has_row: true }, Some(result)) if kind_of_rejection(result) == KIND_DIFFERS => {
                new(KIND_DIFFERS, "the row is marked as deleted".to_owned())
            }
            (User::Absent { .. }, Some(result)) if kind_of_rejection(result) == KIND_DIFFERS => {
                new(KIND_DIFFERS, "the source has no such user".to_owned())
            }
            (User::Absent { .. }, Some(result)) => new(kind_of_rejection(result), result.message.clone()),
            (User::Present(user), Some(result)) if kind_of_rejection(result) == KIND_DIFFERS => Problem {
                paths: Some(match user.losses.is_empty() {
                    true => differing_paths(result),
                    false => format!("{}, {UNCONVERTED_PSEUDO_PATH}", differing_paths(result)),
                }),
                ..new(
                    KIND_DIFFERS,
                    describe_rejection_and_losses(Some(differing_paths(result)), user),
                )
            },
            (User::Present(user), Some(result)) => Problem {
                cause: (result.reason() == v1::Reason::CredentialExists)
                    .then_some(ProblemCause::PasskeyTaken),
                ..new(
                    kind_of_rejection(result),
                    describe_rejection_and_losses(Some(result.message.clone()), user),
                )
            },
            (User::Present(user), None) if !user.losses.is_empty() => {
                new(KIND_INCOMPLETE, describe_rejection_and_losses(None, user))
            }
            (_, None) => return None,
        })
    };
    users.iter().filter_map(problem).collect()
}

/// The problem's detail: the rejection, followed by the values that were not converted. A user has
/// at most one problem, so the operator must see both before accepting it.
pub(crate) fn describe_rejection_and_losses(rejection: Option<String>, user: &ConvertedSourceRow) -> String {
    let losses = user
        .losses
        .iter()
        .map(|loss| format!("{}: {}", loss.field, loss.description));
    rejection.into_iter().chain(losses).collect::<Vec<_>>().join("; ")
}

/// The kind of problem that a rejection stands for.
pub(crate) fn kind_of_rejection(rejected: &v1::ImportItemResult) -> &'static str {
    match rejected.reason() {
        v1::Reason::AccountDiffers => KIND_DIFFERS,
        v1::Reason::IdentifierUnavailable | v1::Reason::CredentialExists => KIND_COLLISION,
        _ => KIND_UNREADABLE,
    }
}

pub(crate) fn violated_fields(result: &v1::ImportItemResult) -> Vec<String> {
    result
        .violations
        .iter()
        .map(|wrong| wrong.field.clone())
        .collect()
}

/// The paths in which row and account differ: fields, or subfields such as
/// `credentials.display_name`.
pub(crate) fn differing_path_list(result: &v1::ImportItemResult) -> Vec<String> {
    differing_paths(result).split(", ").map(str::to_owned).collect()
}

/// Replaces the differing field paths in a comparison's result.
pub(crate) fn set_differing_paths(result: &mut v1::ImportItemResult, mut paths: Vec<String>) {
    paths.sort();
    result.violations.clear();
    result.violations.resize_with(paths.len(), Default::default);
    for (violation, path) in result.violations.iter_mut().zip(paths) {
        violation.field = path;
    }
}

/// The field that a path such as `credentials.display_name` is a part of.
pub(crate) fn top_level_field(path: &str) -> &str {
    match path.split_once('.') {
        Some((field, _)) if field != "attributes" => field,
        _ => path,
    }
}

/// Stops the automatic retries of all users in the table `problems`.
pub(crate) async fn stop_retries(db: &Client) -> RetryableResult<()> {
    // Withdraw the acceptance of differences and of uncopied rows. Their accounts may have changed
    // although the description has not, so the operator must review them again.
    let sql = format!(
        "UPDATE holdfast_move.problems SET try_time = {NEVER_RETRY_TIME_SQL},
         accepted = accepted AND kind <> '{KIND_DIFFERS}' AND NOT {}",
        is_uncopied_sql()
    );
    Ok(db.batch_execute(&sql).await?)
}

/// Replaces the problems of these users. An acceptance holds while the problem stays the same.
///
/// `is_written` tells whether an import found the problems, rather than a comparison. A new problem
/// from a comparison gets [`NEVER_RETRY_TIME_SQL`], because its account may be newer than its row.
/// A collision of identifiers is still retried, because all other fields are then equal. No other
/// problem replaces [`KIND_PURGED`].
pub(crate) async fn store(
    db: &Client,
    users: &Users,
    problems: &[Problem],
    is_written: bool,
) -> RetryableResult<()> {
    if users.is_empty() {
        return Ok(());
    }
    let is_uncopied = is_uncopied_sql();
    let sql = format!(
        "WITH solved AS (DELETE FROM holdfast_move.problems WHERE user_id = ANY ($1) AND user_id <> ALL ($2)
                         AND NOT (user_id = ANY ($6) AND (kind = '{KIND_PURGED}' OR {is_uncopied} AND NOT $5)))
         INSERT INTO holdfast_move.problems AS p (user_id, kind, detail, try_time, cause, paths)
         SELECT user_id, kind, detail,
                CASE WHEN $5 OR kind = '{KIND_COLLISION}' AND NOT {is_uncopied} THEN now() ELSE {NEVER_RETRY_TIME_SQL} END,
                cause, string_to_array(paths, ', ')
         FROM unnest($2::text[], $3::text[], $4::text[], $7::text[], $8::text[])
              found (user_id, kind, detail, cause, paths)
         ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, detail = excluded.detail,
             try_time = coalesce(nullif(excluded.try_time, {NEVER_RETRY_TIME_SQL}), p.try_time),
             accepted = p.accepted AND p.detail = excluded.detail, cause = excluded.cause, paths = excluded.paths
         WHERE p.kind <> '{KIND_PURGED}'"
    );
    let all: Vec<&String> = users.keys().collect();
    // A soft-deleted row compares equal to any deleted account. That proves nothing, so the user's
    // stored problem is not cleared.
    let marked: Vec<&String> = users.keys().filter(|id| users[*id].is_soft_deleted()).collect();
    let causes: Vec<_> = problems
        .iter()
        .map(|one| one.cause.map(ProblemCause::name))
        .collect();
    let paths: Vec<_> = problems.iter().map(|one| &one.paths).collect();
    let mut encoding = EncodingSupport::default();
    let (mut ids, mut kinds, mut details) = (Vec::new(), Vec::new(), Vec::new());
    for one in problems {
        ids.push(&one.user_id);
        kinds.push(&one.kind);
        // A message may repeat a NUL from JSON, which PostgreSQL's text cannot hold.
        details.push(
            encoding
                .replace_unsupported(db, &one.detail.replace('\0', " "))
                .await?,
        );
    }
    db.execute(
        &sql,
        &[
            &all,
            &ids,
            &kinds,
            &details,
            &is_written,
            &marked,
            &causes,
            &paths,
        ],
    )
    .await?;
    Ok(())
}

/// The users among `ids` whose problems say that their rows were never copied.
pub(crate) async fn uncopied_user_ids(db: &Client, ids: &[String]) -> RetryableResult<BTreeSet<String>> {
    let is_uncopied = is_uncopied_sql();
    let sql =
        format!("SELECT user_id FROM holdfast_move.problems WHERE user_id = ANY ($1) AND {is_uncopied}");
    let rows = db.query(&sql, &[&ids]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// The users among `ids` that have no stored problem, or only one of the kind `stray`.
pub(crate) async fn ids_without_problem(db: &Client, ids: &[&String]) -> RetryableResult<Vec<String>> {
    let sql = "SELECT unnest($1::text[])
               EXCEPT SELECT user_id FROM holdfast_move.problems WHERE user_id = ANY ($1) AND kind <> $2";
    let rows = db.query(sql, &[&ids, &KIND_STRAY_ID]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Stores a `stray` problem for each of these queued IDs, which do not fit the view's ID type. The
/// trigger may have missed any user's change, so only an operator can clear such a problem.
pub(crate) async fn store_stray_id_problems(db: &Client, ids: &[String]) -> RetryableResult<()> {
    let sql = "INSERT INTO holdfast_move.problems (user_id, kind, detail) SELECT unnest($1::text[]), $2, $3
               ON CONFLICT DO NOTHING";
    let detail = "a trigger has queued this ID, which the view cannot have, so a change may be lost; check \
                  the columns in [tables]";
    db.execute(sql, &[&ids, &KIND_STRAY_ID, &detail]).await?;
    Ok(())
}

/// Records that `run` has refused to delete these accounts, because too many users (`count`)
/// disappeared from the view within a minute. Returns the problem's detail.
pub(crate) async fn store_vanished_user_problems(
    db: &Client,
    ids: &[&String],
    count: usize,
) -> RetryableResult<String> {
    let sql = "INSERT INTO holdfast_move.problems (user_id, kind, detail, vanished)
               SELECT unnest($1::text[]), $2, $3, $4::bigint
               ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, detail = excluded.detail,
                   accepted = false, vanished = excluded.vanished";
    let detail = format!("{count} users have vanished from the view within a minute");
    let count = i64::try_from(count).unwrap_or(i64::MAX);
    db.execute(sql, &[&ids, &KIND_VANISHED, &detail, &count]).await?;
    Ok(detail)
}

/// The highest count that [`store_vanished_user_problems`] has stored for one of these users, or 0.
pub(crate) async fn stored_vanished_user_count(db: &Client, ids: &[&String]) -> RetryableResult<usize> {
    let sql = "SELECT coalesce(max(vanished), 0) FROM holdfast_move.problems WHERE user_id = ANY ($1) AND kind = $2";
    let count: i64 = db.query_one(sql, &[&ids, &KIND_VANISHED]).await?.get(0);
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Queues the collisions and unreadable rows that have waited longest, because a change of another
/// user or of the realm's rules may have solved them. Other kinds wait for an operator. So do
/// errors of the view, whose retries would flood PostgreSQL's log.
pub(crate) async fn queue_retries(db: &Client) -> RetryableResult<()> {
    let sql = format!(
        "INSERT INTO holdfast_move.queue (user_id)
         SELECT user_id FROM holdfast_move.problems WHERE kind IN ('collision', 'unreadable')
         AND NOT {} AND try_time < {NEVER_RETRY_TIME_SQL} ORDER BY try_time LIMIT 50",
        ProblemCause::ViewFails.condition_sql()
    );
    Ok(db.batch_execute(&sql).await?)
}

/// Queues all collisions that are not accepted.
pub(crate) async fn retry_collisions(db: &Client) -> RetryableResult<()> {
    let sql = format!(
        "INSERT INTO holdfast_move.queue (user_id, compare_only)
         SELECT user_id, try_time = {NEVER_RETRY_TIME_SQL} FROM holdfast_move.problems
         WHERE kind = 'collision' AND NOT accepted"
    );
    Ok(db.batch_execute(&sql).await?)
}

/// Records that the operator accepts the migration problems of these users. Returns warnings.
pub(crate) async fn accept(db: &Client, ids: &[String]) -> RetryableResult<Vec<String>> {
    let sql = format!(
        "WITH done AS (UPDATE holdfast_move.problems SET accepted = true WHERE user_id = ANY ($1)
                       RETURNING user_id, {} AND try_time = {NEVER_RETRY_TIME_SQL} AS may_be_newer)
         SELECT user_id, may_be_newer IS TRUE FROM unnest($1::text[]) user_id LEFT JOIN done USING (user_id)
         WHERE may_be_newer IS NOT FALSE",
        is_uncopied_sql()
    );
    let warning = |row: &Row| match (row.get::<_, &str>(0), row.get(1)) {
        (id, true) => format!("warning: --accept names {id:?}: {STALE_ROW_WARNING}"),
        (id, false) => format!("warning: --accept names {id:?}, who has no problem"),
    };
    Ok(db.query(&sql, &[&ids]).await?.iter().map(warning).collect())
}
