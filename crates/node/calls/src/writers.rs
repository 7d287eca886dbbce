//! Counts the writes of each caller, so that an operator can find a runaway job.
//!
//! The leader counts, because only it sees each item of a batch or an import. The counts are not
//! Prometheus metrics: unauthenticated callers choose their names, so the cardinality is unbounded.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::v1;
use parking_lot::Mutex;

use super::load::RATE_WINDOW_SECONDS;

/// With this many callers tracked, a new one evicts the one that has been idle longest.
const CALLERS_MAX: usize = 100;
/// A caller is dropped from the counts this long after its last write.
const IDLE_TTL_MS: u64 = 3_600_000;
/// How many recent actors (the people or jobs behind requests) are remembered for each caller.
const ACTORS_MAX: usize = 3;

/// The callers that have written lately, and the time at which the current second began.
pub struct WriteCountsByCaller(Mutex<(BTreeMap<String, WriteCounts>, Millis)>);

struct WriteCounts {
    /// The successful and the failed writes of each recent second, newest first.
    seconds: VecDeque<(usize, usize)>,
    writes: u64,
    first: Millis,
    last: Millis,
    last_success: Option<Millis>,
    /// The caller's most recent actors, newest first.
    actors: VecDeque<String>,
}

impl WriteCountsByCaller {
    pub(crate) fn new(now: Millis) -> Self {
        WriteCountsByCaller(Mutex::new((BTreeMap::new(), now)))
    }

    /// Counts a caller's successful and failed writes from their `answers`. `actor` may be empty.
    pub(crate) fn count_writes<T, E>(&self, caller: &str, actor: &str, answers: &[Result<T, E>]) {
        let done = answers.iter().filter(|answer| answer.is_ok()).count();
        let (callers, now) = &mut *self.0.lock();
        let counts = match callers.get_mut(caller) {
            Some(counts) => counts,
            None => {
                if callers.len() >= CALLERS_MAX
                    && let Some((idle, _)) = callers.iter().min_by_key(|(_, one)| (one.last, one.writes))
                {
                    callers.remove(&idle.clone());
                }
                callers.entry(caller.to_owned()).or_insert(WriteCounts {
                    seconds: [(0, 0)].into(),
                    writes: 0,
                    first: *now,
                    last: *now,
                    last_success: None,
                    actors: VecDeque::new(),
                })
            }
        };
        counts.seconds[0].0 += done;
        counts.seconds[0].1 += answers.len() - done;
        counts.writes += done as u64;
        counts.last = *now;
        if done > 0 {
            counts.last_success = Some(*now);
        }
        if !actor.is_empty() && counts.actors.front().is_none_or(|last| last != actor) {
            counts.actors.retain(|other| other != actor);
            counts.actors.push_front(actor.to_owned());
            counts.actors.truncate(ACTORS_MAX);
        }
    }

    /// Begins the counts of a new second, and forgets idle callers. To be called once a second,
    /// when the load counters are sampled.
    pub fn advance_rate_window(&self, now: Millis) {
        let (callers, began) = &mut *self.0.lock();
        *began = now;
        callers.retain(|_, counts| {
            counts.seconds.push_front((0, 0));
            counts.seconds.truncate(RATE_WINDOW_SECONDS);
            counts.last.plus(IDLE_TTL_MS) > now
        });
    }

    /// The callers, with their write rates over the last `window`.
    pub fn recent(&self, window: Duration) -> Vec<v1::CallerLoad> {
        let rate = |count: usize| count as f64 / window.as_secs_f64().max(1.0);
        let message = |(caller, counts): (&String, &WriteCounts)| v1::CallerLoad {
            caller: caller.clone(),
            writes_per_second: rate(counts.seconds.iter().map(|one| one.0).sum()),
            refusals_per_second: rate(counts.seconds.iter().map(|one| one.1).sum()),
            writes: counts.writes,
            first_time: Some(time::timestamp(counts.first)),
            last_time: Some(time::timestamp(counts.last)),
            last_success_time: counts.last_success.map(time::timestamp),
            actors: counts.actors.iter().cloned().collect(),
        };
        self.0.lock().0.iter().map(message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_writes_do_not_look_like_a_failed_stop() {
        let writers = WriteCountsByCaller::new(Millis(1_000));
        for actor in ["a", "b", "c", "b"] {
            writers.count_writes("job", actor, &[Ok::<(), ()>(())]);
        }
        writers.advance_rate_window(Millis(9_000));
        writers.count_writes("job", "d", &[Err::<(), ()>(())]);
        let job = writers.recent(Duration::ZERO).remove(0);
        let seconds = [job.last_success_time, job.last_time].map(|time| time.unwrap().seconds);
        assert_eq!((seconds, job.actors.join(" ")), ([1, 9], "d b c".into()));
    }

    #[test]
    fn many_names_do_not_displace_a_busy_caller_and_all_are_forgotten() {
        let writers = WriteCountsByCaller::new(Millis(0));
        let recent = || writers.recent(Duration::from_secs(2));
        writers.count_writes("job", "", &[Ok(()), Ok(()), Err(())]);
        for name in 0..1_000 {
            writers.count_writes(&format!("other-{name}"), "", &[Ok::<(), ()>(())]);
        }
        assert_eq!(recent().len(), CALLERS_MAX);
        let job = || {
            let job = recent().remove(0);
            (job.writes, job.writes_per_second, job.refusals_per_second)
        };
        assert_eq!(job(), (2, 1.0, 0.5));
        (0..RATE_WINDOW_SECONDS).for_each(|_| writers.advance_rate_window(Millis(1)));
        assert_eq!(job(), (2, 0.0, 0.0));
        writers.advance_rate_window(Millis(IDLE_TTL_MS));
        assert_eq!(recent(), []);
    }
}
