//! Conversions between openraft's types and their protobuf encodings on the wire and on disk.
//!
//! Decoding rejects values that it cannot represent. A missing message field decodes as an absent value,
//! never as zero.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use prost::Message as _;

use crate::{
    proto::v1,
    state_machine::Applied,
    types::{CommittedLeaderId, LogId, MemberNode, Membership, StoredMembership, Vote, position},
};

pub(crate) fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl From<&LogId> for v1::LogId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<v1::LogId> for LogId {
    fn from(id: v1::LogId) -> Self {
        Self::new(CommittedLeaderId { term: id.term, node_id: id.leader }, id.index)
    }
}

impl From<&Vote> for v1::Vote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<v1::Vote> for Vote {
    fn from(vote: v1::Vote) -> Self {
        match vote.committed {
            true => Self::new_committed(vote.term, vote.node),
            false => Self::new(vote.term, vote.node),
        }
    }
}

impl From<&Membership> for v1::Membership {
    fn from(membership: &Membership) -> Self {
        let configs = membership.get_joint_config().iter();
        Self {
            configs: configs.map(|ids| v1::VoterSet { ids: ids.iter().copied().collect() }).collect(),
            nodes: membership
                .nodes()
                .map(|(id, node)| v1::Member {
                    id: *id,
                    endpoint: node.addr.clone(),
                    auto_promote: node.auto_promote,
                })
                .collect(),
        }
    }
}

impl TryFrom<v1::Membership> for Membership {
    type Error = io::Error;

    fn try_from(message: v1::Membership) -> io::Result<Self> {
        let configs = message.configs.into_iter().map(|set| set.ids.into_iter().collect::<BTreeSet<_>>());
        let nodes = message.nodes.into_iter().map(|member| {
            (member.id, MemberNode { addr: member.endpoint, auto_promote: member.auto_promote })
        });
        let nodes: BTreeMap<_, _> = nodes.collect();
        Self::new(configs.collect(), nodes)
            .map_err(|error| invalid(&format!("a membership is invalid: {error}")))
    }
}

/// The Raft metadata stored with a state machine's applied position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostState {
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl HostState {
    /// Encodes the position that a state machine stores with its data.
    pub(crate) fn to_applied(&self) -> Applied {
        let host = v1::HostState::from(self).encode_to_vec();
        Applied { index: position(self.last_applied.as_ref()), host: Bytes::from(host) }
    }

    /// Decodes the Raft metadata, which is empty if the state machine has never applied an entry.
    pub(crate) fn from_applied(applied: &Applied) -> io::Result<Self> {
        let message = v1::HostState::decode(applied.host.clone()).map_err(io::Error::other)?;
        let state = Self::try_from(message)?;
        match position(state.last_applied.as_ref()) == applied.index {
            true => Ok(state),
            false => Err(invalid("the state machine's applied index does not match its host state")),
        }
    }
}

impl Applied {
    /// Returns the applied position for a region that starts from existing data instead of an empty state.
    ///
    /// The position represents `entries` log entries (at least one) that exist in no log, and the initial
    /// `members` (ID and endpoint). All members must start from the same position.
    ///
    /// # Errors
    /// Fails if `members` is empty.
    pub fn beginning(entries: u64, members: impl IntoIterator<Item = (u64, String)>) -> io::Result<Self> {
        let nodes: BTreeMap<u64, MemberNode> =
            members.into_iter().map(|(id, endpoint)| (id, MemberNode::new(endpoint))).collect();
        let voters = nodes.keys().copied().collect::<BTreeSet<_>>();
        let last = LogId::new(CommittedLeaderId { term: 0, node_id: 0 }, entries.saturating_sub(1));
        let membership = Membership::new(vec![voters], nodes).map_err(io::Error::other)?;
        let membership = StoredMembership::new(Some(last), membership);
        Ok(HostState { last_applied: Some(last), membership }.to_applied())
    }
}

impl From<&HostState> for v1::HostState {
    fn from(state: &HostState) -> Self {
        Self {
            last_applied: state.last_applied.as_ref().map(Into::into),
            membership_log_id: state.membership.log_id().as_ref().map(Into::into),
            membership: Some(state.membership.membership().into()),
        }
    }
}

impl TryFrom<v1::HostState> for HostState {
    type Error = io::Error;

    fn try_from(message: v1::HostState) -> io::Result<Self> {
        let membership = message.membership.map(Membership::try_from).transpose()?.unwrap_or_default();
        Ok(Self {
            last_applied: message.last_applied.map(Into::into),
            membership: StoredMembership::new(message.membership_log_id.map(Into::into), membership),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fresh_state_machine_has_an_empty_host_state() {
        assert_eq!(HostState::from_applied(&Applied::default()).unwrap(), HostState::default());
    }

    #[test]
    fn host_state_with_mismatched_index_is_rejected() {
        let last_applied = Some(LogId::new(CommittedLeaderId { term: 2, node_id: 1 }, 6));
        let state = HostState { last_applied, membership: StoredMembership::default() };
        let applied = state.to_applied();
        assert_eq!(applied.index, 7);
        assert_eq!(HostState::from_applied(&applied).unwrap(), state);
        assert!(HostState::from_applied(&Applied { index: 8, ..applied }).is_err());
    }
}
