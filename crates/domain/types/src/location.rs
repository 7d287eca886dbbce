//! A node's zone and region, and the ids that it gets when it is rebuilt.

use serde::Serialize;

use crate::ids::NodeId;

/// Where a node runs, according to its configuration file. An empty zone or region is unspecified.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Location {
    /// The failure domain: machines that may fail together, such as those of one data centre.
    pub zone: String,
    /// The region: a group of zones within a few milliseconds of each other.
    pub region: String,
    /// Whether the node is a read replica, which never becomes a voter.
    pub read_replica: bool,
}

impl Location {
    /// Whether both nodes are in the same named zone. The regions must match too, because two
    /// regions may use the same zone name.
    pub fn shares_zone(&self, other: &Location) -> bool {
        !self.zone.is_empty() && (&self.zone, &self.region) == (&other.zone, &other.region)
    }

    /// Whether both nodes are in the same named region.
    pub fn shares_region(&self, other: &Location) -> bool {
        !self.region.is_empty() && self.region == other.region
    }

    /// Whether the nodes are in two different named regions.
    pub fn is_in_other_region_than(&self, other: &Location) -> bool {
        !self.region.is_empty() && !other.region.is_empty() && self.region != other.region
    }
}

/// The amount added to a node's id whenever the node is rebuilt without its data. It is larger than
/// the ids that operators choose, so the new id ends with the digits of the old one. All ids that
/// one node has had (its *line*) differ by multiples of this amount.
pub const REBUILD_ID_INCREMENT: NodeId = 1_000_000;

/// The ids that a node had before it was rebuilt, oldest first.
pub fn former_ids(node: NodeId) -> Vec<NodeId> {
    // Caps the list, because operators may choose very large ids. No node is rebuilt this often.
    const FORMER_IDS_MAX: usize = 1_000;
    let before = |id: &NodeId| id.checked_sub(REBUILD_ID_INCREMENT).filter(|id| *id > 0);
    let former = std::iter::successors(before(&node), before).take(FORMER_IDS_MAX);
    let mut former: Vec<NodeId> = former.collect();
    former.reverse();
    former
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_without_names_are_neither_near_nor_far() {
        let at = |region: &str, zone: &str| Location {
            zone: zone.into(),
            region: region.into(),
            read_replica: false,
        };
        let (nowhere, paris) = (at("", ""), at("eu", "a"));
        assert!(!nowhere.shares_zone(&nowhere) && !nowhere.shares_region(&nowhere));
        assert!(!nowhere.is_in_other_region_than(&paris) && !paris.is_in_other_region_than(&nowhere));
        assert!(paris.shares_zone(&paris) && paris.shares_region(&at("eu", "b")));
        assert!(!paris.shares_zone(&at("us", "a")) && paris.is_in_other_region_than(&at("us", "a")));
    }

    #[test]
    fn a_line_begins_with_the_configured_id() {
        assert_eq!(former_ids(3), [0; 0]);
        assert_eq!(former_ids(2_000_003), [3, 1_000_003]);
    }
}
