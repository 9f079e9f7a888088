//! `Cluster` and `Members`: node status and cluster membership.
//!
//! `Status` uses local state, so it works without a quorum. Membership changes go through the leader.

use std::time::Duration;

use flaredb_node::{
    PromoteError,
    config::{DIALABLE, is_dialable},
};
use flaredb_proto::v1::{
    AddMemberRequest, Condition, ListMembersRequest, Member, MembersResponse, PromoteMemberRequest,
    RegionStatus, RemoveMemberRequest, StatusRequest, StatusResponse, TransferLeaderRequest,
    TransferLeaderResponse, UpdateMemberRequest, cluster_server::Cluster, members_server::Members,
};
use flaredb_raft::{ChangeError, GroupStatus, Role};
use photon_runtime::{Action, Health};
use tonic::{Request, Response, Status};

use super::Api;
use crate::{clock, peer_status::peer_status, region::Region, status::RequestError};

/// How long a new node may take to catch up, including a full snapshot transfer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// How long `PromoteMember` waits for a learner, which is expected to have caught up already.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl Cluster for Api {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.authorize_cluster(&request, Action::Read)?;
        // A status without disk usage is more useful than an error.
        let disk = self.disk.usage().unwrap_or_default();
        Ok(Response::new(StatusResponse {
            node_id: self.identity.node_id,
            endpoint: self.endpoint.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.identity.cluster.clone(),
            regions: self.regions.iter().map(|region| region_status(region)).collect(),
            conditions: conditions(&self.health),
            disk_free_bytes: disk.free_bytes,
            disk_bytes: disk.total_bytes,
            quarantined: self.quarantine.reason().unwrap_or_default(),
            clock_ms: clock::wall_ms(),
        }))
    }

    async fn add_member(
        &self,
        request: Request<AddMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        let request = request.into_inner();
        check_member(request.node_id, &request.endpoint)?;
        let group_status = region.group.status();
        let endpoint_status = peer_status(self, &request.endpoint).await;
        check_endpoint_unused(request.node_id, &request.endpoint, &group_status, endpoint_status)?;
        if request.learner {
            region.group.add_learner(request.node_id, request.endpoint).await.map_err(change_failed)?;
        } else {
            region.group.add_future_voter(request.node_id, request.endpoint).await.map_err(change_failed)?;
            promote(region, request.node_id, CATCH_UP_TIMEOUT).await?;
        }
        Ok(Response::new(members(region)))
    }

    async fn promote_member(
        &self,
        request: Request<PromoteMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        promote(region, request.get_ref().node_id, PROMOTE_TIMEOUT).await?;
        Ok(Response::new(members(region)))
    }

    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        region.group.remove(request.get_ref().node_id).await.map_err(change_failed)?;
        Ok(Response::new(members(region)))
    }

    async fn list_members(
        &self,
        request: Request<ListMembersRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Read)?;
        Ok(Response::new(members(region)))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        let node_id = request.get_ref().node_id;
        let target = (node_id > 0).then_some(node_id);
        let leader_id = region.group.transfer_leader(target).await.map_err(change_failed)?;
        Ok(Response::new(TransferLeaderResponse { leader_id }))
    }
}

#[tonic::async_trait]
impl Members for Api {
    async fn update_member(
        &self,
        request: Request<UpdateMemberRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        let UpdateMemberRequest { node_id, endpoint } = request.into_inner();
        check_member(node_id, &endpoint)?;
        // A follower's member list may be outdated.
        region.check_leader()?;
        let endpoint_status = peer_status(self, &endpoint).await;
        check_endpoint_unused(node_id, &endpoint, &region.group.status(), endpoint_status)?;
        region.group.set_endpoint(node_id, endpoint).await.map_err(change_failed)?;
        Ok(Response::new(members(region)))
    }
}

async fn promote(region: &Region, id: u64, timeout: Duration) -> Result<(), RequestError> {
    flaredb_node::promote(&region.group, id, timeout).await.map_err(|error| match error {
        PromoteError::Change(error) => change_failed(error),
        PromoteError::Behind { id, ref endpoint, .. } => RequestError::FailedPrecondition(format!(
            "{error}; check that it is running and reachable at {endpoint}, then: flaredb member promote {id}"
        )),
    })
}

fn check_member(node_id: u64, endpoint: &str) -> Result<(), RequestError> {
    if node_id == 0 {
        return Err(RequestError::invalid("node_id", "0", "the node's id, from 1"));
    }
    if !is_dialable(endpoint) {
        let found = format!("{endpoint:?}");
        return Err(RequestError::invalid("endpoint", found, DIALABLE));
    }
    Ok(())
}

/// Rejects an endpoint that another live node uses, because the member would never catch up there.
///
/// A node is live if it responded to the status request or responds to the leader's heartbeats. The address
/// of a lost node may be reused.
fn check_endpoint_unused(
    node_id: u64,
    endpoint: &str,
    status: &GroupStatus,
    endpoint_status: Option<StatusResponse>,
) -> Result<(), RequestError> {
    let address = endpoint.trim_end_matches('/');
    let mut live_members =
        status.members.iter().filter(|member| status.role == Role::Leader && !member.silent);
    let live_member_id =
        live_members.find(|member| member.endpoint.trim_end_matches('/') == address).map(|member| member.id);
    match endpoint_status.map(|endpoint_status| endpoint_status.node_id).or(live_member_id) {
        Some(other) if other != node_id => {
            let found = format!("{endpoint:?}, which node {other} is using");
            Err(RequestError::invalid("endpoint", found, format!("the address of node {node_id}")))
        }
        _ => Ok(()),
    }
}

fn members(region: &Region) -> MembersResponse {
    MembersResponse { members: member_list(&region.group.status()) }
}

fn member_list(status: &GroupStatus) -> Vec<Member> {
    let members = status.members.iter();
    members
        .map(|member| Member {
            node_id: member.id,
            endpoint: member.endpoint.clone(),
            voter: member.voter,
            leader: status.leader == Some(member.id),
            matched_index: member.matched_index,
            short_of_space: member.short_of_space,
        })
        .collect()
}

fn region_status(region: &Region) -> RegionStatus {
    let status = region.group.status();
    RegionStatus {
        region_id: region.id,
        role: status.role.to_string(),
        term: status.term,
        leader_id: status.leader.unwrap_or_default(),
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        flushed_index: status.flushed_index,
        purged_index: status.purged_index,
        quorum_acked_ms: status.quorum_acked_ms,
        members: member_list(&status),
        audited_index: region.auditor.last(),
    }
}

fn conditions(health: &Health) -> Vec<Condition> {
    let conditions = health.readiness().conditions.into_iter();
    conditions
        .map(|(name, state)| Condition {
            name: name.to_owned(),
            ok: state.ok,
            reason: state.reason.unwrap_or_default(),
        })
        .collect()
}

fn change_failed(error: ChangeError) -> RequestError {
    match error {
        ChangeError::NotLeader { id, endpoint } => {
            RequestError::NotLeader { id: id.unwrap_or_default(), endpoint: endpoint.unwrap_or_default() }
        }
        ChangeError::UnknownMember { id } => RequestError::NoMember(id),
        ChangeError::Lagging { .. } | ChangeError::Refused { .. } => {
            RequestError::FailedPrecondition(error.to_string())
        }
        ChangeError::Indeterminate | ChangeError::Stopped => RequestError::Indeterminate,
    }
}
