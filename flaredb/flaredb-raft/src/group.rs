//! This node's replica of one region: proposals, reads, membership changes and watches.
//!
//! A [`Group`] is a cheap handle; the replica runs until it is shut down. Operations must be called on the
//! leader, except for reads, which any replica can serve.

mod bootstrap;
pub(crate) mod candidacy;
pub(crate) mod checkpoint;
pub(crate) mod damaged_state;
pub(crate) mod empty_replica;
pub(crate) mod forward;
mod inspect;
pub(crate) mod lost_tail;
mod membership;
pub(crate) mod propose;
pub(crate) mod read;
pub(crate) mod redundancy;
mod rejoin;
mod status;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use openraft::{async_runtime::watch::WatchReceiver as _, errors::ForwardToLeader};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::inspect::{EntrySummary, LogSummary};
pub(crate) use self::status::leadership as leadership_from_metrics;
pub use self::status::{GroupStatus, Leadership, MemberStatus, Role};
use self::{candidacy::Candidacy, damaged_state::StateCondition, empty_replica::EmptyReplica};
use crate::{
    config::Timing,
    damage::RaftDir,
    entry::{COMMAND_BYTES_MAX, CommandGroup},
    error::{ProposeError, ReadError},
    fatal::FatalHook,
    log::{region::RegionLog, store::LogStore},
    machine,
    metrics::Metrics,
    node::Regions,
    planted::{self, Bug},
    transport::{client::Network, incoming::Incoming},
    types::{Raft, RaftMetrics, TypeConfig},
};

/// The state of one region on this node.
pub(crate) struct Replica {
    pub(crate) region_id: u64,
    pub(crate) node_id: u64,
    pub(crate) raft: Raft,
    pub(crate) machine: Arc<machine::Shared>,
    pub(crate) network: Network,
    pub(crate) incoming: Incoming,
    /// Keeps a replica that started empty from participating until that is safe.
    pub(crate) empty_replica: EmptyReplica,
    pub(crate) candidacy: Candidacy,
    pub(crate) state_condition: StateCondition,
    /// Signalled when a heartbeat shows that the log has lost acknowledged entries.
    pub(crate) log_reverted: tokio::sync::Notify,
    pub(crate) dir: RaftDir,
    pub(crate) log: LogStore,
    pub(crate) region_log: Arc<RegionLog>,
    /// The number of entries retained after a purge.
    pub(crate) entries_kept: u64,
    /// Serializes checkpoints, because openraft ignores snapshot requests while it is building one.
    pub(crate) checkpoint_lock: tokio::sync::Mutex<()>,
    pub(crate) reads: read::QueueSender,
    pub(crate) proposals: propose::QueueSender,
    pub(crate) forwards: forward::Forwarder,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) metrics: Metrics,
    pub(crate) fatal: FatalHook,
    /// This replica's background tasks, which `stop` cancels.
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
    pub(crate) regions: Arc<Regions>,
    pub(crate) started: Instant,
    /// Milliseconds from `started` to the last message from a leader.
    pub(crate) leader_contact_ms: AtomicU64,
    /// Serializes promotions, so that an automatic one does not make a requested one fail.
    pub(crate) promotion: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica").field("region_id", &self.region_id).finish_non_exhaustive()
    }
}

impl Replica {
    pub(crate) fn record_leader_contact(&self) {
        self.leader_contact_ms.store(millis(self.started.elapsed()), Ordering::Relaxed);
    }

    /// Starts the background tasks that run alongside the Raft core.
    pub(crate) fn spawn_tasks(
        self: &Arc<Self>,
        reads: read::Queue,
        proposals: propose::Queue,
        changes: watch::Sender<Leadership>,
        checkpoint_interval: Duration,
    ) {
        self.tasks.spawn(empty_replica::run(Arc::clone(self)));
        self.tasks.spawn(redundancy::run(Arc::clone(self)));
        self.tasks.spawn(read::serve(Arc::clone(self), reads));
        self.tasks.spawn(propose::serve(Arc::clone(self), proposals));
        self.tasks.spawn(status::follow_leadership(Arc::clone(self), changes));
        self.tasks.spawn(checkpoint::run(Arc::clone(self), checkpoint_interval));
    }

    fn timing(&self) -> &Timing {
        &self.network.timing
    }

    /// Stops the replica and flushes its log's pending writes.
    pub(crate) async fn shutdown(&self) {
        self.stop.cancel();
        self.machine.cancel_space_waits();
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(region_id = self.region_id, %error, "the Raft core did not shut down cleanly");
        }
        self.tasks.close();
        self.tasks.wait().await;
        if let Err(error) = self.log.flush_metadata().await {
            tracing::debug!(region_id = self.region_id, %error, "the log had stopped before the replica");
        }
        self.region_log.close();
        self.regions.remove(self.region_id);
    }
}

/// Returns a copy of the current Raft metrics.
pub(crate) fn current_metrics(raft: &Raft) -> RaftMetrics {
    raft.metrics().borrow_watched().clone()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

type LeaderHint = (Option<u64>, Option<String>);

fn leader_hint(forward: ForwardToLeader<TypeConfig>) -> LeaderHint {
    (forward.leader_id, forward.leader_node.map(|node| node.addr))
}

/// A handle on this node's replica of a region.
#[derive(Clone, Debug)]
pub struct Group(pub(crate) Arc<Replica>);

impl Group {
    /// Returns the region's ID.
    pub fn region_id(&self) -> u64 {
        self.0.region_id
    }

    /// Replicates a command and returns the state machine's response. Leader only.
    ///
    /// # Errors
    /// After [`ProposeError::Indeterminate`] or [`ProposeError::Stopped`] the command may take effect. After
    /// any other error it does not.
    pub async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        self.check_proposal(command.len())?;
        self.0.metrics.proposals.inc();
        if planted::has(Bug::RetryProposal) {
            return self.propose_with_unsafe_retry(&command).await;
        }
        self.0.propose(&command).await
    }

    /// Like [`Group::propose`] for each command, with one wait for all of them. Returns their outcomes in
    /// order. The group is not atomic: after a leader change, only its first commands may take effect.
    ///
    /// # Errors
    /// An error that holds for every command.
    pub async fn propose_group(
        &self,
        group: CommandGroup,
    ) -> Result<Vec<Result<Bytes, ProposeError>>, ProposeError> {
        let Some(largest_bytes) = group.sizes().max() else { return Ok(Vec::new()) };
        self.check_proposal(largest_bytes)?;
        self.0.metrics.proposals.inc_by(group.0.len() as u64);
        self.0.propose_all(group.0).await
    }

    fn check_proposal(&self, bytes: usize) -> Result<(), ProposeError> {
        if bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX });
        }
        if self.0.state_condition.is_stand_in() {
            return Err(ProposeError::Unavailable);
        }
        if self.0.log.space().log_waits() {
            return Err(ProposeError::NoSpace);
        }
        Ok(())
    }

    /// Implements the injected bug [`Bug::RetryProposal`], which can apply a command twice.
    async fn propose_with_unsafe_retry(&self, command: &Bytes) -> Result<Bytes, ProposeError> {
        loop {
            let outcome = tokio::time::timeout(self.0.timing().heartbeat, self.0.propose(command)).await;
            if let Ok(outcome) = outcome {
                return outcome;
            }
        }
    }

    /// Waits until a local read would see every write acknowledged before this call, and returns the read
    /// index. Works on any replica.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] if no leader with a quorum is found in time.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        if self.0.state_condition.is_stand_in() {
            return Err(ReadError::Unavailable);
        }
        self.0.read_index().await
    }

    /// Waits until this replica has reapplied everything that it may have served before it restarted.
    /// Non-linearizable reads should wait for this once.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] if the cluster has no quorum within `timeout`.
    pub async fn recovered(&self, timeout: Duration) -> Result<(), ReadError> {
        let result = self.0.raft.wait_for_recovery(Some(timeout)).await;
        result.map(drop).map_err(|error| match error {
            openraft::metrics::WaitError::Timeout(..) => ReadError::Unavailable,
            openraft::metrics::WaitError::ShuttingDown => ReadError::Stopped,
        })
    }

    /// Subscribes to this replica's applied index.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.0.machine.watch_applied()
    }

    /// Waits until this replica has applied `index`. Unlike a wait on [`Group::watch_applied`], this keeps a
    /// follower from collecting entries for a few milliseconds before it applies them.
    ///
    /// # Errors
    /// [`ReadError::Stopped`] if this replica has stopped.
    pub async fn wait_until_applied(&self, index: u64) -> Result<(), ReadError> {
        let wait = self.0.machine.wait_until_applied(index);
        self.0.stop.run_until_cancelled(wait).await.ok_or(ReadError::Stopped)
    }

    /// Whether this replica believes that it is the leader.
    pub fn leads(&self) -> bool {
        self.0.leadership.borrow().role == Role::Leader
    }

    /// Whether this node has learned that it was removed from the region while it was offline. A learner, or
    /// a node that was online at its removal, may never learn this.
    pub fn was_removed(&self) -> bool {
        self.0.network.peers.was_removed()
    }

    /// Whether the region has more than one voter.
    pub fn has_followers(&self) -> bool {
        self.status().members.iter().filter(|member| member.voter).count() > 1
    }

    /// Subscribes to leadership changes.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Flushes the state now and purges the log before it, unless a peer still needs those entries.
    ///
    /// # Errors
    /// [`ReadError::Stopped`] if this replica has stopped.
    pub async fn checkpoint(&self) -> Result<(), ReadError> {
        let applied = *self.0.machine.watch_applied().borrow();
        self.0.checkpoint(applied).await.map(drop)
    }

    /// Stops this replica. It resumes from its log when the region is reopened.
    pub async fn shutdown(&self) {
        self.0.shutdown().await;
    }
}
