//! Finds cycles in the graph.

use std::collections::{BTreeMap, VecDeque};

use super::{DependencyGraph, Edge};

impl DependencyGraph {
    /// The strongly connected components with more than one member (Tarjan 1972, without
    /// recursion).
    pub(super) fn strongly_connected_components(&self) -> Vec<Vec<usize>> {
        const UNSEEN: usize = usize::MAX;
        let count = self.edges.len();
        let (mut number, mut low) = (vec![UNSEEN; count], vec![0; count]);
        let mut on_stack = vec![false; count];
        let mut stack = Vec::new();
        let mut next = 0;
        let mut found = Vec::new();
        for root in 0..count {
            if number[root] != UNSEEN {
                continue;
            }
            // A node, and how many of its edges have been followed.
            let mut path: Vec<(usize, usize)> = vec![(root, 0)];
            while let Some((node, followed)) = path.last_mut() {
                let node = *node;
                if *followed == 0 {
                    number[node] = next;
                    low[node] = next;
                    next += 1;
                    stack.push(node);
                    on_stack[node] = true;
                }
                if let Some((to, _)) = self.edges[node].get(*followed) {
                    *followed += 1;
                    if number[*to] == UNSEEN {
                        path.push((*to, 0));
                    } else if on_stack[*to] {
                        low[node] = low[node].min(number[*to]);
                    }
                    continue;
                }
                path.pop();
                if let Some((parent, _)) = path.last() {
                    low[*parent] = low[*parent].min(low[node]);
                }
                if low[node] == number[node] {
                    let at = stack.iter().rposition(|other| *other == node).unwrap_or(0);
                    let members: Vec<usize> = stack.drain(at..).collect();
                    members.iter().for_each(|member| on_stack[*member] = false);
                    if members.len() > 1 {
                        found.push(members);
                    }
                }
            }
        }
        found
    }

    /// A cycle with as few operations as possible. Each operation comes with the reason why it
    /// precedes the next one.
    pub(super) fn shortest_cycle(&self, component: &[usize]) -> Vec<(usize, String)> {
        let mut inside = vec![false; self.edges.len()];
        component.iter().for_each(|node| inside[*node] = true);
        let mut best: Option<Vec<usize>> = None;
        for start in component.iter().filter(|node| **node < self.nodes.len()) {
            if let Some(cycle) = self.shortest_cycle_through(*start, &inside)
                && best
                    .as_ref()
                    .is_none_or(|best| self.operation_count(&cycle) < self.operation_count(best))
            {
                best = Some(cycle);
            }
        }
        let cycle = best.unwrap_or_default();
        let mut reasons: Vec<(usize, String)> = Vec::new();
        for (at, node) in cycle.iter().enumerate() {
            let next = cycle[(at + 1) % cycle.len()];
            let why = self.edges[*node]
                .iter()
                .find(|(to, _)| *to == next)
                .map(|(_, edge)| edge);
            if *node < self.nodes.len() {
                let why = match why {
                    Some(Edge::Because(why)) => why.clone(),
                    Some(Edge::Time) | None => "time".to_owned(),
                };
                reasons.push((*node, why));
            }
        }
        reasons
    }

    fn operation_count(&self, cycle: &[usize]) -> usize {
        cycle.iter().filter(|node| **node < self.nodes.len()).count()
    }

    /// The shortest cycle through `start`, by breadth-first search. Only operations count for its
    /// length, not the barrier nodes that represent real time.
    fn shortest_cycle_through(&self, start: usize, inside: &[bool]) -> Option<Vec<usize>> {
        let mut came_from: BTreeMap<usize, usize> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            for (to, _) in self.edges[node].iter().filter(|(to, _)| inside[*to]) {
                if *to == start {
                    let mut cycle = vec![node];
                    let mut at = node;
                    while at != start {
                        at = came_from[&at];
                        cycle.push(at);
                    }
                    cycle.reverse();
                    return Some(cycle);
                }
                if !came_from.contains_key(to) {
                    came_from.insert(*to, node);
                    match *to < self.nodes.len() {
                        true => queue.push_back(*to),
                        false => queue.push_front(*to),
                    }
                }
            }
        }
        None
    }
}
