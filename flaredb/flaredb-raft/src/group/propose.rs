//! Batches proposals on their way to the Raft core.
//!
//! Only a few batches are in flight at a time, and proposals that arrive meanwhile join the next batch. A
//! single writer therefore never waits, while concurrent writers share the fixed costs: messages between the
//! core and the log, the sync, peer messages, the apply and thread wake-ups.
//!
//! There is only one timer. A batch that is stalled by an unreachable peer or a slow disk releases its slot,
//! so that later proposals need not wait to learn that this node is not the leader.

use std::{collections::VecDeque, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use openraft::{
    base::BoxStream,
    errors::{ClientWriteError, Fatal, ForwardToLeader},
    raft::{WriteOption, WriteResult},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::timeout,
};

use super::{Replica, leader_hint};
use crate::{entry::Command, error::ProposeError, types::TypeConfig};

/// The capacity of the proposal queue. Callers wait when it is full.
const QUEUE_CAPACITY: usize = 4096;
/// A batch is closed once it has this many commands.
const BATCH_MAX: usize = 1024;
/// While one batch is written and replicated, the previous one is applied.
const BATCHES_IN_FLIGHT_MAX: usize = 2;
/// A batch that is in flight for longer releases its slot to the next one.
const HOLD_MAX: Duration = Duration::from_millis(50);
/// A request passes through two tasks, its connection's and its own, before it is queued. Yielding twice lets
/// runnable requests join the batch. An idle node has none; on a busy node they are the next requests of
/// clients that just got a response.
const YIELDS_BEFORE_BATCH: u32 = 2;

type Outcome = Result<Bytes, ProposeError>;

/// One caller's commands, and the channel for their outcomes.
#[derive(Debug)]
pub(crate) struct Proposal {
    commands: Vec<Command>,
    responder: oneshot::Sender<Vec<Outcome>>,
}

/// A proposal whose commands the Raft core has taken.
struct Submitted {
    commands: usize,
    responder: oneshot::Sender<Vec<Outcome>>,
}

/// The sending side of the proposal queue.
pub(crate) type QueueSender = mpsc::Sender<Proposal>;

/// The receiving side of the proposal queue.
pub(crate) type Queue = mpsc::Receiver<Proposal>;

pub(crate) fn queue() -> (QueueSender, Queue) {
    mpsc::channel(QUEUE_CAPACITY)
}

/// Proposes batches until the replica stops.
pub(crate) async fn serve(replica: Arc<Replica>, mut receiver: Queue) {
    let stop = replica.stop.clone();
    let slots = Arc::new(Semaphore::new(BATCHES_IN_FLIGHT_MAX));
    let batches = async {
        while let Ok(permit) = Arc::clone(&slots).acquire_owned().await {
            let proposals = next_batch(&mut receiver, BATCH_MAX, |proposal| proposal.commands.len()).await;
            if proposals.is_empty() {
                return;
            }
            submit(&replica, proposals, permit).await;
        }
    };
    tokio::select! {
        () = batches => {}
        () = stop.cancelled() => {}
    }
}

/// Waits for an item, then takes queued items until their `weight` reaches `max`. Returns an empty batch once
/// the queue is closed.
async fn next_batch<T>(receiver: &mut mpsc::Receiver<T>, max: usize, weight: fn(&T) -> usize) -> Vec<T> {
    let Some(first) = receiver.recv().await else { return Vec::new() };
    for _ in 0..YIELDS_BEFORE_BATCH {
        tokio::task::yield_now().await;
    }
    let mut total = weight(&first);
    let mut batch = vec![first];
    while total < max
        && let Ok(next) = receiver.try_recv()
    {
        total += weight(&next);
        batch.push(next);
    }
    batch
}

async fn submit(replica: &Replica, proposals: Vec<Proposal>, permit: OwnedSemaphorePermit) {
    let mut commands = Vec::with_capacity(proposals.iter().map(|proposal| proposal.commands.len()).sum());
    let mut responders = VecDeque::with_capacity(proposals.len());
    // Skip proposals whose caller has cancelled.
    for proposal in proposals.into_iter().filter(|proposal| !proposal.responder.is_closed()) {
        responders.push_back(Submitted { commands: proposal.commands.len(), responder: proposal.responder });
        commands.extend(proposal.commands);
    }
    if commands.is_empty() {
        return;
    }
    // Dropping the responders reports that the replica has stopped.
    let Ok(results) = replica.raft.client_write_many(commands, WriteOption::default()).await else { return };
    let stop = replica.stop.clone();
    let is_stalled = replica.state_condition.watch_stalled();
    replica.tasks.spawn(async move {
        tokio::select! {
            () = complete_batch(results, responders, permit, is_stalled) => {}
            () = stop.cancelled() => {}
        }
    });
}

type WriteResults = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

async fn complete_batch(
    results: WriteResults,
    mut responders: VecDeque<Submitted>,
    permit: OwnedSemaphorePermit,
    mut is_stalled: watch::Receiver<bool>,
) {
    {
        let mut delivery = pin!(deliver_outcomes(results, &mut responders));
        if timeout(HOLD_MAX, &mut delivery).await.is_ok() {
            return;
        }
        drop(permit);
        tokio::select! {
            biased;
            () = delivery => return,
            Ok(_) = is_stalled.wait_for(|is_stalled| *is_stalled) => {}
        }
    }
    // The callers can now turn to another node, instead of waiting for their timeout.
    for Submitted { commands, responder } in responders {
        let _ignored = responder.send(vec![Err(ProposeError::Indeterminate); commands]);
    }
}

/// Delivers the outcomes, which arrive in proposal order. If it is cancelled, the other responders remain.
async fn deliver_outcomes(mut results: WriteResults, responders: &mut VecDeque<Submitted>) {
    while let Some(commands) = responders.front().map(|submitted| submitted.commands) {
        let mut outcomes = Vec::with_capacity(commands);
        for _ in 0..commands {
            let Some(Ok(outcome)) = results.next().await else { return };
            outcomes.push(outcome.map(|write| write.response).map_err(to_propose_error));
        }
        if let Some(Submitted { responder, .. }) = responders.pop_front() {
            // The caller may have cancelled.
            let _ignored = responder.send(outcomes);
        }
    }
}

fn to_propose_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => not_leader(forward),
        _ => ProposeError::Indeterminate,
    }
}

fn not_leader(forward: ForwardToLeader<TypeConfig>) -> ProposeError {
    match leader_hint(forward) {
        (None, _) => ProposeError::Unavailable,
        (id, endpoint) => ProposeError::NotLeader { id, endpoint },
    }
}

impl Replica {
    pub(super) async fn propose(&self, command: &Bytes) -> Outcome {
        let mut outcomes = self.propose_all(vec![Command::new(command)]).await?;
        outcomes.pop().unwrap_or(Err(ProposeError::Indeterminate))
    }

    /// Returns each command's outcome, or an error that holds for all of them.
    pub(super) async fn propose_all(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, ProposeError> {
        let outcomes = async {
            let (responder, response) = oneshot::channel();
            let proposal = Proposal { commands, responder };
            self.proposals.send(proposal).await.map_err(|_stopped| ProposeError::Stopped)?;
            response.await.map_err(|_stopped| ProposeError::Stopped)
        };
        let outcomes = timeout(self.timing().propose_timeout, outcomes).await;
        outcomes.map_err(|_elapsed| ProposeError::Indeterminate)?
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn batch_collects_items_from_runnable_tasks_up_to_limit() {
        let (queue, mut receiver) = mpsc::channel(8);
        let mut tasks = JoinSet::new();
        for number in 0..4 {
            let queue = queue.clone();
            tasks.spawn(async move { queue.send(number).await });
        }
        assert_eq!(next_batch(&mut receiver, 3, |_| 1).await, [0, 1, 2]);
        assert_eq!(next_batch(&mut receiver, 3, |_| 1).await, [3]);
        drop(queue);
        tasks.join_all().await.into_iter().for_each(Result::unwrap);
        assert!(next_batch(&mut receiver, 3, |_| 1).await.is_empty());
    }
}
