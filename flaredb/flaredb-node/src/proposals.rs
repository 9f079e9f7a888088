//! The write path into the Raft log: admission control, metrics and proposal.

use std::sync::Arc;

use bytes::Bytes;
use flaredb_engine::NamespaceId;
use flaredb_raft::{CommandGroup, Group, ProposeError};

use crate::{
    admission::{Busy, Share, WriteAdmission, WritePermit},
    metrics::{GaugeGuard, Metrics},
    quarantine::Quarantine,
    space::{FreeSpace, SpaceError},
};

/// Why a proposal returned no result.
#[derive(Debug, thiserror::Error)]
pub enum NotProposed {
    /// This replica is quarantined, and another node will take over leadership shortly. The command was not
    /// proposed.
    #[error("this replica is quarantined")]
    Quarantined,
    /// Disk space is short. The command was not proposed.
    #[error(transparent)]
    Closed(#[from] SpaceError),
    /// Too many writes are in flight. The command was not proposed.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// Raft rejected the proposal, or its outcome is unknown.
    #[error(transparent)]
    Failed(#[from] ProposeError),
}

/// Admits a region's commands and proposes them to its Raft group.
#[derive(Debug)]
pub struct Proposals {
    pub(crate) group: Group,
    pub(crate) writes: WriteAdmission,
    pub(crate) free_space: Arc<FreeSpace>,
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) metrics: Metrics,
}

impl Proposals {
    /// Proposes a command on this node and returns the state machine's response.
    ///
    /// `frees_space` marks a small command that deletes data, which is admitted even on a full disk. `bytes`
    /// is the encoded size. `encode` is called only after admission.
    ///
    /// # Errors
    /// After [`ProposeError::Indeterminate`] or [`ProposeError::Stopped`] the command may have been
    /// committed. After any other error it was not.
    pub async fn propose(
        &self,
        frees_space: bool,
        bytes: usize,
        encode: impl FnOnce() -> Bytes,
    ) -> Result<Bytes, NotProposed> {
        let _in_flight = self.admit(None, frees_space, bytes).await?;
        Ok(self.group.propose(encode()).await?)
    }

    /// Like [`Proposals::propose`], but forwards the command if another node is the leader.
    pub async fn propose_anywhere(
        &self,
        frees_space: bool,
        bytes: usize,
        encode: impl FnOnce() -> Bytes,
    ) -> Result<Bytes, NotProposed> {
        let _in_flight = self.admit(None, frees_space, bytes).await?;
        Ok(self.group.propose_anywhere(encode()).await?)
    }

    /// Like [`Proposals::propose`], within the fair share of `namespace`.
    pub async fn propose_for(
        &self,
        namespace: NamespaceId,
        frees_space: bool,
        bytes: usize,
        encode: impl FnOnce() -> Bytes,
    ) -> Result<Bytes, NotProposed> {
        let share = self.writes.share(namespace);
        let _in_flight = self.admit(Some(&share), frees_space, bytes).await?;
        Ok(self.group.propose(encode()).await?)
    }

    /// Like [`Proposals::propose_anywhere`], within the fair share of `namespace`.
    pub async fn propose_anywhere_for(
        &self,
        namespace: NamespaceId,
        frees_space: bool,
        bytes: usize,
        encode: impl FnOnce() -> Bytes,
    ) -> Result<Bytes, NotProposed> {
        let share = self.writes.share(namespace);
        let _in_flight = self.admit(Some(&share), frees_space, bytes).await?;
        Ok(self.group.propose_anywhere(encode()).await?)
    }

    /// Like [`Proposals::propose_for`] for each command, with one admission and one wait. Returns their results in
    /// order.
    ///
    /// Returns `None`, and proposes nothing, if any of them would have to wait or be rejected. The caller then
    /// proposes them one by one.
    pub async fn try_propose_group(
        &self,
        namespace: NamespaceId,
        commands: CommandGroup,
    ) -> Option<Vec<Result<Bytes, ProposeError>>> {
        if self.quarantine.is_active() || self.free_space.admit(false).is_err() {
            return None;
        }
        let count = commands.sizes().len();
        let share = self.writes.share(namespace);
        let _permit = self.writes.try_acquire_group(&share, commands.sizes())?;
        let _in_flight = self.metrics.proposal_group(u32::try_from(count).ok()?);
        Some(self.group.propose_group(commands).await.unwrap_or_else(|error| vec![Err(error); count]))
    }

    async fn admit<'a>(
        &'a self,
        share: Option<&'a Share>,
        frees_space: bool,
        bytes: usize,
    ) -> Result<(WritePermit<'a>, GaugeGuard), NotProposed> {
        if self.quarantine.is_active() {
            return Err(NotProposed::Quarantined);
        }
        self.free_space.admit(frees_space).inspect_err(|_full| self.metrics.refused_for_space())?;
        let permit = match share {
            Some(share) => self.writes.acquire_for(share, bytes, &self.metrics).await,
            None => self.writes.acquire(bytes, &self.metrics).await,
        };
        let permit = permit.inspect_err(|_busy| self.metrics.refused_as_busy())?;
        Ok((permit, self.metrics.proposal()))
    }
}
