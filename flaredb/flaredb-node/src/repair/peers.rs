//! Calls the repair service of other members.

use std::{sync::Arc, time::Duration};

use flaredb_raft::{GroupStatus, MemberStatus};
use futures::future::join_all;
use photon_runtime::{Tls, errors::chain};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming, transport::Channel};

use crate::{
    identity::Identity,
    peers::dial,
    proto::v1::{
        FetchStateRequest, InspectReplicaRequest, InspectReplicaResponse, RepairRoute, RepairStep,
        RequestConsentRequest, StateChunk, repairs_client::RepairsClient,
    },
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of an inspection that reads no files.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Calls that read a whole replica have no deadline, so pings detect a peer that has died.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const WINDOW_BYTES: u32 = 8 << 20;

/// Connects to the members of one region.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    tls: Option<Arc<Tls>>,
    /// Lacks the receiver.
    route: RepairRoute,
}

/// A connection to one member.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    client: RepairsClient<Channel>,
    route: RepairRoute,
}

/// A voter that could lead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HealthyVoter {
    pub(crate) id: u64,
    pub(crate) applied_index: u64,
    /// See [`crate::stall::Stall::delay_ms`].
    pub(crate) apply_delay: Duration,
}

impl Peers {
    pub(crate) fn new(identity: &Identity, region_id: u64, tls: Option<Arc<Tls>>) -> Self {
        let cluster_id = identity.cluster.clone();
        Self { tls, route: RepairRoute { cluster_id, region_id, from: identity.node_id, to: 0 } }
    }

    pub(super) fn node_id(&self) -> u64 {
        self.route.from
    }

    pub(super) fn region_id(&self) -> u64 {
        self.route.region_id
    }

    /// Returns the sender of a request, if this replica is its intended receiver.
    pub(super) fn sender(&self, route: Option<RepairRoute>) -> Result<u64, Status> {
        let RepairRoute { cluster_id, region_id, from, to } = route.unwrap_or_default();
        if cluster_id == self.route.cluster_id && region_id == self.region_id() && to == self.node_id() {
            return Ok(from);
        }
        Err(Status::failed_precondition(format!(
            "this is node {} of cluster {:?}, but the request is for node {to} of cluster {cluster_id:?}",
            self.node_id(),
            self.route.cluster_id
        )))
    }

    pub(super) async fn connect(&self, id: u64, endpoint: &str) -> Result<Peer, Status> {
        let connect = async {
            let endpoint = dial(self.tls.as_ref())(endpoint)?.connect_timeout(CONNECT_TIMEOUT);
            let endpoint = endpoint.keep_alive(PING_INTERVAL, PING_INTERVAL);
            endpoint.windows(WINDOW_BYTES, WINDOW_BYTES).connect().await
        };
        let channel = connect.await.map_err(|error| Status::unavailable(chain(&error).to_string()))?;
        Ok(Peer { client: RepairsClient::new(channel), route: RepairRoute { to: id, ..self.route.clone() } })
    }

    /// Asks a member about its replica, without a verification.
    pub(super) async fn inspect(&self, id: u64, endpoint: &str) -> Result<InspectReplicaResponse, Status> {
        let call = async { self.connect(id, endpoint).await?.inspect(false).await };
        timeout(INSPECT_TIMEOUT, call).await.map_err(|_elapsed| Status::deadline_exceeded("no response"))?
    }

    /// Asks a member whether it can lead. An earlier release cannot tell, but stops leading if it is damaged.
    async fn healthy_voter(&self, member: &MemberStatus) -> Option<HealthyVoter> {
        let (applied_index, apply_delay_ms) = match self.inspect(member.id, &member.endpoint).await {
            Ok(condition) if condition.is_intact() && !condition.is_stalled => {
                (condition.applied_index, condition.apply_delay_ms)
            }
            Err(status) if status.code() == Code::Unimplemented => (0, 0),
            _ => return None,
        };
        Some(HealthyVoter {
            id: member.id,
            applied_index,
            apply_delay: Duration::from_millis(apply_delay_ms),
        })
    }

    /// The other voters that pass `filter`, and are neither damaged nor stalled.
    pub(crate) async fn healthy_voters(
        &self,
        status: &GroupStatus,
        filter: impl Fn(&MemberStatus) -> bool,
    ) -> Vec<HealthyVoter> {
        let mut inspections = Vec::new();
        for member in &status.members {
            if member.voter && member.id != status.node_id && filter(member) {
                inspections.push(self.healthy_voter(member));
            }
        }
        join_all(inspections).await.into_iter().flatten().collect()
    }

    /// On the leader: the best healthy voter whose log reaches `index`.
    pub(crate) async fn successor(&self, status: &GroupStatus, index: u64) -> Option<u64> {
        let is_current = |member: &MemberStatus| !member.silent && member.matched_index >= Some(index);
        let voters = self.healthy_voters(status, is_current).await;
        let is_short = |id| status.members.iter().any(|member| member.id == id && member.short_of_space);
        let best = voters.iter().min_by_key(|voter| (is_short(voter.id), voter.apply_delay));
        best.map(|voter| voter.id)
    }
}

impl InspectReplicaResponse {
    pub(super) fn is_intact(&self) -> bool {
        self.has_intact_state && self.has_intact_log
    }
}

impl Peer {
    pub(super) fn id(&self) -> u64 {
        self.route.to
    }

    pub(super) async fn inspect(&self, verify: bool) -> Result<InspectReplicaResponse, Status> {
        let request = InspectReplicaRequest { route: Some(self.route.clone()), verify };
        Ok(self.client.clone().inspect_replica(request).await?.into_inner())
    }

    pub(super) async fn request_consent(&self, step: RepairStep) -> Result<(), Status> {
        let request = RequestConsentRequest { route: Some(self.route.clone()), step: step.into() };
        self.client.clone().request_consent(request).await.map(drop)
    }

    pub(super) async fn fetch_state(
        &self,
        index_min: u64,
        bytes_max: u64,
    ) -> Result<Streaming<StateChunk>, Status> {
        let request = FetchStateRequest { route: Some(self.route.clone()), index_min, bytes_max };
        Ok(self.client.clone().fetch_state(request).await?.into_inner())
    }
}
