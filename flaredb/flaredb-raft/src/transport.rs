//! The Raft transport between nodes.
//!
//! openraft sends through [`client`], and [`service`] handles requests from peers. Every message identifies
//! its cluster, region, sender and recipient, and a node rejects misaddressed messages. Each pair of nodes
//! shares a few connections ([`channels`]) for all regions; appends are pipelined on one stream per region.

pub(crate) mod catch_ups;
pub(crate) mod channels;
pub(crate) mod client;
mod commit_notices;
pub(crate) mod followers;
pub(crate) mod forward;
mod heartbeats;
pub(crate) mod incoming;
mod optional_peers;
pub(crate) mod outgoing;
mod reversion;
pub(crate) mod revocable;
pub(crate) mod route;
pub(crate) mod service;

use std::io;

use crate::{
    codec::invalid,
    entry::{COMMAND_BYTES_MAX, Entry},
    proto::v1,
    types::{LogId, TypeConfig},
};

pub(crate) type AppendEntries = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type AppendError = openraft::raft::AppendError<TypeConfig>;

/// Maximum gRPC message size. It must fit a snapshot chunk or an append, which can slightly exceed the
/// largest entry.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

pub(crate) fn encode_append(request: AppendEntries, route: Option<v1::Route>) -> v1::AppendRequest {
    v1::AppendRequest {
        route,
        vote: Some((&request.vote).into()),
        previous: request.prev_log_id.as_ref().map(Into::into),
        leader_commit: request.leader_commit.as_ref().map(Into::into),
        entries: request.entries.iter().map(|entry| entry.record().clone()).collect(),
    }
}

pub(crate) fn decode_append(message: v1::AppendRequest) -> io::Result<AppendEntries> {
    Ok(AppendEntries {
        vote: message.vote.ok_or_else(|| invalid("an append has no vote"))?.into(),
        prev_log_id: message.previous.map(Into::into),
        leader_commit: message.leader_commit.map(Into::into),
        entries: message.entries.into_iter().map(Entry::decode).collect::<io::Result<_>>()?,
    })
}

pub(crate) fn encode_result(result: &AppendResult) -> v1::AppendResponse {
    use v1::append_response::Result as Message;
    let result = match result {
        Ok(log_id) => Message::Matching(v1::Matching { log_id: log_id.as_ref().map(Into::into) }),
        Err(AppendError::Conflict { log_id, .. }) => Message::Conflict(log_id.into()),
        Err(AppendError::HigherVote(vote)) => Message::HigherVote(vote.into()),
    };
    v1::AppendResponse { result: Some(result), ..Default::default() }
}

pub(crate) fn decode_result(message: v1::AppendResponse) -> io::Result<AppendResult> {
    use v1::append_response::Result as Message;
    match message.result.ok_or_else(|| invalid("the append response has no result"))? {
        Message::Matching(matching) => Ok(Ok(matching.log_id.map(LogId::from))),
        Message::Conflict(log_id) => Ok(Err(AppendError::Conflict { log_id: log_id.into(), hint: None })),
        Message::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
    }
}
