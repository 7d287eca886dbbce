//! `holdfast move status`: the progress of a move, and what blocks its next step.

use std::collections::BTreeMap;

use holdfast_client::v1;
use holdfast_external::Error;
use serde::Serialize;

use crate::problems::{OpenProblems, Problem, is_accepted_sql};
use crate::session::{Session, is_run_command_connected};
use crate::state::{Phase, State};
use crate::{Move, RetryableResult, catalog, message_with_hint, realm, timeline, without_retry};

pub(crate) const POSITION_LOST_MESSAGE: &str = "the source has lost its position in Holdfast's change feed; `holdfast \
     move verify` names the users that differ, and with --repair it overwrites their rows; if the rows are newer, \
     as after a start of Holdfast from an older disk, keep them with `holdfast move back --force`";

/// The state of a move.
#[derive(Debug, Serialize)]
pub struct Status {
    /// Which side takes the writes.
    pub phase: Phase,
    /// Whether the source refuses writes despite the phase, because a standby was promoted.
    pub awaits_run: bool,
    /// Whether the fence (the trigger that rejects writes to the source) does not match the phase.
    /// Then both sides take writes, or neither does.
    pub has_wrong_fence: bool,
    /// Whether `run` is connected to the source.
    pub running: bool,
    /// The number of users that the initial copy has processed.
    pub copied: u64,
    /// The total number of users. An estimate until the copy is complete.
    pub users: u64,
    /// Whether the copy is complete.
    pub copy_complete: bool,
    /// How long the copy still needs, if that is known.
    pub seconds_left: Option<u64>,
    /// The number of entries in the queue.
    pub queued: u64,
    /// The age of the oldest entry in the queue.
    pub lag_seconds: f64,
    /// After the cutover: the source has all of Holdfast's changes before this time.
    pub complete_time: Option<String>,
    /// When the last verification ended.
    pub verify_time: Option<String>,
    /// The number of problems that are not accepted.
    pub open_problems: u64,
    /// The number of accepted problems.
    pub accepted_problems: u64,
    /// The first few problems that the operator has not accepted.
    pub problems: Vec<Problem>,
    /// What else prevents the next step, and what to do.
    pub obstacles: Vec<String>,
    /// The last error of `run`, or why a step was aborted. It may have been resolved since.
    pub last_trouble: Option<String>,
}

impl Move {
    /// Reads the state. A cluster that does not answer is one of the obstacles.
    pub async fn status(&self) -> Result<Status, Error> {
        without_retry(Box::pin(async {
            let db = self.connect().await?;
            let state = State::read(&db).await?;
            let mut users = state.copied;
            let obstacles = async {
                let session = self.session(&db).await?;
                if !state.is_copied {
                    users = users.max(session.view.estimate_users(&db).await?);
                }
                self.require_same_target(&state).await?;
                match state.target {
                    Some(_) => session.obstacles(&state, &self.get_mirror_realm(&state).await?).await,
                    None => Ok(vec!["the copy has not begun; start `holdfast move run`".to_owned()]),
                }
            };
            let mut obstacles = Box::pin(obstacles).await.unwrap_or_else(|trouble| vec![message_with_hint(&trouble)]);
            // Ignore an error. It occurs if a table is missing, which is already reported as an
            // obstacle.
            let fence_fault = self.describe_fence_mismatch(&db, &state).await.unwrap_or_else(|trouble| {
                obstacles.extend(Some(message_with_hint(&trouble)).filter(|why| !obstacles.contains(why)));
                None
            });
            obstacles.splice(..0, fence_fault.clone());
            let awaits_run = timeline::refuses_writes(&db).await?;
            obstacles.extend(awaits_run.then(|| timeline::WRITES_REFUSED_MESSAGE.to_owned()));
            let is_accepted = is_accepted_sql();
            let sql = format!("SELECT count(*), coalesce(extract(epoch FROM clock_timestamp() - min(queue_time)), 0)::float8,
                              (SELECT count(*) FROM holdfast_move.problems WHERE {is_accepted})
                       FROM holdfast_move.queue");
            let counts = db.query_one(&sql, &[&self.settings.accept]).await?;
            let open = OpenProblems::read(&db, &self.settings.accept).await?;
            let rate = state.copied_per_second.filter(|_| users > state.copied);
            Ok(Status {
                phase: state.phase,
                awaits_run,
                has_wrong_fence: fence_fault.is_some(),
                running: is_run_command_connected(&db).await?,
                copied: state.copied,
                users,
                copy_complete: state.is_copied,
                seconds_left: rate.map(|rate| ((users - state.copied) as f64 / rate).ceil() as u64),
                queued: counts.get::<_, i64>(0).unsigned_abs(),
                lag_seconds: counts.get(1),
                complete_time: state.complete_time.filter(|_| state.cursor.is_some()),
                verify_time: state.verify_time,
                open_problems: open.count,
                accepted_problems: counts.get::<_, i64>(2).unsigned_abs(),
                problems: open.first,
                obstacles,
                last_trouble: state.note,
            })
        }))
        .await
    }
}

impl Session<'_> {
    /// Hashes of everything that a verification depends on. The keys appear in messages and are
    /// stored, so they must not change.
    pub(crate) async fn fingerprints(&self) -> RetryableResult<BTreeMap<String, String>> {
        let mut all = catalog::fingerprints(self.db, &self.migration.settings).await?;
        all.insert(
            "the mapping or a rule of the realm".to_owned(),
            format!(
                "{} {}",
                self.view.conversion_id,
                State::read(self.db).await?.conversion_changes
            ),
        );
        for fact in all.values_mut() {
            *fact = blake3::hash(fact.as_bytes()).to_string();
        }
        Ok(all)
    }

    /// Why the last verification is no longer valid, or `None` if it is valid.
    pub(crate) async fn why_unverified(&self, state: &State) -> RetryableResult<Option<String>> {
        // After the switch, a failover is harmless. A standby that lacks changes also has an older
        // feed cursor, so those changes are replicated again.
        let harmless = matches!(state.phase, Phase::Switched | Phase::Closing)
            .then_some(catalog::TIMELINE_FINGERPRINT_KEY);
        Ok(why_unverified(
            state.verified_with.as_deref(),
            &self.fingerprints().await?,
            harmless,
        ))
    }

    /// What prevents the next step, apart from the problems of single users.
    pub(crate) async fn obstacles(&self, state: &State, realm: &v1::Realm) -> RetryableResult<Vec<String>> {
        let mut all = catalog::unlisted_table_errors(self.db, &self.migration.settings).await?;
        all.extend(catalog::missing_triggers(self.db, &self.migration.settings).await?);
        let obstacle =
            match (state.phase, realm::is_switched(realm)) {
                (_, true) if timeline::refuses_writes(self.db).await? => {
                    "the source has missed a switch, and Holdfast takes the writes"
                }
                (Phase::Mirroring | Phase::Forced, true) => {
                    "both sides take writes; start `holdfast move run` at once"
                }
                (Phase::Switched, true) if state.cursor.is_none() => POSITION_LOST_MESSAGE,
                (Phase::Switched, false) => {
                    all.extend(state.cursor.is_none().then(|| POSITION_LOST_MESSAGE.to_owned()));
                    "neither side takes writes; run `holdfast move switch` or `holdfast move back`"
                }
                (Phase::Opening | Phase::Closing, _) => return Ok(all),
                (Phase::Switched, true) => {
                    all.extend(self.why_unverified(state).await?.map(|why| {
                        format!("`back` will verify first and `finish` will refuse, because {why}")
                    }));
                    return Ok(all);
                }
                _ if !state.is_copied => "the copy is not complete; let `holdfast move run` go on",
                _ => {
                    all.extend(catalog::standby_warnings(self.db).await?);
                    all.extend(self.why_unverified(state).await?);
                    return Ok(all);
                }
            };
        all.push(obstacle.to_owned());
        Ok(all)
    }
}

/// Why a verification is no longer valid, or `None`. A change of the fingerprint named `harmless`
/// is ignored.
pub(crate) fn why_unverified(
    verified_with: Option<&str>,
    now: &BTreeMap<String, String>,
    harmless: Option<&str>,
) -> Option<String> {
    let then = verified_with.and_then(|json| serde_json::from_str::<BTreeMap<String, String>>(json).ok());
    let Some(then) = then else {
        return Some("the accounts are not verified; run `holdfast move verify`".to_owned());
    };
    let gone = then.keys().filter(|name| !now.contains_key(*name));
    let changed = now
        .keys()
        .filter(|name| then.get(*name) != now.get(*name) && Some(name.as_str()) != harmless)
        .chain(gone);
    let changed = changed.cloned().collect::<Vec<_>>().join(" and ");
    (!changed.is_empty())
        .then(|| format!("{changed} changed since the verification began; run `holdfast move verify` again"))
}
