//! Follows members whose nodes have new addresses.
//!
//! Every replica uses a new address at once, so that a leader can be elected even if all members have moved.
//! The leader then records it in the membership. Votes and logs are untouched, so no write can be lost.

use std::{collections::BTreeMap, time::Duration};

use flaredb_raft::{Group, GroupStatus, MemberStatus, Role};
use photon_runtime::{
    moves::{Voters, at_host},
    next_tick,
};
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the replica stops. `service` selects the member IDs in `moves`.
pub(crate) async fn follow(group: Group, service: &'static str, mut moves: watch::Receiver<Voters>) {
    if moves.wait_for(|list| !list.voters.is_empty()).await.is_err() {
        return;
    }
    let mut leadership = group.watch_leadership();
    loop {
        let status = group.status();
        let endpoints = current_endpoints(&status.members, service, &moves.borrow_and_update());
        group.override_endpoints(endpoints.clone());
        for (id, endpoint) in endpoints {
            if !is_ready_to_record(&status, id, &endpoint) {
                continue;
            }
            match group.set_endpoint(id, endpoint.clone()).await {
                Ok(()) => tracing::info!(id, endpoint, "recorded a member's new endpoint"),
                Err(error) => tracing::debug!(id, %error, "cannot record a member's new endpoint yet"),
            }
        }
        let has_stopped = tokio::select! {
            () = next_tick(CHECK_INTERVAL) => false,
            result = moves.changed() => result.is_err(),
            result = leadership.changed() => result.is_err(),
        };
        if has_stopped {
            return;
        }
    }
}

/// Returns the endpoints of the members that have ever moved.
fn current_endpoints(members: &[MemberStatus], service: &str, list: &Voters) -> BTreeMap<u64, String> {
    let current_endpoint = |member: &MemberStatus| {
        let voter = list.voters.iter().find(|voter| voter.member_ids.get(service) == Some(&member.id))?;
        Some((member.id, at_host(&member.endpoint, voter.address)?))
    };
    members.iter().filter_map(current_endpoint).collect()
}

/// The leader's list may be outdated, so it records an endpoint only after the member has answered there.
fn is_ready_to_record(status: &GroupStatus, id: u64, endpoint: &str) -> bool {
    let Some(member) = status.members.iter().find(|member| member.id == id) else { return false };
    let has_answered = id == status.node_id || (!member.silent && member.matched_index > Some(0));
    status.role == Role::Leader && member.endpoint != endpoint && has_answered
}
