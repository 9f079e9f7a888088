//! The openraft type configuration and its aliases.
//!
//! A log ID contains both term and leader, so that several elections may succeed in one term without two
//! different entries ever sharing an ID.

use bytes::Bytes;
use openraft::type_config::alias;

use crate::entry::{Command, Entry, Payload};

openraft::declare_raft_types!(
    /// Configures openraft with this crate's entry type, which is encoded once and stays encoded.
    pub(crate) TypeConfig:
        D = Command,
        R = Bytes,
        NodeId = u64,
        Node = MemberNode,
        Payload = Payload,
        Entry = Entry,
);

/// A node's entry in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberNode {
    pub(crate) addr: String,
    /// Whether the node was added to become a voter. The flag is replicated, so any leader can promote it.
    pub(crate) auto_promote: bool,
}

impl MemberNode {
    pub(crate) fn new(addr: impl Into<String>) -> Self {
        Self { addr: addr.into(), auto_promote: false }
    }
}

pub(crate) type CommittedLeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Vote = openraft::Vote<CommittedLeaderId>;
pub(crate) type Membership = openraft::Membership<u64, MemberNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, crate::machine::SnapshotData>;
pub(crate) type Raft = openraft::Raft<TypeConfig, crate::machine::StateMachineAdapter>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;

/// The public position of a log id: indexes count entries from 1, openraft's count from 0.
pub(crate) fn position(log_id: Option<&LogId>) -> u64 {
    log_id.map_or(0, |id| id.index + 1)
}
