//! Ejection budget: limits how much of a service is marked down at once, so a faulty detector cannot remove
//! all of it.

use std::collections::{BTreeMap, BTreeSet};

use crate::identity::NodeId;

/// Upper bound on the configurable percentage of a service's instances that may be marked down.
pub const DOWN_PERCENT_MAX: u8 = 50;

/// Maps each service to the nodes that run an instance of it, including nodes marked down.
pub type Census = BTreeMap<String, BTreeSet<NodeId>>;

/// Returns the first service whose ejection budget would be exceeded, that is, of which more than `percent`
/// would be down, if `node` were added to `down`.
///
/// A service's only instance is therefore never marked down, which would gain nothing.
///
/// ```
/// # use std::collections::{BTreeMap, BTreeSet};
/// use chainfire_gossip::{NodeId, exhausted};
///
/// let nodes = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect::<BTreeSet<_>>();
/// let census = BTreeMap::from([("flashdns".to_owned(), nodes(&[1, 2, 3, 4]))]);
/// assert_eq!(exhausted(NodeId(1), &census, &nodes(&[2]), 50), None);
/// assert_eq!(exhausted(NodeId(1), &census, &nodes(&[2, 3]), 50), Some("flashdns"));
/// ```
pub fn exhausted<'a>(
    node: NodeId,
    census: &'a Census,
    down: &BTreeSet<NodeId>,
    percent: u8,
) -> Option<&'a str> {
    let percent = usize::from(percent.min(DOWN_PERCENT_MAX));
    let exceeds_budget = |instances: &BTreeSet<NodeId>| {
        let already_down =
            instances.iter().filter(|instance| **instance != node && down.contains(instance)).count();
        instances.contains(&node) && (already_down + 1) * 100 > instances.len() * percent
    };
    census.iter().find(|(_, instances)| exceeds_budget(instances)).map(|(service, _)| service.as_str())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn at_least_half_of_each_service_stays_up(
            census in proptest::collection::btree_map("[a-c]", proptest::collection::btree_set((0..12_u64).prop_map(NodeId), 1..8), 1..4),
            failing in proptest::collection::vec((0..12_u64).prop_map(NodeId), 0..12),
            percent: u8,
        ) {
            let mut down = BTreeSet::new();
            for node in failing {
                if exhausted(node, &census, &down, percent).is_none() {
                    down.insert(node);
                }
            }
            for instances in census.values() {
                prop_assert!(instances.intersection(&down).count() * 2 <= instances.len());
            }
        }
    }
}
