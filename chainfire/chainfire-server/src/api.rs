//! State shared by all API services: caller identity, response headers and proposals.

mod callers;
mod leader;
mod revision_bump;

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
};

use chainfire_proto::etcdserverpb::ResponseHeader;
use chainfire_store::{
    Auth, StoreError, check,
    internal::{self, Caller, Outcome, command::Request as Proposal},
    refusal::{self, Refusal},
};
use flaredb_node::reads;
use prost::Message as _;
use tonic::{Status, transport::Channel};

pub(crate) use self::{
    callers::StreamCaller,
    leader::{LEADER_REQUEST_TIMEOUT, LeaderRequirement, RETRY_DELAY},
};
use crate::{
    commands::{command, frees_space},
    node::Node,
    status,
};

/// Maximum number of attempts to propose a command while the auth revision keeps changing.
const ATTEMPTS_MAX: usize = 5;

/// The port on which a request arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client port, where users are authenticated.
    Clients,
    /// The peer port. The forwarding node has already authenticated the user.
    Peers,
}

/// State shared by all API services on one port.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) node: Arc<Node>,
    pub(crate) origin: Origin,
}

impl Deref for Api {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Api {
    /// The current users, roles and permissions.
    pub(crate) fn auth(&self) -> Result<Arc<Auth>, Status> {
        reads::lookup_now(|| self.store.auth()).map_err(status::unreadable)
    }

    /// The highest revision that this node's clients may have seen: the replica's, or a later one sent in a
    /// response.
    pub(crate) fn latest_visible_revision(&self) -> i64 {
        self.store.revision().max(self.reported_revision.load(Ordering::Relaxed))
    }

    /// Builds a response header for `revision`.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        self.reported_revision.fetch_max(revision, Ordering::Relaxed);
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.identity.node_id,
            revision,
            raft_term: self.leadership.borrow().term,
        }
    }

    /// Builds a response header for the current revision.
    pub(crate) fn header_now(&self) -> ResponseHeader {
        self.header(self.store.revision())
    }

    /// Fills in a header in which only the revision is set.
    pub(crate) fn complete_header(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or_else(|| self.store.revision(), |header| header.revision);
        *header = Some(self.header(revision));
    }

    /// Proposes a command through the leader and returns its outcome. If users or roles changed in the
    /// meantime, retries with the new auth revision.
    pub(crate) async fn propose(
        &self,
        mut caller: Caller,
        request: Proposal,
    ) -> Result<internal::outcome::Outcome, Status> {
        self.check(&request)?;
        if caller.user.is_empty() {
            return self.propose_once(caller, request).await;
        }
        for _attempt in 1..ATTEMPTS_MAX {
            match self.propose_once(caller.clone(), request.clone()).await {
                Err(status) if status.message() == refusal::AUTH_OLD_REVISION.message => {}
                result => return result,
            }
            self.read_index().await?;
            caller.auth_revision = self.auth()?.revision();
        }
        self.propose_once(caller, request).await
    }

    async fn propose_once(
        &self,
        caller: Caller,
        request: Proposal,
    ) -> Result<internal::outcome::Outcome, Status> {
        self.bump_revision_if_restored().await?;
        self.append_to_log(caller, request).await
    }

    async fn append_to_log(
        &self,
        caller: Caller,
        request: Proposal,
    ) -> Result<internal::outcome::Outcome, Status> {
        let frees_space = frees_space(&request);
        let command = command(caller, request);
        let bytes = command.encoded_len();
        if bytes > self.requests.bytes_max {
            return Err(status::refused(refusal::REQUEST_TOO_LARGE));
        }
        let encode = || command.encode_to_vec().into();
        let outcome = self.hosted.proposals.propose_anywhere(frees_space, bytes, encode).await;
        let outcome = Outcome::decode(outcome.map_err(status::not_proposed)?);
        status::outcome(outcome.map_err(|error| status::storage(&error))?)
    }

    /// Rejects a malformed request, or a transaction with too many operations.
    pub(crate) fn check(&self, request: &Proposal) -> Result<(), Status> {
        check(request, self.requests.txn_ops_max).map_err(status::refused)
    }

    /// Waits until this replica has applied every write acknowledged before the call.
    pub(crate) async fn read_index(&self) -> Result<(), Status> {
        let result = self.hosted.group.read_index().await;
        result.map(drop).map_err(|error| status::no_read_index(&error))
    }

    /// Runs a potentially slow read on the blocking thread pool.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&chainfire_store::Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.store.clone();
        let join_result = reads::spawn(move || read(&store)).await;
        let result = join_result.map_err(|_stopped| status::refused(refusal::STOPPED))?;
        result.map_err(status::unreadable)
    }

    /// Returns an authenticated peer channel to the leader, or `None` if this node is the leader.
    pub(crate) fn leader(&self) -> Result<Option<Channel>, Status> {
        if self.is_leader() {
            return Ok(None);
        }
        let endpoint = self.leadership.borrow().endpoint.clone();
        // Never forward a request twice: two nodes that disagree about the leader would loop.
        let endpoint = endpoint.filter(|_| self.origin == Origin::Clients);
        let endpoint = endpoint.ok_or_else(|| status::refused(refusal::NO_LEADER))?;
        let channel = self.connector.leader(&endpoint);
        channel.map(Some).map_err(|error| Status::unavailable(error.to_string()))
    }
}

/// Defines an etcd error that the store does not define.
pub(crate) const fn refusal(code: refusal::Code, message: &'static str) -> Refusal {
    Refusal { code: code as i32, message: std::borrow::Cow::Borrowed(message) }
}
