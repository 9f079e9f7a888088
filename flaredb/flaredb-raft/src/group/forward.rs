//! Forwards a follower's proposals to the leader, multiplexed on one stream.
//!
//! A proposal stays queued here until a stream takes it. Proposals that were never sent had no effect and are
//! retried on the next leader. Proposals that were in flight on a lost stream may have been committed and are
//! never resent. The number of queued and in-flight proposals is bounded; beyond it, callers wait.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::{Instant, timeout_at},
};

use super::{Group, Leadership, Replica, Role};
use crate::{entry::COMMAND_BYTES_MAX, error::ProposeError, transport::forward};

/// The maximum number of forwarded proposals, queued or in flight.
const FORWARDED_MAX: usize = 4096;
/// The delay before a retry when leadership has not changed.
const RETRY_DELAY: Duration = Duration::from_millis(20);

type Responder = oneshot::Sender<Result<Bytes, ProposeError>>;

/// The response handle of a sent proposal. Dropping it reports an unknown outcome.
#[derive(Debug)]
pub(crate) struct SentProposal {
    responder: Responder,
    _permit: OwnedSemaphorePermit,
}

impl SentProposal {
    pub(crate) fn respond(self, outcome: Result<Bytes, ProposeError>) {
        // The caller may have cancelled.
        let _ignored = self.responder.send(outcome);
    }
}

/// A proposal that no stream has taken yet. Dropping it reports that it had no effect.
#[derive(Debug)]
pub(crate) struct QueuedProposal {
    command: Bytes,
    sent: Option<SentProposal>,
}

impl QueuedProposal {
    pub(crate) fn bytes(&self) -> usize {
        self.command.len()
    }

    /// Hands the proposal to a stream. Returns `None` if the caller has cancelled.
    pub(crate) fn take(mut self) -> Option<(Bytes, SentProposal)> {
        let sent = self.sent.take().filter(|sent| !sent.responder.is_closed())?;
        Some((std::mem::take(&mut self.command), sent))
    }
}

impl Drop for QueuedProposal {
    fn drop(&mut self) {
        if let Some(sent) = self.sent.take() {
            sent.respond(Err(ProposeError::Unavailable));
        }
    }
}

/// The queue from which a stream takes proposals.
pub(crate) type Queue = mpsc::Receiver<QueuedProposal>;

/// A region's forwarding stream to its leader. During a leader change, the previous stream may still be
/// draining.
#[derive(Debug)]
pub(crate) struct Forwarder {
    permits: Arc<Semaphore>,
    stream: Mutex<Option<(u64, mpsc::Sender<QueuedProposal>)>>,
}

impl Default for Forwarder {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(FORWARDED_MAX)), stream: Mutex::default() }
    }
}

impl Forwarder {
    /// Returns the queue of the stream to `leader`, opening one if needed. A stream to a previous leader gets
    /// no new proposals and closes once its in-flight ones have responses.
    fn queue_for(&self, replica: &Arc<Replica>, leader: u64, endpoint: &str) -> mpsc::Sender<QueuedProposal> {
        let mut stream = self.stream.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((stream_leader, queue)) = &*stream
            && *stream_leader == leader
            && !queue.is_closed()
        {
            return queue.clone();
        }
        let (queue, receiver) = mpsc::channel(FORWARDED_MAX);
        replica.tasks.spawn(run(Arc::clone(replica), leader, endpoint.to_owned(), receiver));
        *stream = Some((leader, queue.clone()));
        queue
    }
}

async fn run(replica: Arc<Replica>, leader: u64, endpoint: String, receiver: Queue) {
    let endpoint = replica.network.peers.endpoint(leader).unwrap_or(endpoint);
    let target =
        forward::ForwardTarget { leader, endpoint: &endpoint, leadership: replica.leadership.clone() };
    tokio::select! {
        () = forward::run(&replica.network, target, receiver) => {}
        () = replica.stop.cancelled() => {}
    }
}

impl Replica {
    async fn forward(
        self: &Arc<Self>,
        leader: u64,
        endpoint: &str,
        command: &Bytes,
    ) -> Result<Bytes, ProposeError> {
        let permit = Arc::clone(&self.forwards.permits).acquire_owned().await;
        let permit = permit.map_err(|_closed| ProposeError::Stopped)?;
        let (responder, response) = oneshot::channel();
        let sent = Some(SentProposal { responder, _permit: permit });
        let queue = self.forwards.queue_for(self, leader, endpoint);
        // A closed queue drops the proposal, which reports `Unavailable`.
        drop(queue.send(QueuedProposal { command: command.clone(), sent }).await);
        response.await.map_err(|_lost| ProposeError::Indeterminate)?
    }
}

impl Group {
    /// Like [`Group::propose`], but forwards the command if another node is the leader. If there is no
    /// leader, waits for one up to the proposal timeout.
    pub async fn propose_anywhere(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: command.len(), bytes_max: COMMAND_BYTES_MAX });
        }
        let deadline = Instant::now() + self.0.timing().propose_timeout;
        let mut leadership = self.watch_leadership();
        loop {
            let current = leadership.borrow_and_update().clone();
            let outcome = timeout_at(deadline, self.propose_at(&current, &command)).await;
            match outcome.map_err(|_elapsed| ProposeError::Indeterminate)? {
                Err(error @ (ProposeError::NotLeader { .. } | ProposeError::Unavailable)) => {
                    // The proposal had no effect, so it is safe to retry on the next leader.
                    timeout_at(deadline, wait_before_retry(&mut leadership))
                        .await
                        .map_err(|_elapsed| error)?;
                }
                outcome => return outcome,
            }
        }
    }

    async fn propose_at(&self, current: &Leadership, command: &Bytes) -> Result<Bytes, ProposeError> {
        match (current.role, current.leader, &current.endpoint) {
            (Role::Leader, ..) => self.propose(command.clone()).await,
            (Role::Stopped, ..) => Err(ProposeError::Stopped),
            (_, Some(leader), Some(endpoint)) => self.0.forward(leader, endpoint, command).await,
            _ => Err(ProposeError::Unavailable),
        }
    }

    /// Proposes a command that another node forwarded.
    pub(crate) async fn propose_forwarded(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        self.0.machine.admit(&command)?;
        self.propose(command).await
    }
}

/// Waits for a leadership change, or for a short delay before retrying the same leader.
async fn wait_before_retry(leadership: &mut watch::Receiver<Leadership>) {
    tokio::select! {
        _changed = leadership.changed() => {}
        () = tokio::time::sleep(RETRY_DELAY) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(
        permits: &Arc<Semaphore>,
    ) -> (QueuedProposal, oneshot::Receiver<Result<Bytes, ProposeError>>) {
        let (responder, response) = oneshot::channel();
        let permit = Arc::clone(permits).try_acquire_owned().unwrap();
        (
            QueuedProposal {
                command: Bytes::from("x"),
                sent: Some(SentProposal { responder, _permit: permit }),
            },
            response,
        )
    }

    #[tokio::test]
    async fn dropped_proposal_is_unavailable_if_unsent_and_indeterminate_if_sent() {
        let permits = Arc::new(Semaphore::new(2));
        let (unsent, response) = proposal(&permits);
        drop(unsent);
        assert_eq!(response.await.unwrap(), Err(ProposeError::Unavailable));
        let (unsent, response) = proposal(&permits);
        drop(unsent.take().unwrap());
        assert!(response.await.is_err(), "the outcome is unknown");
    }

    #[test]
    fn cancelled_proposal_holds_permit_until_response() {
        let permits = Arc::new(Semaphore::new(1));
        let (unsent, response) = proposal(&permits);
        let (_command, sent) = unsent.take().unwrap();
        drop(response);
        assert_eq!(permits.available_permits(), 0);
        sent.respond(Ok(Bytes::new()));
        assert_eq!(permits.available_permits(), 1);
    }

    #[test]
    fn cancelled_proposal_is_not_sent() {
        let (unsent, response) = proposal(&Arc::new(Semaphore::new(1)));
        drop(response);
        assert!(unsent.take().is_none());
    }
}
