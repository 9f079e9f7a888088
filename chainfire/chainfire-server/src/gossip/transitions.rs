//! The time of each member's last state transition. Pure.

use std::collections::BTreeMap;

use chainfire_gossip::{Member, NodeId, Status};

/// Each member's current state and when it entered that state.
#[derive(Debug, Default)]
pub(super) struct Transitions(BTreeMap<NodeId, MemberState>);

#[derive(Debug, Clone, Copy)]
struct MemberState {
    status: Status,
    generation: u64,
    since_ms: u64,
}

impl Transitions {
    /// Records the current member states and drops members that gossip has forgotten.
    pub(super) fn observe(&mut self, members: &[Member], now_ms: u64) {
        let observed = members.iter().map(|member| {
            let node = member.identity.node;
            let status = member.status;
            let generation = member.identity.generation;
            let unchanged =
                self.0.get(&node).filter(|state| (state.status, state.generation) == (status, generation));
            (
                node,
                MemberState {
                    status,
                    generation,
                    since_ms: unchanged.map_or(now_ms, |state| state.since_ms),
                },
            )
        });
        self.0 = observed.collect();
    }

    /// When the member entered its current state, or 0 if unknown.
    pub(super) fn since_ms(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |state| state.since_ms)
    }
}
