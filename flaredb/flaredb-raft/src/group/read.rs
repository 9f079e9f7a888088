//! Linearizable reads at any replica, without a log entry (Raft thesis §6.4).
//!
//! Reads that wait at the same time share one round: the leader confirms with a quorum that it still leads, a
//! follower asks the leader to. The index of that round is then waited for locally. A read that arrives while a
//! round is under way waits for the next one, because the present one may have been answered before it.
//!
//! A node that is the whole region needs no round while it has applied its whole log.
//!
//! Leases are not used: they would trust clocks. openraft says when it believes that a quorum has confirmed, and each
//! answer of the peers is counted once more, because its own count can take an old answer for a new one (see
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

/// Reads that may wait for a round.
const WAITING_MAX: usize = 4096;
/// Pause after a round that found no leader.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Why a leader's index cannot be had here.
type NoIndex = RaftError<TypeConfig, LinearizableReadError<TypeConfig>>;

type Answer = oneshot::Sender<Result<u64, ReadError>>;

/// Where reads wait.
pub(crate) type Waiting = mpsc::Sender<Answer>;

/// Where rounds find them.
pub(crate) type Queue = mpsc::Receiver<Answer>;

pub(crate) fn queue() -> (Waiting, Queue) {
    mpsc::channel(WAITING_MAX)
}

/// Serves rounds until the replica stops.
pub(crate) async fn serve(replica: Arc<Replica>, mut waiting: Queue) {
    let stop = replica.stop.clone();
    let rounds = async {
        let mut answers = Vec::new();
        while waiting.recv_many(&mut answers, WAITING_MAX).await > 0 {
            let index = replica.round().await;
            replica.metrics.read_index_rounds.inc();
            for answer in answers.drain(..) {
                // Who no longer waits has given up.
                let _unheard = answer.send(index.clone());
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
        if let Some(index) = self.index_alone() {
            return Ok(index);
        }
        let deadline = Instant::now() + self.timing().read_timeout;
        let read = async {
            let index = self.confirmed_index().await?;
            let mut applied = self.machine.watch_applied();
            applied.wait_for(|applied| *applied >= index).await.map_err(|_closed| ReadError::Stopped)?;
            Ok(index)
        };
        tokio::select! {
            read = tokio::time::timeout_at(deadline, read) => read.map_err(|_late| ReadError::Unavailable)?,
            () = self.stop.cancelled() => Err(ReadError::Stopped),
        }
    }

    /// The applied index, if nobody can know a later one: this node leads, is the only one, and has applied its whole log. Another
    /// node comes in only by an entry of that log, which is why its end is looked at last.
    fn index_alone(&self) -> Option<u64> {
        let applied = self.machine.last_applied_alone(self.node_id)?;
        // A node with a new disk that reads the others' log passes the time when it was alone.
        let leads = !self.stop.is_cancelled() && self.leadership.borrow().role == Role::Leader;
        let (_purged, last) = self.region_log.bounds();
        (leads && last == Some(applied)).then(|| position(Some(&applied)))
    }

    /// Joins rounds until one succeeds.
    async fn confirmed_index(&self) -> Result<u64, ReadError> {
        loop {
            let (answer, answered) = oneshot::channel();
            self.reads.send(answer).await.map_err(|_stopped| ReadError::Stopped)?;
            match answered.await.map_err(|_stopped| ReadError::Stopped)? {
                Err(ReadError::Unavailable) => tokio::time::sleep(RETRY_DELAY).await,
                answer => return answer,
            }
        }
    }

    /// The index that a read must see that began before this call, if this node leads; `None` if no majority has
    /// confirmed that in time.
    pub(crate) async fn leader_index(&self) -> Result<Option<u64>, NoIndex> {
        let asked = Instant::now();
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await?;
        let index = position(Some(linearizer.read_log_id().log_id()));
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let (followers, voters) = (&self.network.addresses.followers, membership.get_joint_config());
        let confirmed = followers.majority_since(asked, self.node_id, voters, self.timing().election_max);
        Ok(confirmed.await.then_some(index))
    }

    async fn round(&self) -> Result<u64, ReadError> {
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
                let asked = self.network.read_index(leader, &node.addr).await;
                asked.map_err(|status| {
                    tracing::debug!(region_id = self.region_id, leader, %status, "no read index");
                    ReadError::Unavailable
                })
            }
        }
    }
}
