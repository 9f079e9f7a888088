//! Linearizable reads at any replica, without a log entry (Raft thesis §6.4).
//!
//! Concurrent reads share one read index round. The leader confirms its leadership with a quorum; a follower
//! asks the leader to do so. Each read then waits until the round's index is applied locally. A read that
//! arrives during a round waits for the next one, because the current round may have been confirmed before
//! the read started.
//!
//! A single-node region needs no round while it has applied its whole log.
//!
//! Leases are not used, because they depend on clocks. When openraft reports a quorum, the peers' responses
//! are counted again, because openraft can mistake a stale response for a fresh one (see
//! [`followers`](crate::transport::followers)).

use std::{sync::Arc, time::Duration};

use openraft::{
    ReadPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{Replica, Role};
use crate::{
    error::ReadError,
    planted::{self, Bug},
    types::{TypeConfig, position},
};

/// The maximum number of reads queued for a round.
const QUEUE_CAPACITY: usize = 4096;
/// Pause after a round that found no leader.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// openraft's error for a failed read index request.
type ReadIndexError = RaftError<TypeConfig, LinearizableReadError<TypeConfig>>;

type Responder = oneshot::Sender<Result<u64, ReadError>>;

/// The sending side of the read queue.
pub(crate) type QueueSender = mpsc::Sender<Responder>;

/// The receiving side of the read queue.
pub(crate) type Queue = mpsc::Receiver<Responder>;

pub(crate) fn queue() -> (QueueSender, Queue) {
    mpsc::channel(QUEUE_CAPACITY)
}

/// Serves rounds until the replica stops.
pub(crate) async fn serve(replica: Arc<Replica>, mut receiver: Queue) {
    let stop = replica.stop.clone();
    let rounds = async {
        let mut responders = Vec::new();
        while receiver.recv_many(&mut responders, QUEUE_CAPACITY).await > 0 {
            let index = replica.run_read_round().await;
            replica.metrics.read_index_rounds.inc();
            for responder in responders.drain(..) {
                // The caller may have cancelled.
                let _ignored = responder.send(index.clone());
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = stop.cancelled() => {}
    }
}

impl Replica {
    pub(super) async fn read_index(&self) -> Result<u64, ReadError> {
        if planted::has(Bug::ReadWithoutIndex) {
            return Ok(*self.machine.watch_applied().borrow());
        }
        if let Some(index) = self.single_node_read_index() {
            return Ok(index);
        }
        let deadline = Instant::now() + self.timing().read_timeout;
        let read = async {
            let index = self.confirmed_index().await?;
            self.machine.wait_until_applied(index).await;
            Ok(index)
        };
        tokio::select! {
            read = tokio::time::timeout_at(deadline, read) => read.map_err(|_elapsed| ReadError::Unavailable)?,
            () = self.stop.cancelled() => Err(ReadError::Stopped),
        }
    }

    /// Returns the applied index if no later one can exist: this node is the leader and only member, and has
    /// applied its whole log. Another node can join only through a log entry, so the end of the log is
    /// checked last.
    fn single_node_read_index(&self) -> Option<u64> {
        let applied = self.machine.last_applied_if_sole_member(self.node_id)?;
        // A node with a new disk that replays its peers' log may pass through a membership in which it was
        // alone.
        let is_leader = !self.stop.is_cancelled() && self.leadership.borrow().role == Role::Leader;
        let (_purged, last) = self.region_log.bounds();
        (is_leader && last == Some(applied)).then(|| position(Some(&applied)))
    }

    /// Joins rounds until one succeeds.
    async fn confirmed_index(&self) -> Result<u64, ReadError> {
        loop {
            let (responder, response) = oneshot::channel();
            self.reads.send(responder).await.map_err(|_stopped| ReadError::Stopped)?;
            match response.await.map_err(|_stopped| ReadError::Stopped)? {
                Err(ReadError::Unavailable) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    /// Returns the read index for reads that started before this call. Leader only. Returns `None` if no
    /// majority confirms the leadership in time.
    pub(crate) async fn leader_index(&self) -> Result<Option<u64>, ReadIndexError> {
        let requested_at = Instant::now();
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await?;
        let index = position(Some(linearizer.read_log_id().log_id()));
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let followers = &self.network.peers.followers;
        let voters = membership.get_joint_config();
        let confirmation =
            followers.wait_for_majority_since(requested_at, self.node_id, voters, self.timing().election_max);
        Ok(confirmation.await.then_some(index))
    }

    async fn run_read_round(&self) -> Result<u64, ReadError> {
        match self.leader_index().await {
            Ok(index) => index.ok_or(ReadError::Unavailable),
            Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadError::Unavailable)
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                let (Some(leader), Some(node)) = (forward.leader_id, forward.leader_node) else {
                    return Err(ReadError::Unavailable);
                };
                let endpoint = self.network.peers.endpoint(leader).unwrap_or(node.addr);
                let result = self.network.read_index(leader, &endpoint).await;
                result.map_err(|status| {
                    tracing::debug!(region_id = self.region_id, leader, %status, "no read index");
                    ReadError::Unavailable
                })
            }
        }
    }
}
