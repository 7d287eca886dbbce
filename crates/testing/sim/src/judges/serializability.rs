//! Strict serializability: there is a single order of all operations, across all accounts and
//! identifiers, that agrees with what each operation saw and with real time.
//!
//! *Algorithm.* Elle (Kingsbury & Alvaro, 2020). Every value is unique to the request that wrote
//! it, and revisions number the versions of an account, so most of the order follows from the
//! answers. An edge means *must come before*:
//!
//! | edge | from | to |
//! |---|---|---|
//! | ww | request that created a revision | request that created the account's next known one |
//! | wr | request that created the revision seen, or the last known one before it | read |
//! | rw | read that saw a revision | request that created the next known one |
//! | identifier | request that removed it | later request that added it, or read that missed it |
//! | time | operation that returned | operation that began after that |
//!
//! A cycle proves that no order exists. The shortest one found is reported. Real time needs only
//! O(n) edges, because they go through a chain of barriers, one for each return. Each operation has
//! an edge to the barrier of its return, and an edge from the last barrier before its invocation.
//!
//! An answer with several accounts (a batch, a page, an export) is one operation, so all its
//! accounts must be from one point in time. Stale reads have no edge from operations that returned
//! before them.
//!
//! *What it cannot detect.* Edges that do not follow from answers: refusals, and revisions that
//! several calls with unknown outcomes may have created.

mod cycles;

use std::collections::BTreeMap;

use super::Verdict;
use super::evidence::{AccountHistory, Evidence, NEVER, ObservedState};
use crate::history::{Consistency, History, Input, Outcome, Output};

const JUDGE: &str = "serializability";

/// Checks the whole history.
pub fn check_serializability(history: &History) -> Verdict {
    let evidence = Evidence::of(history);
    let mut graph = DependencyGraph::of(&evidence);
    graph.add_account_edges(&evidence);
    graph.add_identifier_edges(&evidence);
    graph.add_real_time_edges();
    let mut verdict = Verdict {
        checked: graph.nodes.len() as u64,
        ..Verdict::default()
    };
    for component in graph.strongly_connected_components() {
        let cycle = graph.shortest_cycle(&component);
        let steps: Vec<String> = cycle
            .iter()
            .map(|(node, edge)| format!("{} ({edge})", graph.nodes[*node].id))
            .collect();
        let message = format!(
            "no order of these operations agrees with what they saw: each must come before the next for the reason in \
             brackets, and the last before the first: {}",
            steps.join(", ")
        );
        verdict.report_violation(
            JUDGE,
            message,
            cycle.iter().map(|(node, _)| graph.nodes[*node].id),
        );
    }
    verdict
}

/// An operation in the graph.
#[derive(Debug, Clone, Copy)]
struct Node {
    /// The id of the operation.
    id: u64,
    /// Operations that returned before this time precede this one. `None` for stale reads.
    invoked: Option<u64>,
    /// This operation precedes those that began after this time.
    returned: u64,
}

/// Why one operation comes before another.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Edge {
    Because(String),
    /// A real-time edge. It leads to or from a barrier (a node that stands for a return time).
    Time,
}

struct DependencyGraph {
    /// The operations. In `edges`, they come before the barriers (nodes that stand for return
    /// times).
    nodes: Vec<Node>,
    edges: Vec<Vec<(usize, Edge)>>,
    /// Maps the index of each request that had an effect to its node in the graph.
    makers: BTreeMap<usize, usize>,
    /// The node of each read, by operation id.
    reads: BTreeMap<u64, usize>,
}

impl DependencyGraph {
    fn of(evidence: &Evidence<'_>) -> Self {
        let mut graph = DependencyGraph {
            nodes: Vec::new(),
            edges: Vec::new(),
            makers: BTreeMap::new(),
            reads: BTreeMap::new(),
        };
        for track in evidence.tracks.values() {
            for at in track.makers.values() {
                let request = &evidence.requests[*at];
                graph.makers.insert(*at, graph.nodes.len());
                graph.nodes.push(Node {
                    id: request.calls[0].id,
                    invoked: Some(request.invoked),
                    returned: request.answered,
                });
            }
        }
        for operation in &evidence.history.operations {
            let Some(consistency) = operation.input.consistency() else {
                continue;
            };
            if matches!(operation.outcome, Outcome::Ok { .. }) {
                graph.reads.insert(operation.id, graph.nodes.len());
                graph.nodes.push(Node {
                    id: operation.id,
                    invoked: (consistency == Consistency::Linearizable).then_some(operation.invoked),
                    returned: operation.returned.unwrap_or(NEVER),
                });
            }
        }
        graph.edges = vec![Vec::new(); graph.nodes.len()];
        graph
    }

    fn add_edge(&mut self, from: usize, to: usize, why: String) {
        if from != to {
            self.edges[from].push((to, Edge::Because(why)));
        }
    }

    /// Adds the write-write, write-read and read-write dependencies on accounts.
    fn add_account_edges(&mut self, evidence: &Evidence<'_>) {
        for (account, track) in &evidence.tracks {
            let makers: Vec<(u64, usize)> = track
                .makers
                .iter()
                .map(|(revision, at)| (*revision, self.makers[at]))
                .collect();
            for pair in makers.windows(2) {
                let [(one, from), (other, to)] = pair else {
                    continue;
                };
                self.add_edge(*from, *to, format!("ww {account} {one}, {other}"));
            }
            let purgeable = track.may_have_been_deleted(&evidence.requests);
            for observed in &track.observations {
                let Some(read) = self.reads.get(&observed.by.id).copied() else {
                    continue;
                };
                let seen = match observed.seen {
                    ObservedState::View(view) => view.revision,
                    ObservedState::NotFound => 0,
                    ObservedState::Gone if !purgeable => 0,
                    ObservedState::Gone => continue,
                    // A purge comes after every change.
                    ObservedState::Purged => NEVER,
                };
                let next = makers.partition_point(|(revision, _)| *revision <= seen);
                if let Some((revision, maker)) = next.checked_sub(1).map(|at| makers[at]) {
                    self.add_edge(maker, read, format!("wr {account} {revision}"));
                }
                if let Some((revision, maker)) = makers.get(next) {
                    self.add_edge(read, *maker, format!("rw {account} {revision}"));
                }
            }
        }
    }

    /// The request that removed an identifier comes before later requests that add it and later
    /// reads that do not find it.
    fn add_identifier_edges(&mut self, evidence: &Evidence<'_>) {
        for (identifier, accounts) in evidence.accounts_by_identifier() {
            let mut ownerships: Vec<(&str, usize, Option<usize>)> = Vec::new();
            for account in accounts {
                for (start, left) in self.ownership_periods(&evidence.tracks[account], identifier) {
                    ownerships.push((account, start, left));
                }
            }
            for (one, start, left) in &ownerships {
                let Some(left) = left else { continue };
                for (other, later, _) in &ownerships {
                    if one != other && self.precedes(*start, *later) {
                        self.add_edge(
                            *left,
                            *later,
                            format!("identifier {identifier} from {one} to {other}"),
                        );
                    }
                }
                for operation in &evidence.history.operations {
                    let (
                        Input::Lookup {
                            identifier: asked,
                            consistency,
                        },
                        Outcome::Ok {
                            output: Output::NotFound,
                            ..
                        },
                    ) = (&operation.input, &operation.outcome)
                    else {
                        continue;
                    };
                    if asked != identifier || *consistency != Consistency::Linearizable {
                        continue;
                    }
                    let read = self.reads[&operation.id];
                    if self.precedes(*start, read) {
                        self.add_edge(*left, read, format!("identifier {identifier} left by {one}"));
                    } else if self.precedes(read, *left) {
                        self.add_edge(
                            read,
                            *start,
                            format!("identifier {identifier} not yet added by {one}"),
                        );
                    }
                }
            }
        }
    }

    /// The periods in which an account had an identifier. Each consists of the request that added
    /// the identifier, and the request that removed it, if any.
    fn ownership_periods(&self, track: &AccountHistory<'_>, identifier: &str) -> Vec<(usize, Option<usize>)> {
        let holds = |revision: u64| {
            let state = track.states.get(&revision)?;
            Some(state.identifiers.contains(identifier))
        };
        let maker = |revision: u64| track.makers.get(&revision).map(|at| self.makers[at]);
        let mut ownerships = Vec::new();
        for revision in track.states.keys().copied() {
            let taken = revision == 1 || holds(revision - 1) == Some(false);
            if holds(revision) != Some(true) || !taken {
                continue;
            }
            let mut after = revision + 1;
            while holds(after) == Some(true) {
                after += 1;
            }
            let left = if holds(after) == Some(false) {
                maker(after)
            } else {
                None
            };
            if let Some(start) = maker(revision) {
                ownerships.push((start, left));
            }
        }
        ownerships
    }

    /// Whether one operation certainly returned before the other began.
    fn precedes(&self, one: usize, other: usize) -> bool {
        self.nodes[other]
            .invoked
            .is_some_and(|invoked| self.nodes[one].returned < invoked)
    }

    /// Adds the real-time edges, through a chain of barrier nodes, one for each return time.
    fn add_real_time_edges(&mut self) {
        let mut returns: Vec<(u64, usize)> = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.returned < NEVER)
            .map(|(at, node)| (node.returned, at))
            .collect();
        returns.sort_unstable();
        let first = self.nodes.len();
        self.edges.resize(first + returns.len(), Vec::new());
        for (place, (_, node)) in returns.iter().enumerate() {
            self.edges[*node].push((first + place, Edge::Time));
            if place + 1 < returns.len() {
                self.edges[first + place].push((first + place + 1, Edge::Time));
            }
        }
        for (at, node) in self.nodes.iter().enumerate() {
            let Some(invoked) = node.invoked else { continue };
            let before = returns.partition_point(|(returned, _)| *returned < invoked);
            if let Some(place) = before.checked_sub(1) {
                self.edges[first + place].push((at, Edge::Time));
            }
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::judges::mock_service::random_run;
    use crate::judges::testing::*;

    /// The ids of the operations in the cycle, if there is one.
    fn cycle_operations(history: &History) -> Vec<u64> {
        let verdict = check_serializability(history);
        let mut ids: Vec<u64> = verdict
            .violations
            .into_iter()
            .flat_map(|violation| violation.operations)
            .collect();
        ids.sort_unstable();
        ids
    }

    fn base_history() -> History {
        let mut history = History::default();
        history.ok((0, 10), create("a", "a1", &[]), changed(view("a", 1, "a1", &[])));
        history.ok((0, 10), create("b", "b1", &[]), changed(view("b", 1, "b1", &[])));
        history
    }

    #[test]
    fn two_reads_that_see_two_writes_in_opposite_orders_are_rejected() {
        let seen = |a: u64, b: u64| {
            batch_output(vec![
                view("a", a, &format!("a{a}"), &[]),
                view("b", b, &format!("b{b}"), &[]),
            ])
        };
        let history = |one: (u64, u64), other: (u64, u64)| {
            let mut history = base_history();
            history.ok((20, 90), update("a", "a2"), changed(view("a", 2, "a2", &[])));
            history.ok((20, 90), update("b", "b2"), changed(view("b", 2, "b2", &[])));
            history.ok((20, 90), batch(&["a", "b"]), seen(one.0, one.1));
            history.ok((20, 90), batch(&["a", "b"]), seen(other.0, other.1));
            history
        };
        // A long fork: each account by itself is correct.
        assert_eq!(cycle_operations(&history((2, 1), (1, 2))), [3, 4, 5, 6]);
        assert_eq!(cycle_operations(&history((2, 1), (2, 2))), [0; 0]);
        assert_eq!(cycle_operations(&history((2, 1), (1, 1))), [0; 0]);
        let linearizable =
            super::super::linearizability::check_linearizability(&history((2, 1), (1, 2)), 10_000);
        assert_eq!(linearizable.violations, []);
    }

    #[test]
    fn an_answer_that_mixes_two_moments_is_rejected() {
        let mut history = base_history();
        history.ok((20, 30), update("a", "a2"), changed(view("a", 2, "a2", &[])));
        history.ok((40, 50), update("b", "b2"), changed(view("b", 2, "b2", &[])));
        let mut fine = history.clone();
        fine.ok(
            (15, 60),
            batch(&["a", "b"]),
            batch_output(vec![view("a", 2, "a2", &[]), view("b", 1, "b1", &[])]),
        );
        assert_eq!(cycle_operations(&fine), [0; 0]);
        // The read sees the second write but not the first, which had ended before the second
        // began.
        history.ok(
            (15, 60),
            batch(&["a", "b"]),
            batch_output(vec![view("a", 1, "a1", &[]), view("b", 2, "b2", &[])]),
        );
        assert_eq!(cycle_operations(&history), [3, 4, 5]);
    }

    #[test]
    fn a_stale_read_is_rejected_unless_it_may_be_old() {
        let read = |consistency| {
            let mut history = base_history();
            history.ok((20, 30), update("a", "a2"), changed(view("a", 2, "a2", &[])));
            history.ok(
                (40, 50),
                get_with("a", consistency),
                Output::Account(view("a", 1, "a1", &[])),
            );
            cycle_operations(&history)
        };
        assert_eq!(read(Consistency::Linearizable), [3, 4]);
        assert_eq!(read(Consistency::Stale { max_ms: None }), [0; 0]);
    }

    #[test]
    fn an_identifier_that_moves_orders_its_accounts() {
        let mut history = History::default();
        history.ok(
            (0, 10),
            create("a", "a1", &["x"]),
            changed(view("a", 1, "a1", &["x"])),
        );
        history.ok(
            (20, 90),
            change("a", &[], &["x"]),
            changed(view("a", 2, "a1", &[])),
        );
        history.ok(
            (20, 90),
            create("b", "b1", &["x"]),
            changed(view("b", 1, "b1", &["x"])),
        );
        let both = |a: AccountView, b: AccountView| batch_output(vec![a, b]);
        use crate::history::AccountView;
        let mut fine = history.clone();
        fine.ok(
            (20, 90),
            batch(&["a", "b"]),
            both(view("a", 2, "a1", &[]), view("b", 1, "b1", &["x"])),
        );
        assert_eq!(cycle_operations(&fine), [0; 0]);
        history.ok(
            (20, 90),
            batch(&["a", "b"]),
            both(view("a", 1, "a1", &["x"]), view("b", 1, "b1", &["x"])),
        );
        assert_eq!(cycle_operations(&history), [2, 3, 4]);
    }

    proptest! {
        #![proptest_config(proptest_cases(256))]
        #[test]
        fn runs_of_a_correct_service_pass(seed: u64, calls in 1_usize..120) {
            let run = random_run(seed, calls);
            let verdict = check_serializability(&run.history);
            prop_assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        }
    }
}
