//! Bootstraps a region from its initial members.
//!
//! Bootstrap is not a special mode. Any member may initialize a region that has no membership, all use the
//! same configured one, and Raft resolves the rest. A member does so only after confirming that the region
//! does not exist yet; see [`super::empty_replica`].

use std::{collections::BTreeMap, time::Duration};

use openraft::errors::{InitializeError as RaftInitError, RaftError};
use tokio::time::sleep;

use super::{
    Group, current_metrics,
    empty_replica::{PROBE_INTERVAL, ReplicaStatus},
};
use crate::{error::InitializeError, types::MemberNode};

/// How long an initial member waits for each member with a lower ID to initialize the region.
const DELAY_PER_RANK: Duration = Duration::from_millis(300);

impl Group {
    /// Bootstraps a region from its initial members (ID and endpoint), unless it already exists.
    ///
    /// At every start, each member calls this with the same list before it serves its peers, and awaits the
    /// future while serving. The future stays pending until a quorum of the members is reachable.
    ///
    /// # Errors
    /// [`InitializeError::NotAMember`] if this node is not in `members`.
    pub fn form(
        &self,
        members: BTreeMap<u64, String>,
    ) -> impl Future<Output = Result<(), InitializeError>> + Send + use<> {
        // Register the members before the future is polled: a replica without known peers trusts any leader
        // that contacts it.
        let registration = self.register_initial_members(&members);
        let group = self.clone();
        async move {
            registration?;
            match group.wait_for_replica_status().await? {
                ReplicaStatus::Member => Ok(()),
                _ => group.initialize_staggered(members).await,
            }
        }
    }

    /// Declares that the region has never run on any node, so that a sole initial member need not wait for a
    /// leader to contact it. Call this before [`Group::form`].
    ///
    /// The evidence must be used up by one start. If it outlived a lost disk, as a setting would, the node would
    /// form a second region beside the one that it belongs to.
    pub fn declare_new(&self) {
        self.0.empty_replica.declare_new();
    }

    async fn initialize_staggered(&self, members: BTreeMap<u64, String>) -> Result<(), InitializeError> {
        // Stagger the attempts, or each member would depose the previous one. The base delay lets the peers
        // finish their own probes.
        let rank = members.keys().filter(|id| **id < self.0.node_id).count();
        let rank = u32::try_from(rank).unwrap_or(u32::MAX);
        if members.len() > 1 {
            sleep(2 * PROBE_INTERVAL + DELAY_PER_RANK.saturating_mul(rank)).await;
        }
        match self.initialize_raft(members).await {
            Err(InitializeError::AlreadyInitialized) => Ok(()),
            result => result,
        }
    }

    /// Initializes a region with its initial members (ID and endpoint), after confirming that it does not
    /// exist yet.
    ///
    /// # Errors
    /// [`InitializeError::AlreadyInitialized`] if the region exists.
    pub async fn initialize(
        &self,
        members: impl IntoIterator<Item = (u64, String)>,
    ) -> Result<(), InitializeError> {
        let members = members.into_iter().collect();
        self.register_initial_members(&members)?;
        self.wait_for_replica_status().await?;
        self.initialize_raft(members).await
    }

    /// Whether the region has members.
    pub fn is_initialized(&self) -> bool {
        current_metrics(&self.0.raft).membership_config.nodes().next().is_some()
    }

    /// Whether this replica started with an empty disk and has not yet determined whether it may participate.
    pub fn is_new(&self) -> bool {
        self.0.empty_replica.is_new()
    }

    fn register_initial_members(&self, members: &BTreeMap<u64, String>) -> Result<(), InitializeError> {
        if !members.contains_key(&self.0.node_id) {
            return Err(InitializeError::NotAMember);
        }
        self.0.empty_replica.set_initial_members(self.0.node_id, members);
        Ok(())
    }

    async fn wait_for_replica_status(&self) -> Result<ReplicaStatus, InitializeError> {
        tokio::select! {
            status = self.0.empty_replica.wait_until_resolved() => Ok(status),
            () = self.0.stop.cancelled() => Err(InitializeError::Stopped),
        }
    }

    async fn initialize_raft(&self, members: BTreeMap<u64, String>) -> Result<(), InitializeError> {
        if self.is_initialized() {
            return Err(InitializeError::AlreadyInitialized);
        }
        let members = members.into_iter().map(|(id, endpoint)| (id, MemberNode::new(endpoint)));
        let members: BTreeMap<u64, MemberNode> = members.collect();
        self.0.raft.initialize(members).await.map_err(|error| match error {
            RaftError::APIError(RaftInitError::NotAllowed(_)) => InitializeError::AlreadyInitialized,
            RaftError::APIError(RaftInitError::NotInMembers(_) | RaftInitError::InvalidMembership(_)) => {
                InitializeError::NotAMember
            }
            RaftError::Fatal(_) => InitializeError::Stopped,
        })
    }
}
