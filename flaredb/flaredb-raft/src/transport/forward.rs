//! Both ends of the stream on which a follower forwards proposals to a region's leader.
//!
//! Queued proposals are batched into one message, as are outcomes that are ready together. A stream failure
//! ends [`run`]. Proposals that were already sent are then dropped without a response, which reports an
//! unknown outcome; unsent ones report that they were not proposed.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future, stream};
use prost::Message as _;
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::{channels::Lane, client::Network};
use crate::{
    entry::COMMAND_BYTES_MAX,
    error::ProposeError,
    group::{
        Group, Leadership,
        forward::{Queue, QueuedProposal, SentProposal},
    },
    proto::v1::{self, forwarded_outcome::Outcome},
};

/// Maximum number of proposals per message. Their total size is limited separately.
const MESSAGE_PROPOSALS_MAX: usize = 256;
/// Maximum number of proposals from one stream that the leader processes concurrently.
const IN_FLIGHT_MAX: usize = 1024;

type InFlight = Arc<Mutex<BTreeMap<u64, SentProposal>>>;

/// The leader to forward to, and a watch that reports leadership changes.
pub(crate) struct ForwardTarget<'a> {
    pub(crate) leader: u64,
    pub(crate) endpoint: &'a str,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

/// Forwards the proposals in `queue` and delivers their outcomes, until the leader changes, the queue closes
/// or the stream fails.
pub(crate) async fn run(network: &Network, target: ForwardTarget<'_>, queue: Queue) {
    let region_id = network.region_id;
    let leader = target.leader;
    if let Err(status) = forward_proposals(network, target, queue).await {
        tracing::debug!(region_id, leader, %status, "a stream of forwarded proposals was lost");
    }
}

async fn forward_proposals(network: &Network, target: ForwardTarget<'_>, queue: Queue) -> Result<(), Status> {
    let ForwardTarget { leader, endpoint, leadership } = target;
    let client = network.channels.client(endpoint, Lane::Log);
    let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
    let in_flight = InFlight::default();
    let route = Some(network.route(leader));
    let shared_in_flight = Arc::clone(&in_flight);
    let requests = Requests {
        queue,
        leader,
        leadership,
        deferred: None,
        route,
        next_id: 0,
        in_flight: shared_in_flight,
    };
    let responses = client.forward(stream::unfold(requests, Requests::next)).await?;
    let mut responses = responses.into_inner();
    while let Some(message) = responses.message().await? {
        let mut in_flight = in_flight.lock().unwrap_or_else(PoisonError::into_inner);
        for v1::ForwardedOutcome { id, outcome } in message.outcomes {
            if let Some(responder) = in_flight.remove(&id) {
                responder.respond(decode(outcome));
            }
        }
    }
    Ok(())
}

/// The state of the outgoing request stream.
struct Requests {
    queue: Queue,
    leader: u64,
    leadership: watch::Receiver<Leadership>,
    /// A dequeued proposal that did not fit into the previous message.
    deferred: Option<QueuedProposal>,
    route: Option<v1::Route>,
    next_id: u64,
    in_flight: InFlight,
}

impl Requests {
    async fn next(mut self) -> Option<(v1::ForwardRequest, Self)> {
        loop {
            let first = match self.deferred.take() {
                Some(deferred) => deferred,
                None => self.recv().await?,
            };
            let proposals = self.collect_batch(first);
            if !proposals.is_empty() {
                return Some((v1::ForwardRequest { route: self.route.take(), proposals }, self));
            }
        }
    }

    /// Returns the next queued proposal. Closes the queue when the leader changes, so that this stream does
    /// not block the old leader's shutdown.
    async fn recv(&mut self) -> Option<QueuedProposal> {
        let leader = Some(self.leader);
        tokio::select! {
            next = self.queue.recv() => return next,
            _changed = self.leadership.wait_for(|leadership| leadership.leader != leader) => {}
        }
        self.queue.close();
        self.queue.recv().await
    }

    /// Dequeues as many proposals as fit into one message.
    fn collect_batch(&mut self, first: QueuedProposal) -> Vec<v1::ForwardedProposal> {
        let mut proposals = Vec::new();
        let mut bytes = 0_usize;
        let mut next = Some(first);
        while let Some(proposal) = next {
            bytes = bytes.saturating_add(proposal.bytes());
            if !proposals.is_empty() && bytes > COMMAND_BYTES_MAX {
                self.deferred = Some(proposal);
                break;
            }
            proposals.extend(self.register(proposal));
            next = if proposals.len() < MESSAGE_PROPOSALS_MAX { self.queue.try_recv().ok() } else { None };
        }
        proposals
    }

    fn register(&mut self, proposal: QueuedProposal) -> Option<v1::ForwardedProposal> {
        let (command, responder) = proposal.take()?;
        self.next_id += 1;
        let id = self.next_id;
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner).insert(id, responder);
        Some(v1::ForwardedProposal { id, command })
    }
}

/// The outcomes of one stream.
pub(crate) type Outcomes = Pin<Box<dyn Stream<Item = Result<v1::ForwardResponse, Status>> + Send>>;

/// Proposes the commands in `first` and the rest of the stream, and streams back their outcomes.
pub(crate) fn propose_all(
    group: Group,
    first: v1::ForwardRequest,
    rest: Streaming<v1::ForwardRequest>,
) -> Outcomes {
    // An unreadable message ends the stream, but earlier proposals still get their outcomes.
    let messages = stream::iter([Ok(first)]).chain(rest).take_while(|message| future::ready(message.is_ok()));
    let proposals = messages.filter_map(|message| future::ready(message.ok()));
    let proposals = proposals.flat_map(|message| stream::iter(message.proposals));
    let outcomes = proposals.map(move |proposal| propose(group.clone(), proposal));
    let outcomes = outcomes.buffer_unordered(IN_FLIGHT_MAX).ready_chunks(MESSAGE_PROPOSALS_MAX);
    outcomes.flat_map(|outcomes| stream::iter(pack(outcomes, COMMAND_BYTES_MAX))).map(Ok).boxed()
}

/// Packs outcomes into messages of about `bytes_max`. A larger outcome gets a message of its own.
fn pack(outcomes: Vec<v1::ForwardedOutcome>, bytes_max: usize) -> Vec<v1::ForwardResponse> {
    let mut messages: Vec<v1::ForwardResponse> = Vec::new();
    let mut message_bytes = 0;
    for outcome in outcomes {
        let bytes = outcome.encoded_len();
        message_bytes += bytes;
        match messages.last_mut() {
            Some(message) if message_bytes <= bytes_max => message.outcomes.push(outcome),
            _ => {
                messages.push(v1::ForwardResponse { outcomes: vec![outcome] });
                message_bytes = bytes;
            }
        }
    }
    messages
}

async fn propose(group: Group, proposal: v1::ForwardedProposal) -> v1::ForwardedOutcome {
    let outcome = encode(group.propose_forwarded(proposal.command).await);
    v1::ForwardedOutcome { id: proposal.id, outcome: Some(outcome) }
}

fn encode(outcome: Result<Bytes, ProposeError>) -> Outcome {
    let failure = match outcome {
        Ok(response) => return Outcome::Answer(response),
        Err(ProposeError::NotLeader { .. } | ProposeError::Unavailable) => v1::ForwardFailure::NotLeader,
        Err(ProposeError::NoSpace) => v1::ForwardFailure::NoSpace,
        // The sender has already checked the size, and reporting an unknown outcome is always safe.
        Err(ProposeError::Indeterminate | ProposeError::Stopped | ProposeError::TooLarge { .. }) => {
            v1::ForwardFailure::Unspecified
        }
    };
    Outcome::Failure(failure.into())
}

fn decode(outcome: Option<Outcome>) -> Result<Bytes, ProposeError> {
    match outcome {
        Some(Outcome::Answer(response)) => Ok(response),
        Some(Outcome::Failure(failure)) => Err(match v1::ForwardFailure::try_from(failure) {
            Ok(v1::ForwardFailure::NotLeader) => ProposeError::Unavailable,
            Ok(v1::ForwardFailure::NoSpace) => ProposeError::NoSpace,
            Ok(v1::ForwardFailure::Unspecified) | Err(_) => ProposeError::Indeterminate,
        }),
        None => Err(ProposeError::Indeterminate),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_outcomes_are_split_across_messages() {
        let outcome =
            |bytes| v1::ForwardedOutcome { id: 1, outcome: Some(Outcome::Answer(vec![0; bytes].into())) };
        let messages = pack([400, 400, 400, 2_000, 10, 10].map(outcome).into(), 1_000);
        let counts: Vec<usize> = messages.iter().map(|message| message.outcomes.len()).collect();
        assert_eq!(counts, [2, 1, 1, 2]);
    }
}
