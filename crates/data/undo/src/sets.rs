//! Disjoint sets, also known as union-find.

use std::collections::HashMap;

/// A union-find structure. A number that was never joined takes no memory, and is its own set.
#[derive(Default, Clone)]
pub(crate) struct DisjointSets {
    /// The parent of each number. A root is its own parent, and has the size of its set.
    nodes: HashMap<u64, (u64, u64)>,
}

impl DisjointSets {
    /// The representative of the set that contains `member`.
    pub(crate) fn root(&self, mut member: u64) -> u64 {
        while let Some((parent, _)) = self.nodes.get(&member).filter(|node| node.0 != member) {
            member = *parent;
        }
        member
    }

    pub(crate) fn is_singleton(&self, member: u64) -> bool {
        !self.nodes.contains_key(&member)
    }

    pub(crate) fn join(&mut self, one: u64, other: u64) {
        let sized = |root| (self.nodes.get(&root).map_or(1, |node| node.1), root);
        let (one, other) = (sized(self.root(one)), sized(self.root(other)));
        if one != other {
            // The larger set keeps its root, so that paths stay short.
            let ((few, child), (many, root)) = (one.min(other), one.max(other));
            self.nodes.insert(child, (root, few));
            self.nodes.insert(root, (root, few + many));
        }
    }
}
