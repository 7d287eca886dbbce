//! Searches for a linearization: an order of the calls in which a sequential model gives every
//! answer, and each call takes effect at one moment between its invocation and its return.
//!
//! This is Wing & Gong's algorithm with the improvements of Lowe (*Testing for linearizability*,
//! 2017) and Horn & Kroening (*Faster linearizability checking via P-compositionality*, 2015). It
//! is a depth-first search. A call may come next if no other remaining call returned before it
//! began. No combination of linearized calls and model state is visited twice. Three additions make
//! hot keys with many unknown outcomes feasible. None of them misses a valid order:
//!
//! - A call that never changes the state is placed as soon as it fits. Whatever follows in a valid
//!   order can still follow.
//! - A call with an unknown outcome has no return. It is tried after all others, and may be left
//!   out.
//! - Interchangeable calls with unknown outcomes are tried only in the order of their invocation.
//!
//! The number of steps is limited. A search that reaches the limit is *undecided*.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// A sequential model of the object whose history is checked.
pub(crate) trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash + Debug;
    /// A call together with its answer.
    type Call;

    /// The initial state.
    fn initial(&self) -> Self::State;

    /// The state after the call, or `None` if the call cannot have its answer in this state. For a
    /// call with an unknown outcome, `None` if it changes nothing.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;

    /// Whether the call never changes the state.
    fn is_read(&self, call: &Self::Call) -> bool;
}

/// A call with its invocation and return times.
#[derive(Debug, Clone)]
pub(crate) struct TimedCall<C> {
    /// The operation that the call belongs to.
    pub(crate) id: u64,
    pub(crate) invoked: u64,
    /// `None` if the outcome is unknown. The call may then have happened at any time since its
    /// invocation, or never.
    pub(crate) returned: Option<u64>,
    /// Calls with unknown outcomes and the same class are interchangeable. `None` if the call is
    /// unique.
    pub(crate) class: Option<u32>,
    pub(crate) call: C,
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SearchResult {
    /// The calls have a valid order.
    Linearizable,
    /// The calls have no valid order. The fields describe the end of the deepest attempt: the
    /// state, the calls that did not fit, and the last ones that did.
    Not {
        state: String,
        stuck: Vec<u64>,
        last: Vec<u64>,
    },
    /// The search has reached its limit of steps.
    Undecided,
}

/// How many of the last linearized calls are reported if there is no valid order.
const REPORTED_CALLS_MAX: usize = 3;

/// Searches for an order, in at most `steps` steps.
pub(crate) fn search<M: Model>(model: &M, calls: &[TimedCall<M::Call>], steps: u64) -> SearchResult {
    let mut known: Vec<usize> = (0..calls.len())
        .filter(|at| calls[*at].returned.is_some())
        .collect();
    let mut unknown: Vec<usize> = (0..calls.len())
        .filter(|at| calls[*at].returned.is_none())
        .collect();
    known.sort_by_key(|at| (calls[*at].invoked, calls[*at].id));
    unknown.sort_by_key(|at| (calls[*at].invoked, calls[*at].id));
    let mut search = Search {
        model,
        calls,
        known,
        unknown,
        first: 0,
        done: BitSet::new(calls.len()),
        order: Vec::new(),
        entered: HashSet::new(),
        deepest: None,
    };
    search.run(steps)
}

struct Search<'c, M: Model> {
    model: &'c M,
    calls: &'c [TimedCall<M::Call>],
    /// Calls that returned, sorted by invocation. Those before `first` are all linearized.
    known: Vec<usize>,
    unknown: Vec<usize>,
    first: usize,
    done: BitSet,
    /// The linearized calls, in order.
    order: Vec<usize>,
    entered: HashSet<(BitSet, M::State)>,
    /// The deepest dead end of the search so far: the number of calls that it linearized, and the
    /// failure to report.
    deepest: Option<(usize, SearchResult)>,
}

/// One level of the depth-first search, with the calls that may be linearized next.
struct SearchFrame<S> {
    /// The number of linearized calls, and the value of `first`, when the search entered this
    /// frame.
    depth: usize,
    first: usize,
    candidates: std::vec::IntoIter<(usize, S)>,
}

impl<M: Model> Search<'_, M> {
    fn run(&mut self, steps: u64) -> SearchResult {
        let mut state = self.model.initial();
        let mut left = steps;
        let mut stack: Vec<SearchFrame<M::State>> = Vec::new();
        loop {
            // Linearize all reads that the current state allows, then one call that changes the
            // state.
            let reads = self.linearize_reads(&state);
            left = left.saturating_sub(1 + reads);
            if self.are_all_answered_calls_linearized() {
                return SearchResult::Linearizable;
            }
            if left == 0 {
                return SearchResult::Undecided;
            }
            let candidates = match self.entered.insert((self.done.clone(), state.clone())) {
                true => self.writes_that_may_come_next(&state),
                false => Vec::new(),
            };
            if candidates.is_empty() {
                self.record_dead_end(&state);
            }
            stack.push(SearchFrame {
                depth: self.order.len(),
                first: self.first,
                candidates: candidates.into_iter(),
            });
            // Backtrack to the last frame that has an untried call.
            state = loop {
                let Some(frame) = stack.last_mut() else {
                    return self
                        .deepest
                        .take()
                        .map_or(SearchResult::Undecided, |(_, answer)| answer);
                };
                match frame.candidates.next() {
                    Some((call, next)) => {
                        let (depth, first) = (frame.depth, frame.first);
                        self.backtrack(depth, first);
                        self.linearize(call);
                        break next;
                    }
                    None => drop(stack.pop()),
                }
            };
        }
    }

    fn are_all_answered_calls_linearized(&mut self) -> bool {
        while self.known.get(self.first).is_some_and(|at| self.done.has(*at)) {
            self.first += 1;
        }
        self.first == self.known.len()
    }

    fn linearize(&mut self, call: usize) {
        self.done.set(call);
        self.order.push(call);
    }

    fn backtrack(&mut self, depth: usize, first: usize) {
        for call in self.order.drain(depth..) {
            self.done.clear(call);
        }
        self.first = first;
    }

    /// Linearizes every remaining read that may come next and agrees with the state, until none is
    /// left. Returns the number of steps that this took.
    fn linearize_reads(&mut self, state: &M::State) -> u64 {
        let mut looked = 0;
        loop {
            let fitting: Vec<usize> = self
                .calls_that_may_come_next()
                .into_iter()
                .filter(|at| {
                    let call = &self.calls[*at].call;
                    self.model.is_read(call) && self.model.step(state, call).is_some()
                })
                .collect();
            looked += 1;
            if fitting.is_empty() {
                return looked;
            }
            for at in fitting {
                self.linearize(at);
            }
        }
    }

    /// The remaining calls that returned and may come next, because no other remaining call
    /// returned before they began.
    fn calls_that_may_come_next(&mut self) -> Vec<usize> {
        self.are_all_answered_calls_linearized();
        let mut open = Vec::new();
        let mut first_return = u64::MAX;
        for at in &self.known[self.first..] {
            if self.calls[*at].invoked > first_return {
                break;
            }
            if !self.done.has(*at) {
                first_return = first_return.min(self.calls[*at].returned.unwrap_or(u64::MAX));
                open.push(*at);
            }
        }
        // Remove each call that began after another candidate had returned. The loop above may have
        // found that candidate only later.
        open.retain(|at| self.calls[*at].invoked <= first_return);
        open
    }

    /// The calls that may come next, except reads, each with the state after it. Calls that
    /// returned are listed before those with an unknown outcome.
    fn writes_that_may_come_next(&mut self, state: &M::State) -> Vec<(usize, M::State)> {
        let mut open = self.calls_that_may_come_next();
        let first_return = open
            .iter()
            .filter_map(|at| self.calls[*at].returned)
            .min()
            .unwrap_or(u64::MAX);
        open.sort_by_key(|at| self.calls[*at].returned);
        let mut classes = HashSet::new();
        let optional = self.unknown.iter().copied().filter(|at| {
            let call = &self.calls[*at];
            call.invoked <= first_return
                && !self.done.has(*at)
                && call.class.is_none_or(|class| classes.insert(class))
        });
        let all: Vec<usize> = open.into_iter().chain(optional).collect();
        all.into_iter()
            .filter(|at| !self.model.is_read(&self.calls[*at].call))
            .filter_map(|at| Some((at, self.model.step(state, &self.calls[at].call)?)))
            .collect()
    }

    /// Records where the search got stuck, unless an earlier dead end had more linearized calls.
    fn record_dead_end(&mut self, state: &M::State) {
        let depth = self.order.len();
        if self
            .deepest
            .as_ref()
            .is_some_and(|(deepest, _)| *deepest >= depth)
        {
            return;
        }
        let stuck = self
            .calls_that_may_come_next()
            .into_iter()
            .map(|at| self.calls[at].id)
            .collect();
        let last = self
            .order
            .iter()
            .rev()
            .take(REPORTED_CALLS_MAX)
            .rev()
            .map(|at| self.calls[*at].id)
            .collect();
        let answer = SearchResult::Not {
            state: format!("{state:?}"),
            stuck,
            last,
        };
        self.deepest = Some((depth, answer));
    }
}

/// A set of small numbers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct BitSet(Vec<u64>);

impl BitSet {
    fn new(len: usize) -> Self {
        BitSet(vec![0; len.div_ceil(64)])
    }

    fn has(&self, at: usize) -> bool {
        self.0[at / 64] & (1 << (at % 64)) != 0
    }

    fn set(&mut self, at: usize) {
        self.0[at / 64] |= 1 << (at % 64);
    }

    fn clear(&mut self, at: usize) {
        self.0[at / 64] &= !(1 << (at % 64));
    }
}
