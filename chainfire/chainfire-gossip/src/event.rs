//! Membership events as this node sees them. Gossip can be wrong: act on a member's failure only once it is
//! confirmed.

use crate::identity::{Identity, NodeId};

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A previously unknown node joined.
    Joined(Identity),
    /// A member could not reach the node. It still counts as active.
    Suspected(NodeId),
    /// The node refuted a suspicion.
    Refuted(NodeId),
    /// Gossip declared the node failed. This is only a hint and must be confirmed over another path.
    FailedHint(NodeId),
    /// The node is back after failing or leaving, or restarted before its failure was detected.
    Returned(Identity),
    /// The node left gracefully.
    Left(NodeId),
    /// The node's metadata changed.
    MetadataChanged(NodeId),
}

impl Event {
    /// The node that the event is about.
    pub fn node(&self) -> NodeId {
        match self {
            Self::Joined(identity) | Self::Returned(identity) => identity.node,
            Self::Suspected(node)
            | Self::Refuted(node)
            | Self::FailedHint(node)
            | Self::Left(node)
            | Self::MetadataChanged(node) => *node,
        }
    }
}
