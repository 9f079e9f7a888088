//! Member identity: node ID, address and generation.
//!
//! In SWIM an identity that is down stays down. A node therefore uses a higher generation on each start, and
//! moves to the next generation if it is wrongly declared down.

use std::{fmt, net::SocketAddr};

/// A node's ID, stable across restarts and address changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One generation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The node's ID.
    pub node: NodeId,
    /// The UDP and TCP gossip address.
    pub addr: SocketAddr,
    /// Increases with each start of the node. Unix time in milliseconds works: if the clock went backwards, a
    /// peer reports the generation it knows and the node moves past it.
    pub generation: u64,
    /// Whether the node is leaving gracefully, so that going down is not a failure.
    pub leaving: bool,
}

impl Identity {
    /// Creates the identity of a starting node.
    pub fn new(node: NodeId, addr: SocketAddr, generation: u64) -> Self {
        Self { node, addr, generation, leaving: false }
    }

    /// A placeholder for the node at `addr`. Only valid as the target of an announcement.
    pub(crate) fn unknown(addr: SocketAddr) -> Self {
        Self::new(NodeId(0), addr, 0)
    }

    fn rank(&self) -> (u64, bool, NodeId) {
        (self.generation, self.leaving, self.node)
    }
}

impl foca::Identity for Identity {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        let generation = self.generation.checked_add(1)?;
        (!self.leaving).then_some(Self { generation, ..*self })
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.rank() > adversary.rank()
    }
}

#[cfg(test)]
mod tests {
    use foca::Identity as _;

    use super::*;

    #[test]
    fn newer_generation_and_leaving_win_address_conflicts() {
        let first = Identity::new(NodeId(1), "10.0.0.1:1".parse().unwrap(), 7);
        let next = first.renew().unwrap();
        assert!(next.win_addr_conflict(&first) && !first.win_addr_conflict(&next));
        let leaving_identity = Identity { leaving: true, ..next };
        assert!(leaving_identity.win_addr_conflict(&next));
        assert_eq!(leaving_identity.renew(), None, "a node that left must not rejoin automatically");
    }
}
