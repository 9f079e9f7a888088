//! A minimal client frontend that uses the same replica calls as the server.
//!
//! A write is proposed to Raft. A read waits for a read index and then reads the store. A watch reads the
//! local store without waiting.

use std::fmt;

use bytes::Bytes;
use flaredb_engine::{
    EventBatch, EventLimits, NamespaceId, RawRecord, ReadError, Region, ScanPage, ScanRange, Versioned,
    format,
};
use flaredb_proto::v1::{
    Conflict, ExpiringCommit, ExpiryCommand, FlareRequest, FlareResponse, flare_request::Command,
    flare_response::Outcome,
};
use flaredb_raft::{ChangeError, Group, ProposeError};
use prost::Message;

use crate::{
    checker::Checker,
    durable::{DurabilityTracker, quorum},
};

/// The Strong namespace, for compare-and-swap writes.
pub(crate) const STRONG: NamespaceId = NamespaceId(1);
/// The Eventual namespace, for last-writer-wins writes.
pub(crate) const EVENTUAL: NamespaceId = NamespaceId(2);

/// A membership change or another administrative operation on the region.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AdminOp {
    /// Adds a node as a learner.
    Learn(u64),
    Promote(u64),
    Remove(u64),
    /// Transfers leadership to another voter.
    Transfer,
    Checkpoint,
    /// Raises the state's storage format to the newest version.
    Upgrade,
}

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) enum ClientRequest {
    Write(Command),
    Expiring(ExpiringCommit),
    Get(Bytes),
    /// A linearizable scan of all keys, at the current revision or the given one.
    Scan(Option<u64>),
    /// Reads the watch events starting at a revision.
    Events(u64),
    /// Reads an Eventual record from the local replica.
    RawGet(Bytes),
    Change(AdminOp),
}

/// A node's response to a client.
#[derive(Clone, Debug)]
pub(crate) enum ClientResponse {
    Done(u64),
    Conflicts(Vec<Conflict>),
    /// The request failed and had no effect.
    Not,
    /// The request had no effect and can be retried at the leader, whose id is included if known.
    NotLeader(Option<u64>),
    /// The request may or may not have been applied.
    Unknown,
    Record(Option<Versioned>, u64),
    Page(ScanPage),
    Events(EventBatch),
    /// The requested revision is not in this cluster's history.
    TooOld,
    Raw(Option<RawRecord>),
}

impl fmt::Display for ClientRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(Command::CasPut(put)) => write!(f, "put {:?}={:?}", put.key, put.value),
            Self::Write(Command::CasDelete(delete)) => write!(f, "delete {:?}", delete.key),
            Self::Write(_) | Self::Expiring(_) => write!(f, "write"),
            other => write!(f, "{other:?}"),
        }
    }
}

impl fmt::Display for ClientResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Page(page) => write!(f, "page of {} at {}", page.records.len(), page.revision),
            Self::Events(batch) => write!(f, "{} revisions", batch.revisions.len()),
            Self::Record(record, revision) => {
                write!(f, "{:?} at {revision}", record.as_ref().map(|record| record.version))
            }
            other => write!(f, "{other:?}"),
        }
    }
}

/// Serves client requests from a node's replica.
#[derive(Clone, Debug)]
pub(crate) struct Frontend {
    pub(crate) group: Group,
    pub(crate) state: Region,
    pub(crate) checker: Checker,
    pub(crate) durability: DurabilityTracker,
}

impl Frontend {
    pub(crate) async fn handle(&self, request: ClientRequest) -> ClientResponse {
        match request {
            ClientRequest::Write(command) => self.write(FlareRequest { command: Some(command) }).await,
            ClientRequest::Expiring(commit) => {
                self.write(ExpiryCommand { commit: Some(commit), ticks: Vec::new() }).await
            }
            ClientRequest::Get(key) => self.get(&key).await,
            ClientRequest::Scan(revision) => self.scan(revision).await,
            ClientRequest::Events(from) => self.events(from),
            ClientRequest::RawGet(key) => {
                self.state.raw_get(EVENTUAL, &key).map_or(ClientResponse::Not, ClientResponse::Raw)
            }
            ClientRequest::Change(change) => self.run_admin_op(change).await,
        }
    }

    async fn write(&self, command: impl Message) -> ClientResponse {
        let command = Bytes::from(command.encode_to_vec());
        let decode_result = match self.group.propose(command.clone()).await {
            Ok(response) => {
                self.check_durability(&command);
                FlareResponse::decode(response)
            }
            Err(error) => return propose_error_response(&error),
        };
        match decode_result.map(|response| response.outcome) {
            Ok(Some(Outcome::Done(revision))) => ClientResponse::Done(revision),
            Ok(Some(Outcome::Conflicts(list))) => ClientResponse::Conflicts(list.conflicts),
            Ok(Some(Outcome::Namespace(namespace))) => ClientResponse::Done(u64::from(namespace.id)),
            Ok(Some(Outcome::Refused(_)) | _) | Err(_) => ClientResponse::Not,
        }
    }

    fn check_durability(&self, command: &[u8]) {
        let status = self.group.status();
        let voters = status.members.iter().filter(|member| member.voter).count();
        self.checker.check_durability(status.node_id, command, &self.durability, quorum(voters));
    }

    async fn get(&self, key: &[u8]) -> ClientResponse {
        if self.group.read_index().await.is_err() {
            return ClientResponse::Not;
        }
        self.state
            .get(STRONG, key)
            .map_or(ClientResponse::Not, |(record, revision)| ClientResponse::Record(record, revision))
    }

    async fn scan(&self, revision: Option<u64>) -> ClientResponse {
        if self.group.read_index().await.is_err() {
            return ClientResponse::Not;
        }
        let range = ScanRange { revision, ..ScanRange::default() };
        self.state.scan(STRONG, range).map_or(ClientResponse::Not, ClientResponse::Page)
    }

    fn events(&self, from: u64) -> ClientResponse {
        let limits = EventLimits { revisions_max: 64, bytes_max: 64 << 10 };
        match self.state.events(STRONG, b"", from, limits) {
            Ok(batch) => ClientResponse::Events(batch),
            Err(ReadError::TooOld { .. }) => ClientResponse::TooOld,
            Err(ReadError::Installing | _) => ClientResponse::Not,
        }
    }

    async fn run_admin_op(&self, change: AdminOp) -> ClientResponse {
        let result = match change {
            AdminOp::Learn(id) => self.group.add_learner(id, crate::host::endpoint(id)).await,
            AdminOp::Promote(id) => self.group.promote(id).await,
            AdminOp::Remove(id) => self.group.remove(id).await,
            AdminOp::Transfer => self.group.transfer_leader(None).await.map(drop),
            AdminOp::Checkpoint => self.group.checkpoint().await.map_err(|_stopped| ChangeError::Stopped),
            AdminOp::Upgrade => {
                let proposal = self.group.propose(format::raise(format::NEWEST)).await;
                proposal.map(drop).map_err(|_error| ChangeError::Indeterminate)
            }
        };
        match result {
            Ok(()) => ClientResponse::Done(0),
            Err(ChangeError::NotLeader { id, .. }) => ClientResponse::NotLeader(id),
            Err(ChangeError::Indeterminate | ChangeError::Stopped) => ClientResponse::Unknown,
            Err(_) => ClientResponse::Not,
        }
    }
}

fn propose_error_response(error: &ProposeError) -> ClientResponse {
    match error {
        ProposeError::NotLeader { id, .. } => ClientResponse::NotLeader(*id),
        ProposeError::Unavailable => ClientResponse::NotLeader(None),
        ProposeError::TooLarge { .. } | ProposeError::NoSpace => ClientResponse::Not,
        ProposeError::Indeterminate | ProposeError::Stopped => ClientResponse::Unknown,
    }
}
