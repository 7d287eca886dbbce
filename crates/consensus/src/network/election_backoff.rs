//! Election backoff: a voter stands for election less often while terms change quickly.
//!
//! Under CPU starvation, an election takes longer than the election timeout. The next candidate
//! would then depose each leader before it has done anything. So a voter sends no pre-vote during a
//! pause at the start of each term, and the pause doubles with each consecutive short term.
//!
//! Leadership transfers and the fast election after a refused connection ignore the pause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::ConsensusConfig;

/// The pause before an election doubles at most this many times, starting from one election
/// timeout.
const BACKOFF_DOUBLINGS_MAX: u32 = 3;
/// A term counts as short, and increases the backoff, if it ends within this many election timeouts
/// after its backoff pause.
const SHORT_TERM_LENGTH_IN_TIMEOUTS: u32 = 4;

/// Whether this node may ask for pre-votes.
pub(crate) struct ElectionBackoff {
    timeout: Duration,
    newest: Mutex<Option<TermBackoff>>,
}

#[derive(Clone, Copy)]
struct TermBackoff {
    number: u64,
    /// The number of short terms right before this one.
    streak: u32,
    pause_end: Instant,
}

impl ElectionBackoff {
    pub(crate) fn new(config: &ConsensusConfig) -> Self {
        ElectionBackoff {
            timeout: Duration::from_millis(config.election_timeout_ms_max),
            newest: Mutex::default(),
        }
    }

    /// Notes the term of this node's vote.
    pub(crate) fn note_term(&self, number: u64) {
        let (mut newest, now) = (self.newest.lock(), Instant::now());
        let streak = match *newest {
            Some(last) if last.number >= number => return,
            Some(last) if now < last.pause_end + self.timeout * SHORT_TERM_LENGTH_IN_TIMEOUTS => {
                (last.streak + 1).min(BACKOFF_DOUBLINGS_MAX)
            }
            _ => 0,
        };
        // Add jitter, so that the voters' pauses do not end together.
        let pause = match streak {
            0 => Duration::ZERO,
            _ => (self.timeout * (1 << streak)).mul_f64(rand::random_range(0.5..1.0)),
        };
        *newest = Some(TermBackoff {
            number,
            streak,
            pause_end: now + pause,
        });
    }

    /// Whether this node may request or count pre-votes for the term `number`. Without this check,
    /// openraft would count a late answer toward the following term.
    pub(crate) fn allows_pre_vote(&self, number: u64) -> bool {
        let newest = *self.newest.lock();
        newest.is_none_or(|term| term.number < number && term.pause_end <= Instant::now())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_types::ClusterId;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_with_short_terms_and_ends_with_a_long_one() {
        let restraint = ElectionBackoff::new(&ConsensusConfig {
            election_timeout_ms_max: 1_000,
            ..ConsensusConfig::new(ClusterId(uuid::Uuid::nil()), 1)
        });
        for (term, most_ms) in (1..).zip([0, 2_000, 4_000, 8_000, 8_000]) {
            restraint.note_term(term);
            let began = Instant::now();
            while !restraint.allows_pre_vote(term + 1) {
                sleep(Duration::from_millis(10)).await;
            }
            assert!((most_ms / 2..=most_ms).contains(&began.elapsed().as_millis()));
            assert!(!restraint.allows_pre_vote(term), "that answer is late");
        }
        sleep(Duration::from_secs(4)).await;
        restraint.note_term(6);
        assert!(restraint.allows_pre_vote(7));
    }
}
