//! Node status and cluster membership.

use std::time::Duration;

use flaredb_proto::v1::{
    AddMemberRequest, ListMembersRequest, Member, PromoteMemberRequest, RemoveMemberRequest, StatusRequest,
    StatusResponse, TransferLeaderRequest, UpdateMemberRequest, cluster_client::ClusterClient,
    members_client::MembersClient,
};

use crate::{Error, RdbClient, client::CallPolicy};

/// A new node may need a full snapshot before it is promoted. The server waits up to ten minutes for that.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(630);

/// The status and membership API, from [`RdbClient::cluster`].
#[derive(Debug, Clone)]
pub struct Cluster(pub(crate) RdbClient);

impl Cluster {
    /// Returns one node's status and its view of the cluster. Works without a quorum. A client with a single
    /// endpoint queries only that node.
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
        self.0.call(CallPolicy::READ, StatusRequest {}, send).await
    }

    /// Lists the members.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let send = |channel, request| async move { ClusterClient::new(channel).list_members(request).await };
        Ok(self.0.call(CallPolicy::READ, ListMembersRequest {}, send).await?.members)
    }

    /// Adds a running node. Unless `learner` is set, waits for it to catch up and promotes it to voter.
    ///
    /// # Errors
    /// [`Error::NotNow`] if the node does not catch up.
    pub async fn add(&self, id: u64, endpoint: &str, learner: bool) -> Result<Vec<Member>, Error> {
        let request = AddMemberRequest { node_id: id, endpoint: endpoint.to_owned(), learner };
        let policy = if learner {
            CallPolicy::ONCE
        } else {
            CallPolicy { timeout: Some(CATCH_UP_TIMEOUT), ..CallPolicy::ONCE }
        };
        let send = |channel, request| async move { ClusterClient::new(channel).add_member(request).await };
        Ok(self.0.call(policy, request, send).await?.members)
    }

    /// Promotes a learner to voter.
    ///
    /// # Errors
    /// [`Error::NotNow`] if the learner has not caught up.
    pub async fn promote(&self, id: u64) -> Result<Vec<Member>, Error> {
        let request = PromoteMemberRequest { node_id: id };
        let send =
            |channel, request| async move { ClusterClient::new(channel).promote_member(request).await };
        Ok(self.0.call(CallPolicy::ONCE, request, send).await?.members)
    }

    /// Changes the endpoint at which peers and redirected clients reach a member.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the node is not a member, and [`Error::Invalid`] if another node has the endpoint.
    pub async fn update(&self, id: u64, endpoint: &str) -> Result<Vec<Member>, Error> {
        let request = UpdateMemberRequest { node_id: id, endpoint: endpoint.to_owned() };
        let send = |channel, request| async move { MembersClient::new(channel).update_member(request).await };
        Ok(self.0.call(CallPolicy::ONCE, request, send).await?.members)
    }

    /// Removes a member, whether or not it is running.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the node is not a member.
    pub async fn remove(&self, id: u64) -> Result<Vec<Member>, Error> {
        let request = RemoveMemberRequest { node_id: id };
        let send = |channel, request| async move { ClusterClient::new(channel).remove_member(request).await };
        Ok(self.0.call(CallPolicy::ONCE, request, send).await?.members)
    }

    /// Transfers leadership to voter `id`, or to the most up-to-date voter if `id` is 0. Returns the new
    /// leader's id.
    pub async fn transfer_leader(&self, id: u64) -> Result<u64, Error> {
        let request = TransferLeaderRequest { node_id: id };
        let send =
            |channel, request| async move { ClusterClient::new(channel).transfer_leader(request).await };
        Ok(self.0.call(CallPolicy::ONCE, request, send).await?.leader_id)
    }
}
