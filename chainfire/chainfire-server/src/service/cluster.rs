//! The `Cluster` service: Raft membership. Followers forward changes to the leader.
//!
//! A new member always starts as a learner, because a voter that is not running yet could cost the cluster
//! its quorum. `member add` therefore returns a learner, and any leader promotes it once it has caught up.

use std::{future::Future, time::Duration};

use chainfire_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, cluster_client::ClusterClient, cluster_server::Cluster,
};
use chainfire_store::{
    internal::{Caller, ForgetMember, MemberAttributes, command::Request as Proposal},
    refusal::{self, Code, Refusal},
};
use flaredb_node::{PromoteError, config::is_dialable, promote, reads};
use flaredb_raft::{ChangeError, MemberStatus};
use photon_dial::was_not_sent;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, transport::Channel};

use crate::{
    api::{Api, LEADER_REQUEST_TIMEOUT, Origin, RETRY_DELAY, refusal},
    status,
};

const URLS_INVALID: Refusal = refusal(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
const URLS_EXIST: Refusal = refusal(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
const NOT_LEARNER: Refusal =
    refusal(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
const NOT_IN_SYNC: Refusal = refusal(
    Code::FailedPrecondition,
    "etcdserver: can only promote a learner member which is in sync with leader",
);
const UNHEALTHY: Refusal = refusal(Code::Unavailable, "etcdserver: unhealthy cluster");

/// How long an explicit promotion waits for the learner to catch up.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(3);

#[tonic::async_trait]
impl Cluster for Api {
    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        self.require_admin(&request)?;
        let request = request.into_inner();
        let forwarded_request = request.clone();
        let forward = move |leader| {
            let forwarded_request = forwarded_request.clone();
            async move { ClusterClient::new(leader).member_add(forwarded_request).await }
        };
        self.apply_or_forward(forward, || self.add(&request)).await.map(Response::new)
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.require_admin(&request)?;
        let request = request.into_inner();
        let forward = move |leader| async move { ClusterClient::new(leader).member_remove(request).await };
        self.apply_or_forward(forward, || self.remove(request.id)).await.map(Response::new)
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.require_admin(&request)?;
        let request = request.into_inner();
        let forwarded_request = request.clone();
        let forward = move |leader| {
            let forwarded_request = forwarded_request.clone();
            async move { ClusterClient::new(leader).member_update(forwarded_request).await }
        };
        self.apply_or_forward(forward, || self.update(&request)).await.map(Response::new)
    }

    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        self.caller(&request)?;
        if request.get_ref().linearizable {
            self.read_index().await?;
        }
        let members = self.members()?;
        Ok(Response::new(MemberListResponse { header: Some(self.header_now()), members }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.require_admin(&request)?;
        let request = request.into_inner();
        let forward = move |leader| async move { ClusterClient::new(leader).member_promote(request).await };
        self.apply_or_forward(forward, || self.promote(request.id)).await.map(Response::new)
    }
}

impl Api {
    /// Applies a change locally if this node is the leader, or forwards it. Waits for an election if the
    /// leader is unknown or unreachable. Retries only if the change was definitely not made.
    async fn apply_or_forward<T, Pass, Here>(
        &self,
        forward: impl Fn(Channel) -> Pass,
        apply_locally: impl Fn() -> Here,
    ) -> Result<T, Status>
    where
        Pass: Future<Output = Result<Response<T>, Status>>,
        Here: Future<Output = Result<T, ChangeFailed>>,
    {
        let deadline = Instant::now() + LEADER_REQUEST_TIMEOUT;
        loop {
            let result = match self.leader() {
                Ok(Some(leader)) => {
                    forward(leader).await.map(Response::into_inner).map_err(ChangeFailed::from_forwarding)
                }
                Ok(None) => apply_locally().await,
                Err(_) => Err(ChangeFailed::NotLeader),
            };
            match result {
                Err(ChangeFailed::NotLeader) => {}
                Err(ChangeFailed::Other(status)) => return Err(status),
                Ok(response) => return Ok(response),
            }
            // Only the node that the client called retries.
            if self.origin == Origin::Peers || Instant::now() + RETRY_DELAY >= deadline {
                return Err(status::refused(refusal::NO_LEADER));
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn add(&self, request: &MemberAddRequest) -> Result<MemberAddResponse, ChangeFailed> {
        let url = self.peer_url(&request.peer_ur_ls)?;
        let raft_members = self.hosted.group.status().members;
        if raft_members.iter().any(|member| member.endpoint == url) {
            return Err(URLS_EXIST.into());
        }
        let id = new_id(&raft_members);
        if request.is_learner {
            self.hosted.group.add_learner(id, url).await?;
        } else {
            self.hosted.group.add_future_voter(id, url).await?;
        }
        let members = self.members()?;
        let member = members.iter().find(|member| member.id == id).cloned();
        Ok(MemberAddResponse { header: Some(self.header_now()), member, members })
    }

    async fn remove(&self, id: u64) -> Result<MemberRemoveResponse, ChangeFailed> {
        self.hosted.group.remove(id).await?;
        // Also delete the member's attributes. This is best effort, because the member list ignores them.
        if let Err(status) =
            self.propose(Caller::default(), Proposal::ForgetMember(ForgetMember { id })).await
        {
            tracing::warn!(id, %status, "could not delete the URLs of a removed member");
        }
        Ok(MemberRemoveResponse { header: Some(self.header_now()), members: self.members()? })
    }

    async fn update(&self, request: &MemberUpdateRequest) -> Result<MemberUpdateResponse, ChangeFailed> {
        let url = self.peer_url(&request.peer_ur_ls)?;
        let raft_members = self.hosted.group.status().members;
        if raft_members.iter().any(|member| member.endpoint == url && member.id != request.id) {
            return Err(URLS_EXIST.into());
        }
        self.hosted.group.set_endpoint(request.id, url).await?;
        Ok(MemberUpdateResponse { header: Some(self.header_now()), members: self.members()? })
    }

    async fn promote(&self, id: u64) -> Result<MemberPromoteResponse, ChangeFailed> {
        let raft_members = self.hosted.group.status().members;
        let member = raft_members.iter().find(|member| member.id == id).ok_or(refusal::MEMBER_NOT_FOUND)?;
        if member.voter {
            return Err(NOT_LEARNER.into());
        }
        promote(&self.hosted.group, id, PROMOTE_TIMEOUT).await.map_err(|error| match error {
            PromoteError::Change(error) => ChangeFailed::from(error),
            PromoteError::Behind { .. } => NOT_IN_SYNC.into(),
        })?;
        Ok(MemberPromoteResponse { header: Some(self.header_now()), members: self.members()? })
    }

    /// Validates the peer URLs. ChainFire supports exactly one per member.
    fn peer_url(&self, urls: &[String]) -> Result<String, ChangeFailed> {
        match urls {
            [url] if is_dialable(url) => Ok(url.clone()),
            _ => Err(URLS_INVALID.into()),
        }
    }

    /// This node's view of the member list.
    pub(super) fn members(&self) -> Result<Vec<Member>, Status> {
        let own = self.attributes();
        let mut attributes = reads::lookup_now(|| self.store.members()).map_err(status::unreadable)?;
        // This node's attributes may not be in the store yet.
        attributes.retain(|member| member.id != own.id);
        attributes.push(own);
        let members = self.hosted.group.status().members;
        Ok(members.into_iter().map(|member| describe(member, &attributes)).collect())
    }
}

fn describe(member: MemberStatus, attributes: &[MemberAttributes]) -> Member {
    let entry = attributes.iter().find(|attributes| attributes.id == member.id);
    Member {
        id: member.id,
        name: entry.map(|entry| entry.name.clone()).unwrap_or_default(),
        peer_ur_ls: vec![member.endpoint],
        client_ur_ls: entry.map(|entry| entry.client_urls.clone()).unwrap_or_default(),
        is_learner: !member.voter,
    }
}

/// Picks a random member ID. IDs must never be reused, which the size of the range makes negligibly likely.
/// Only 63 bits are used, because configuration files hold signed integers.
fn new_id(raft_members: &[MemberStatus]) -> u64 {
    loop {
        let id = rand::random::<u64>() >> 1;
        if id != 0 && raft_members.iter().all(|member| member.id != id) {
            return id;
        }
    }
}

/// Why a membership change failed.
enum ChangeFailed {
    /// The request reached no leader. The change was not made.
    NotLeader,
    /// An error to return to the client.
    Other(Status),
}

impl ChangeFailed {
    fn from_forwarding(status: Status) -> Self {
        match was_not_sent(&status) || status.message() == refusal::NO_LEADER.message {
            true => Self::NotLeader,
            false => Self::Other(status),
        }
    }
}

impl From<Status> for ChangeFailed {
    fn from(status: Status) -> Self {
        Self::Other(status)
    }
}

impl From<Refusal> for ChangeFailed {
    fn from(refusal: Refusal) -> Self {
        Self::Other(status::refused(refusal))
    }
}

impl From<ChangeError> for ChangeFailed {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotLeader { .. } => Self::NotLeader,
            ChangeError::UnknownMember { .. } => refusal::MEMBER_NOT_FOUND.into(),
            ChangeError::Lagging { .. } => NOT_IN_SYNC.into(),
            ChangeError::Refused { .. } => UNHEALTHY.into(),
            ChangeError::Indeterminate => refusal::TIMEOUT.into(),
            ChangeError::Stopped => refusal::STOPPED.into(),
        }
    }
}
