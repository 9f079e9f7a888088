//! Allocates blocks of NAT ports to the nodes that share an external address.
//!
//! A reply to that address may arrive at any node, and its destination port identifies the owner. Every node
//! computes the same allocation independently, as in Google's Maglev: the nodes take turns claiming their
//! most preferred free block. Shares are therefore equal, and adding or removing a node moves few of the
//! other nodes' blocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{rows::Block, sets::IdHasher};

/// The number of blocks. Each has 64 ports.
const BLOCKS: u32 = 1_024;
/// Lower blocks hold the privileged ports, which are assigned only to guests that send from them.
const FIRST_UNPRIVILEGED: u32 = 16;

/// Returns the blocks owned by nodes other than `local`, for [`crate::rows::Rows::blocks`].
pub fn blocks(local: IpAddr, peers: &BTreeSet<IpAddr>) -> BTreeMap<u32, Block> {
    let owners = owners(peers.iter().copied().chain([local]).collect());
    let local_blocks = owners.iter().filter(|(block, node)| **block >= FIRST_UNPRIVILEGED && **node == local);
    let local_blocks: Vec<u32> = local_blocks.map(|(block, _)| *block).collect();
    let mut fallbacks = local_blocks.iter().copied().cycle();
    let remote_blocks = owners.into_iter().filter(|(_, node)| *node != local);
    remote_blocks
        .map(|(block, node)| (block, Block { machine: node, instead: fallbacks.next().unwrap_or(0) }))
        .collect()
}

fn owners(nodes: BTreeSet<IpAddr>) -> BTreeMap<u32, IpAddr> {
    let mut preferences: Vec<_> = nodes.into_iter().map(|node| (node, preference_order(node))).collect();
    let mut owners = BTreeMap::new();
    while !preferences.is_empty() {
        for (node, preferences) in &mut preferences {
            let Some(block) = preferences.find(|block| !owners.contains_key(block)) else { return owners };
            owners.insert(block, *node);
        }
    }
    owners
}

/// Returns a node's permutation of all blocks.
fn preference_order(node: IpAddr) -> impl Iterator<Item = u32> {
    let mut hasher = IdHasher::new(b"host");
    let address = match node {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    hasher.update(&address.octets());
    let [a, b, c, d, ..] = hasher.finish().to_be_bytes();
    let first = u32::from_be_bytes([0, 0, a, b]);
    let step = u32::from_be_bytes([0, 0, c, d]);
    // An odd step visits every block, because their number is a power of 2.
    (0..BLOCKS).map(move |index| (first + index * (step | 1)) % BLOCKS)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn nodes(count: u8) -> BTreeSet<IpAddr> {
        (1..=count).map(|host| Ipv4Addr::new(192, 0, 2, host).into()).collect()
    }

    #[test]
    fn nodes_agree_on_equal_shares() {
        let all = nodes(10);
        let mut owners = BTreeMap::new();
        for local in &all {
            let peers = &all - &BTreeSet::from([*local]);
            let remote_blocks = blocks(*local, &peers);
            assert!(
                [102, 103].contains(&(1_024 - remote_blocks.len())),
                "{local} has {}",
                remote_blocks.len()
            );
            assert!(
                remote_blocks.values().all(|block| block.instead >= FIRST_UNPRIVILEGED
                    && !remote_blocks.contains_key(&block.instead))
            );
            for (number, block) in remote_blocks {
                assert_eq!(*owners.entry(number).or_insert(block.machine), block.machine);
            }
        }
        assert_eq!(owners.len(), 1_024);
        assert!(blocks([192, 0, 2, 1].into(), &BTreeSet::new()).is_empty());
    }

    #[test]
    fn removing_node_moves_few_blocks() {
        let before = owners(nodes(20));
        let after = owners(nodes(19));
        let unmoved = before.iter().filter(|(block, node)| after[*block] == **node).count();
        assert!(unmoved > 800, "{unmoved} of 1,024 blocks kept their owner");
        // The allocation must be the same in all versions, or replies would reach the wrong node.
        assert_eq!(after[&500], IpAddr::from([192, 0, 2, 2]));
    }
}
