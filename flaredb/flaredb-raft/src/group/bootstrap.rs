//! Bootstraps a region from its initial members.
//!
//! It is no special mode: a region without a membership gets the configured one, the same whoever gives it, and Raft
//! settles the rest. None of them does so before it knows that there is no such region yet; see [`super::empty_replica`].

use std::{collections::BTreeMap, time::Duration};

use openraft::{
    BasicNode,
    errors::{InitializeError as Refused, RaftError},
};
use tokio::time::sleep;

use super::{
    Group,
    empty_replica::{ASK_EVERY, ReplicaStatus},
    metrics_of,
};
use crate::error::InitializeError;

/// How long each first member leaves it to those before it to begin a new region.
const TIMEOUT_PER_RANK: Duration = Duration::from_millis(300);

impl Group {
    /// Begins a region with its first members (id and endpoint), or finds that it has begun. Each of them calls this at
    /// every start with the same members, before it serves its peers, and waits while it does. It takes as long as a quorum
    /// of them is not there.
    ///
    /// # Errors
    /// [`InitializeError::NotAMember`] if this node is none of them.
    pub fn form(
        &self,
        members: BTreeMap<u64, String>,
    ) -> impl Future<Output = Result<(), InitializeError>> + Send + use<> {
        // At once: who knows of no others believes whoever calls.
        let introduced = self.introduce(&members);
        let group = self.clone();
        async move {
            introduced?;
            match group.standing().await? {
                ReplicaStatus::Member => Ok(()),
                _ => group.begin_in_turn(members).await,
            }
        }
    }

    async fn begin_in_turn(&self, members: BTreeMap<u64, String>) -> Result<(), InitializeError> {
        // Were it all of them at once, each would depose the one before. The others are about to know as much as this one.
        let rank = members.keys().filter(|id| **id < self.0.node_id).count();
        let rank = u32::try_from(rank).unwrap_or(u32::MAX);
        if members.len() > 1 {
            sleep(2 * ASK_EVERY + TIMEOUT_PER_RANK.saturating_mul(rank)).await;
        }
        match self.begin(members).await {
            Err(InitializeError::AlreadyInitialized) => Ok(()),
            begun => begun,
        }
    }

    /// Begins a region with its first members (id and endpoint) as soon as it is known that it has not begun.
    ///
    /// # Errors
    /// [`InitializeError::AlreadyInitialized`] if it has.
    pub async fn initialize(
        &self,
        members: impl IntoIterator<Item = (u64, String)>,
    ) -> Result<(), InitializeError> {
        let members = members.into_iter().collect();
        self.introduce(&members)?;
        self.standing().await?;
        self.begin(members).await
    }

    /// Whether the region has members.
    pub fn is_initialized(&self) -> bool {
        metrics_of(&self.0.raft).membership_config.nodes().next().is_some()
    }

    /// Whether this replica began with an empty disk and does not know yet whether it may take part.
    pub fn is_new(&self) -> bool {
        self.0.newcomer.is_new()
    }

    fn introduce(&self, members: &BTreeMap<u64, String>) -> Result<(), InitializeError> {
        if !members.contains_key(&self.0.node_id) {
            return Err(InitializeError::NotAMember);
        }
        self.0.newcomer.introduce(self.0.node_id, members);
        Ok(())
    }

    async fn standing(&self) -> Result<ReplicaStatus, InitializeError> {
        tokio::select! {
            standing = self.0.newcomer.settled() => Ok(standing),
            () = self.0.stop.cancelled() => Err(InitializeError::Stopped),
        }
    }

    async fn begin(&self, members: BTreeMap<u64, String>) -> Result<(), InitializeError> {
        if self.is_initialized() {
            return Err(InitializeError::AlreadyInitialized);
        }
        let members = members.into_iter().map(|(id, endpoint)| (id, BasicNode::new(endpoint)));
        let members: BTreeMap<u64, BasicNode> = members.collect();
        self.0.raft.initialize(members).await.map_err(|error| match error {
            RaftError::APIError(Refused::NotAllowed(_)) => InitializeError::AlreadyInitialized,
            RaftError::APIError(Refused::NotInMembers(_) | Refused::InvalidMembership(_)) => {
                InitializeError::NotAMember
            }
            RaftError::Fatal(_) => InitializeError::Stopped,
        })
    }
}
